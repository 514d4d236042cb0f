//! Every variant survives the way over the wire, and what is malformed is refused.

use bytes::Bytes;
use meridian_paxos::*;
use meridian_shard::beats::{Beat, BeatAnswer, DiskDelay, Join, Room};
use meridian_shard::*;
use meridian_types::*;
use prost::Message as _;

use super::*;
use crate::peer::{
    GroupClosed, Mark, PeerMarks, PeerMessage, SnapshotBeside, SnapshotPart, SnapshotRow, SnapshotVerdict,
};

fn ts(n: u64) -> Timestamp {
    Timestamp::from_nanos(n)
}

fn rewrite(how: Rewrite) -> Request {
    Request::Rewrite { keys: Span::ALL, lease_end: ts(9), how }
}

fn key_versions() -> Vec<KeyVersion> {
    [None, Some(Bytes::new())].map(|value| KeyVersion { key: key("a"), at: ts(3), value }).to_vec()
}

fn key(s: &str) -> Key {
    Key::copy_from(s.as_bytes())
}

fn ballot() -> Ballot {
    Ballot::new(7, NodeId::new(3))
}

fn txn_id() -> TxnId {
    TxnId { first_start: ts(u64::MAX - 1), node: NodeId::new(2), seq: 99 }
}

fn registration() -> Registration {
    Registration { ballot: ballot(), number: 5 }
}

fn txn_ref() -> TxnRef {
    TxnRef { id: txn_id(), registration: Some(registration()) }
}

fn writes() -> Vec<Write> {
    vec![
        Write { key: key("a"), value: Some(Bytes::from_static(b"1")) },
        Write { key: key("b"), value: None },
        Write { key: key("c"), value: Some(Bytes::new()) },
    ]
}

fn descriptor() -> ShardDescriptor {
    ShardDescriptor {
        group: GroupId::new(4),
        span: Span::new(key("a"), Some(key(""))),
        generation: 3,
        replicas: vec![
            (NodeId::new(1), MemberKind::Voter),
            (NodeId::new(2), MemberKind::ReadOnly),
            (NodeId::new(5), MemberKind::Witness),
        ],
    }
}

fn entries() -> Vec<LogEntry> {
    let members = Membership { members: descriptor().replicas };
    [Command::Noop, Command::Normal(Bytes::from_static(b"x")), Command::Membership(members)]
        .into_iter()
        .enumerate()
        .map(|(i, command)| LogEntry { slot: Slot::new(i as u64 + 1), ballot: ballot(), command })
        .collect()
}

fn paxos_messages() -> Vec<Message> {
    let lease = LeaseRequest { leader_earliest: ts(5), length: Duration::from_secs(3) };
    let grant = LeaseGrant { leader_earliest: ts(5), length: Duration::from_secs(3) };
    let s = Slot::new;
    vec![
        Message::Prepare { ballot: ballot(), from_slot: s(1), lease },
        Message::Promise { ballot: ballot(), accepted: entries(), chosen: s(9), lease: Some(grant) },
        Message::Promise { ballot: ballot(), accepted: vec![], chosen: s(0), lease: None },
        Message::Refuse { ballot: ballot(), promised: Ballot::ZERO, leader: Some(NodeId::new(1)) },
        Message::Refuse { ballot: ballot(), promised: ballot(), leader: None },
        Message::Accept { ballot: ballot(), entries: entries(), commit: s(2), lease: Some(lease) },
        Message::Accept { ballot: ballot(), entries: vec![], commit: s(2), lease: None },
        Message::Accepted { ballot: ballot(), slots: Some((s(1), s(3))), chosen: s(0), lease: Some(grant) },
        Message::Accepted { ballot: ballot(), slots: None, chosen: s(0), lease: None },
        Message::CatchUp { from_slot: s(u64::MAX) },
        Message::Learn { entries: entries(), chosen: s(3) },
        Message::NeedSnapshot { truncated: s(12) },
        Message::Settled { through: s(12) },
        Message::Extended { ballot: ballot(), lease: grant },
        Message::Known { through: s(12) },
        Message::HandOver { ballot: ballot(), floor: ts(8), commit: s(3) },
        Message::ReleaseVote { ballot: ballot(), successor: NodeId::new(2) },
    ]
}

fn requests() -> Vec<Request> {
    let scan = ReadOp::Scan { span: Span::ALL, reverse: true, limit_rows: 10, limit_bytes: usize::MAX };
    let locking = |mode, wait| ReadMode::Locking { txn: txn_ref(), mode, wait, below_layer: Some(3) };
    let read = |mode| Request::Read { mode, ops: vec![ReadOp::Get(key("k")), scan.clone()] };
    vec![
        read(ReadMode::Strong),
        read(ReadMode::At(ts(77))),
        read(ReadMode::Own { txn: txn_ref(), at: ts(77), below_layer: 3 }),
        read(locking(LockMode::Shared, WaitPolicy::Wait)),
        read(locking(LockMode::Exclusive, WaitPolicy::Patient)),
        read(locking(LockMode::Exclusive, WaitPolicy::Sparing)),
        Request::WithLocks(Box::new(Request::TransferLeader { to: NodeId::new(2) })),
        Request::FollowLocks { id: txn_id(), known: Some(GroupId::new(9)) },
        Request::WhenQuiet(Box::new(Request::TransferLeader { to: NodeId::new(2) })),
        Request::WithLocks(Box::new(Request::WhenQuiet(Box::new(Request::TransferLeader {
            to: NodeId::new(2),
        })))),
        read(locking(LockMode::Exclusive, WaitPolicy::NoWait)),
        read(locking(LockMode::Exclusive, WaitPolicy::SKIP_LOCKED)),
        read(locking(LockMode::Exclusive, WaitPolicy::SkipLocked { most: 3, since: ts(5) })),
        Request::Read {
            mode: ReadMode::At(ts(77)),
            ops: vec![ReadOp::Changed { span: Span::point(&key("k")), since: ts(5) }],
        },
        Request::Read {
            mode: ReadMode::At(ts(77)),
            ops: vec![ReadOp::Changes {
                span: Span::ALL,
                after: ChangePosition { at: ts(5), key: Some(key("k")) },
                end: ChangePosition::end_of(ts(77)),
                max_bytes: 9,
                labels: [3, 7].into_iter().collect(),
            }],
        },
        Request::Stage {
            txn: txn_ref(),
            chunk: 2,
            lock: Span::point(&key("z")),
            writes: writes(),
            by_keys: true,
        },
        Request::Hide { txn: txn_ref(), chunk: 3, layer: 4, writes: writes(), into_void: true },
        Request::OpenMark { txn: txn_ref(), chunk: 3, layer: 4, keys: Span::point(&key("z")) },
        Request::HideFile {
            txn: txn_ref(),
            chunk: 3,
            mark: ts(8),
            keys: Span::point(&key("z")),
            file: Bytes::from_static(b"file"),
        },
        Request::Withdraw { txn: txn_ref(), layers: 4..7 },
        Request::Commit {
            since: ts(9),
            txn: txn_ref(),
            writes: writes(),
            staged_chunks: 1,
            max_ts: Timestamp::MAX,
            reads: ReadSet {
                since: ts(7),
                spans: vec![Span::ALL, Span::point(&key("k"))],
                expected: Vec::new(),
            },
        },
        Request::Prepare {
            reads: ReadSet::default(),
            is_prompt: false,
            is_exact: true,
            since: ts(8),
            txn: TxnRef { id: txn_id(), registration: None },
            writes: writes(),
            staged_chunks: 0,
            coordinator: key("c"),
            max_ts: ts(3),
            participants: vec![],
        },
        Request::Prepare {
            reads: ReadSet {
                expected: vec![meridian_shard::Expectation { key: key("k"), exists: true }],
                ..ReadSet::default()
            },
            is_prompt: true,
            is_exact: false,
            since: Timestamp::MAX,
            txn: txn_ref(),
            writes: writes(),
            staged_chunks: 0,
            coordinator: key("c"),
            max_ts: ts(3),
            participants: vec![key("p"), key("q")],
        },
        Request::Decide {
            reads: ReadSet::default(),
            txn: txn_ref(),
            writes: vec![],
            staged_chunks: 0,
            window: Vote { prepare_ts: ts(1), max_ts: ts(2) },
            participants: vec![key("p"), key("")],
        },
        Request::Resolve { id: txn_id(), outcome: Outcome::Committed(ts(4)), key: None },
        Request::Resolve { id: txn_id(), outcome: Outcome::Aborted, key: Some(Key::copy_from(b"k")) },
        Request::Conclude { id: txn_id(), at: ts(7), key: key("k"), others: vec![key("l")] },
        Request::ForgetAll { ids: vec![txn_id()] },
        Request::Forget { id: txn_id(), key: Key::copy_from(b"k") },
        Request::Rollback { id: txn_id() },
        Request::CancelWaits { id: txn_id() },
        Request::Proposal { id: txn_id(), beside: vec![NodeId::new(2)] },
        Request::Accepted(meridian_paxos::Accepts {
            ballot: meridian_types::Ballot::new(3, NodeId::new(1)),
            after: Slot::new(4),
            through: Slot::new(6),
        }),
        Request::EndReads { txn: txn_ref() },
        Request::Heartbeat { ids: vec![txn_id(), txn_id()] },
        Request::QueryOutcome { id: txn_id(), key: key("k"), abort_unknown: true, sent: None },
        Request::QueryOutcome {
            id: txn_id(),
            key: key("k"),
            abort_unknown: true,
            sent: Some(Timestamp::ZERO),
        },
        Request::CloseTimestamp { at: ts(6) },
        Request::VoteClosed { spans: vec![Span::ALL, Span::point(&key("a"))] },
        Request::Describe,
        Request::Split { at: key("m"), new_group: GroupId::new(8), generation: None, is_lean: true },
        Request::ChangeReplica { node: NodeId::new(3), kind: None, generation: None },
        Request::ChangeReplica { node: NodeId::new(3), kind: Some(MemberKind::ReadOnly), generation: None },
        Request::TransferLeader { to: NodeId::new(3) },
        Request::Seal { left: descriptor(), generation: 4 },
        Request::Absorb { right: descriptor(), left_generation: 4, gives_up: true },
        Request::Unseal { left_generation: 4 },
        Request::Rebuild,
        Request::Census { after: ts(1), until: ts(2), lists: true },
        Request::Read {
            mode: ReadMode::Past { at: ts(7), safe: ts(8) },
            ops: vec![ReadOp::Versions {
                span: Span::ALL,
                after: Some(ts(0)),
                first_until: ts(5),
                max_bytes: 9,
            }],
        },
        rewrite(Rewrite::Ingest(key_versions())),
        rewrite(Rewrite::IngestFile { newest: ts(3), file: Bytes::from("file") }),
        rewrite(Rewrite::Rewind { cut: ts(3), upto: ts(4), is_full: true }),
        rewrite(Rewrite::Reset { cut: ts(3) }),
        rewrite(Rewrite::Clear),
        rewrite(Rewrite::Abandon { at: ts(3), unread: true }),
        Request::Survive { lost: vec![NodeId::new(2), NodeId::new(3)], generation: 9 },
        Request::Read {
            mode: ReadMode::At(ts(77)),
            ops: vec![
                ReadOp::Digest { span: Span::ALL, limit_bytes: 5 },
                ReadOp::Unchanged { span: Span::ALL, since: ts(5) },
            ],
        },
        Request::FillFile {
            at: Timestamp::from_nanos(5),
            until: Timestamp::from_nanos(9),
            keys: Span::new(key("a"), Some(key("b"))),
            file: Bytes::from_static(b"file"),
        },
        Request::Settle { keys: Span::new(key("a"), None) },
        Request::Abandon { span: Span::new(key("a"), None), at: ts(9), unread: true },
        Request::Fill {
            at: Timestamp::from_nanos(5),
            until: Timestamp::from_nanos(9),
            writes: vec![Write { key: key("a"), value: Some(Bytes::from_static(b"v")) }],
        },
    ]
}

fn responses() -> Vec<Response> {
    let rows = [("k", "v"), ("", "v2")].into_iter().collect();
    vec![
        Response::Read {
            results: vec![
                ReadResult::Value(None),
                ReadResult::Value(Some(Bytes::new())),
                ReadResult::Rows { rows, resume: Some(Span::ALL) },
                ReadResult::Rows { rows: KeyValues::default(), resume: None },
            ],
            read_ts: ts(9),
            registration: Some(registration()),
            was_queued: true,
        },
        Response::Read { results: vec![], read_ts: ts(0), registration: None, was_queued: true },
        Response::Staged { registration: registration() },
        Response::Described(meridian_shard::Description {
            descriptor: descriptor(),
            leader: Some(NodeId::new(2)),
            servable: ts(4),
            closes_ahead: true,
            ahead: meridian_types::Duration::from_millis(300),
        }),
        Response::Rewritten { closed: ts(3), rest: Some(Key::MIN) },
        Response::Yielded,
        Response::Proposed {
            accepts: meridian_paxos::Accepts {
                ballot: meridian_types::Ballot::new(3, NodeId::new(1)),
                after: Slot::new(4),
                through: Slot::new(6),
            },
            window: Vote::ANY,
            voters: vec![NodeId::new(2)],
        },
        Response::Census(Census { changed: vec![Span::point(&key("a"))], weight: 7, spans: vec![Span::ALL] }),
        Response::Read {
            results: vec![ReadResult::Versions(VersionsPage {
                versions: key_versions(),
                resume: Some(VersionsResume { key: key("a"), at: ts(2) }),
            })],
            read_ts: ts(7),
            registration: None,
            was_queued: true,
        },
        Response::MarkOpened { registration: registration(), mark: ts(8) },
        Response::Committed { commit_ts: ts(5), waited: Duration::from_nanos(7), blocked: Duration::ZERO },
        Response::Committed { commit_ts: ts(5), waited: Duration::ZERO, blocked: Duration::from_nanos(9) },
        Response::Voted(Vote { prepare_ts: ts(1), max_ts: Timestamp::MAX }),
        Response::Outcome(None),
        Response::Outcome(Some(Outcome::Aborted)),
        Response::Outcome(Some(Outcome::Committed(ts(1)))),
        Response::Closed { closed: ts(4), through: Slot::new(3) },
        Response::Split { left: descriptor(), right: descriptor() },
        Response::Changed { descriptor: descriptor() },
        Response::Done,
    ]
}

fn errors() -> Vec<ShardError> {
    let group = GroupId::new(3);
    let aborted = |reason| ShardError::Aborted { reason };
    vec![
        ShardError::NotLeader { group, leader: Some(NodeId::new(2)) },
        ShardError::NotLeader { group, leader: None },
        ShardError::WrongShard { descriptor: descriptor() },
        ShardError::Outdated { descriptor: descriptor() },
        ShardError::UnknownGroup { group },
        aborted(AbortReason::Wounded { by: txn_id(), key: None }),
        aborted(AbortReason::Wounded { by: txn_id(), key: Some(Key::new(vec![7])) }),
        aborted(AbortReason::LocksLost),
        aborted(AbortReason::WouldDeadlock),
        aborted(AbortReason::NoTimestamp),
        aborted(AbortReason::ByRecovery),
        aborted(AbortReason::Changed),
        ShardError::Unproven,
        ShardError::WouldBlock,
        ShardError::LockTimeout,
        ShardError::AlreadyDecided { outcome: Outcome::Aborted },
        ShardError::OutcomeUnknown,
        ShardError::BelowHorizon { at: ts(1), horizon: ts(2) },
        ShardError::Overloaded,
        ShardError::UnsoundChange,
        ShardError::InFuture { at: ts(1) },
        ShardError::Damaged { key: meridian_types::Key::copy_from(b"k") },
        ShardError::Unfit { reason: UnfitReason::Clock },
        ShardError::Unfit { reason: UnfitReason::Disk },
    ]
}

fn peer_messages() -> Vec<PeerMessage> {
    let closed = ClosedTimestamp { ballot: ballot(), closed: ts(3), through: Slot::new(4) };
    let row = SnapshotRow { family: 3, key: Bytes::from_static(b"k"), value: Bytes::new() };
    let reply = |verdict| PeerMessage::SnapshotReply { id: 4, verdict };
    let envelope =
        |message| Envelope { group: GroupId::new(1), from: NodeId::new(1), to: NodeId::new(2), message };
    let group = GroupId::new(6);
    let mut all = vec![
        PeerMessage::Cancel { id: u64::MAX },
        PeerMessage::Draw { id: 65, message: Bytes::from_static(b"draw") },
        PeerMessage::Drawn { id: 65, message: Bytes::new() },
        PeerMessage::Closed(vec![]),
        PeerMessage::Closed(vec![GroupClosed { group, closed }]),
        PeerMessage::Beat(Beat::default()),
        PeerMessage::Beat(Beat {
            stream: u64::MAX,
            sequence: 3,
            lease: Some(LeaseRequest { leader_earliest: ts(5), length: Duration::from_secs(3) }),
            closed: Some(ts(4)),
            leaves: vec![group],
            joins: vec![Join { group, ballot: ballot(), through: Slot::new(8) }],
            room: Room::Scarce,
            disk: Some(DiskDelay { delay: Duration::from_millis(7), is_recovering: true }),
            clock: Some(meridian_shard::beats::ClockReport {
                time: meridian_types::TtInterval::new(ts(5), ts(6)),
                is_sure: true,
                token: u64::MAX,
                echo: Some((9, Duration::from_millis(3))),
                asks: true,
                set: 4,
            }),
        }),
        PeerMessage::Time(meridian_shard::beats::TimeMessage {
            set: meridian_shard::beats::SourceSet::first([meridian_types::NodeId::new(2)]),
            token: 7,
            answer: Some(meridian_shard::beats::TimeAnswer {
                stored: 1,
                has_utc: true,
                past: ts(3),
                telling: Some(meridian_shard::beats::Telling {
                    clock: ts(4),
                    is_promise: true,
                    system: Some(ts(5)),
                }),
            }),
        }),
        PeerMessage::BeatAnswer(BeatAnswer {
            stream: 1,
            sequence: 3,
            in_step: true,
            lease: Some(LeaseGrant { leader_earliest: ts(5), length: Duration::from_secs(3) }),
            left: vec![group],
        }),
        PeerMessage::UnknownGroup { group },
        PeerMessage::Started { gateway: NodeId::new(4), number: 9 },
        PeerMessage::TiedCall {
            id: 3,
            request: Request::Read { mode: ReadMode::At(ts(5)), ops: Vec::new() },
            tie: crate::Tie {
                gateway: NodeId::new(4),
                number: 9,
                group,
                twin: NodeId::new(2),
                is_second: true,
            },
        },
        PeerMessage::NotMember { group, generation: 4 },
        PeerMessage::Copy(crate::CopyMessage::Gossip("g".into())),
        PeerMessage::Copy(crate::CopyMessage::AskBase { database: 3 }),
        PeerMessage::Copy(crate::CopyMessage::Base {
            base: Timestamp::from_nanos(5),
            slots: vec![(GroupId::new(2), Slot::new(7))],
        }),
        PeerMessage::Copy(crate::CopyMessage::AskLog { id: 1, after: "k".into(), erase: true }),
        PeerMessage::Copy(crate::CopyMessage::Log { id: 1, records: vec![("k".into(), "v".into())] }),
        PeerMessage::Links(crate::probes::LinkReport {
            can_lead: true,
            links: vec![crate::probes::LinkNote {
                peer: NodeId::new(2),
                condition: crate::probes::Condition::Lossy,
                loses_outgoing: true,
                is_recovering: false,
                is_awaited: true,
                is_peer_unable: false,
                via: Some(NodeId::new(3)),
            }],
        }),
        PeerMessage::Marks(PeerMarks {
            latest: Mark { number: 3, token: u64::MAX },
            yours: Mark::NONE,
            confirms: Some(Mark { number: 1, token: 9 }),
            asks: true,
            shift: Duration::from_secs(600),
        }),
        PeerMessage::SnapshotOffer {
            id: 1,
            descriptor: descriptor(),
            applied: Slot::new(9),
            beside: None,
            bytes: 0,
        },
        PeerMessage::SnapshotOffer {
            id: 1,
            descriptor: descriptor(),
            applied: Slot::new(9),
            beside: Some(SnapshotBeside {
                span: Span::ALL,
                parts: vec![SnapshotPart { descriptor: descriptor(), applied: Slot::ZERO }],
            }),
            bytes: 1 << 40,
        },
        PeerMessage::Repair(crate::RepairMessage::Ask {
            id: 1,
            wanted: crate::PieceWanted {
                group,
                family: 3,
                span: Span::ALL,
                applied: Slot::new(4),
                max_bytes: 5,
            },
        }),
        PeerMessage::Repair(crate::RepairMessage::Answer {
            id: 1,
            answer: crate::PieceAnswer::Sound(crate::Piece {
                applied: Slot::new(4),
                span: Span::ALL,
                rows: vec![row.clone()],
            }),
        }),
        PeerMessage::Repair(crate::RepairMessage::Answer { id: 1, answer: crate::PieceAnswer::Damaged }),
        PeerMessage::Repair(crate::RepairMessage::Answer { id: 1, answer: crate::PieceAnswer::Later }),
        PeerMessage::SnapshotChunk { id: 1, group, sequence: 2, rows: vec![row], last: true },
        reply(SnapshotVerdict::Received(3)),
        reply(SnapshotVerdict::Refused),
        reply(SnapshotVerdict::Installed),
        reply(SnapshotVerdict::Narrows(Span::point(&key("z")))),
    ];
    all.extend(paxos_messages().into_iter().map(|m| PeerMessage::Paxos(envelope(m))));
    for trace in [None, Some(meridian_trace::Context { trace: 3 << 64 | 4, span: 5 })] {
        let calls: Vec<_> = requests()
            .into_iter()
            .map(|request| crate::peer::ShardCall { id: 5, group, request, trace, is_low: trace.is_some() })
            .collect();
        all.push(PeerMessage::Calls(calls.clone()));
        all.extend(calls.into_iter().map(PeerMessage::Call));
    }
    all.extend(responses().into_iter().map(|r| PeerMessage::Answer { id: 5, result: Ok(r) }));
    all.extend(errors().into_iter().map(|e| PeerMessage::Answer { id: 5, result: Err(e) }));
    all
}

#[test]
fn every_message_survives_the_wire() {
    for message in peer_messages() {
        let bytes = proto::PeerMessage::from(message.clone()).encode_to_vec();
        let decoded = proto::PeerMessage::decode(&bytes[..]).unwrap();
        assert_eq!(PeerMessage::try_from(decoded), Ok(message));
    }
}

/// Cutting or corrupting any byte of a valid frame yields an error or another message, never a panic.
#[test]
fn malformed_bytes_are_refused_without_a_panic() {
    let mut refused = 0;
    for message in peer_messages() {
        let bytes = proto::PeerMessage::from(message).encode_to_vec();
        for at in 0..bytes.len() {
            let mut corrupt = bytes.clone();
            corrupt[at] ^= 0x55;
            for candidate in [&bytes[..at], &corrupt[..]] {
                let outcome = proto::PeerMessage::decode(candidate).map(PeerMessage::try_from);
                refused += usize::from(!matches!(outcome, Ok(Ok(_))));
            }
        }
    }
    assert!(refused > 100, "only {refused} malformed messages were refused");
}

#[test]
fn missing_and_senseless_fields_are_named() {
    use proto::peer_message::Kind;
    let wire = |kind| PeerMessage::try_from(proto::PeerMessage { kind });
    let mut shuffled = proto::ShardDescriptor::from(descriptor());
    shuffled.replicas.reverse();
    let accepted = proto::paxos_message::Accepted {
        ballot: Some(ballot().into()),
        slots: Some(proto::paxos_message::SlotRange { first: 2, last: 1 }),
        chosen: 0,
        lease: None,
    };
    let paxos = proto::Envelope {
        message: Some(proto::PaxosMessage { kind: Some(proto::paxos_message::Kind::Accepted(accepted)) }),
        ..Default::default()
    };
    let offer = proto::peer_message::SnapshotOffer { descriptor: Some(shuffled), ..Default::default() };
    let table = [
        (None, WireError::Missing { field: "peer_message.kind" }),
        (Some(Kind::Paxos(proto::Envelope::default())), WireError::Missing { field: "envelope.message" }),
        (Some(Kind::Paxos(paxos)), WireError::OutOfRange { field: "accepted.slots" }),
        (Some(Kind::SnapshotOffer(offer)), WireError::OutOfRange { field: "descriptor.replicas" }),
        (Some(Kind::Call(Default::default())), WireError::Missing { field: "call.request" }),
        (Some(Kind::Answer(Default::default())), WireError::Missing { field: "answer.result" }),
    ];
    for (kind, error) in table {
        assert_eq!(wire(kind), Err(error));
    }
}
