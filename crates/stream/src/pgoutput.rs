//! The plugin `pgoutput`, which describes each table before its first row.

use std::collections::HashMap;
use std::sync::Arc;

use crate::messages::{Encoder, Relation};
use crate::plugin::{Event, Plugin, Position, Sink};

/// The state of one connection.
#[derive(Debug)]
pub struct PgOutput {
    encoder: Encoder,
    /// The last description of each table that the subscriber was sent.
    described: HashMap<u32, Arc<Relation>>,
}

impl PgOutput {
    /// For a new connection.
    pub fn new(encoder: Encoder) -> Self {
        PgOutput { encoder, described: HashMap::new() }
    }

    fn push(&self, sink: &mut Sink, write: impl FnOnce(&Encoder, &mut Vec<u8>)) {
        let mut body = Vec::new();
        write(&self.encoder, &mut body);
        sink.bodies.push(body);
    }

    /// Descriptions come once in each connection. They share the place of their row, so that places do not depend on them.
    fn describe(&mut self, relation: &Arc<Relation>, sink: &mut Sink) {
        let known = self.described.insert(relation.oid, relation.clone());
        if known.is_some_and(|known| Arc::ptr_eq(&known, relation) || known == *relation) {
            return;
        }
        for name in &relation.types {
            self.push(sink, |encoder, out| encoder.type_name(out, name));
        }
        self.push(sink, |encoder, out| encoder.relation(out, relation));
    }
}

impl Plugin for PgOutput {
    fn encode(&mut self, event: Event<'_>, Position { at, transaction, place }: Position, sink: &mut Sink) {
        match event {
            Event::Begin => self.push(sink, |encoder, out| encoder.begin(out, at, transaction)),
            Event::Row { relation, old, new } => {
                self.describe(relation, sink);
                self.push(sink, |encoder, out| match (old, new) {
                    (None, Some(new)) => encoder.insert(out, relation, new),
                    (Some(old), Some(new)) => encoder.update(out, relation, old, new),
                    (Some(old), None) => encoder.delete(out, relation, old),
                    (None, None) => unreachable!("a change has a row before or after"),
                });
            }
            Event::Truncate { relations, restarts_identity } => {
                relations.iter().for_each(|relation| self.describe(relation, sink));
                let oids: Vec<u32> = relations.iter().map(|relation| relation.oid).collect();
                self.push(sink, |encoder, out| encoder.truncate(out, &oids, restarts_identity));
            }
            Event::Message { is_transactional, prefix, content } => {
                self.push(sink, |encoder, out| {
                    encoder.message(out, is_transactional, place, prefix, content)
                });
            }
            Event::Commit => self.push(sink, |encoder, out| encoder.commit(out, at)),
        }
    }

    fn is_textual(&self) -> bool {
        false
    }
}
