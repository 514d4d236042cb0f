//! Clocks that have no bound or that contradict each other, and the keepers of a cluster's own time.

use meridian_rpc::admin::NodeStatus;
use meridian_types::{Duration, NodeId};

use super::{Alert, Cause, Obstacle, Survey};

/// A smaller lead, such as that of a leap second, is slewed away within two hours.
const LEAD_MAX: Duration = Duration::from_secs(2);

/// The keepers follow a smaller step of their system clocks in any case.
const SYSTEM_AHEAD_MAX: Duration = Duration::from_secs(10);

pub(super) fn alerts(survey: &Survey<'_>) -> Vec<Alert> {
    let of_nodes = survey.statuses().filter_map(|(node, status)| alert(node, status));
    of_nodes.chain(time_ahead(survey)).chain(keepers_far(survey)).collect()
}

fn time_ahead(survey: &Survey<'_>) -> Option<Alert> {
    let leads = survey.statuses().filter_map(|(_, status)| Some(status.clock.keeping.as_ref()?.lead_ns));
    let lead = leads.max().map(Duration::from_nanos).filter(|lead| *lead > LEAD_MAX)?;
    let text = format!(
        "the cluster's time is {} s ahead of most keepers' system clocks, and loses about a second of that in an hour",
        lead.as_millis() / 1_000
    );
    Some(Alert::of_cluster(Cause::TimeAhead, text))
}

fn keepers_far(survey: &Survey<'_>) -> Option<Alert> {
    let region = |node: NodeId| {
        survey.nodes.iter().find(|seen| seen.address.node == node).map(|seen| seen.address.region.as_str())
    };
    let is_far = |(node, status): &(NodeId, &NodeStatus)| {
        let keepers = status.clock.keeping.as_ref().map_or(&[][..], |keeping| &keeping.keepers[..]);
        let abroad =
            keepers.iter().filter(|keeper| region(**keeper).is_some_and(|at| Some(at) != region(*node)));
        !keepers.is_empty() && 2 * abroad.count() >= keepers.len()
    };
    let (node, _) = survey.statuses().find(is_far)?;
    let text =
        "its commits wait for keepers of time in another region; `meridian clock source utc` ends that";
    Some(Alert::of_node(node, Cause::KeepersFar, text))
}

fn silence(status: &NodeStatus) -> Option<String> {
    let keeping = status.clock.keeping.as_ref().filter(|keeping| !keeping.silence.is_empty())?;
    Some(format!("as a keeper of time it does not answer yet: {}", keeping.silence))
}

/// A minority of such keepers has no effect, so nothing else shows them before the one that makes a majority.
fn system_ahead(node: NodeId, status: &NodeStatus) -> Option<String> {
    let is_keeper = status.clock.keeping.as_ref()?.keepers.contains(&node);
    let (_, latest) = status.clock.interval?;
    let ahead = status.clock.source?.since(latest);
    (is_keeper && ahead > SYSTEM_AHEAD_MAX).then(|| {
        format!(
            "its system clock is {} s ahead of the cluster's time, which stops or jumps there if most keepers' are",
            ahead.as_millis() / 1_000
        )
    })
}

fn alert(node: NodeId, status: &NodeStatus) -> Option<Alert> {
    if status.clock.interval.is_none() {
        let text = format!("its clock is unsure: {}", status.clock.unsure);
        return Some(Alert::of_node(node, Cause::ClockUnsure, text));
    }
    if let Some(text) = silence(status) {
        return Some(Alert::of_node(node, Cause::KeeperSilent, text));
    }
    if let Some(text) = system_ahead(node, status) {
        return Some(Alert::of_node(node, Cause::KeeperAhead, text));
    }
    let (other, offset_ns) = status.clock.contradictions.first()?;
    let (gap, side) =
        (Duration::from_nanos(offset_ns.unsigned_abs()), if *offset_ns < 0 { "behind" } else { "ahead of" });
    let text = format!(
        "its clock is {gap:?} {side} that of node {other}, and no majority decides: commits wait for the gap"
    );
    Some(Alert::of_node(node, Cause::ClocksDiffer, text))
}

pub(super) fn obstacle(status: &NodeStatus) -> Option<Obstacle> {
    let text = || format!("the clock is unsure: {}", status.clock.unsure);
    let unsure = status.clock.interval.is_none().then(|| Obstacle::new(Cause::ClockUnsure, text()));
    // A rolling restart must not take the next keeper before this one is back.
    unsure.or_else(|| Some(Obstacle::new(Cause::KeeperSilent, silence(status)?)))
}

#[cfg(test)]
mod tests {
    use meridian_rpc::admin::{KeepingStatus, NodeAddress};
    use meridian_types::Timestamp;

    use super::*;
    use crate::health::Seen;
    use crate::health::testing::well;

    #[test]
    fn keepers_that_are_silent_ahead_or_far_raise_alerts() {
        let causes = |keeping: KeepingStatus, second_region: &str| {
            let seen = |(node, region): (u32, &str)| {
                let mut status = well();
                status.clock.keeping = Some(keeping.clone());
                let address =
                    NodeAddress { node: NodeId::new(node), region: region.into(), ..Default::default() };
                Seen { address, status: Some(status) }
            };
            let nodes = [(1, "east"), (2, second_region)].map(seen);
            alerts(&Survey::of(&nodes)).into_iter().map(|alert| alert.cause).collect::<Vec<_>>()
        };
        let sound = KeepingStatus { keepers: vec![NodeId::new(1)], ..KeepingStatus::default() };
        assert_eq!(causes(sound.clone(), "east"), []);
        assert_eq!(causes(sound.clone(), "west"), [Cause::KeepersFar]);
        assert_eq!(
            causes(KeepingStatus { lead_ns: 3_000_000_000, ..sound.clone() }, "east"),
            [Cause::TimeAhead]
        );
        let mut status = well();
        status.clock.keeping = Some(KeepingStatus { silence: "it waits".into(), ..sound });
        assert_eq!(obstacle(&status).map(|obstacle| obstacle.cause), Some(Cause::KeeperSilent));
    }

    #[test]
    fn a_keeper_whose_system_clock_is_far_ahead_raises_an_alert_and_stays_ready() {
        let (keeper, other) = (NodeId::new(1), NodeId::new(2));
        let cause = |node: NodeId, seconds: u64| {
            let mut status = well();
            status.clock.keeping = Some(KeepingStatus { keepers: vec![keeper], ..KeepingStatus::default() });
            status.clock.source = Some(Timestamp::ZERO + Duration::from_secs(seconds));
            assert!(obstacle(&status).is_none());
            alert(node, &status).map(|alert| alert.cause)
        };
        assert_eq!(cause(keeper, 3_600), Some(Cause::KeeperAhead));
        assert_eq!((cause(keeper, 9), cause(other, 3_600)), (None, None));
    }

    #[test]
    fn sure_clocks_that_differ_raise_an_alert_and_stay_ready() {
        let (node, mut status) = (NodeId::new(1), NodeStatus::default());
        status.clock.interval = Some((Timestamp::ZERO, Timestamp::ZERO));
        assert!(alert(node, &status).is_none());
        status.clock.contradictions = vec![(NodeId::new(2), -30_000_000)];
        let text = alert(node, &status).expect("the clocks differ").text;
        assert!(text.contains("30ms behind that of node 2"), "{text}");
        assert!(obstacle(&status).is_none());
    }
}
