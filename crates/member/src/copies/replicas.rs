//! The replicas that the placer owes to the copies.

use std::collections::BTreeSet;
use std::sync::Arc;

use meridian_catalog::CatalogSnapshot;
use meridian_keys::system_span;
use meridian_kv_api::KvError;
use meridian_paxos::MemberKind;
use meridian_placement::Policy;
use meridian_types::{NodeId, Span, SpanSet};

use super::Copies;
use super::bases::available_spans;

/// For each database, the keys that its copies need.
pub(crate) struct Needs(Vec<(SpanSet, Vec<NodeId>)>);

impl Copies {
    /// Reads the lists anew, since a placer that has just started must not take a copy's replicas for surplus.
    pub(crate) async fn needs(&self, catalog: &CatalogSnapshot) -> Result<Needs, KvError> {
        let is_unused = self.record.lock().sets.is_empty();
        if is_unused && catalog.databases().all(|database| database.copies().is_none()) {
            return Ok(Needs(Vec::new()));
        }
        let (mut lists, mut needs) = (self.lists().await?, Vec::new());
        for database in catalog.databases() {
            let Some(nodes) = lists.remove(&u64::from(database.id.0)) else { continue };
            let mut keys = SpanSet::default();
            keys.insert(system_span());
            available_spans(catalog, database).into_iter().for_each(|span| keys.insert(span));
            needs.push((keys, nodes));
        }
        Ok(Needs(needs))
    }
}

impl Needs {
    /// Adds the copies to a shard's policy. A shard that still has other tables too keeps its copies, and gets no new one
    /// before it is split.
    pub(crate) fn add_to(
        &self,
        policy: Arc<Policy>,
        shard: &Span,
        members: &[(NodeId, MemberKind)],
    ) -> Arc<Policy> {
        let needing = self.0.iter().filter(|(keys, _)| keys.overlaps(shard));
        let mut copies: BTreeSet<NodeId> = needing.flat_map(|(_, nodes)| nodes).copied().collect();
        copies.retain(|node| {
            policy.available_in.is_some()
                || shard.overlaps(&system_span())
                || members.iter().any(|(member, _)| member == node)
        });
        let is_spare =
            |node: &NodeId| !copies.contains(node) && members.contains(&(*node, MemberKind::ReadOnly));
        let spare: BTreeSet<NodeId> =
            self.0.iter().flat_map(|(_, nodes)| nodes).copied().filter(is_spare).collect();
        if copies.is_empty() && spare.is_empty() {
            policy
        } else {
            Arc::new(Policy { copies, spare, ..Policy::clone(&policy) })
        }
    }
}
