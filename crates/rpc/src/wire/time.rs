//! The polls of a cluster that keeps its own time, and what nodes report of it.

use meridian_shard::beats::{SourceSet, Telling, TimeAnswer, TimeMessage};
use meridian_types::{NodeId, Timestamp};

use super::proto::peer_message as p;
use super::{WireError, proto};
use crate::admin::KeepingStatus;

impl From<TimeMessage> for p::Time {
    fn from(TimeMessage { set, token, answer }: TimeMessage) -> Self {
        let answer = answer.map(|TimeAnswer { stored, has_utc, past, telling }| p::TimeAnswer {
            stored,
            has_utc,
            past: past.as_nanos(),
            clock: telling.map(|telling| telling.clock.as_nanos()),
            is_promise: telling.is_some_and(|telling| telling.is_promise),
            system: telling.and_then(|telling| telling.system).map(Timestamp::as_nanos),
        });
        p::Time { set: set.encode().into(), token, answer }
    }
}

impl TryFrom<p::Time> for TimeMessage {
    type Error = WireError;
    fn try_from(time: p::Time) -> Result<Self, WireError> {
        let answer = time.answer.map(|answer| TimeAnswer {
            stored: answer.stored,
            has_utc: answer.has_utc,
            past: Timestamp::from_nanos(answer.past),
            telling: answer.clock.map(|clock| Telling {
                clock: Timestamp::from_nanos(clock),
                is_promise: answer.is_promise,
                system: answer.system.map(Timestamp::from_nanos),
            }),
        });
        let set = SourceSet::decode(&time.set).ok_or(WireError::OutOfRange { field: "time.set" })?;
        Ok(TimeMessage { set, token: time.token, answer })
    }
}

impl From<KeepingStatus> for proto::clock::Keeping {
    fn from(KeepingStatus { keepers, next, silence, lead_ns }: KeepingStatus) -> Self {
        let ids = |nodes: Vec<NodeId>| nodes.into_iter().map(NodeId::get).collect::<Vec<u32>>();
        let is_changing = next.is_some();
        Self { keepers: ids(keepers), is_changing, next: ids(next.unwrap_or_default()), silence, lead_ns }
    }
}

impl From<proto::clock::Keeping> for KeepingStatus {
    fn from(k: proto::clock::Keeping) -> Self {
        let nodes = |ids: Vec<u32>| ids.into_iter().map(NodeId::new).collect::<Vec<NodeId>>();
        let next = k.is_changing.then_some(nodes(k.next));
        KeepingStatus { keepers: nodes(k.keepers), next, silence: k.silence, lead_ns: k.lead_ns }
    }
}
