//! Messages between copies.

use meridian_types::{GroupId, Slot, Timestamp};

use super::proto::copy_message::{self as p, Kind};
use super::{WireError, need, proto};
use crate::CopyMessage;

impl From<CopyMessage> for proto::CopyMessage {
    fn from(message: CopyMessage) -> Self {
        let kind = match message {
            CopyMessage::Gossip(bytes) => Kind::Gossip(bytes),
            CopyMessage::AskBase { database } => Kind::AskBase(database),
            CopyMessage::Base { base, slots } => {
                let slots = slots
                    .into_iter()
                    .map(|(group, slot)| p::Applied { group: group.get(), slot: slot.get() });
                Kind::Base(p::Base { base: base.as_nanos(), slots: slots.collect() })
            }
            CopyMessage::AskLog { id, after, erase } => Kind::AskLog(p::AskLog { id, after, erase }),
            CopyMessage::Log { id, records } => {
                let records = records.into_iter().map(|(key, value)| p::Record { key, value }).collect();
                Kind::Log(p::Log { id, records })
            }
        };
        proto::CopyMessage { kind: Some(kind) }
    }
}

impl TryFrom<proto::CopyMessage> for CopyMessage {
    type Error = WireError;

    fn try_from(message: proto::CopyMessage) -> Result<Self, WireError> {
        Ok(match need(message.kind, "copy_message.kind")? {
            Kind::Gossip(bytes) => CopyMessage::Gossip(bytes),
            Kind::AskBase(database) => CopyMessage::AskBase { database },
            Kind::Base(p::Base { base, slots }) => CopyMessage::Base {
                base: Timestamp::from_nanos(base),
                slots: slots.into_iter().map(|s| (GroupId::new(s.group), Slot::new(s.slot))).collect(),
            },
            Kind::AskLog(p::AskLog { id, after, erase }) => CopyMessage::AskLog { id, after, erase },
            Kind::Log(p::Log { id, records }) => {
                CopyMessage::Log { id, records: records.into_iter().map(|r| (r.key, r.value)).collect() }
            }
        })
    }
}
