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

/// The keys that copies need.
#[derive(Default)]
pub(crate) struct Needs {
    /// For each database, with its copies.
    present: Vec<(SpanSet, Vec<NodeId>)>,
    /// The storage of tables that were dropped or truncated. Bases read it until they have passed that change.
    former: SpanSet,
}

impl Copies {
    /// Reads the lists anew, since a placer that has just started must not take a copy's replicas for surplus.
    pub(crate) async fn needs(&self, catalog: &CatalogSnapshot) -> Result<Needs, KvError> {
        let is_unused = self.record.lock().sets.is_empty();
        if is_unused && catalog.databases().all(|database| database.copies().is_none()) {
            return Ok(Needs::default());
        }
        let (mut lists, mut needs) = (self.lists().await?, Vec::new());
        for database in catalog.databases() {
            let Some(nodes) = lists.remove(&u64::from(database.id.0)) else { continue };
            let mut keys = SpanSet::default();
            keys.insert(system_span());
            available_spans(catalog, database).into_iter().for_each(|span| keys.insert(span));
            needs.push((keys, nodes));
        }
        let mut former = SpanSet::default();
        for span in self.pins.lock().seen.keys() {
            if !needs.iter().any(|(keys, _)| keys.overlaps(span)) {
                former.insert(span.clone());
            }
        }
        Ok(Needs { present: needs, former })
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
        let needing = self.present.iter().filter(|(keys, _)| keys.overlaps(shard));
        let mut copies: BTreeSet<NodeId> = needing.flat_map(|(_, nodes)| nodes).copied().collect();
        copies.retain(|node| {
            policy.available_in.is_some()
                || shard.overlaps(&system_span())
                || members.iter().any(|(member, _)| member == node)
        });
        let is_spare =
            |node: &NodeId| !copies.contains(node) && members.contains(&(*node, MemberKind::ReadOnly));
        let mut spare: BTreeSet<NodeId> =
            self.present.iter().flat_map(|(_, nodes)| nodes).copied().filter(is_spare).collect();
        if self.former.overlaps(shard) {
            copies.append(&mut spare);
        }
        if copies.is_empty() && spare.is_empty() {
            policy
        } else {
            Arc::new(Policy { copies, spare, ..Policy::clone(&policy) })
        }
    }
}
