//! Sends archived log entries to members that catch up.
//!
//! One job at a time reads them, and a member asks for the next message only when it has the last. That bounds the load
//! on the disk, which also syncs the commits.

use std::collections::BTreeMap;
use std::sync::Arc;

use meridian_paxos::{Envelope, Message, Recall};
use meridian_rpc::peer::PeerMessage;
use meridian_types::{GroupId, NodeId};

use super::{Parts, Replicas};
use crate::driver::DiskOp;
use crate::host::Host;
use crate::snapshots::Snapshots;

/// The last request of each member; `None` while no job runs.
pub(super) type Recalls = Option<BTreeMap<(GroupId, NodeId), Recall>>;

impl Replicas {
    pub(super) fn recall(&self, host: &impl Parts, group: GroupId, recall: Recall) {
        let mut recalls = self.recalls.lock();
        let has_job = recalls.is_some();
        recalls.get_or_insert_default().insert((group, recall.to), recall);
        drop(recalls);
        if !has_job {
            let (shared, snapshots) = (host.share(), host.snapshots().clone());
            host.disk_job(
                DiskOp::LogJob,
                Box::new(move || shared.replicas().answer_recalls(&*shared, &snapshots)),
            );
        }
    }

    fn next_recall(&self) -> Option<(GroupId, Recall)> {
        let mut recalls = self.recalls.lock();
        recalls.take_if(|waiting| waiting.is_empty());
        recalls.as_mut()?.pop_first().map(|((group, _), recall)| (group, recall))
    }

    fn answer_recalls(&self, host: &dyn Host, snapshots: &Arc<Snapshots>) {
        while !host.is_stopped()
            && let Some((group, recall)) = self.next_recall()
        {
            let entries = self.disk.recall(group, recall).unwrap_or_else(|error| {
                tracing::warn!(group = group.get(), %error, "archived log entries cannot be read");
                Vec::new()
            });
            let Recall { to, chosen, .. } = recall;
            if entries.is_empty() {
                snapshots.send_to_member(host, to, group);
                continue;
            }
            self.counters.entries_recalled.add(entries.len() as u64);
            let message = Message::Learn { entries, chosen };
            host.send(to, PeerMessage::Paxos(Envelope { group, from: self.node, to, message }));
        }
    }
}
