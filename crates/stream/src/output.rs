//! The messages for one subscriber, each with its place in the stream.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use meridian_datum::Datum;
use meridian_types::Timestamp;

use crate::lsn::Lsn;
use crate::messages::{Encoder, Relation};

/// A message with its place in the stream.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct StreamMessage {
    /// The same in every connection.
    pub place: Lsn,
    /// The message of `pgoutput`.
    pub body: Vec<u8>,
}

impl StreamMessage {
    /// The transaction's number, if this is a Begin.
    pub fn begins(&self) -> Option<u32> {
        let number = self.body.last_chunk().filter(|_| self.body[0] == b'B');
        number.map(|bytes| u32::from_be_bytes(*bytes))
    }

    /// `true` for a Commit.
    pub fn is_commit(&self) -> bool {
        self.body.first() == Some(&b'C')
    }
}

/// Adds Begin, Type and Relation to changes where the protocol needs them. A transaction without changes is not sent.
///
/// Invariant: the changes between two calls of [`Output::commit`] have one timestamp.
#[derive(Debug)]
pub struct Output {
    encoder: Encoder,
    /// The last description of each table that the subscriber was sent.
    described: HashMap<u32, Arc<Relation>>,
    /// The transaction whose Begin was sent, and the number of places that it has used.
    open: Option<(Timestamp, u64)>,
    /// The number of changes that follow the next one in its transaction, where that is known.
    following: Option<u64>,
    messages: Vec<StreamMessage>,
}

impl Output {
    /// The output of a new connection.
    pub fn new(encoder: Encoder) -> Self {
        Output { encoder, described: HashMap::new(), open: None, following: None, messages: Vec::new() }
    }

    /// The messages since the last call.
    pub fn take(&mut self) -> Vec<StreamMessage> {
        std::mem::take(&mut self.messages)
    }

    fn push(&mut self, place: Lsn, write: impl FnOnce(&Encoder, &mut Vec<u8>)) {
        let mut body = Vec::new();
        write(&self.encoder, &mut body);
        self.messages.push(StreamMessage { place, body });
    }

    /// Says how many changes follow the next one in its transaction, sent or not. It decides that change's place.
    pub fn set_following(&mut self, following: Option<u64>) {
        self.following = following;
    }

    /// The place of a transaction's next change.
    fn next_place(&mut self, at: Timestamp) -> Lsn {
        if self.open.is_none() {
            let place = self.following.map_or(Lsn::of_row(at, 0), |n| Lsn::before_commit(at, n + 1));
            self.push(place, |encoder, out| encoder.begin(out, at));
        }
        let (open, changes) = self.open.get_or_insert((at, 0));
        assert_eq!(*open, at, "a transaction begins within another");
        *changes += 1;
        self.following.map_or(Lsn::of_row(at, *changes), |following| Lsn::before_commit(at, following))
    }

    /// Descriptions come once in each connection. They share the place of their row, so that places do not depend on them.
    fn describe(&mut self, place: Lsn, relation: &Arc<Relation>) {
        let known = self.described.insert(relation.oid, relation.clone());
        if known.is_some_and(|known| Arc::ptr_eq(&known, relation) || known == *relation) {
            return;
        }
        for name in &relation.types {
            self.push(place, |encoder, out| encoder.type_name(out, name));
        }
        self.push(place, |encoder, out| encoder.relation(out, relation));
    }

    /// An insert, an update or a delete, by which of the two rows there are.
    pub fn row(
        &mut self,
        at: Timestamp,
        relation: &Arc<Relation>,
        old: Option<&[Datum]>,
        new: Option<&[Datum]>,
    ) {
        let place = self.next_place(at);
        self.describe(place, relation);
        self.push(place, |encoder, out| match (old, new) {
            (None, Some(new)) => encoder.insert(out, relation, new),
            (Some(old), Some(new)) => encoder.update(out, relation, old, new),
            (Some(old), None) => encoder.delete(out, relation, old),
            (None, None) => unreachable!("a change has a row before or after"),
        });
    }

    /// One TRUNCATE. A partitioned table may be in the list once for each partition.
    pub fn truncate(&mut self, at: Timestamp, mut relations: Vec<Arc<Relation>>, restarts_identity: bool) {
        let mut seen = HashSet::new();
        relations.retain(|relation| seen.insert(relation.oid));
        if relations.is_empty() {
            return;
        }
        let place = self.next_place(at);
        relations.iter().for_each(|relation| self.describe(place, relation));
        let oids: Vec<u32> = relations.iter().map(|relation| relation.oid).collect();
        self.push(place, |encoder, out| encoder.truncate(out, &oids, restarts_identity));
    }

    /// A message that is a part of its transaction.
    pub fn message(&mut self, at: Timestamp, prefix: &str, content: &[u8]) {
        let place = self.next_place(at);
        self.push(place, |encoder, out| encoder.message(out, true, place, prefix, content));
    }

    /// A message outside of transactions. `is_last` says that no transaction with the same timestamp follows: only then
    /// may a subscriber that confirms the message be done with that timestamp.
    pub fn lone_message(&mut self, at: Timestamp, is_last: bool, prefix: &str, content: &[u8]) {
        let place = if is_last && self.open.is_none() { Lsn::after(at) } else { Lsn::of_commit(at) };
        self.push(place, |encoder, out| encoder.message(out, false, place, prefix, content));
    }

    /// Ends the open transaction, if there is one.
    pub fn commit(&mut self) {
        if let Some((at, _)) = self.open.take() {
            self.push(Lsn::after(at), |encoder, out| encoder.commit(out, at));
        }
    }
}
