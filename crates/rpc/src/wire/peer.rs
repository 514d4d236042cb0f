//! Frames between nodes.

use meridian_paxos::Envelope;
use meridian_shard::ClosedTimestamp;
use meridian_shard::beats::{Beat, BeatAnswer, ClockReport, DiskDelay, Join, Room};
use meridian_trace::Context;
use meridian_types::{Duration, GroupId, Slot, Timestamp, TtInterval};

use super::proto::peer_message as p;
use super::{WireError, all, each, need, proto};
use crate::addressee::Addressee;
use crate::peer::{
    GroupClosed, Mark, PeerMarks, PeerMessage, ShardCall, SnapshotBeside, SnapshotPart, SnapshotRow,
    SnapshotVerdict,
};

/// The frame that carries these messages.
pub(crate) fn frame_of(hello: Option<proto::Hello>, messages: Vec<PeerMessage>) -> proto::Frame {
    proto::Frame { hello, messages: each(messages), first_version_hello: None }
}

impl From<GroupClosed> for p::GroupClosed {
    fn from(g: GroupClosed) -> Self {
        p::GroupClosed {
            group: g.group.get(),
            ballot: Some(g.closed.ballot.into()),
            closed: g.closed.closed.as_nanos(),
            through: g.closed.through.get(),
        }
    }
}

impl TryFrom<p::GroupClosed> for GroupClosed {
    type Error = WireError;
    fn try_from(g: p::GroupClosed) -> Result<Self, WireError> {
        Ok(GroupClosed {
            group: GroupId::new(g.group),
            closed: ClosedTimestamp {
                ballot: need(g.ballot, "closed.ballot")?.into(),
                closed: Timestamp::from_nanos(g.closed),
                through: Slot::new(g.through),
            },
        })
    }
}

impl From<Join> for p::Join {
    fn from(j: Join) -> Self {
        p::Join { group: j.group.get(), ballot: Some(j.ballot.into()), through: j.through.get() }
    }
}

impl TryFrom<p::Join> for Join {
    type Error = WireError;
    fn try_from(j: p::Join) -> Result<Self, WireError> {
        Ok(Join {
            group: GroupId::new(j.group),
            ballot: need(j.ballot, "join.ballot")?.into(),
            through: Slot::new(j.through),
        })
    }
}

impl From<ClockReport> for p::ClockReport {
    fn from(r: ClockReport) -> Self {
        p::ClockReport {
            earliest: r.time.earliest().as_nanos(),
            latest: r.time.latest().as_nanos(),
            is_sure: r.is_sure,
            token: r.token,
            echo: r.echo.map(|(token, _)| token),
            held_ns: r.echo.map_or(0, |(_, held)| held.as_nanos()),
            asks: r.asks,
            set: r.set,
        }
    }
}

impl TryFrom<p::ClockReport> for ClockReport {
    type Error = WireError;
    fn try_from(r: p::ClockReport) -> Result<Self, WireError> {
        if r.earliest > r.latest {
            return Err(WireError::OutOfRange { field: "clock_report.earliest" });
        }
        Ok(ClockReport {
            time: TtInterval::new(Timestamp::from_nanos(r.earliest), Timestamp::from_nanos(r.latest)),
            is_sure: r.is_sure,
            token: r.token,
            echo: r.echo.map(|token| (token, Duration::from_nanos(r.held_ns))),
            asks: r.asks,
            set: r.set,
        })
    }
}

impl From<Beat> for p::Beat {
    fn from(b: Beat) -> Self {
        p::Beat {
            stream: b.stream,
            sequence: b.sequence,
            lease: b.lease.map(Into::into),
            closed: b.closed.map(Timestamp::as_nanos),
            leaves: b.leaves.into_iter().map(GroupId::get).collect(),
            joins: each(b.joins),
            room: b.room.number().into(),
            disk_delay_ns: b.disk.map(|disk| disk.delay.as_nanos()),
            disk_recovering: b.disk.is_some_and(|disk| disk.is_recovering),
            clock: b.clock.map(Into::into),
        }
    }
}

impl TryFrom<p::Beat> for Beat {
    type Error = WireError;
    fn try_from(b: p::Beat) -> Result<Self, WireError> {
        Ok(Beat {
            stream: b.stream,
            sequence: b.sequence,
            lease: b.lease.map(Into::into),
            closed: b.closed.map(Timestamp::from_nanos),
            leaves: b.leaves.into_iter().map(GroupId::new).collect(),
            joins: all(b.joins)?,
            room: Room::of_number(b.room),
            disk: b.disk_delay_ns.map(|nanos| DiskDelay {
                delay: Duration::from_nanos(nanos),
                is_recovering: b.disk_recovering,
            }),
            clock: b.clock.map(TryInto::try_into).transpose()?,
        })
    }
}

impl From<BeatAnswer> for p::BeatAnswer {
    fn from(a: BeatAnswer) -> Self {
        p::BeatAnswer {
            stream: a.stream,
            sequence: a.sequence,
            in_step: a.in_step,
            lease: a.lease.map(Into::into),
            left: a.left.into_iter().map(GroupId::get).collect(),
        }
    }
}

impl From<p::BeatAnswer> for BeatAnswer {
    fn from(a: p::BeatAnswer) -> Self {
        BeatAnswer {
            stream: a.stream,
            sequence: a.sequence,
            in_step: a.in_step,
            lease: a.lease.map(Into::into),
            left: a.left.into_iter().map(GroupId::new).collect(),
        }
    }
}

impl From<&proto::Hello> for Addressee {
    fn from(hello: &proto::Hello) -> Self {
        let cluster = proto::ClusterId { high: hello.cluster_high, low: hello.cluster_low };
        Addressee { cluster: cluster.into(), node: meridian_types::NodeId::new(hello.to) }
    }
}

impl From<Mark> for p::Mark {
    fn from(mark: Mark) -> Self {
        p::Mark { number: mark.number, token: mark.token }
    }
}

impl From<p::Mark> for Mark {
    fn from(mark: p::Mark) -> Self {
        Mark { number: mark.number, token: mark.token }
    }
}

impl From<PeerMarks> for p::Marks {
    fn from(marks: PeerMarks) -> Self {
        p::Marks {
            latest: Some(marks.latest.into()),
            yours: Some(marks.yours.into()),
            confirms: marks.confirms.map(Into::into),
            asks: marks.asks,
            shift_ns: marks.shift.as_nanos(),
        }
    }
}

impl From<p::Marks> for PeerMarks {
    fn from(marks: p::Marks) -> Self {
        PeerMarks {
            latest: marks.latest.map(Into::into).unwrap_or_default(),
            yours: marks.yours.map(Into::into).unwrap_or_default(),
            confirms: marks.confirms.map(Into::into),
            asks: marks.asks,
            shift: Duration::from_nanos(marks.shift_ns),
        }
    }
}

impl From<SnapshotRow> for p::SnapshotRow {
    fn from(row: SnapshotRow) -> Self {
        p::SnapshotRow { family: row.family, key: row.key, value: row.value }
    }
}

impl From<p::SnapshotRow> for SnapshotRow {
    fn from(row: p::SnapshotRow) -> Self {
        SnapshotRow { family: row.family, key: row.key, value: row.value }
    }
}

impl From<SnapshotPart> for p::SnapshotPart {
    fn from(part: SnapshotPart) -> Self {
        p::SnapshotPart { descriptor: Some(part.descriptor.into()), applied: part.applied.get() }
    }
}

impl TryFrom<p::SnapshotPart> for SnapshotPart {
    type Error = WireError;
    fn try_from(part: p::SnapshotPart) -> Result<Self, WireError> {
        Ok(SnapshotPart {
            descriptor: need(part.descriptor, "snapshot_part.descriptor")?.try_into()?,
            applied: Slot::new(part.applied),
        })
    }
}

impl From<SnapshotBeside> for p::SnapshotBeside {
    fn from(beside: SnapshotBeside) -> Self {
        p::SnapshotBeside { span: Some(beside.span.into()), parts: each(beside.parts) }
    }
}

impl TryFrom<p::SnapshotBeside> for SnapshotBeside {
    type Error = WireError;
    fn try_from(beside: p::SnapshotBeside) -> Result<Self, WireError> {
        Ok(SnapshotBeside {
            span: need(beside.span, "snapshot_beside.span")?.into(),
            parts: all(beside.parts)?,
        })
    }
}

impl From<SnapshotVerdict> for p::snapshot_reply::Verdict {
    fn from(v: SnapshotVerdict) -> Self {
        use p::snapshot_reply::Verdict as V;
        match v {
            SnapshotVerdict::Received(next) => V::Received(next),
            SnapshotVerdict::Refused => V::Refused(proto::Empty {}),
            SnapshotVerdict::Installed => V::Installed(proto::Empty {}),
            SnapshotVerdict::Narrows(span) => V::Narrows(span.into()),
        }
    }
}

impl From<p::snapshot_reply::Verdict> for SnapshotVerdict {
    fn from(v: p::snapshot_reply::Verdict) -> Self {
        use p::snapshot_reply::Verdict as V;
        match v {
            V::Received(next) => SnapshotVerdict::Received(next),
            V::Refused(_) => SnapshotVerdict::Refused,
            V::Installed(_) => SnapshotVerdict::Installed,
            V::Narrows(span) => SnapshotVerdict::Narrows(span.into()),
        }
    }
}

impl From<ShardCall> for p::Call {
    fn from(ShardCall { id, group, request, trace, is_low }: ShardCall) -> Self {
        let trace =
            trace.map(|t| p::Trace { high: (t.trace >> 64) as u64, low: t.trace as u64, span: t.span });
        p::Call { id, group: group.get(), request: Some(request.into()), trace, is_low }
    }
}

impl TryFrom<p::Call> for ShardCall {
    type Error = WireError;
    fn try_from(c: p::Call) -> Result<Self, WireError> {
        Ok(ShardCall {
            is_low: c.is_low,
            id: c.id,
            group: GroupId::new(c.group),
            request: need(c.request, "call.request")?.try_into()?,
            trace: c
                .trace
                .map(|t| Context { trace: u128::from(t.high) << 64 | u128::from(t.low), span: t.span }),
        })
    }
}

impl From<PeerMessage> for proto::PeerMessage {
    fn from(message: PeerMessage) -> Self {
        use p::Kind as K;
        let kind = match message {
            PeerMessage::Paxos(envelope) => K::Paxos(envelope.into()),
            PeerMessage::Call(call) => K::Call(call.into()),
            PeerMessage::Calls(parts) => K::Calls(p::Calls { parts: each(parts) }),
            PeerMessage::Answer { id, result } => {
                let result = match result {
                    Ok(response) => p::answer::Result::Response(response.into()),
                    Err(error) => p::answer::Result::Error(error.into()),
                };
                K::Answer(p::Answer { id, result: Some(result) })
            }
            PeerMessage::TiedCall { id, request, tie } => {
                K::TiedCall(p::TiedCall { id, request: Some(request.into()), tie: Some(tie.into()) })
            }
            PeerMessage::Started { gateway, number } => {
                K::Started(p::Started { gateway: gateway.get(), number })
            }
            PeerMessage::Draw { id, message } => K::Draw(p::Draw { id, message }),
            PeerMessage::Drawn { id, message } => K::Drawn(p::Draw { id, message }),
            PeerMessage::Cancel { id } => K::Cancel(id),
            PeerMessage::Closed(groups) => K::Closed(p::Closed { groups: each(groups) }),
            PeerMessage::Beat(beat) => K::Beat(beat.into()),
            PeerMessage::BeatAnswer(answer) => K::BeatAnswer(answer.into()),
            PeerMessage::Copy(message) => K::Copy(message.into()),
            PeerMessage::Repair(message) => K::Repair(message.into()),
            PeerMessage::Marks(marks) => K::Marks(marks.into()),
            PeerMessage::Time(message) => K::Time(message.into()),
            PeerMessage::Links(report) => K::Links(report.into()),
            PeerMessage::NotMember { group, generation } => {
                K::NotMember(p::NotMember { group: group.get(), generation })
            }
            PeerMessage::UnknownGroup { group } => K::UnknownGroup(group.get()),
            PeerMessage::SnapshotOffer { id, descriptor, applied, beside, bytes } => {
                K::SnapshotOffer(p::SnapshotOffer {
                    id,
                    descriptor: Some(descriptor.into()),
                    applied: applied.get(),
                    beside: beside.map(Into::into),
                    bytes,
                })
            }
            PeerMessage::SnapshotChunk { id, group, sequence, rows, last } => {
                K::SnapshotChunk(p::SnapshotChunk {
                    id,
                    group: group.get(),
                    sequence,
                    rows: each(rows),
                    last,
                })
            }
            PeerMessage::SnapshotReply { id, verdict } => {
                K::SnapshotReply(p::SnapshotReply { id, verdict: Some(verdict.into()) })
            }
        };
        proto::PeerMessage { kind: Some(kind) }
    }
}

impl TryFrom<proto::PeerMessage> for PeerMessage {
    type Error = WireError;
    fn try_from(message: proto::PeerMessage) -> Result<Self, WireError> {
        use p::Kind as K;
        Ok(match need(message.kind, "peer_message.kind")? {
            K::Paxos(envelope) => PeerMessage::Paxos(Envelope::try_from(envelope)?),
            K::Call(call) => PeerMessage::Call(call.try_into()?),
            K::Calls(calls) => PeerMessage::Calls(all(calls.parts)?),
            K::Answer(a) => PeerMessage::Answer {
                id: a.id,
                result: match need(a.result, "answer.result")? {
                    p::answer::Result::Response(response) => Ok(response.try_into()?),
                    p::answer::Result::Error(error) => Err(error.try_into()?),
                },
            },
            K::TiedCall(c) => PeerMessage::TiedCall {
                id: c.id,
                request: need(c.request, "tied_call.request")?.try_into()?,
                tie: need(c.tie, "tied_call.tie")?.into(),
            },
            K::Started(s) => {
                PeerMessage::Started { gateway: meridian_types::NodeId::new(s.gateway), number: s.number }
            }
            K::Draw(d) => PeerMessage::Draw { id: d.id, message: d.message },
            K::Drawn(d) => PeerMessage::Drawn { id: d.id, message: d.message },
            K::Cancel(id) => PeerMessage::Cancel { id },
            K::Closed(c) => PeerMessage::Closed(all(c.groups)?),
            K::Beat(b) => PeerMessage::Beat(b.try_into()?),
            K::BeatAnswer(a) => PeerMessage::BeatAnswer(a.into()),
            K::Copy(message) => PeerMessage::Copy(message.try_into()?),
            K::Repair(message) => PeerMessage::Repair(message.try_into()?),
            K::Marks(marks) => PeerMessage::Marks(marks.into()),
            K::Time(message) => PeerMessage::Time(message.try_into()?),
            K::Links(report) => PeerMessage::Links(report.into()),
            K::NotMember(m) => {
                PeerMessage::NotMember { group: GroupId::new(m.group), generation: m.generation }
            }
            K::UnknownGroup(group) => PeerMessage::UnknownGroup { group: GroupId::new(group) },
            K::SnapshotOffer(o) => PeerMessage::SnapshotOffer {
                id: o.id,
                descriptor: need(o.descriptor, "snapshot_offer.descriptor")?.try_into()?,
                applied: Slot::new(o.applied),
                beside: o.beside.map(SnapshotBeside::try_from).transpose()?,
                bytes: o.bytes,
            },
            K::SnapshotChunk(c) => PeerMessage::SnapshotChunk {
                id: c.id,
                group: GroupId::new(c.group),
                sequence: c.sequence,
                rows: each(c.rows),
                last: c.last,
            },
            K::SnapshotReply(r) => PeerMessage::SnapshotReply {
                id: r.id,
                verdict: need(r.verdict, "snapshot_reply.verdict")?.into(),
            },
        })
    }
}
