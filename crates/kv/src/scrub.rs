//! Scrubbing: the replicas of a shard are compared while they serve (docs/decisions/0056).
//!
//! ```text
//!   one timestamp --> every replica with data: checksum of the next 256 KB --> equal: a pause, and on
//!                                                                          \-> the same in sixteenths, down to one row
//!   a row differs --> again at later timestamps --> it stays: noted, the odd replica is rebuilt, and all is compared anew
//! ```
//! The checksums are a tree over the shard's rows, whose lower levels are computed only beneath a node that differs.
//! Backfills and erasures change the past, each replica in its own time, so a difference counts only when it stays.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::{BoxFuture, try_join_all};
use meridian_kv_api::{KvError, ScrubInfo};
use meridian_paxos::MemberKind;
use meridian_rpc::CallError;
use meridian_shard::{Digest, ReadMode, ReadOp, ReadResult, Request, Response, ShardDescriptor, ShardError};
use meridian_tuning::tunable;
use meridian_types::{GroupId, Key, NodeId, Span, Timestamp};
use serde_json::{Value, json};

use crate::admin::ClusterAdmin;
use crate::annotations;
use crate::annotations::Annotation;
use crate::call::{Tries, error_of, unexpected};
use crate::meta::Wanted;

tunable! {
    /// Rows of so many bytes are one request: about a page of a scan, so that no replica's thread is held for long.
    const STEP_BYTES: usize = 256 << 10, small = 1_024;
}

/// Children of a node of the tree.
const FAN_OUT: usize = 16;

/// A difference is looked at again so often, and so long after the last look.
const CONFIRMATIONS: usize = 3;
const CONFIRM_AFTER: Duration = Duration::from_millis(200);

/// How long a replica may take to be rebuilt or copied. One that takes longer is found again by the next scrub.
const REBUILT_WITHIN: Duration = Duration::from_secs(600);

/// How often `meridian.scrub()` starts over at one key because the shard has changed. A move makes up to four changes.
const RESTARTS_MAX: usize = 32;

/// What each replica has answered.
type Digests = Vec<(NodeId, Digest)>;

/// Keys in which replicas differ.
struct Difference {
    keys: Span,
    digests: Digests,
}

/// One pass over a shard.
struct Pass<'a> {
    admin: &'a ClusterAdmin,
    shard: &'a ShardDescriptor,
    /// How long a replica may refuse to answer.
    wait_limits: Duration,
    at: Timestamp,
    /// Above `at` on a standby, whose replicas agree only up to the frontier.
    safe: Timestamp,
    rows: u64,
    bytes: u64,
}

fn are_equal(digests: &Digests) -> bool {
    digests.windows(2).all(|pair| pair[0].1 == pair[1].1)
}

/// The replicas that differ from a majority of all; none where there is no majority.
fn odd_ones(digests: &Digests) -> Vec<NodeId> {
    let is_common =
        |digest: &Digest| 2 * digests.iter().filter(|(_, other)| other == digest).count() > digests.len();
    if !digests.iter().any(|(_, digest)| is_common(digest)) {
        return Vec::new();
    }
    digests.iter().filter(|(_, digest)| !is_common(digest)).map(|(node, _)| *node).collect()
}

/// The replicas to rebuild. A verdict is stored, so there is none against all voters: it would stop the shard for good.
fn verdict(members: &[(NodeId, MemberKind)], digests: &Digests) -> Vec<NodeId> {
    let odd = odd_ones(digests);
    let has_source = members.iter().any(|(node, kind)| *kind == MemberKind::Voter && !odd.contains(node));
    if has_source { odd } else { Vec::new() }
}

impl Pass<'_> {
    async fn digest(&self, node: NodeId, kind: MemberKind, op: &ReadOp) -> Result<(NodeId, Digest), KvError> {
        // The target of a move is read-only while it receives its copy.
        let within = if kind == MemberKind::ReadOnly { REBUILT_WITHIN } else { self.wait_limits };
        let (core, mut tries) = (&self.admin.gateway.core, Tries::within(within));
        loop {
            let request = Request::Read { mode: ReadMode::at(self.at, self.safe), ops: vec![op.clone()] };
            match core.call_patiently(node, self.shard.group, request).await {
                Ok(Response::Read { mut results, .. }) => {
                    return match results.pop() {
                        Some(ReadResult::Digest(digest)) => Ok((node, digest)),
                        other => Err(unexpected("Digest", &other)),
                    };
                }
                Ok(other) => return Err(unexpected("Digest", &other)),
                Err(CallError::Shard(
                    ShardError::NotLeader { .. }
                    | ShardError::Overloaded
                    | ShardError::UnknownGroup { .. }
                    | ShardError::WrongShard { .. },
                )) => {
                    if self.admin.is_outdated(self.shard).await? {
                        return Err(KvError::Unavailable {
                            detail: "the shard has changed during its scrub".into(),
                        });
                    }
                    tries.pause(core, "a replica is behind, or takes in an index").await?;
                }
                Err(CallError::Shard(
                    error @ (ShardError::BelowHorizon { .. } | ShardError::Damaged { .. }),
                )) => {
                    return Err(error_of(error));
                }
                Err(error) => return Err(KvError::Unavailable { detail: format!("node {node}: {error}") }),
            }
        }
    }

    async fn digests(&mut self, span: &Span, limit_bytes: usize) -> Result<Digests, KvError> {
        let op = ReadOp::Digest { span: span.clone(), limit_bytes };
        loop {
            let nodes = self.shard.replicas.iter().filter(|(_, kind)| kind.holds_data());
            match try_join_all(nodes.map(|(node, kind)| self.digest(*node, *kind, &op))).await {
                // The pass has taken longer than versions are kept.
                Err(KvError::SnapshotTooOld { at, horizon }) => {
                    self.renew()?;
                    if self.at == at {
                        return Err(KvError::SnapshotTooOld { at, horizon });
                    }
                }
                answers => return answers,
            }
        }
    }

    fn renew(&mut self) -> Result<(), KvError> {
        let core = &self.admin.gateway.core;
        let frontier = core.site.own_frontier();
        self.safe = core.now()?.latest();
        self.at = frontier.unwrap_or(self.safe);
        Ok(())
    }

    /// The first difference that stays, at so many bytes a second.
    async fn compare(&mut self, rate: u64) -> Result<Option<Difference>, KvError> {
        let (mut span, mut step) = (self.shard.span.clone(), STEP_BYTES.get());
        // How many small steps are left before the large ones go on: the difference may have passed.
        let mut small_steps = 0;
        loop {
            let digests = self.digests(&span, step).await?;
            if !are_equal(&digests) {
                if step > 1 {
                    (step, small_steps) = ((step / FAN_OUT).max(1), 4 * FAN_OUT);
                } else if let Some(difference) = self.confirm(&span, digests).await? {
                    return Ok(Some(difference));
                }
                continue;
            }
            let Some((_, Digest { rows, bytes, rest, .. })) = digests.into_iter().next() else {
                return Ok(None);
            };
            (self.rows, self.bytes) = (self.rows + rows, self.bytes + bytes);
            let Some(rest) = rest else { return Ok(None) };
            span.start = rest;
            small_steps = small_steps.saturating_sub(1);
            if small_steps == 0 {
                STEP_BYTES.note_crossing();
                step = STEP_BYTES.get();
            }
            tokio::time::sleep(Duration::from_secs_f64(bytes as f64 / rate.max(1) as f64)).await;
        }
    }

    /// Looks at the first row of a span again. `None` where the replicas agree by now, or others are odd.
    async fn confirm(&mut self, span: &Span, mut digests: Digests) -> Result<Option<Difference>, KvError> {
        let odd = odd_ones(&digests);
        for _ in 0..CONFIRMATIONS {
            tokio::time::sleep(CONFIRM_AFTER).await;
            self.renew()?;
            digests = self.digests(span, 1).await?;
            if are_equal(&digests) || odd_ones(&digests) != odd {
                return Ok(None);
            }
        }
        // A replica that lacks the next row goes on at a later key than the others.
        let ends: Option<Vec<Key>> = digests.iter().map(|(_, digest)| digest.rest.clone()).collect();
        let end = ends.and_then(|ends| ends.into_iter().max()).or_else(|| span.end.clone());
        Ok(Some(Difference { keys: Span::new(span.start.clone(), end), digests }))
    }
}

fn encode(info: &ScrubInfo) -> Value {
    let bytes = |key: &Key| key.as_bytes().to_vec();
    json!({
        "proved": info.proved.map(Timestamp::as_nanos), "rows": info.rows, "bytes": info.bytes,
        "found": info.found.map(Timestamp::as_nanos),
        "start": info.keys.as_ref().map(|keys| bytes(&keys.start)),
        "end": info.keys.as_ref().and_then(|keys| keys.end.as_ref().map(bytes)),
        "odd": info.odd.iter().map(|node| node.get()).collect::<Vec<_>>(),
    })
}

fn decode(group: GroupId, note: &Value) -> ScrubInfo {
    let time = |name: &str| note[name].as_u64().map(Timestamp::from_nanos);
    let key = |name: &str| serde_json::from_value::<Vec<u8>>(note[name].clone()).ok().map(Key::new);
    let odd: Vec<u32> = serde_json::from_value(note["odd"].clone()).unwrap_or_default();
    ScrubInfo {
        group: group.get(),
        proved: time("proved"),
        rows: note["rows"].as_u64().unwrap_or_default(),
        bytes: note["bytes"].as_u64().unwrap_or_default(),
        found: time("found"),
        keys: key("start").map(|start| Span::new(start, key("end"))),
        odd: odd.into_iter().map(NodeId::new).collect(),
    }
}

impl ClusterAdmin {
    /// Compares the replicas of a shard at so many bytes a second, and has odd ones rebuilt.
    ///
    /// # Errors
    /// [`KvError::Unavailable`] where a replica does not answer, or the shard changes meanwhile.
    pub fn scrub_shard<'a>(
        &'a self,
        shard: &'a ShardDescriptor,
        rate: u64,
    ) -> BoxFuture<'a, Result<(), KvError>> {
        Box::pin(async move { self.compare_and_mend(shard, rate, &mut false).await })
    }

    /// Sets `has_differed` at the first difference, so that the caller learns of it even if the scrub fails later.
    async fn compare_and_mend(
        &self,
        shard: &ShardDescriptor,
        rate: u64,
        has_differed: &mut bool,
    ) -> Result<(), KvError> {
        let (gateway, group) = (&self.gateway, shard.group);
        let mut info =
            decode(group, &annotations::get(gateway, Annotation::Scrub, group).await?.unwrap_or_default());
        let mut rebuilt = 0;
        loop {
            let wait_limits = if rebuilt == 0 { crate::limits::GIVE_UP_AFTER } else { REBUILT_WITHIN };
            let begun = gateway.core.now()?.latest();
            let mut pass =
                Pass { admin: self, shard, wait_limits, at: begun, safe: begun, rows: 0, bytes: 0 };
            pass.renew()?;
            let Some(Difference { keys, digests }) = pass.compare(rate).await? else {
                (info.proved, info.rows, info.bytes) = (Some(begun), pass.rows, pass.bytes);
                annotations::put(gateway, Annotation::Scrub, group, &encode(&info)).await?;
                return Ok(());
            };
            *has_differed = true;
            let odd = verdict(&shard.replicas, &digests);
            let start = meridian_keys::Pretty(keys.start.as_bytes()).to_string();
            tracing::error!(group = group.get(), start, ?odd, "the replicas of a shard differ");
            (info.found, info.keys, info.odd) = (Some(pass.at), Some(keys), odd.clone());
            // More rounds than replicas would copy rows from one that is wrong itself.
            let is_mendable = !odd.is_empty() && rebuilt < shard.replicas.len();
            if is_mendable {
                self.rebuild(shard, &odd).await?;
                rebuilt += 1;
            }
            annotations::put(gateway, Annotation::Scrub, group, &encode(&info)).await?;
            if !is_mendable {
                return Ok(());
            }
        }
    }

    async fn rebuild(&self, shard: &ShardDescriptor, odd: &[NodeId]) -> Result<(), KvError> {
        let core = &self.gateway.core;
        let sound =
            shard.replicas.iter().find(|(node, kind)| *kind == MemberKind::Voter && !odd.contains(node));
        for node in odd {
            let leads = core.call_patiently(*node, shard.group, Request::Heartbeat { ids: Vec::new() }).await;
            if let (Ok(_), Some((to, _))) = (leads, sound) {
                // Without a hand-over the shard waits for the end of the lease, which is no reason to go on serving.
                let handed =
                    core.call_patiently(*node, shard.group, Request::TransferLeader { to: *to }).await;
                handed
                    .inspect_err(|error| tracing::warn!(%error, "an odd replica resigns without a successor"))
                    .ok();
            }
            let told = core.call_patiently(*node, shard.group, Request::Rebuild).await;
            told.map_err(|error| KvError::Unavailable { detail: format!("node {node}: {error}") })?;
        }
        Ok(())
    }

    /// What the scrubs have found so far, by group. Notes of groups that are gone are among it.
    ///
    /// # Errors
    /// The system shard can't be read.
    pub fn scrub_notes(&self) -> BoxFuture<'_, Result<BTreeMap<GroupId, ScrubInfo>, KvError>> {
        Box::pin(async move {
            let all = annotations::all(&self.gateway, Annotation::Scrub).await?;
            Ok(all.into_iter().map(|(group, note)| (group, decode(group, &note))).collect())
        })
    }

    /// One entry for each shard in the map.
    pub(crate) async fn scrub_infos(&self) -> Result<Vec<ScrubInfo>, KvError> {
        let mut annotations = self.scrub_notes().await?;
        let info = |shard: ShardDescriptor| {
            annotations.remove(&shard.group).unwrap_or_else(|| decode(shard.group, &Value::Null))
        };
        Ok(self.whole_map().await?.into_iter().map(info).collect())
    }

    /// Scrubs the keys of one shard, or all keys, at the rate of [`ClusterAdmin::set_scrub_rate`]. True when no replica
    /// has differed. The walk goes by key, because shards split, merge and move while it lasts.
    pub(crate) async fn scrub_now(&self, group: Option<u64>) -> Result<bool, KvError> {
        let keys = match group {
            Some(group) => self.shard_of(group).await?.descriptor.span,
            None => Span::ALL,
        };
        let (mut next, mut has_differed) = (Some(keys.start.clone()), false);
        while let Some(key) = next.filter(|key| keys.contains(key.as_bytes())) {
            next = self.scrub_shard_at(&key, &mut has_differed).await?.end;
        }
        Ok(!has_differed)
    }

    /// Scrubs the shard that holds a key, and returns the span that was compared.
    async fn scrub_shard_at(&self, key: &Key, has_differed: &mut bool) -> Result<Span, KvError> {
        for _ in 0..RESTARTS_MAX {
            let shard = &self.gateway.mapped_shard(key, &mut Tries::new()).await?.descriptor;
            match self.compare_and_mend(shard, self.scrub_rate(), has_differed).await {
                Ok(()) => return Ok(shard.span.clone()),
                // The replicas are asked too: the author of a change may have died before it wrote the map.
                Err(KvError::Unavailable { .. })
                    if self.is_outdated(shard).await?
                        || self.gateway.core.repair(Wanted::Key(key), shard).await => {}
                Err(error) => return Err(error),
            }
        }
        Err(KvError::Unavailable { detail: "a shard changes faster than it can be scrubbed".into() })
    }

    /// True when the shard map has a later generation at the shard's first key.
    async fn is_outdated(&self, shard: &ShardDescriptor) -> Result<bool, KvError> {
        let mapped = self.gateway.core.mapped(&shard.span.start, &mut Tries::new()).await?;
        Ok(mapped.is_some_and(|mapped| mapped.descriptor().generation > shard.generation))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_majority_makes_a_replica_odd() {
        let odd = |checksums: &[u32]| {
            let digest =
                |(checksum, node)| (NodeId::new(node), Digest { checksum, rows: 1, bytes: 9, rest: None });
            let digests: Digests = checksums.iter().copied().zip(1..).map(digest).collect();
            odd_ones(&digests).into_iter().map(NodeId::get).collect::<Vec<_>>()
        };
        assert_eq!(odd(&[7, 8, 7]), [2]);
        assert_eq!(odd(&[5, 7, 7, 6, 7]), [1, 4]);
        for undecided in [&[7, 8][..], &[7, 8, 9], &[7, 7, 8, 8], &[7, 7, 7]] {
            assert!(odd(undecided).is_empty(), "{undecided:?}");
        }
    }

    #[test]
    fn read_only_replicas_do_not_outvote_all_voters() {
        let nodes = [1, 2, 3].map(NodeId::new);
        let digest = |checksum| Digest { checksum, rows: 1, bytes: 9, rest: None };
        let digests: Digests = nodes.into_iter().zip([8, 7, 7].map(digest)).collect();
        let odd = |second| {
            let members: Vec<_> =
                nodes.into_iter().zip([MemberKind::Voter, second, MemberKind::ReadOnly]).collect();
            verdict(&members, &digests)
        };
        assert_eq!(odd(MemberKind::Voter), [nodes[0]]);
        assert!(odd(MemberKind::ReadOnly).is_empty());
    }

    #[test]
    fn a_note_is_read_as_it_was_written() {
        let group = GroupId::new(7);
        let never = decode(group, &Value::Null);
        assert_eq!((never.proved, never.found, &never.keys), (None, None, &None));
        let keys = Some(Span::new(Key::copy_from(b"a\xff"), Some(Key::copy_from(b"b"))));
        let found = Some(Timestamp::from_nanos(1 << 60));
        let info = ScrubInfo { found, keys, odd: vec![NodeId::new(3)], rows: 5, ..never.clone() };
        for info in [never, info] {
            assert_eq!(decode(group, &encode(&info)), info);
        }
    }
}
