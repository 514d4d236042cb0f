//! Event triggers: functions that are called around the schema changes of a database.

use prost::Message;

use super::Head;
use super::routine::needing;
use crate::ids::{DatabaseId, ObjectId};
use crate::references::Reference;
use crate::store::CodecError;
use crate::trigger::Enabled;

/// The moment at which a trigger is called.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum DdlEvent {
    /// Before the change.
    Start,
    /// Before the rows of a table are written anew.
    Rewrite,
    /// After a change that has dropped something.
    Drop,
    /// After the change.
    End,
    /// When a client has connected.
    Login,
}

impl DdlEvent {
    /// The name in SQL and in records.
    pub fn name(self) -> &'static str {
        match self {
            DdlEvent::Start => "ddl_command_start",
            DdlEvent::Rewrite => "table_rewrite",
            DdlEvent::Drop => "sql_drop",
            DdlEvent::End => "ddl_command_end",
            DdlEvent::Login => "login",
        }
    }

    /// The event of a name.
    pub fn named(name: &str) -> Option<DdlEvent> {
        [DdlEvent::Start, DdlEvent::Rewrite, DdlEvent::Drop, DdlEvent::End, DdlEvent::Login]
            .into_iter()
            .find(|e| e.name() == name)
    }
}

/// An event trigger.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct EventTriggerDesc {
    /// Its name and owner; in the place of the schema, its database.
    pub head: Head,
    /// When it is called.
    pub event: DdlEvent,
    /// The command tags of `WHEN TAG IN`, in upper case; empty for all commands.
    pub tags: Vec<String>,
    /// The function that it calls.
    pub function: ObjectId,
    /// In which sessions it is called.
    pub enabled: Enabled,
}

impl EventTriggerDesc {
    /// The database that has it.
    pub fn database(&self) -> DatabaseId {
        DatabaseId(self.head.schema.0)
    }

    /// `true` if a command with this tag calls the trigger.
    pub fn fires(&self, tag: &str, is_replica: bool) -> bool {
        self.enabled.holds_for(is_replica) && (self.tags.is_empty() || self.tags.iter().any(|t| t == tag))
    }

    pub(super) fn references(&self) -> Vec<Reference> {
        needing(self.head.id, [], [self.function])
    }
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct EventTriggerRecord {
    #[prost(string, tag = "1")]
    event: String,
    #[prost(string, repeated, tag = "2")]
    tags: Vec<String>,
    #[prost(uint32, tag = "3")]
    function: u32,
    #[prost(string, tag = "4")]
    enabled: String,
}

impl EventTriggerRecord {
    pub(super) fn of(t: &EventTriggerDesc) -> Self {
        EventTriggerRecord {
            event: t.event.name().to_owned(),
            tags: t.tags.clone(),
            function: t.function.0,
            enabled: t.enabled.letter().to_owned(),
        }
    }

    pub(super) fn desc(self, head: Head) -> Result<EventTriggerDesc, CodecError> {
        let states = [Enabled::AtOrigin, Enabled::AtReplica, Enabled::Always, Enabled::Never];
        let enabled = states.into_iter().find(|state| state.letter() == self.enabled);
        Ok(EventTriggerDesc {
            head,
            event: DdlEvent::named(&self.event).ok_or(CodecError::Missing("the event of a trigger"))?,
            tags: self.tags,
            function: ObjectId(self.function),
            enabled: enabled.ok_or(CodecError::Missing("the state of an event trigger"))?,
        })
    }
}
