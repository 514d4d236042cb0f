//! Turns the records of the change log into the messages for one subscriber.

use std::collections::HashMap;
use std::sync::Arc;

use bytes::Bytes;
use meridian_datum::{DataType, Datum, Result, SqlError, SqlState, decode_values};
use meridian_stream::{Output, Relation, RelationColumn, ReplicaIdentity, TypeName};
use meridian_tuning::tunable;
use meridian_types::Timestamp;
use prost::Message;

use super::Wanted;
use super::record::{self, FAILED, NEW, OLD, Record, damaged};
use super::relation::different_column_lists;

tunable! {
    /// Decoded descriptions that are kept for later transactions.
    const DESCRIPTIONS_MAX: usize = 4_096, small = 1;
}

/// A table as the subscriber's publications send it.
struct SentTable {
    relation: Arc<Relation>,
    /// The types of a logged row's values, and the indexes of those that are sent.
    types: Vec<DataType>,
    columns: Vec<u32>,
    /// The subscriber's publications, as indexes into [`record::Row::matches`].
    routes: Vec<usize>,
    /// Those that know a partition as a table further down. As in PostgreSQL, they add only the kinds of changes in
    /// `omitted`, which none of `routes` publishes.
    lower_routes: Vec<usize>,
    omitted: u32,
    truncates: bool,
}

/// The id and the name of a publication.
pub(super) type Followed = (u32, String);

/// In both maps `None` stands for a table that the subscriber's publications lack.
#[derive(Default)]
pub(super) struct Decoder {
    /// The subscriber's publications, with their names at the stream's place.
    followed: Vec<Followed>,
    /// The tables of the transaction at hand, by id.
    tables: HashMap<u32, Option<Arc<SentTable>>>,
    by_description: HashMap<Bytes, (u32, Option<Arc<SentTable>>)>,
}

impl Decoder {
    /// Sets the publications of the following transactions.
    pub(super) fn follow(&mut self, followed: &[Followed]) {
        if self.followed != followed {
            self.followed = followed.to_vec();
            self.by_description.clear();
        }
    }

    pub(super) fn begin_transaction(&mut self) {
        self.tables.clear();
        if DESCRIPTIONS_MAX.is_exceeded_by(self.by_description.len()) {
            self.by_description.clear();
        }
    }

    /// Sends a record that was committed at `at`. `is_last` says that no other transaction with this timestamp follows.
    pub(super) fn send(
        &mut self,
        record: Record,
        at: Timestamp,
        is_last: bool,
        wanted: &Wanted,
        out: &mut Output,
    ) -> Result<()> {
        match record {
            Record::Table(description) => {
                if !self.by_description.contains_key(&description) {
                    let table = record::Table::decode(&description[..]).map_err(damaged)?;
                    let sent = SentTable::of(&table, wanted, &self.followed)?.map(Arc::new);
                    self.by_description.insert(description.clone(), (table.id, sent));
                }
                self.tables.extend(self.by_description.get(&description).cloned());
            }
            Record::Row(row) => {
                if let Some(table) = self.table(row.table)? {
                    table.send(&row, at, out)?;
                }
            }
            Record::Truncate(record::Truncate { tables, emptied, restarts_identity }) => {
                let mut relations = Vec::new();
                for id in tables {
                    let table = self.table(id)?.filter(|t| t.truncates && emptied.contains(&t.relation.oid));
                    relations.extend(table.map(|table| table.relation.clone()));
                }
                out.truncate(at, relations, restarts_identity);
            }
            Record::Apart(_) => return Err(damaged("a row was not fetched from its region")),
            Record::Message(_) if !wanted.messages => {}
            Record::Message(m) if m.is_transactional => out.message(at, &m.prefix, &m.content),
            Record::Message(m) => out.lone_message(at, is_last, &m.prefix, &m.content),
        }
        Ok(())
    }

    fn table(&self, id: u32) -> Result<Option<&SentTable>> {
        self.tables.get(&id).map(Option::as_deref).ok_or_else(|| damaged("a table is not described"))
    }
}

impl SentTable {
    fn of(table: &record::Table, wanted: &Wanted, followed: &[Followed]) -> Result<Option<SentTable>> {
        let shape_of = |route: &usize| &table.shapes[table.routes[*route].shape as usize];
        let is_wanted = |route: &usize| {
            let record::Route { publication, publication_id, .. } = &table.routes[*route];
            // A transaction that was prepared before a rename has logged the former name.
            wanted.publications.contains(publication)
                || followed.iter().any(|(id, name)| id == publication_id || name == publication)
        };
        let routes: Vec<usize> = (0..table.routes.len()).filter(is_wanted).collect();
        let Some(shape) = routes.iter().map(shape_of).min_by_key(|shape| shape.depth) else {
            return Ok(None);
        };
        let (routes, lower_routes): (Vec<usize>, Vec<usize>) =
            routes.into_iter().partition(|route| shape_of(route).oid == shape.oid);
        if routes.iter().any(|route| shape_of(route) != shape) {
            return Err(different_column_lists(&shape.schema, &shape.name));
        }
        let value_type = |column: &record::Column| match column.value_oid {
            Some(oid) => DataType::from_oid(oid, -1).ok_or_else(|| damaged("a type is unknown")),
            None => Ok(DataType::Bytea),
        };
        let types = table.columns.iter().map(value_type).collect::<Result<Vec<_>>>()?;
        let identity = ReplicaIdentity::of_byte(shape.identity as u8);
        let mut relation = Relation {
            oid: shape.oid,
            schema: shape.schema.as_str().into(),
            name: shape.name.as_str().into(),
            identity: identity.ok_or_else(|| damaged("a replica identity is unknown"))?,
            columns: Vec::new(),
            types: Vec::new(),
            details: meridian_stream::TableDetails::default(),
        };
        let columns: Vec<u32> =
            shape.columns.iter().copied().chain(shape.region.filter(|_| wanted.regions)).collect();
        for at in &columns {
            let column = &table.columns[*at as usize];
            let oid = column.type_oid;
            relation.columns.push(RelationColumn {
                name: column.name.as_str().into(),
                type_oid: oid,
                type_modifier: column.type_modifier,
                value_type: column.value_oid.map(|_| types[*at as usize].clone()),
                is_key: shape.key.contains(at),
            });
            if TypeName::is_needed(oid) && relation.types.iter().all(|known| known.oid != oid) {
                let (schema, name) = (column.type_schema.as_str().into(), column.type_name.as_str().into());
                relation.types.push(TypeName { oid, schema, name });
            }
        }
        if wanted.is_whole_log() {
            relation.details = super::details::read(table, shape, &columns)?;
        }
        let truncates = routes.iter().chain(&lower_routes).any(|route| table.routes[*route].truncates);
        let omitted = routes.iter().fold(u32::MAX, |all, route| all & table.routes[*route].omitted);
        Ok(Some(SentTable {
            relation: Arc::new(relation),
            types,
            columns,
            routes,
            lower_routes,
            omitted,
            truncates,
        }))
    }

    /// An update that enters or leaves the filters becomes an insert or a delete.
    fn send(&self, row: &record::Row, at: Timestamp, out: &mut Output) -> Result<()> {
        let matches_of = |routes: &[usize]| routes.iter().fold(0, |all, route| all | row.matches[*route]);
        let matches = match (matches_of(&self.routes), matches_of(&self.lower_routes)) {
            (0, lower) if self.omitted & record::kind(lower) != 0 => lower,
            (matches, _) => matches,
        };
        if matches & FAILED != 0 {
            let message =
                format!("a row filter of table \"{}\" has failed: {}", self.relation.name, row.failure);
            return Err(SqlError::new(SqlState::DATA_EXCEPTION, message));
        }
        let values = |bytes: &[u8]| -> Result<Vec<Datum>> {
            let mut all = decode_values(bytes, &self.types)?;
            crate::commit_timestamp::stamp_row(&mut all, at);
            Ok(self.columns.iter().map(|at| std::mem::take(&mut all[*at as usize])).collect())
        };
        let old = (matches & OLD != 0).then(|| values(&row.old)).transpose()?;
        let new = (matches & NEW != 0).then(|| values(&row.new)).transpose()?;
        if matches != 0 {
            out.row(at, &self.relation, old.as_deref(), new.as_deref());
        }
        Ok(())
    }
}
