//! Regions that stand alone, and regions that could not (docs/decisions/0138).

use std::collections::BTreeMap;

use meridian_rpc::admin::{NodeStatus, RegionAutonomy};
use meridian_types::Timestamp;

use super::{Alert, Cause, Survey};

pub(super) fn alerts(survey: &Survey<'_>) -> Vec<Alert> {
    let mut regions: BTreeMap<&str, &RegionAutonomy> = BTreeMap::new();
    for told in survey.statuses().flat_map(|(_, status)| &status.autonomy) {
        let known = regions.entry(&told.region).or_insert(told);
        if (told.stands_alone, told.until) > (known.stands_alone, known.until) {
            *known = told;
        }
    }
    let now =
        survey.statuses().filter_map(|(_, status)| status.clock.interval).map(|(_, latest)| latest).max();
    let alert = |RegionAutonomy { region, until, stands_alone }: &RegionAutonomy| {
        let is_silent =
            survey.nodes.iter().all(|seen| seen.address.region != *region || seen.status.is_none());
        let (cause, state) = match (*stands_alone, is_silent) {
            _ if *until == Timestamp::ZERO => {
                let text =
                    format!("region {region} holds no lease for its autonomy, and stops if it is cut off");
                return Some(Alert::of_cluster(Cause::NoAutonomy, text));
            }
            (true, _) => (Cause::RegionAlone, "stands alone"),
            (false, true) => (Cause::RegionAlone, "does not answer, and may stand alone"),
            (false, false) => return None,
        };
        let minutes = now.map_or(0, |now| until.since(now.min(*until)).as_millis().div_ceil(60_000));
        let second = until.as_nanos() / 1_000_000_000 % 86_400;
        let time = format!("{:02}:{:02}:{:02} UTC", second / 3_600, second / 60 % 60, second % 60);
        let text = format!(
            "region {region} {state} until {time}, for {minutes} min more; changes of its schemas wait"
        );
        Some(Alert::of_cluster(cause, text))
    };
    regions.into_values().filter_map(alert).collect()
}

/// `true` if the node serves its region's clients without the system shard.
pub fn stands_alone(status: &NodeStatus) -> bool {
    status.autonomy.iter().any(|region| region.stands_alone)
}

#[cfg(test)]
mod tests {
    use super::super::testing::{seen, well};
    use super::*;

    #[test]
    fn a_region_that_stands_alone_is_reported_from_both_sides_and_stays_ready() {
        let status = |seconds: u64, stands_alone| {
            let until = Timestamp::from_nanos(seconds * 1_000_000_000);
            NodeStatus {
                autonomy: vec![RegionAutonomy { region: "eu".into(), until, stands_alone }],
                ..well()
            }
        };
        let texts = |own: NodeStatus, other: Option<NodeStatus>| {
            let mut nodes = [seen(1, Some(own)), seen(2, other)];
            nodes[1].address.region = "eu".into();
            alerts(&Survey::of(&nodes)).into_iter().map(|alert| alert.text).collect::<Vec<_>>().concat()
        };
        assert_eq!(texts(status(3_600, false), Some(well())), "");
        assert!(
            texts(status(3_600, false), None)
                .contains("eu does not answer, and may stand alone until 01:00:00")
        );
        assert!(
            texts(well(), Some(status(3_600, true)))
                .contains("eu stands alone until 01:00:00 UTC, for 60 min")
        );
        assert!(texts(status(0, false), Some(well())).contains("holds no lease"));
        assert_eq!(Survey::of(&[]).obstacle(&status(3_600, true)), None);
        assert!(Survey::of(&[]).obstacle(&status(3_600, false)).is_some());
    }
}
