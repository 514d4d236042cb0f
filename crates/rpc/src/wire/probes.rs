//! Reports on links.

use meridian_types::NodeId;

use super::{each, proto};
use crate::probes::{Condition, LinkNote, LinkReport, LinksStatus};

impl From<LinkNote> for proto::LinkNote {
    fn from(note: LinkNote) -> Self {
        proto::LinkNote {
            peer: note.peer.get(),
            condition: match note.condition {
                Condition::Clean => 0,
                Condition::Doubtful => 1,
                Condition::Silent => 2,
                Condition::Lossy => 3,
            },
            loses_outgoing: note.loses_outgoing,
            recovering: note.is_recovering,
            awaited: note.is_awaited,
            peer_unable: note.is_peer_unable,
            via: note.via.map(NodeId::get),
        }
    }
}

impl From<proto::LinkNote> for LinkNote {
    fn from(note: proto::LinkNote) -> Self {
        LinkNote {
            peer: NodeId::new(note.peer),
            condition: match note.condition {
                0 => Condition::Clean,
                2 => Condition::Silent,
                3 => Condition::Lossy,
                // Also a condition of a later release.
                _ => Condition::Doubtful,
            },
            loses_outgoing: note.loses_outgoing,
            is_recovering: note.recovering,
            is_awaited: note.awaited,
            is_peer_unable: note.peer_unable,
            via: note.via.map(NodeId::new),
        }
    }
}

impl From<LinkReport> for proto::LinkReport {
    fn from(report: LinkReport) -> Self {
        proto::LinkReport { can_lead: report.can_lead, links: each(report.links) }
    }
}

impl From<proto::LinkReport> for LinkReport {
    fn from(report: proto::LinkReport) -> Self {
        let mut links: Vec<LinkNote> = each(report.links);
        links.sort_by_key(|note| note.peer);
        LinkReport { can_lead: report.can_lead, links }
    }
}

impl From<LinksStatus> for proto::LinksStatus {
    fn from(status: LinksStatus) -> Self {
        proto::LinksStatus { troubled: each(status.troubled), unfit: status.is_unfit, apart: status.is_apart }
    }
}

impl From<proto::LinksStatus> for LinksStatus {
    fn from(status: proto::LinksStatus) -> Self {
        LinksStatus { troubled: each(status.troubled), is_unfit: status.unfit, is_apart: status.apart }
    }
}
