//! The seam for probes and detours, and what nodes tell each other about their links (docs/decisions/0125).
//!
//! A *link* here is the direct path between two machines, which all their connections share. The transport measures it,
//! and the node judges it.

use meridian_types::{Duration, NodeId};

/// The result of one probe: a packet of the path's full size, and a small answer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Probed {
    /// The peer has answered.
    Answered {
        /// The round trip, including the time that both processes waited for a processor.
        took: Duration,
        /// The kernel had to send the packet again. A slow process causes no retransmission.
        was_resent: bool,
    },
    /// A connection stood, but the packet was lost three times in a row.
    Stuck,
    /// The peer's machine accepts no connection.
    Unreachable,
}

/// The state of a link at present, from best to worst.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub enum Condition {
    /// Probes pass.
    #[default]
    Clean,
    /// A probe was lost lately, or is overdue. No verdict has been reached.
    Doubtful,
    /// Nothing passes: the link is cut, or the peer is down.
    Silent,
    /// Large packets, or a large share of all, are lost in at least one direction.
    Lossy,
}

impl Condition {
    /// True for a link that cannot carry a shard's traffic.
    pub fn is_bad(self) -> bool {
        self >= Condition::Silent
    }
}

/// One link, as the node at one end sees it.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct LinkNote {
    /// The other end.
    pub peer: NodeId,
    /// Its state in both directions.
    pub condition: Condition,
    /// The direction to the peer is lossy, by this node's own probes.
    pub loses_outgoing: bool,
    /// The link was lossy within the last half minute.
    pub is_recovering: bool,
    /// Calls wait for the peer, which shares no group with this node. The peer should probe the way back.
    pub is_awaited: bool,
    /// The peer's last report denied [`LinkReport::can_lead`].
    pub is_peer_unable: bool,
    /// The node that carries this node's connections to the peer.
    pub via: Option<NodeId>,
}

/// A node's report to the peers that it probes, or that probe it.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct LinkReport {
    /// The node's clock and disk allow it to vote and to lead.
    pub can_lead: bool,
    /// Ascending by peer. Links with nothing to note are left out, so a sound node's report is a few bytes.
    pub links: Vec<LinkNote>,
}

impl LinkReport {
    /// The sender's link to `peer`.
    pub fn about(&self, peer: NodeId) -> LinkNote {
        let found = self.links.binary_search_by_key(&peer, |note| note.peer);
        found.map_or(LinkNote { peer, ..LinkNote::default() }, |at| self.links[at])
    }
}

/// A node's links, as operators see them.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct LinksStatus {
    /// The links that are bad, recovering or bypassed.
    pub troubled: Vec<LinkNote>,
    /// Because of them the node leaves the lead to others.
    pub is_unfit: bool,
    /// Most of its links are bad and have no detour, while its peers reach each other well.
    pub is_apart: bool,
}

/// The part of a transport that measures links and bypasses them. No method blocks or calls back.
pub trait Prober: Send + Sync {
    /// Sends up to `count` probes over the direct link, one after the other, until one is lost. Each exchanges the two
    /// nodes' reports. At most one series waits while another is under way; further ones are dropped.
    fn probe(&self, peer: NodeId, count: u32);

    /// True if the stream to the peer has had a retransmission since the last call.
    fn has_resent(&self, peer: NodeId) -> bool;

    /// Dials the peer by way of a third node from now on, or directly. A change ends the present connections.
    fn set_detour(&self, peer: NodeId, via: Option<NodeId>);
}
