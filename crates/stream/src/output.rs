//! The messages for one subscriber, each with its place in the stream.

use std::collections::HashSet;
use std::sync::Arc;

use meridian_datum::Datum;
use meridian_types::Timestamp;

use crate::lsn::Lsn;
use crate::messages::Relation;
use crate::plugin::{Event, Plugin, Position, Sink};

/// PostgreSQL uses the lower ids for other things than transactions.
const FIRST_TRANSACTION: u32 = 3;

/// A message with its place in the stream.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct StreamMessage {
    /// The same in every connection.
    pub place: Lsn,
    /// The id of its transaction; 0 outside of one.
    pub transaction: u32,
    /// It is the last one of its transaction.
    pub is_commit: bool,
    /// The plugin's bytes. An empty message only marks a commit, and is not sent.
    pub body: Vec<u8>,
}

/// Puts changes between a begin and a commit, and gives them their places. A transaction without changes is not sent.
///
/// Invariant: the changes between two calls of [`Output::commit`] have one timestamp.
#[derive(Debug)]
pub struct Output {
    plugin: Box<dyn Plugin>,
    sink: Sink,
    open: Option<Open>,
    /// The id that the log has for the transaction at hand.
    transaction: Option<u32>,
    /// The number of changes that follow the next one in its transaction, where that is known.
    following: Option<u64>,
    messages: Vec<StreamMessage>,
}

/// The transaction that has begun.
#[derive(Clone, Copy, Debug)]
struct Open {
    at: Timestamp,
    transaction: u32,
    /// The number of places that it has used.
    changes: u64,
}

impl Output {
    /// The output of a new connection.
    pub fn new(plugin: Box<dyn Plugin>) -> Self {
        Output {
            plugin,
            sink: Sink::default(),
            open: None,
            transaction: None,
            following: None,
            messages: Vec::new(),
        }
    }

    /// The messages since the last call.
    pub fn take(&mut self) -> Vec<StreamMessage> {
        std::mem::take(&mut self.messages)
    }

    /// The plugin's warnings since the last call.
    pub fn take_warnings(&mut self) -> Vec<String> {
        std::mem::take(&mut self.sink.warnings)
    }

    /// See [`Plugin::held_bytes`].
    pub fn held_bytes(&self) -> usize {
        self.plugin.held_bytes()
    }

    fn push(&mut self, event: Event<'_>, position: Position) {
        self.plugin.encode(event, position, &mut self.sink);
        let Position { place, transaction, .. } = position;
        let message = |body| StreamMessage { place, transaction, is_commit: false, body };
        self.messages.extend(self.sink.bodies.drain(..).map(message));
    }

    /// Gives the id of the transaction whose changes follow. One without an id is numbered by its commit timestamp.
    pub fn set_transaction(&mut self, transaction: Option<u32>) {
        self.transaction = transaction;
    }

    /// Says how many changes follow the next one in its transaction, sent or not. It decides that change's place.
    pub fn set_following(&mut self, following: Option<u64>) {
        self.following = following;
    }

    /// Sends a transaction's next change.
    fn change(&mut self, at: Timestamp, event: Event<'_>) {
        let mut open = self.open.unwrap_or_else(|| {
            let transaction = self.transaction.unwrap_or(at.as_nanos() as u32).max(FIRST_TRANSACTION);
            let place = self.following.map_or(Lsn::of_row(at, 0), |n| Lsn::before_commit(at, n + 1));
            self.push(Event::Begin, Position { at, transaction, place });
            Open { at, transaction, changes: 0 }
        });
        assert_eq!(open.at, at, "a transaction begins within another");
        open.changes += 1;
        self.open = Some(open);
        let place = self.following.map_or(Lsn::of_row(at, open.changes), |n| Lsn::before_commit(at, n));
        self.push(event, Position { at, transaction: open.transaction, place });
    }

    /// An insert, an update or a delete, by which of the two rows there are.
    pub fn row(
        &mut self,
        at: Timestamp,
        relation: &Arc<Relation>,
        old: Option<&[Datum]>,
        new: Option<&[Datum]>,
    ) {
        self.change(at, Event::Row { relation, old, new });
    }

    /// One TRUNCATE. A partitioned table may be in the list once for each partition.
    pub fn truncate(&mut self, at: Timestamp, mut relations: Vec<Arc<Relation>>, restarts_identity: bool) {
        let mut seen = HashSet::new();
        relations.retain(|relation| seen.insert(relation.oid));
        if !relations.is_empty() {
            self.change(at, Event::Truncate { relations: &relations, restarts_identity });
        }
    }

    /// A message that is a part of its transaction.
    pub fn message(&mut self, at: Timestamp, prefix: &str, content: &[u8]) {
        self.change(at, Event::Message { is_transactional: true, prefix, content });
    }

    /// A message outside of transactions. `is_last` says that no transaction with the same timestamp follows: only then
    /// may a subscriber that confirms the message be done with that timestamp.
    pub fn lone_message(&mut self, at: Timestamp, is_last: bool, prefix: &str, content: &[u8]) {
        let place = if is_last && self.open.is_none() { Lsn::after(at) } else { Lsn::of_commit(at) };
        self.push(
            Event::Message { is_transactional: false, prefix, content },
            Position { at, transaction: 0, place },
        );
    }

    /// Ends the open transaction, if there is one.
    pub fn commit(&mut self) {
        let Some(Open { at, transaction, .. }) = self.open.take() else { return };
        let (before, place) = (self.messages.len(), Lsn::after(at));
        self.push(Event::Commit, Position { at, transaction, place });
        match self.messages[before..].last_mut() {
            Some(last) => last.is_commit = true,
            None => {
                self.messages.push(StreamMessage { place, transaction, is_commit: true, body: Vec::new() })
            }
        }
    }
}
