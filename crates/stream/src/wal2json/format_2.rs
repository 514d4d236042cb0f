//! Format 2: each change is one object, in which a row has one object for each column.

use super::options::Action;
use super::{Change, Members, NULL, Wal2Json, message, string, type_string};
use crate::details::ColumnDetails;
use crate::lsn::Lsn;
use crate::messages::RelationColumn;
use crate::plugin::{Event, Position, Sink, cells, time_of};

fn object(members: &Members) -> String {
    let members: Vec<String> = members.iter().map(|(name, value)| format!("\"{name}\":{value}")).collect();
    format!("{{{}}}", members.join(","))
}

fn list(objects: impl Iterator<Item = Members>) -> String {
    format!("[{}]", objects.map(|members| object(&members)).collect::<Vec<_>>().join(","))
}

impl Wal2Json {
    pub(super) fn encode_2(&mut self, event: Event<'_>, position: Position, sink: &mut Sink) {
        let members = match event {
            Event::Begin | Event::Commit if !self.options.transaction => return,
            Event::Begin | Event::Commit => {
                let letter = if matches!(event, Event::Begin) { "B" } else { "C" };
                let mut members =
                    self.head(letter, Position { place: Lsn::of_commit(position.at), ..position });
                members.extend(
                    self.options.lsn.then(|| ("nextlsn", string(&Lsn::after(position.at).to_string()))),
                );
                members
            }
            Event::Row { relation, old, new } => match self.change(relation, (old, new), sink) {
                Some(change) => self.row_2(change, position),
                None => return,
            },
            Event::Truncate { relations, .. } => {
                for relation in relations.iter().filter(|table| self.options.sends(Action::Truncate, table)) {
                    let mut members = self.head(Action::Truncate.letter(), position);
                    self.table(relation, &mut members);
                    sink.bodies.push(object(&members).into_bytes());
                }
                return;
            }
            Event::Message { is_transactional, prefix, content } => {
                [self.head("M", position), message(is_transactional, prefix, content)].concat()
            }
        };
        sink.bodies.push(object(&members).into_bytes());
    }

    /// The members that all objects begin with.
    fn head(&self, letter: &str, Position { at, transaction, place }: Position) -> Members {
        let of_transaction = |value: String| if transaction == 0 { NULL.to_owned() } else { value };
        let (options, mut members) = (&self.options, vec![("action", string(letter))]);
        members.extend(options.xids.then(|| ("xid", of_transaction(transaction.to_string()))));
        members.extend(
            options.timestamp.then(|| ("timestamp", of_transaction(string(&time_of(&self.context, at))))),
        );
        members.extend(options.origin.then(|| ("origin", of_transaction("0".to_owned()))));
        members.extend(options.lsn.then(|| ("lsn", string(&place.to_string()))));
        members
    }

    fn column(&self, column: &RelationColumn, details: &ColumnDetails) -> Members {
        let ty = details.base.as_ref().filter(|_| self.options.domain_data_type).unwrap_or(&details.ty);
        let mut members = vec![("name", string(&column.name))];
        members.extend(self.options.types.then(|| ("type", type_string(&ty.full))));
        members.extend(self.options.type_oids.then(|| ("typeoid", column.type_oid.to_string())));
        members
    }

    fn row_2(&self, Change { action, relation, old, new }: Change<'_>, position: Position) -> Members {
        let (options, mut members) = (&self.options, self.head(action.letter(), position));
        self.table(relation, &mut members);
        let valued = |column: &RelationColumn, details: &ColumnDetails, value: &meridian_datum::Datum| {
            let mut members = self.column(column, details);
            members.push(("value", self.value(column, column.type_oid, value)));
            members
        };
        if let Some(new) = new {
            let columns = cells(relation, new).map(|(column, details, value)| {
                let mut members = valued(column, details, value);
                members.extend(options.not_null.then(|| ("optional", details.is_optional.to_string())));
                members.extend(options.column_positions.then(|| ("position", details.position.to_string())));
                let default = || details.default.as_deref().map_or(NULL.to_owned(), string);
                members.extend(options.default.then(|| ("default", default())));
                members
            });
            members.push(("columns", list(columns)));
        }
        if let Some(old) = old {
            let key = cells(relation, old).filter(|(column, ..)| column.is_key);
            members
                .push(("identity", list(key.map(|(column, details, value)| valued(column, details, value)))));
        }
        if options.pk {
            let columns = relation.columns.iter().zip(&relation.details.columns);
            let key = columns.filter(|(_, details)| details.is_primary);
            members.push(("pk", list(key.map(|(column, details)| self.column(column, details)))));
        }
        members
    }
}
