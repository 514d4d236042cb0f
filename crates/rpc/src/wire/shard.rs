//! Requests to shards and their answers.

mod error;
mod read;
mod standby;

use meridian_paxos::Accepts;
use meridian_shard::{
    Census, Expectation, Outcome, ReadSet, Registration, Request, Response, TxnRef, Vote, Write,
};
use meridian_types::{Duration, GroupId, Key, NodeId, Slot, Timestamp};

use super::proto::{request as q, response as r};
use super::{WireError, all, each, maybe, need, proto};

fn ts(ns: u64) -> Timestamp {
    Timestamp::from_nanos(ns)
}

impl From<Registration> for proto::Registration {
    fn from(r: Registration) -> Self {
        proto::Registration { ballot: Some(r.ballot.into()), number: r.number }
    }
}

impl TryFrom<proto::Registration> for Registration {
    type Error = WireError;
    fn try_from(r: proto::Registration) -> Result<Self, WireError> {
        Ok(Registration { ballot: need(r.ballot, "registration.ballot")?.into(), number: r.number })
    }
}

impl From<TxnRef> for proto::TxnRef {
    fn from(t: TxnRef) -> Self {
        proto::TxnRef { id: Some(t.id.into()), registration: t.registration.map(Into::into) }
    }
}

impl TryFrom<proto::TxnRef> for TxnRef {
    type Error = WireError;
    fn try_from(t: proto::TxnRef) -> Result<Self, WireError> {
        Ok(TxnRef { id: need(t.id, "txn.id")?.into(), registration: maybe(t.registration)? })
    }
}

fn txn(t: Option<proto::TxnRef>, field: &'static str) -> Result<TxnRef, WireError> {
    need(t, field)?.try_into()
}

impl From<Write> for proto::Write {
    fn from(w: Write) -> Self {
        proto::Write { key: w.key.into_bytes(), value: w.value }
    }
}

impl From<proto::Write> for Write {
    fn from(w: proto::Write) -> Self {
        Write { key: Key::new(w.key), value: w.value }
    }
}

impl From<Vote> for proto::Vote {
    fn from(v: Vote) -> Self {
        proto::Vote { prepare_ts: v.prepare_ts.as_nanos(), max_ts: v.max_ts.as_nanos() }
    }
}

impl From<proto::Vote> for Vote {
    fn from(v: proto::Vote) -> Self {
        Vote { prepare_ts: ts(v.prepare_ts), max_ts: ts(v.max_ts) }
    }
}

impl From<Accepts> for proto::Accepts {
    fn from(a: Accepts) -> Self {
        proto::Accepts { ballot: Some(a.ballot.into()), after: a.after.get(), through: a.through.get() }
    }
}

impl TryFrom<proto::Accepts> for Accepts {
    type Error = WireError;
    fn try_from(a: proto::Accepts) -> Result<Self, WireError> {
        let ballot = need(a.ballot, "accepts.ballot")?.into();
        Ok(Accepts { ballot, after: Slot::new(a.after), through: Slot::new(a.through) })
    }
}

impl From<Outcome> for proto::Outcome {
    fn from(o: Outcome) -> Self {
        use proto::outcome::Kind as K;
        let kind = match o {
            Outcome::Committed(at) => K::Committed(at.as_nanos()),
            Outcome::Aborted => K::Aborted(proto::Empty {}),
        };
        proto::Outcome { kind: Some(kind) }
    }
}

impl TryFrom<proto::Outcome> for Outcome {
    type Error = WireError;
    fn try_from(o: proto::Outcome) -> Result<Self, WireError> {
        use proto::outcome::Kind as K;
        Ok(match need(o.kind, "outcome.kind")? {
            K::Committed(at) => Outcome::Committed(ts(at)),
            K::Aborted(_) => Outcome::Aborted,
        })
    }
}

/// Since when a transaction is done with all but its end, where that is known.
fn unless_present(since: Timestamp) -> Option<u64> {
    (since != Timestamp::MAX).then(|| since.as_nanos())
}

fn encode_reads(reads: ReadSet) -> Option<q::ReadSet> {
    let expectation = |e: Expectation| q::Expectation { key: e.key.into_bytes(), exists: e.exists };
    (!reads.is_empty()).then(|| q::ReadSet {
        since: reads.since.as_nanos(),
        spans: each(reads.spans),
        expected: reads.expected.into_iter().map(expectation).collect(),
    })
}

fn decode_reads(reads: Option<q::ReadSet>) -> ReadSet {
    let q::ReadSet { since, spans, expected } = reads.unwrap_or_default();
    let expected = expected.into_iter().map(|e| Expectation { key: Key::new(e.key), exists: e.exists });
    ReadSet { since: ts(since), spans: each(spans), expected: expected.collect() }
}

impl From<Request> for proto::Request {
    fn from(request: Request) -> Self {
        use q::Kind as K;
        let kind = match request {
            Request::Read { mode, ops } => K::Read(q::Read { mode: Some(mode.into()), ops: each(ops) }),
            Request::Stage { txn, chunk, lock, writes, by_keys } => K::Stage(q::Stage {
                by_keys,
                txn: Some(txn.into()),
                chunk,
                lock: Some(lock.into()),
                writes: each(writes),
            }),
            Request::Hide { txn, chunk, layer, writes, into_void } => {
                K::Hide(q::Hide { txn: Some(txn.into()), chunk, layer, writes: each(writes), into_void })
            }
            Request::OpenMark { txn, chunk, layer, keys } => {
                K::OpenMark(q::OpenMark { txn: Some(txn.into()), chunk, layer, keys: Some(keys.into()) })
            }
            Request::HideFile { txn, chunk, mark, keys, file } => K::HideFile(q::HideFile {
                txn: Some(txn.into()),
                chunk,
                mark: mark.as_nanos(),
                keys: Some(keys.into()),
                file,
            }),
            Request::Withdraw { txn, layers } => K::Withdraw(q::Withdraw {
                txn: Some(txn.into()),
                from_layer: layers.start,
                to_layer: layers.end,
            }),
            Request::Commit { txn, writes, staged_chunks, max_ts, since, reads } => K::Commit(q::Commit {
                reads: encode_reads(reads),
                txn: Some(txn.into()),
                writes: each(writes),
                staged_chunks,
                max_ts: max_ts.as_nanos(),
                since: unless_present(since),
            }),
            Request::Prepare {
                txn,
                writes,
                staged_chunks,
                coordinator,
                max_ts,
                since,
                participants,
                reads,
                is_prompt,
                is_exact,
            } => K::Prepare(q::Prepare {
                reads: encode_reads(reads),
                is_prompt,
                is_exact,
                txn: Some(txn.into()),
                writes: each(writes),
                staged_chunks,
                coordinator: coordinator.into_bytes(),
                max_ts: max_ts.as_nanos(),
                since: unless_present(since),
                participants: participants.into_iter().map(Key::into_bytes).collect(),
            }),
            Request::Decide { txn, writes, staged_chunks, window, participants, reads } => {
                K::Decide(q::Decide {
                    reads: encode_reads(reads),
                    txn: Some(txn.into()),
                    writes: each(writes),
                    staged_chunks,
                    window: Some(window.into()),
                    participants: participants.into_iter().map(Key::into_bytes).collect(),
                })
            }
            Request::Resolve { id, outcome, key } => K::Resolve(q::Resolve {
                id: Some(id.into()),
                outcome: Some(outcome.into()),
                key: key.map(Key::into_bytes),
            }),
            Request::Forget { id, key } => {
                K::Forget(q::Forget { id: Some(id.into()), key: key.into_bytes() })
            }
            Request::Conclude { id, at, key, others } => K::Conclude(q::Conclude {
                id: Some(id.into()),
                at: at.as_nanos(),
                key: key.into_bytes(),
                others: others.into_iter().map(Key::into_bytes).collect(),
            }),
            Request::ForgetAll { ids } => K::ForgetAll(q::ForgetAll { ids: each(ids) }),
            Request::Proposal { id, beside } => K::Proposal(q::Proposal {
                id: Some(id.into()),
                beside: beside.into_iter().map(NodeId::get).collect(),
            }),
            Request::Accepted(accepts) => K::Accepted(accepts.into()),
            Request::Rollback { id } => K::Rollback(id.into()),
            Request::CancelWaits { id } => K::CancelWaits(id.into()),
            Request::EndReads { txn } => K::EndReads(txn.into()),
            Request::Heartbeat { ids } => K::Heartbeat(q::Heartbeat { ids: each(ids) }),
            Request::QueryOutcome { id, key, abort_unknown, sent } => K::QueryOutcome(q::QueryOutcome {
                id: Some(id.into()),
                key: key.into_bytes(),
                abort_unknown,
                sent: sent.map(Timestamp::as_nanos),
            }),
            Request::VoteClosed { spans } => K::VoteClosed(q::VoteClosed { spans: each(spans) }),
            Request::Describe => K::Describe(proto::Empty {}),
            Request::CloseTimestamp { at } => K::CloseTimestamp(q::CloseTimestamp { at: at.as_nanos() }),
            Request::Split { at, new_group, generation, is_lean } => {
                K::Split(q::Split { at: at.into_bytes(), new_group: new_group.get(), generation, is_lean })
            }
            Request::Fill { at, until, writes } => {
                K::Fill(q::Fill { at: at.as_nanos(), until: until.as_nanos(), writes: each(writes) })
            }
            Request::FillFile { at, until, keys, file } => K::FillFile(q::FillFile {
                at: at.as_nanos(),
                until: until.as_nanos(),
                keys: Some(keys.into()),
                file,
            }),
            Request::Hold { txn, keys } => {
                K::Hold(q::Hold { txn: Some(txn.into()), keys: Some(keys.into()) })
            }
            Request::Release { id, keys } => {
                let txn = meridian_shard::TxnRef { id, registration: None };
                K::Release(q::Hold { txn: Some(txn.into()), keys: Some(keys.into()) })
            }
            Request::Settle { keys } => K::Settle(keys.into()),
            Request::Abandon { span, at, unread } => {
                K::Abandon(q::Abandon { span: Some(span.into()), at: at.as_nanos(), unread })
            }
            Request::ChangeReplica { node, kind, generation } => {
                let member = kind.map(|kind| (node, kind).into());
                K::ChangeReplica(q::ChangeReplica { node: node.get(), member, generation })
            }
            Request::Seal { left, generation } => K::Seal(q::Seal { left: Some(left.into()), generation }),
            Request::Absorb { right, left_generation, gives_up } => {
                K::Absorb(q::Absorb { right: Some(right.into()), left_generation, gives_up })
            }
            Request::Unseal { left_generation } => K::Unseal(left_generation),
            Request::Rewrite { keys, lease_end, how } => K::Rewrite(proto::Rewrite {
                keys: Some(keys.into()),
                lease_end: lease_end.as_nanos(),
                how: Some(how.into()),
            }),
            Request::Census { after, until, lists } => {
                K::Census(q::Census { after: after.as_nanos(), until: until.as_nanos(), lists })
            }
            Request::Rebuild => K::Rebuild(proto::Empty {}),
            Request::Survive { lost, generation } => {
                K::Survive(q::Survive { lost: lost.into_iter().map(NodeId::get).collect(), generation })
            }
            Request::FollowLocks { id, known } => {
                K::FollowLocks(q::FollowLocks { id: Some(id.into()), known: known.map(GroupId::get) })
            }
            Request::WithLocks(request) => return proto::Request { with_locks: true, ..(*request).into() },
            Request::WhenQuiet(request) => return proto::Request { when_quiet: true, ..(*request).into() },
            Request::TransferLeader { to } => K::TransferLeader(q::TransferLeader { to: to.get() }),
        };
        proto::Request { kind: Some(kind), when_quiet: false, with_locks: false }
    }
}

impl TryFrom<proto::Request> for Request {
    type Error = WireError;
    fn try_from(request: proto::Request) -> Result<Self, WireError> {
        use q::Kind as K;
        if request.with_locks {
            let inner = proto::Request { with_locks: false, ..request };
            return Ok(Request::WithLocks(Box::new(inner.try_into()?)));
        }
        if request.when_quiet {
            let inner = proto::Request { when_quiet: false, ..request };
            return Ok(Request::WhenQuiet(Box::new(inner.try_into()?)));
        }
        Ok(match need(request.kind, "request.kind")? {
            K::Read(m) => Request::Read { mode: need(m.mode, "read.mode")?.try_into()?, ops: all(m.ops)? },
            K::Stage(m) => Request::Stage {
                by_keys: m.by_keys,
                txn: txn(m.txn, "stage.txn")?,
                chunk: m.chunk,
                lock: need(m.lock, "stage.lock")?.into(),
                writes: each(m.writes),
            },
            K::Hide(m) => Request::Hide {
                txn: txn(m.txn, "hide.txn")?,
                chunk: m.chunk,
                layer: m.layer,
                into_void: m.into_void,
                writes: each(m.writes),
            },
            K::OpenMark(m) => Request::OpenMark {
                txn: txn(m.txn, "open_mark.txn")?,
                chunk: m.chunk,
                layer: m.layer,
                keys: need(m.keys, "open_mark.keys")?.into(),
            },
            K::HideFile(m) => Request::HideFile {
                txn: txn(m.txn, "hide_file.txn")?,
                chunk: m.chunk,
                mark: ts(m.mark),
                keys: need(m.keys, "hide_file.keys")?.into(),
                file: m.file,
            },
            K::Withdraw(m) => {
                Request::Withdraw { txn: txn(m.txn, "withdraw.txn")?, layers: m.from_layer..m.to_layer }
            }
            K::Commit(m) => Request::Commit {
                txn: txn(m.txn, "commit.txn")?,
                writes: each(m.writes),
                staged_chunks: m.staged_chunks,
                max_ts: ts(m.max_ts),
                since: m.since.map_or(Timestamp::MAX, ts),
                reads: decode_reads(m.reads),
            },
            K::Prepare(m) => Request::Prepare {
                reads: decode_reads(m.reads),
                is_prompt: m.is_prompt,
                is_exact: m.is_exact,
                txn: txn(m.txn, "prepare.txn")?,
                writes: each(m.writes),
                staged_chunks: m.staged_chunks,
                coordinator: Key::new(m.coordinator),
                max_ts: ts(m.max_ts),
                since: m.since.map_or(Timestamp::MAX, ts),
                participants: m.participants.into_iter().map(Key::new).collect(),
            },
            K::Decide(m) => Request::Decide {
                reads: decode_reads(m.reads),
                txn: txn(m.txn, "decide.txn")?,
                writes: each(m.writes),
                staged_chunks: m.staged_chunks,
                window: need(m.window, "decide.window")?.into(),
                participants: m.participants.into_iter().map(Key::new).collect(),
            },
            K::Resolve(m) => Request::Resolve {
                id: need(m.id, "resolve.id")?.into(),
                outcome: need(m.outcome, "resolve.outcome")?.try_into()?,
                key: m.key.map(Key::new),
            },
            K::Forget(m) => Request::Forget { id: need(m.id, "forget.id")?.into(), key: Key::new(m.key) },
            K::Conclude(m) => Request::Conclude {
                id: need(m.id, "conclude.id")?.into(),
                at: ts(m.at),
                key: Key::new(m.key),
                others: m.others.into_iter().map(Key::new).collect(),
            },
            K::ForgetAll(m) => Request::ForgetAll { ids: each(m.ids) },
            K::Proposal(m) => Request::Proposal {
                id: need(m.id, "proposal.id")?.into(),
                beside: m.beside.into_iter().map(NodeId::new).collect(),
            },
            K::Accepted(m) => Request::Accepted(m.try_into()?),
            K::FollowLocks(m) => Request::FollowLocks {
                id: need(m.id, "follow_locks.id")?.into(),
                known: m.known.map(GroupId::new),
            },
            K::CancelWaits(id) => Request::CancelWaits { id: id.into() },
            K::Rollback(id) => Request::Rollback { id: id.into() },
            K::EndReads(t) => Request::EndReads { txn: t.try_into()? },
            K::Heartbeat(m) => Request::Heartbeat { ids: each(m.ids) },
            K::QueryOutcome(m) => Request::QueryOutcome {
                id: need(m.id, "query_outcome.id")?.into(),
                key: Key::new(m.key),
                abort_unknown: m.abort_unknown,
                sent: m.sent.map(ts),
            },
            K::VoteClosed(m) => Request::VoteClosed { spans: each(m.spans) },
            K::Describe(_) => Request::Describe,
            K::CloseTimestamp(m) => Request::CloseTimestamp { at: ts(m.at) },
            K::Split(m) => Request::Split {
                at: Key::new(m.at),
                new_group: GroupId::new(m.new_group),
                generation: m.generation,
                is_lean: m.is_lean,
            },
            K::ChangeReplica(m) => Request::ChangeReplica {
                node: NodeId::new(m.node),
                kind: maybe::<_, (NodeId, meridian_paxos::MemberKind)>(m.member)?.map(|(_, kind)| kind),
                generation: m.generation,
            },
            K::Fill(m) => Request::Fill { at: ts(m.at), until: ts(m.until), writes: each(m.writes) },
            K::FillFile(m) => Request::FillFile {
                at: ts(m.at),
                until: ts(m.until),
                keys: need(m.keys, "fill_file.keys")?.into(),
                file: m.file,
            },
            K::Hold(m) => {
                Request::Hold { txn: txn(m.txn, "hold.txn")?, keys: need(m.keys, "hold.keys")?.into() }
            }
            K::Release(m) => Request::Release {
                id: txn(m.txn, "release.txn")?.id,
                keys: need(m.keys, "release.keys")?.into(),
            },
            K::Settle(keys) => Request::Settle { keys: keys.into() },
            K::Abandon(m) => Request::Abandon {
                span: need(m.span, "abandon.span")?.into(),
                at: ts(m.at),
                unread: m.unread,
            },
            K::Seal(m) => {
                Request::Seal { left: need(m.left, "seal.left")?.try_into()?, generation: m.generation }
            }
            K::Absorb(m) => Request::Absorb {
                right: need(m.right, "absorb.right")?.try_into()?,
                left_generation: m.left_generation,
                gives_up: m.gives_up,
            },
            K::Unseal(left_generation) => Request::Unseal { left_generation },
            K::Rewrite(m) => Request::Rewrite {
                keys: need(m.keys, "rewrite.keys")?.into(),
                lease_end: ts(m.lease_end),
                how: need(m.how, "rewrite.how")?.into(),
            },
            K::Census(m) => Request::Census { after: ts(m.after), until: ts(m.until), lists: m.lists },
            K::Rebuild(_) => Request::Rebuild,
            K::Survive(m) => Request::Survive {
                lost: m.lost.into_iter().map(NodeId::new).collect(),
                generation: m.generation,
            },
            K::TransferLeader(m) => Request::TransferLeader { to: NodeId::new(m.to) },
        })
    }
}

impl From<Response> for proto::Response {
    fn from(response: Response) -> Self {
        use r::Kind as K;
        let (mut waited_ns, mut blocked_ns) = (0, 0);
        let kind = match response {
            Response::Read { results, read_ts, registration, was_queued } => K::Read(r::Read {
                was_queued,
                results: each(results),
                read_ts: read_ts.as_nanos(),
                registration: registration.map(Into::into),
            }),
            Response::Staged { registration } => K::Staged(registration.into()),
            Response::MarkOpened { registration, mark } => K::MarkOpened(r::MarkOpened {
                registration: Some(registration.into()),
                mark: mark.as_nanos(),
            }),
            Response::Committed { commit_ts, waited, blocked } => {
                (waited_ns, blocked_ns) = (waited.as_nanos(), blocked.as_nanos());
                K::Committed(commit_ts.as_nanos())
            }
            Response::Voted(vote) => K::Voted(vote.into()),
            Response::Proposed { accepts, window, voters } => K::Proposed(r::Proposed {
                accepts: Some(accepts.into()),
                window: Some(window.into()),
                voters: voters.into_iter().map(NodeId::get).collect(),
            }),
            Response::Outcome(outcome) => K::Outcome(r::OutcomeAnswer { outcome: outcome.map(Into::into) }),
            Response::Closed { closed, through } => {
                K::Closed(r::Closed { closed: closed.as_nanos(), through: through.get() })
            }
            Response::Described(described) => K::Described(r::Described {
                descriptor: Some(described.descriptor.into()),
                leader: described.leader.map(NodeId::get),
                servable: described.servable.as_nanos(),
                closes_ahead: described.closes_ahead,
                ahead: described.ahead.as_nanos(),
            }),
            Response::Split { left, right } => {
                K::Split(r::Split { left: Some(left.into()), right: Some(right.into()) })
            }
            Response::Changed { descriptor } => {
                K::Changed(r::Changed { descriptor: Some(descriptor.into()) })
            }
            Response::Merge { descriptor, is_absorbed } => {
                K::Merge(r::Merge { descriptor: Some(descriptor.into()), is_absorbed })
            }
            Response::Rewritten { closed, rest } => {
                K::Rewritten(r::Rewritten { closed: closed.as_nanos(), rest: rest.map(Key::into_bytes) })
            }
            Response::Census(Census { changed, weight, spans }) => {
                K::Census(r::Census { changed: each(changed), weight, spans: each(spans) })
            }
            Response::Yielded => K::Yielded(proto::Empty {}),
            Response::Done => K::Done(proto::Empty {}),
        };
        proto::Response { kind: Some(kind), waited_ns, blocked_ns }
    }
}

impl TryFrom<proto::Response> for Response {
    type Error = WireError;
    fn try_from(response: proto::Response) -> Result<Self, WireError> {
        use r::Kind as K;
        let waited = Duration::from_nanos(response.waited_ns);
        let blocked = Duration::from_nanos(response.blocked_ns);
        Ok(match need(response.kind, "response.kind")? {
            K::Read(m) => Response::Read {
                was_queued: m.was_queued,
                results: all(m.results)?,
                read_ts: ts(m.read_ts),
                registration: maybe(m.registration)?,
            },
            K::Staged(m) => Response::Staged { registration: m.try_into()? },
            K::MarkOpened(m) => Response::MarkOpened {
                registration: need(m.registration, "mark_opened.registration")?.try_into()?,
                mark: ts(m.mark),
            },
            K::Committed(at) => Response::Committed { commit_ts: ts(at), waited, blocked },
            K::Voted(vote) => Response::Voted(vote.into()),
            K::Proposed(m) => Response::Proposed {
                accepts: need(m.accepts, "proposed.accepts")?.try_into()?,
                window: need(m.window, "proposed.window")?.into(),
                voters: m.voters.into_iter().map(NodeId::new).collect(),
            },
            K::Outcome(m) => Response::Outcome(maybe(m.outcome)?),
            K::Closed(m) => Response::Closed { closed: ts(m.closed), through: Slot::new(m.through) },
            K::Described(m) => Response::Described(meridian_shard::Description {
                descriptor: need(m.descriptor, "described.descriptor")?.try_into()?,
                leader: m.leader.map(NodeId::new),
                servable: ts(m.servable),
                closes_ahead: m.closes_ahead,
                ahead: meridian_types::Duration::from_nanos(m.ahead),
            }),
            K::Split(m) => Response::Split {
                left: need(m.left, "split.left")?.try_into()?,
                right: need(m.right, "split.right")?.try_into()?,
            },
            K::Changed(m) => {
                Response::Changed { descriptor: need(m.descriptor, "changed.descriptor")?.try_into()? }
            }
            K::Merge(m) => Response::Merge {
                descriptor: need(m.descriptor, "merge.descriptor")?.try_into()?,
                is_absorbed: m.is_absorbed,
            },
            K::Rewritten(m) => Response::Rewritten { closed: ts(m.closed), rest: m.rest.map(Key::new) },
            K::Census(m) => {
                Response::Census(Census { changed: each(m.changed), weight: m.weight, spans: each(m.spans) })
            }
            K::Yielded(_) => Response::Yielded,
            K::Done(_) => Response::Done,
        })
    }
}
