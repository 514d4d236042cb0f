//! Disks that fail, fill up, or are late.

use meridian_rpc::admin::{DiskStatus, NodeStatus};
use meridian_shard::beats::Room;

use super::{Alert, Cause, Obstacle, Survey};

pub(super) fn alerts(survey: &Survey<'_>) -> Vec<Alert> {
    let mut alerts = Vec::new();
    for (node, status) in survey.statuses() {
        if status.disk_failed {
            alerts.push(Alert::of_node(
                node,
                Cause::DiskFailed,
                "its disk failed, it votes and leads no more",
            ));
        }
        alerts.extend(disk_alert(&status.disk).map(|text| Alert::of_node(node, Cause::DiskFills, text)));
        alerts.extend(delay_alert(&status.disk).map(|text| Alert::of_node(node, Cause::DiskLate, text)));
    }
    alerts
}

pub(super) fn obstacle(status: &NodeStatus) -> Option<Obstacle> {
    if status.disk_failed {
        let text = "the disk failed: this node ends, and has to be started again";
        return Some(Obstacle::new(Cause::DiskFailed, text));
    }
    if status.disk.room == Room::Full {
        let text = format!("the disk is full, or a quota used up: {} bytes are free", status.disk.free);
        return Some(Obstacle::new(Cause::DiskFills, text));
    }
    status.disk.is_unfit.then(|| unfit_disk(status.disk.delay_ns))
}

/// The obstacle of a node whose disk is so late that other nodes lead. A disk that is late at all nodes is none: a
/// balancer has no better node to choose.
pub fn unfit_disk(delay_ns: u64) -> Obstacle {
    let millis = delay_ns / 1_000_000;
    let text = format!("the disk is late, with a delay of {millis} ms: other nodes lead instead");
    Obstacle::new(Cause::DiskLate, text)
}

/// Free space below which an operator is told, unless it is a tenth of the disk and more.
const FREE_BYTES_LOW: u64 = 32 << 30;

/// Describes a disk that fills up, or is full.
fn disk_alert(disk: &DiskStatus) -> Option<String> {
    let mib = |bytes: u64| bytes >> 20;
    let free = format!("{} of {} MiB are free", mib(disk.free), mib(disk.total));
    match disk.room {
        Room::Ample if disk.free < FREE_BYTES_LOW && disk.free < disk.total / 10 => {
            Some(format!("its disk fills up: {free}"))
        }
        Room::Ample => None,
        Room::Short => {
            Some(format!("its disk is nearly full, and it gives its leadership to nodes with room: {free}"))
        }
        Room::Scarce => Some(format!("its disk is full but for what makes room, such as DROP TABLE: {free}")),
        Room::Full => Some(format!("its disk is full, or a quota used up, and it stores nothing: {free}")),
    }
}

fn delay_alert(disk: &DiskStatus) -> Option<String> {
    let outcome =
        if disk.is_unfit { "it leaves the lead to other nodes" } else { "no other nodes can lead instead" };
    let millis = disk.delay_ns / 1_000_000;
    disk.is_late.then(|| format!("its disk is late, with a delay of {millis} ms, and {outcome}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_operator_is_told_before_a_disk_is_full() {
        let alert = |free_gib: u64, room| {
            disk_alert(&DiskStatus { free: free_gib << 30, total: 100 << 30, room, ..DiskStatus::default() })
        };
        assert_eq!(alert(10, Room::Ample), None);
        assert!(alert(9, Room::Ample).unwrap().contains("fills up: 9216 of 102400 MiB"));
        assert!(alert(0, Room::Full).unwrap().contains("is full"));
        assert_eq!(disk_alert(&DiskStatus::default()), None, "a node of an earlier build");
    }
}
