//! Carries the frontier to all gateways of a site, and word of waiting commits to the node that answers the standby.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use meridian_kv::FrontierNews;
use meridian_rpc::site::proto::follow_request::Kind;
use meridian_rpc::site::proto::{FollowNews, FollowRequest};
use meridian_types::{NodeId, Timestamp};
use tokio::sync::watch;

use super::wire::{PROMPTLY, header, request};
use crate::Site;

/// The commits of a primary that wait for the standby.
pub(crate) struct Waiting {
    newest: watch::Sender<Timestamp>,
    /// The node that last passed news on. The standby's next round most likely waits there.
    contact: AtomicU32,
}

impl Default for Waiting {
    fn default() -> Self {
        Waiting { newest: watch::Sender::new(Timestamp::ZERO), contact: AtomicU32::new(0) }
    }
}

impl Waiting {
    pub(super) fn newest(&self) -> Timestamp {
        *self.newest.borrow()
    }

    pub(super) fn raise(&self, at: Timestamp) {
        self.newest.send_modify(|newest| *newest = at.max(*newest));
    }

    pub(super) async fn above(&self, at: Timestamp) {
        let _ = self.newest.subscribe().wait_for(|newest| *newest > at).await;
    }
}

/// Ends the pause of the standby's round whenever a commit of this node waits. A lost nudge costs only that pause.
pub(super) async fn nudge(site: &Arc<Site>) {
    let mut newest = Timestamp::ZERO;
    loop {
        newest = site.gateway.commit_waits_above(newest).await;
        site.waiting.raise(newest);
        let contact = NodeId::new(site.waiting.contact.load(Ordering::Relaxed));
        if let Some(state) = site.gateway.site_state().filter(|_| contact != site.me) {
            let nudge = request(site, &header(site, &state), Kind::Nudge(newest.as_nanos()));
            let _ = site.call_node(contact, nudge, PROMPTLY).await;
        }
    }
}

/// Tells this node's gateway.
pub(super) fn note(site: &Site, view: u64, news: FollowNews) {
    site.waiting.contact.store(news.sender, Ordering::Relaxed);
    site.gateway.note_frontier(FrontierNews {
        view,
        frontier: Timestamp::from_nanos(news.frontier),
        safe: Timestamp::from_nanos(news.safe),
        copied: Timestamp::from_nanos(news.copied),
        held_by: Some(news.held_by).filter(|words| !words.is_empty()),
        is_lost: news.is_lost,
        has_forked: news.has_forked,
        has_diverged: news.has_diverged,
    });
}

/// Tells all nodes of this site, and waits for none. The next news makes up for any that is lost.
pub(super) fn spread(site: &Arc<Site>, header: &FollowRequest, news: FollowNews) {
    let news = FollowNews { sender: site.me.get(), ..news };
    let others: Vec<NodeId> = site.nodes().into_keys().filter(|node| *node != site.me).collect();
    if !others.is_empty() {
        let (sender, request) = (Arc::clone(site), request(site, header, Kind::Note(news.clone())));
        site.spawn(async move {
            sender.call_nodes(others, request, PROMPTLY).await;
        });
    }
    note(site, header.view, news);
}
