//! Replication slots: how far a subscriber has read the changes of a database, and which session reads them for it.
//!
//! A place in the changes (an LSN) is the commit timestamp of the last transaction that was read, in nanoseconds. So the places
//! of all slots compare, and any node can go on where another one has stopped.
//!
//! ```text
//!   free --take--> held by a session --renew--> held for longer
//!    ^                |
//!    +--release, or its lease is over
//! ```
//! Invariants: one session at most holds a slot; what a subscriber has confirmed never falls; from cluster
//! version 4 on, a subscriber is told no place above `sent`.
//!
//! The module knows records and rules, and has the time from its callers.

use bytes::Bytes;
use meridian_datum::{SqlError, SqlState};
use meridian_kv_api::Runs;
use meridian_types::{Duration, NodeId, Timestamp, TtInterval};
use prost::Message;

use crate::ids::DatabaseId;
use crate::privilege::Authority;

/// For how long a session holds a slot that it does not renew.
pub const SLOT_LEASE: Duration = Duration::from_secs(10);

/// The output plugin that sends the tables of publications.
pub const PGOUTPUT: &str = "pgoutput";
/// The plugin that sends all tables as JSON.
pub const WAL2JSON: &str = "wal2json";
/// The plugin that sends all tables as lines of text.
pub const TEST_DECODING: &str = "test_decoding";

/// Longest name, in bytes.
const NAME_BYTES_MAX: usize = 63;

/// A session that reads changes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SlotReader {
    /// The node of the session.
    pub node: NodeId,
    /// The number by which clients know the session, which is unique together with `start`.
    pub pid: i32,
    /// When the session began, or anything else that no other session of the node has.
    pub start: Timestamp,
}

/// A session's hold on a slot.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SlotHold {
    /// The session.
    pub reader: SlotReader,
    /// Until when others leave it the slot.
    pub until: Timestamp,
}

/// A replication slot.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Slot {
    /// Its name, which is unique in the cluster.
    pub name: String,
    /// What makes messages of the changes.
    pub plugin: String,
    /// The database whose changes it is about.
    pub database: DatabaseId,
    /// It ends with the session that has made it.
    pub is_temporary: bool,
    /// When it was made.
    pub created: Timestamp,
    /// Up to where the subscriber has all changes.
    pub confirmed: Timestamp,
    /// The session that reads for it.
    pub hold: Option<SlotHold>,
    /// No subscriber was told of a later moment. Zero until the slot is read at cluster version 4.
    pub sent: Timestamp,
    /// A subscriber has come back with changes that this history lacks.
    pub is_forked: bool,
}

/// Refuses a role that may not read changes.
///
/// # Errors
/// 42501
pub fn check_may_replicate(who: &Authority) -> Result<(), SqlError> {
    if who.is_superuser() || who.attributes.replication {
        return Ok(());
    }
    let message = "must be superuser or replication role to use replication slots";
    Err(SqlError::new(SqlState::INSUFFICIENT_PRIVILEGE, message))
}

/// Checks the name of a new slot.
///
/// # Errors
/// 42602 and 42622, as in PostgreSQL.
pub fn check_slot_name(name: &str) -> Result<(), SqlError> {
    if name.is_empty() {
        let message = format!("replication slot name \"{name}\" is too short");
        return Err(SqlError::new(SqlState::INVALID_NAME, message));
    }
    if name.len() > NAME_BYTES_MAX {
        let message = format!("replication slot name \"{name}\" is too long");
        return Err(SqlError::new(SqlState::NAME_TOO_LONG, message));
    }
    if name.bytes().all(|b| matches!(b, b'a'..=b'z' | b'0'..=b'9' | b'_')) {
        return Ok(());
    }
    let message = format!("replication slot name \"{name}\" contains invalid character");
    Err(SqlError::new(SqlState::INVALID_NAME, message).with_hint(
        "Replication slot names may only contain lower case letters, numbers, and the underscore character.",
    ))
}

/// Checks the output plugin of a new slot.
///
/// # Errors
/// 58P01, as where PostgreSQL finds no such library.
pub fn check_slot_plugin(plugin: &str) -> Result<(), SqlError> {
    if [PGOUTPUT, WAL2JSON, TEST_DECODING].contains(&plugin) {
        return Ok(());
    }
    let message = format!("could not access file \"{plugin}\": No such file or directory");
    Err(SqlError::new(SqlState::UNDEFINED_FILE, message)
        .with_hint("The output plugins are pgoutput, wal2json and test_decoding."))
}

impl Slot {
    /// The session that holds the slot. Its lease is over where it surely is, whatever a clock's error.
    pub fn reader(&self, now: TtInterval) -> Option<SlotReader> {
        self.hold.filter(|hold| !now.after(hold.until)).map(|hold| hold.reader)
    }

    /// Whether it is a temporary one whose session has ended.
    pub fn is_gone(&self, now: TtInterval) -> bool {
        self.is_temporary && self.reader(now).is_none()
    }

    /// Whether changes may be gone that the subscriber does not have, where old versions are kept for this long.
    pub fn is_lost(&self, now: TtInterval, kept: Duration) -> bool {
        // Reading takes a while, and so does hearing of a setting.
        let margin = Duration::from_nanos((kept.as_nanos() / 10).min(Duration::from_secs(60).as_nanos()));
        now.latest().since(self.confirmed) > kept.saturating_sub(margin)
    }

    /// True if the subscriber may have changes that this history has lost.
    pub fn has_forked(&self, runs: Option<&Runs>) -> bool {
        let told = if self.sent == Timestamp::ZERO { self.confirmed } else { self.sent };
        self.is_forked || runs.is_some_and(|runs| runs.is_cut_off(told))
    }

    /// True if a subscriber that has everything up to `from` got that from another history. Above `sent` it may also
    /// have skipped ahead, but only to a moment for which the cluster vouches.
    pub fn is_of_another_history(&self, from: Timestamp, runs: &Runs) -> bool {
        from > self.sent.max(self.confirmed) && runs.is_in_gap(from)
    }

    /// Refuses a session while another one holds the slot.
    ///
    /// # Errors
    /// 55006
    pub fn check_free(&self, reader: Option<SlotReader>, now: TtInterval) -> Result<(), SqlError> {
        match self.reader(now).filter(|other| Some(*other) != reader) {
            None => Ok(()),
            Some(other) => {
                let message = format!("replication slot \"{}\" is active for PID {}", self.name, other.pid);
                Err(SqlError::new(SqlState::OBJECT_IN_USE, message))
            }
        }
    }

    /// A session begins to read, or goes on.
    ///
    /// # Errors
    /// 55006 while another one does; 55000 where changes are gone that the subscriber needs.
    pub fn take(&mut self, reader: SlotReader, now: TtInterval, kept: Duration) -> Result<(), SqlError> {
        self.check_free(Some(reader), now)?;
        if self.is_lost(now, kept) {
            let message = format!("cannot read from logical replication slot \"{}\"", self.name);
            return Err(SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
                .with_detail("The changes that the subscriber has not read yet are not kept any more.")
                .with_hint("Drop the slot, make it anew and copy the tables again. The setting \"gc.ttl\" says for how long changes are kept."));
        }
        self.hold = Some(SlotHold { reader, until: now.latest() + SLOT_LEASE });
        Ok(())
    }

    /// The session goes on, and tells what its subscriber has by now.
    ///
    /// # Errors
    /// 55006 where another one has taken the slot since.
    pub fn renew(
        &mut self,
        reader: SlotReader,
        now: TtInterval,
        confirmed: Option<Timestamp>,
    ) -> Result<(), SqlError> {
        self.check_free(Some(reader), now)?;
        self.hold = Some(SlotHold { reader, until: now.latest() + SLOT_LEASE });
        self.confirm(confirmed.unwrap_or_default());
        Ok(())
    }

    /// The subscriber has all changes up to here. It may say so late, which changes nothing.
    pub fn confirm(&mut self, up_to: Timestamp) {
        self.confirmed = self.confirmed.max(up_to);
    }

    /// The session reads no more.
    pub fn release(&mut self, reader: SlotReader) {
        self.hold = self.hold.filter(|hold| hold.reader != reader);
    }

    /// Reads a row.
    ///
    /// # Errors
    /// XX000 for a row that is no slot.
    pub fn decode(name: &str, row: &[u8]) -> Result<Self, SqlError> {
        let record = SlotRecord::decode(row)
            .map_err(|e| SqlError::internal(format!("replication slot \"{name}\" can't be read: {e}")))?;
        let hold = |hold: HoldRecord| SlotHold {
            reader: SlotReader {
                node: NodeId::new(hold.node),
                pid: hold.pid,
                start: Timestamp::from_nanos(hold.start),
            },
            until: Timestamp::from_nanos(hold.until),
        };
        Ok(Slot {
            name: name.to_owned(),
            plugin: record.plugin,
            database: DatabaseId(record.database),
            is_temporary: record.is_temporary,
            created: Timestamp::from_nanos(record.created),
            confirmed: Timestamp::from_nanos(record.confirmed),
            hold: record.hold.map(hold),
            sent: Timestamp::from_nanos(record.sent),
            is_forked: record.is_forked,
        })
    }

    /// The row.
    pub fn encode(&self) -> Bytes {
        let hold = |hold: SlotHold| HoldRecord {
            node: hold.reader.node.get(),
            pid: hold.reader.pid,
            start: hold.reader.start.as_nanos(),
            until: hold.until.as_nanos(),
        };
        let record = SlotRecord {
            plugin: self.plugin.clone(),
            database: self.database.0,
            is_temporary: self.is_temporary,
            created: self.created.as_nanos(),
            confirmed: self.confirmed.as_nanos(),
            hold: self.hold.map(hold),
            sent: self.sent.as_nanos(),
            is_forked: self.is_forked,
        };
        record.encode_to_vec().into()
    }
}

#[derive(Clone, PartialEq, Message)]
struct SlotRecord {
    #[prost(string, tag = "1")]
    plugin: String,
    #[prost(uint32, tag = "2")]
    database: u32,
    #[prost(bool, tag = "3")]
    is_temporary: bool,
    #[prost(fixed64, tag = "4")]
    created: u64,
    #[prost(fixed64, tag = "5")]
    confirmed: u64,
    #[prost(message, optional, tag = "6")]
    hold: Option<HoldRecord>,
    #[prost(fixed64, tag = "120")]
    sent: u64,
    #[prost(bool, tag = "121")]
    is_forked: bool,
}

#[derive(Clone, Copy, PartialEq, Message)]
struct HoldRecord {
    #[prost(uint32, tag = "1")]
    node: u32,
    #[prost(int32, tag = "2")]
    pid: i32,
    #[prost(fixed64, tag = "3")]
    start: u64,
    #[prost(fixed64, tag = "4")]
    until: u64,
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEPT: Duration = Duration::from_secs(1_000);

    fn at(seconds: u64) -> TtInterval {
        let now = Timestamp::from_nanos(Duration::from_secs(seconds).as_nanos());
        TtInterval::new(now, now + Duration::from_millis(4))
    }

    fn slot() -> Slot {
        Slot {
            name: "s".into(),
            plugin: PGOUTPUT.into(),
            database: DatabaseId(7),
            is_temporary: false,
            created: at(5).earliest(),
            confirmed: at(5).earliest(),
            hold: None,
            sent: Timestamp::ZERO,
            is_forked: false,
        }
    }

    fn reader(pid: i32) -> SlotReader {
        SlotReader { node: NodeId::new(1), pid, start: Timestamp::from_nanos(9) }
    }

    #[test]
    fn one_session_reads_at_a_time() {
        let mut slot = slot();
        slot.take(reader(1), at(10), KEPT).unwrap();
        slot.take(reader(1), at(11), KEPT).unwrap();
        let refused = slot.take(reader(2), at(21), KEPT).unwrap_err();
        assert_eq!(refused.state, SqlState::OBJECT_IN_USE);
        assert_eq!(refused.message, "replication slot \"s\" is active for PID 1");
        slot.renew(reader(1), at(20), None).unwrap();
        assert!(slot.take(reader(2), at(30), KEPT).is_err(), "it was renewed");
        slot.take(reader(2), at(31), KEPT).unwrap();
        assert!(slot.renew(reader(1), at(32), Some(at(30).earliest())).is_err(), "the slot is another one's");
        assert_eq!(slot.confirmed, at(5).earliest(), "who holds it no more confirms nothing");
        slot.release(reader(1));
        assert_eq!(slot.reader(at(32)), Some(reader(2)));
        slot.release(reader(2));
        assert_eq!(slot.reader(at(32)), None);
    }

    #[test]
    fn what_is_confirmed_never_falls() {
        let mut slot = slot();
        slot.renew(reader(1), at(10), Some(at(9).earliest())).unwrap();
        slot.renew(reader(1), at(11), Some(at(8).earliest())).unwrap();
        assert_eq!(slot.confirmed, at(9).earliest());
    }

    #[test]
    fn a_slot_is_lost_before_its_changes_are() {
        let mut slot = slot();
        assert!(!slot.is_lost(at(900), KEPT));
        assert!(slot.is_lost(at(1_000), KEPT));
        let refused = slot.take(reader(1), at(1_000), KEPT).unwrap_err();
        assert_eq!(refused.state, SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE);
        slot.is_temporary = true;
        assert!(slot.is_gone(at(10)));
    }

    #[test]
    fn names_are_those_of_files() {
        let state = |name: &str| check_slot_name(name).map_err(|e| e.state);
        assert_eq!(state("a_1"), Ok(()));
        assert_eq!(state(""), Err(SqlState::INVALID_NAME));
        assert_eq!(state("A"), Err(SqlState::INVALID_NAME));
        assert_eq!(state(&"a".repeat(64)), Err(SqlState::NAME_TOO_LONG));
        assert_eq!(check_slot_plugin("decoderbufs").unwrap_err().state, SqlState::UNDEFINED_FILE);
    }

    #[test]
    fn records_stay_as_they_are() {
        let mut slot = slot();
        slot.take(reader(77), at(10), KEPT).unwrap();
        let bytes = slot.encode();
        let hex: String = bytes.iter().map(|b| format!("{b:02x}")).collect();
        let golden = "0a0870676f757470757410072100f2052a010000002900f2052a0100000032160801104d1909000000000000002100d154a804000000";
        assert_eq!(hex, golden);
        assert_eq!(Slot::decode("s", &bytes).unwrap(), slot);
        assert!(Slot::decode("s", b"\xff").is_err());
    }
}
