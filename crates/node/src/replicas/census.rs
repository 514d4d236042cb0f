//! A node's answer to the question which of its shards have changed (docs/decisions/0082).
//!
//! A standby asks many times a second, so leaders at rest are not visited. One promise raises all their floors, and an
//! index by last commit finds those that were written.

use std::collections::{BTreeMap, BTreeSet};

use meridian_shard::{Census, Request, Response};
use meridian_types::{GroupId, Span, Timestamp};

use super::Replicas;
use crate::replicas::cell::Phase;

/// The leaders at rest. Their spans and last commits cannot change before they wake.
#[derive(Default)]
pub(crate) struct Sleepers {
    groups: BTreeMap<GroupId, (Timestamp, Span)>,
    by_last_commit: BTreeSet<(Timestamp, GroupId)>,
    weight: u64,
}

impl Sleepers {
    pub(crate) fn insert(&mut self, group: GroupId, last_commit: Timestamp, span: Span) {
        self.remove(group);
        self.weight = self.weight.wrapping_add(Census::weight_of(&span));
        self.by_last_commit.insert((last_commit, group));
        self.groups.insert(group, (last_commit, span));
    }

    pub(crate) fn remove(&mut self, group: GroupId) {
        if let Some((last_commit, span)) = self.groups.remove(&group) {
            self.weight = self.weight.wrapping_sub(Census::weight_of(&span));
            self.by_last_commit.remove(&(last_commit, group));
        }
    }

    fn census(&self, after: Timestamp, lists: bool) -> Census {
        let written = self.by_last_commit.iter().rev().take_while(|(last_commit, _)| *last_commit > after);
        let changed = written.map(|(_, group)| self.groups[group].1.clone()).collect();
        let spans =
            if lists { self.groups.values().map(|(_, span)| span.clone()).collect() } else { Vec::new() };
        Census { changed, weight: self.weight, spans }
    }
}

impl Replicas {
    /// Answers a [`Request::Census`]; `None` for the requests that go to a replica. A leader that wakes meanwhile may be
    /// left out, which the gateway notices.
    pub(crate) fn answer_census(&self, request: &Request) -> Option<Response> {
        let Request::Census { after, until, lists } = *request else { return None };
        let mut cells = self.cells.busy_leaders();
        let at_rest = self.resting.with_promise(until, self.clock.now(), |sleepers| {
            cells.retain(|cell| !sleepers.groups.contains_key(&cell.group));
            sleepers.census(after, lists)
        });
        if at_rest.is_none() {
            cells = self.cells.leading();
        }
        let mut census = at_rest.unwrap_or_default();
        for cell in cells {
            let (mut core, now) = (cell.core.lock(), self.clock.now());
            if core.phase != Phase::Serving {
                continue;
            }
            self.take_over(&mut core, now);
            let is_unchanged = core.replica.promise_unchanged(after, until, now);
            let span = &core.replica.descriptor().span;
            census.weight = census.weight.wrapping_add(Census::weight_of(span));
            census.changed.extend((!is_unchanged).then(|| span.clone()));
            census.spans.extend(lists.then(|| span.clone()));
        }
        Some(Response::Census(census))
    }
}
