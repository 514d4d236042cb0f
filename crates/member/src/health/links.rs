//! Links between nodes that lose packets or are cut.

use std::collections::BTreeMap;

use meridian_rpc::admin::NodeStatus;
use meridian_rpc::probes::{Condition, LinkNote};
use meridian_types::NodeId;

use super::{Alert, Cause, Obstacle, Survey};

pub(super) fn alerts(survey: &Survey<'_>) -> Vec<Alert> {
    let mut alerts = Vec::new();
    let mut links: BTreeMap<(NodeId, NodeId), Vec<(NodeId, LinkNote)>> = BTreeMap::new();
    for (node, status) in survey.statuses() {
        if status.links.is_unfit {
            let text =
                "its links lose packets, or did within the last 30 s, and it leaves the lead to other nodes";
            alerts.push(Alert::of_node(node, Cause::LinkLossy, text));
        }
        for note in &status.links.troubled {
            links.entry((node.min(note.peer), node.max(note.peer))).or_default().push((node, *note));
        }
    }
    alerts.extend(links.into_iter().filter_map(|(ends, notes)| link_alert(ends, &notes)));
    alerts
}

/// Describes a link by the notes of one or both of its ends.
fn link_alert((a, b): (NodeId, NodeId), notes: &[(NodeId, LinkNote)]) -> Option<Alert> {
    let having = |condition| notes.iter().filter(move |(_, note)| note.condition == condition);
    let via = notes.iter().find_map(|(_, note)| note.via);
    let mut senders =
        having(Condition::Lossy).map(|(node, note)| if note.loses_outgoing { *node } else { note.peer });
    let (cause, state) = match senders.next() {
        Some(from) if senders.all(|other| other == from) => {
            (Cause::LinkLossy, format!("loses packets from node {}", from.get()))
        }
        Some(_) => (Cause::LinkLossy, "loses packets in both directions".to_owned()),
        // Silence that only one end reports, without a detour, comes from a node that is down.
        None if having(Condition::Silent).count() + usize::from(via.is_some()) >= 2 => {
            (Cause::LinkCut, "is cut".to_owned())
        }
        None => return None,
    };
    let detour = via.map_or(String::new(), |via| format!(", so they talk by way of node {}", via.get()));
    Some(Alert::of_cluster(
        cause,
        format!("the link between nodes {} and {} {state}{detour}", a.get(), b.get()),
    ))
}

/// Links that are bad everywhere are no obstacle: a balancer has no better node to choose.
pub(super) fn obstacle(status: &NodeStatus) -> Option<Obstacle> {
    let text = "its links to the other nodes lose packets, while those reach each other well";
    status.links.is_apart.then(|| Obstacle::new(Cause::LinkLossy, text))
}

#[cfg(test)]
mod tests {
    use meridian_rpc::probes::LinksStatus;

    use super::super::testing::{seen, well};
    use super::*;

    /// The alerts if nodes 1 and 2 have these notes about each other.
    fn texts(notes: [Option<LinkNote>; 2]) -> Vec<String> {
        let node = |(note, (id, peer)): (Option<LinkNote>, (u32, u32))| {
            let troubled =
                note.map(|note| LinkNote { peer: NodeId::new(peer), ..note }).into_iter().collect();
            seen(id, Some(NodeStatus { links: LinksStatus { troubled, ..LinksStatus::default() }, ..well() }))
        };
        let nodes: Vec<_> = notes.into_iter().zip([(1, 2), (2, 1)]).map(node).collect();
        alerts(&Survey::of(&nodes)).into_iter().map(|alert| alert.text).collect()
    }

    #[test]
    fn an_alert_names_the_link_its_direction_and_its_detour() {
        let lossy = LinkNote { condition: Condition::Lossy, ..LinkNote::default() };
        let (incoming, outgoing) = (Some(lossy), Some(LinkNote { loses_outgoing: true, ..lossy }));
        assert_eq!(texts([incoming, outgoing]), ["the link between nodes 1 and 2 loses packets from node 2"]);
        assert_eq!(texts([incoming, None]), texts([incoming, outgoing]));
        assert!(texts([outgoing, outgoing])[0].ends_with("in both directions"));
        let silent = LinkNote { condition: Condition::Silent, ..LinkNote::default() };
        assert_eq!(texts([Some(silent), None]), [""; 0], "node 2 has just come back");
        assert_eq!(texts([Some(silent), Some(silent)]), ["the link between nodes 1 and 2 is cut"]);
        let bridged = LinkNote { via: Some(NodeId::new(3)), ..silent };
        assert!(texts([Some(bridged), None])[0].ends_with("is cut, so they talk by way of node 3"));
    }
}
