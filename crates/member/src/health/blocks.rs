//! Bad blocks that are not repaired yet. A node serves on beside them, so none is an obstacle.

use meridian_rpc::admin::DiskStatus;

use super::{Alert, Cause, Survey};

pub(super) fn alerts(survey: &Survey<'_>) -> Vec<Alert> {
    let of_node = |(node, disk)| texts(disk).map(move |text| Alert::of_node(node, Cause::DataDamaged, text));
    survey.statuses().map(|(node, status)| (node, status.disk)).flat_map(of_node).collect()
}

fn texts(disk: DiskStatus) -> impl Iterator<Item = String> {
    let counts = [
        (disk.lost_ranges, "damaged key ranges of which no replica that answers has a sound copy"),
        (disk.damaged_ranges.saturating_sub(disk.lost_ranges), "damaged key ranges that are being repaired"),
        (
            disk.damaged_replicas,
            "replicas whose state is damaged, and that wait for a copy from another node",
        ),
    ];
    counts.into_iter().filter(|(count, _)| *count > 0).map(|(count, what)| format!("it has {what}: {count}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lost_keys_are_told_from_those_under_repair() {
        assert_eq!(texts(DiskStatus::default()).count(), 0);
        let said: Vec<String> =
            texts(DiskStatus { damaged_ranges: 3, lost_ranges: 1, ..DiskStatus::default() }).collect();
        assert!(
            said.len() == 2 && said[0].ends_with("sound copy: 1") && said[1].ends_with("repaired: 2"),
            "{said:?}"
        );
    }
}
