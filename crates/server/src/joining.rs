//! Makes a node known to the others: at its start, and again whenever one of them does not know where it is.
//!
//! Invariant: no answer ends a member, but for the word of a node of its address book that it was decommissioned.

use std::collections::BTreeSet;
use std::time::Duration;

use meridian_member::{Decommissioned, Refused};
use meridian_rpc::admin::{AdminError, JoinReply, JoinRequest};
use meridian_rpc::dial;

use crate::ServerError;
use crate::admin::Admin;
use crate::identity::{Folder, Identity};
use crate::peers::Peers;

/// How often a node that is no member yet makes itself known.
const GATHER_EVERY: Duration = Duration::from_millis(200);

/// The same for a member, and the time in which a peer must answer.
pub(crate) const ASK_EVERY: Duration = Duration::from_secs(2);

/// The questions of one process.
pub(crate) struct Joining<'a> {
    pub(crate) admin: &'a Admin,
    pub(crate) peers: &'a Peers,
    pub(crate) folder: &'a Folder,
    /// The addresses of `--join`.
    pub(crate) listed: &'a [String],
}

impl Joining<'_> {
    /// Returns only with an error.
    pub(crate) async fn run(&self) -> ServerError {
        let mut informed = BTreeSet::new();
        loop {
            match self.round(&mut informed).await {
                Ok(pause) => tokio::time::sleep(pause).await,
                Err(error) => return error,
            }
        }
    }

    /// Asks each address that is not `informed` yet. Returns the pause before the next round.
    async fn round(&self, informed: &mut BTreeSet<String>) -> Result<Duration, ServerError> {
        let (identity, me, was_admitted) = (self.folder.identity()?, self.admin.me(), !informed.is_empty());
        let doubters = self.peers.endpoint().take_doubters();
        let mut waiting: BTreeSet<String> = self.listed.iter().cloned().collect();
        waiting.extend(self.admin.known_addresses().into_iter().chain(self.admin.rumours()));
        informed.retain(|address| !doubters.contains(address));
        waiting.retain(|address| *address != me.address && !informed.contains(address));
        self.admin.keep_resolved().await;
        let pause = if identity.is_some() { ASK_EVERY } else { GATHER_EVERY };
        if waiting.is_empty() {
            return Ok(pause);
        }
        let heard = self.admin.heard_marks().await;
        let request = &JoinRequest { node: me, cluster: identity.map(|identity| identity.cluster), heard };
        let ask = waiting.into_iter().map(|address| async move {
            let asking = async {
                let reply = self.peers.client(&address, ASK_EVERY)?.join(request.clone()).await?;
                self.take_in(&address, identity, reply).await
            };
            let outcome = asking.await;
            (address, outcome)
        });
        for (address, outcome) in futures::future::join_all(ask).await {
            match outcome {
                Ok(is_informed) => {
                    // The stream to a member may still be refused, and tells by itself when it stands.
                    if !self.peers.has_address(&address) {
                        dial::succeeded(&address);
                    }
                    informed.extend(is_informed.then_some(address));
                }
                Err(AdminError::Decommissioned) if self.peers.has_address(&address) => {
                    if !was_admitted {
                        return Err(Refused::from(Decommissioned).into());
                    }
                    self.admin.departed.cancel();
                }
                Err(error @ AdminError::NeedsUtc) if identity.is_none() => {
                    return Err(ServerError::Usage { detail: error.to_string() });
                }
                Err(AdminError::Unreachable { detail, .. }) => dial::failed(&address, &detail),
                Err(error) => dial::failed(&address, &format!("it refuses this node: {error}")),
            }
        }
        Ok(pause)
    }

    /// Returns `true` if the node at the address knows this one as a member now.
    async fn take_in(
        &self,
        address: &str,
        identity: Option<Identity>,
        reply: JoinReply,
    ) -> Result<bool, AdminError> {
        let (Some(cluster), Some(node)) = (reply.cluster, reply.node) else { return Ok(false) };
        match identity {
            Some(_) => self.admin.hear_reply(address, reply).await?,
            None => self.admin.admitted(Identity { cluster, node }, reply.nodes),
        }
        Ok(identity.is_some())
    }
}
