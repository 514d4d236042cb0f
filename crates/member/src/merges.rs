//! Which neighbours the placer merges: those that have stayed small and cool together for `shards.merge_after`.
//!
//! A border stays where a user has asked for it, and where the policies of its two sides differ. The first holds only
//! while its table exists.

use std::collections::{BTreeMap, BTreeSet};

use meridian_catalog::CatalogSnapshot;
use meridian_keys::{IndexKey, user_span};
use meridian_kv::{ClusterAdmin, Urgency};
use meridian_kv_api::KvError;
use meridian_types::{Duration, GroupId, Key, Span, Timestamp};

use crate::policy::{Found, Policies};

/// Two shards together have less than this part of what splits one, so that they are not split again soon.
const PART: u64 = 4;

/// A shard as the placer sees it.
#[derive(Clone, Debug)]
pub(crate) struct Measured {
    pub(crate) group: GroupId,
    pub(crate) span: Span,
    pub(crate) bytes: u64,
    /// Rows a second; `None` where no leader has reported.
    pub(crate) work: Option<u64>,
}

/// What splits a shard, and how long neighbours must stay well below it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Limits {
    pub(crate) bytes: u64,
    pub(crate) work: u64,
    pub(crate) after: Duration,
}

/// Since when two neighbours have been small and cool.
#[derive(Debug, Default)]
pub(crate) struct Small(BTreeMap<(GroupId, GroupId), Timestamp>);

impl Small {
    /// Takes note of the shards, which are in the order of their keys. Returns the right ones of at most `most` pairs that
    /// are due and share no shard. Those are due again only after another wait.
    pub(crate) fn look(
        &mut self,
        shards: &[Measured],
        (limits, policies): (Limits, &Policies),
        now: Timestamp,
        most: usize,
    ) -> Vec<Measured> {
        let mut before = std::mem::take(&mut self.0);
        let mut due: Vec<Measured> = Vec::new();
        for pair in shards.windows(2).filter(|pair| may_merge(&pair[0], &pair[1], limits, policies)) {
            let groups = (pair[0].group, pair[1].group);
            let mut since = before.remove(&groups).unwrap_or(now);
            // A border that has to stay is due again and again, and must leave the next pair its turn.
            let next = before.range((groups.1, GroupId::new(0))..).next();
            let gives_way = next.is_some_and(|((left, _), other)| *left == groups.1 && *other < since);
            let is_free = !gives_way && due.last().is_none_or(|last| last.group != groups.0);
            if now.since(since) >= limits.after && is_free && due.len() < most {
                due.push(pair[1].clone());
                since = now;
            }
            self.0.insert(groups, since);
        }
        due
    }
}

fn may_merge(left: &Measured, right: &Measured, limits: Limits, policies: &Policies) -> bool {
    let both = Span::new(left.span.start.clone(), right.span.end.clone());
    left.span.end.as_ref() == Some(&right.span.start)
        && left.span.start >= user_span().start
        && left.bytes + right.bytes < limits.bytes / PART
        && left.work.zip(right.work).is_some_and(|(a, b)| a + b <= limits.work / PART)
        && matches!(policies.look(&both), Found::One(_))
}

/// True for a key of a table that the catalog does not have. It may be a member of a family, or a nested table.
fn is_of_no_table(key: &Key, tables: &BTreeSet<u64>) -> bool {
    let Ok(IndexKey { table, mut columns, .. }) = IndexKey::parse(key.as_bytes()) else { return false };
    let within = std::iter::from_fn(|| {
        columns.skip_to_child().ok()?;
        columns.read_child().ok()?.map(|(storage, _)| storage)
    });
    std::iter::once(table).chain(within).any(|storage| !tables.contains(&storage.get()))
}

/// The numbers under which tables and families have their keys.
pub(crate) fn tables(catalog: &CatalogSnapshot) -> BTreeSet<u64> {
    let ids =
        catalog.tables().flat_map(|table| [Some(table.storage), table.family().map(|family| family.id)]);
    ids.flatten().map(|id| u64::from(id.0)).collect()
}

/// Merges a shard into its left neighbour, unless a user has asked for the border. True when it did.
pub(crate) async fn merge(
    cluster: &ClusterAdmin,
    right: &Measured,
    tables: &BTreeSet<u64>,
) -> Result<bool, KvError> {
    if !is_of_no_table(&right.span.start, tables) && !cluster.is_automatic(right.group).await? {
        return Ok(false);
    }
    cluster.merge(&right.span.start, Urgency::Optional).await.map(|()| true)
}

#[cfg(test)]
mod tests {
    use meridian_keys::{TableId, table_span};

    use super::*;

    const LIMITS: Limits = Limits { bytes: 400, work: 40, after: Duration::from_secs(60) };

    fn shards(sizes: &[(u64, Option<u64>)]) -> Vec<Measured> {
        let start = |n: u64| table_span(TableId::new(100 + n)).start;
        let shard = |(&(bytes, work), n): (&(u64, Option<u64>), u64)| Measured {
            group: GroupId::new(n),
            span: Span::new(start(n), Some(start(n + 1))),
            bytes,
            work,
        };
        sizes.iter().zip(1..).map(shard).collect()
    }

    fn due(small: &mut Small, shards: &[Measured], seconds: u64) -> Vec<u64> {
        let now = Timestamp::ZERO + Duration::from_secs(seconds);
        let due = small.look(shards, (LIMITS, &Policies::default()), now, 8);
        due.iter().map(|shard| shard.group.get()).collect()
    }

    #[test]
    fn neighbours_merge_when_they_have_stayed_small_and_cool() {
        let (idle, small) = (Some(0), &mut Small::default());
        let all =
            shards(&[(10, idle), (10, idle), (10, idle), (95, idle), (1, Some(11)), (1, idle), (1, None)]);
        assert!(due(small, &all, 0).is_empty() && due(small, &all, 59).is_empty());
        assert_eq!(due(small, &all, 60), [2], "a shard takes part in one merge at a time");
        assert_eq!(due(small, &all, 61), [3], "a pair that was tried waits again");
        assert!(due(small, &all, 62).is_empty());
        assert_eq!([200, 300, 400].map(|at| due(small, &all, at)), [[2], [3], [2]], "they take turns");
    }

    #[test]
    fn a_border_within_a_tenant_ends_with_its_own_table() {
        use meridian_keys::{Direction, IndexId, KeyBuilder, family};
        let mut key = KeyBuilder::index(TableId::new(100), family::INDEX);
        key.push_int(7, Direction::Ascending);
        let directory = Key::copy_from(key.as_bytes());
        key.push_child(TableId::new(101), IndexId::PRIMARY);
        key.push_int(3, Direction::Ascending);
        let within = key.finish();
        let are_gone = |tables: &[u64]| {
            [&directory, &within].map(|key| is_of_no_table(key, &tables.iter().copied().collect()))
        };
        assert_eq!(are_gone(&[100, 101]), [false, false]);
        assert_eq!(are_gone(&[100, 102]), [false, true]);
        assert_eq!(are_gone(&[]), [true, true]);
    }

    #[test]
    fn a_moment_of_load_begins_the_wait_anew() {
        let small = &mut Small::default();
        let (cool, busy) = (shards(&[(1, Some(0)), (1, Some(0))]), shards(&[(1, Some(0)), (1, Some(30))]));
        for (shards, seconds) in [(&cool, 0), (&busy, 30), (&cool, 35), (&cool, 94)] {
            assert!(due(small, shards, seconds).is_empty(), "after {seconds} s");
        }
        assert_eq!(due(small, &cool, 95), [2]);
    }
}
