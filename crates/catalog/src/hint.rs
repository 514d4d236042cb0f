//! What PostgreSQL is told of how to keep a table, and what means nothing here: definitions and catalogs have it, so that dumps do.

use prost::Message;

use crate::descriptor::TableDesc;
use crate::ids::{ColumnId, IndexId};
use crate::notes::{Part, PartRecord};
use crate::store::CodecError;

/// The setting of a database that [`Hint::DenseIds`] stores.
pub const TRANSACTION_IDS: &str = "transaction_ids";

/// A kind of hint.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Hint {
    /// `SET STATISTICS`: how much to find out about a column. Of an index: by the numbers of its expressions, in the
    /// form of the settings.
    Statistics = 1,
    /// `SET STORAGE`: its letter in `pg_attribute`.
    Storage = 2,
    /// `SET COMPRESSION`: its letter there.
    Compression = 3,
    /// `REPLICA IDENTITY`: its letter in `pg_class`, or of the index that it is. The table keeps the `i` of a dropped one.
    Identity = 4,
    /// `CLUSTER ON`: of an index.
    Clustered = 5,
    /// `UNLOGGED`: of a table, whose rows are as safe here as all others. Of a sequence: its letter in `pg_class`.
    Unlogged = 6,
    /// `CONNECTION LIMIT`: of a database.
    Connections = 7,
    /// Of a database: the settings that its sessions begin with, `name=value`, each ended by a zero byte.
    Settings = 8,
    /// Of an index: its storage parameters, in the form of the settings.
    Parameters = 9,
    /// The stored name of a column's or a domain's collation.
    Collation = 10,
    /// A database's `ALLOW_CONNECTIONS false`.
    Closed = 11,
    /// The locale of a database's default collation.
    Locale = 115,
    /// A database's `IS_TEMPLATE`, where its name does not tell.
    Template = 116,
    /// The table has this column or check only because a parent has.
    Inherited = 120,
    /// A check's `NO INHERIT`.
    NoInherit = 121,
    /// A column's options, such as `n_distinct`, in the form of the settings.
    Options = 122,
    /// A database's copies or an available table's quorums, in the form of the settings.
    Available = 280,
    /// A column's merge rule.
    Merge = 281,
    /// Of a database: the slots for which it logs all tables, as `name=creation`, in the form of the settings.
    WholeLog = 400,
    /// A database's `transaction_ids = dense`, with the version of the catalog on which that was set.
    DenseIds = 401,
    /// Of a partitioned index: the partitions whose part of it does not follow from the form. Each is `partition=index`,
    /// by oids and in the form of the settings. The index is 0 until one is attached.
    Parts = 650,
}

impl Hint {
    const ALL: [Hint; 21] = [
        Hint::Parts,
        Hint::WholeLog,
        Hint::DenseIds,
        Hint::Available,
        Hint::Merge,
        Hint::Inherited,
        Hint::NoInherit,
        Hint::Options,
        Hint::Statistics,
        Hint::Storage,
        Hint::Compression,
        Hint::Identity,
        Hint::Clustered,
        Hint::Unlogged,
        Hint::Connections,
        Hint::Closed,
        Hint::Settings,
        Hint::Parameters,
        Hint::Collation,
        Hint::Locale,
        Hint::Template,
    ];
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct HintRecord {
    #[prost(message, optional, tag = "1")]
    part: Option<PartRecord>,
    #[prost(uint32, tag = "2")]
    hint: u32,
    #[prost(string, tag = "3")]
    value: String,
}

impl HintRecord {
    pub(crate) fn of(((part, hint), value): (&(Part, Hint), &String)) -> Self {
        HintRecord { part: Some(PartRecord::of(*part)), hint: *hint as u32, value: value.clone() }
    }

    pub(crate) fn hint(self) -> Result<((Part, Hint), String), CodecError> {
        let part = self.part.ok_or(CodecError::Missing("what a hint is about"))?.part()?;
        let unknown = CodecError::Unknown { field: "hint", value: u64::from(self.hint) };
        let hint = Hint::ALL.into_iter().find(|hint| *hint as u32 == self.hint).ok_or(unknown)?;
        Ok(((part, hint), self.value))
    }
}

/// The names and values in a [`Hint::Settings`].
pub fn settings_in(hints: &std::collections::BTreeMap<(crate::Part, Hint), String>) -> Vec<(String, String)> {
    hint_pairs(hints.get(&(Part::Whole, Hint::Settings)))
}

/// The value of a [`Hint::Parameters`]; `None` where there are none.
pub fn index_parameters_text(parameters: &[(String, String)]) -> Option<String> {
    (!parameters.is_empty())
        .then(|| parameters.iter().map(|(name, value)| format!("{name}={value}\0")).collect())
}

impl TableDesc {
    /// The options of one of its columns.
    pub fn column_options(&self, column: ColumnId) -> Vec<(String, String)> {
        hint_pairs(self.notes.hints.get(&(Part::Column(column), Hint::Options)))
    }

    /// The column's `n_distinct`, which ANALYZE records instead of its own estimate.
    pub fn stated_distinct(&self, column: ColumnId) -> Option<f64> {
        let (_, value) = self.column_options(column).into_iter().find(|(name, _)| name == "n_distinct")?;
        value.parse().ok().filter(|distinct| *distinct != 0.0)
    }

    /// The parameters of an index itself, or of the operator class of one of its columns.
    pub fn parameters_of(&self, index: IndexId, column: Option<usize>) -> Vec<(String, String)> {
        let own = |(name, value): (String, String)| match column {
            None => (!name.contains('.')).then_some((name, value)),
            Some(at) => Some((name.strip_prefix(&format!("{at}."))?.to_owned(), value)),
        };
        self.index_parameters(index).into_iter().filter_map(own).collect()
    }

    /// The storage parameters of one of its indexes. Those of an operator class begin with its column's place: `0.siglen`.
    pub fn index_parameters(&self, index: IndexId) -> Vec<(String, String)> {
        hint_pairs(self.notes.hints.get(&(Part::Index(index), Hint::Parameters)))
    }

    /// The collation that one of its columns names.
    pub fn collation(&self, column: ColumnId) -> Option<String> {
        self.notes.hints.get(&(Part::Column(column), Hint::Collation)).cloned()
    }

    /// Keeps the storage parameters of a new index.
    pub fn set_index_parameters(&mut self, index: IndexId, parameters: &[(String, String)]) {
        let key = (Part::Index(index), Hint::Parameters);
        self.notes.hints.extend(index_parameters_text(parameters).map(|text| (key, text)));
    }

    /// Repeats what a schema change did to the hints. The others may have changed meanwhile, and stay.
    pub fn repeat_hints(&mut self, before: &TableDesc, after: &TableDesc) {
        self.repeat_layout(before, after);
        self.repeat_row_security(before, after);
        // A foreign key that has replaced another one has its comment.
        for key in after.foreign_keys.iter().filter(|key| before.constraint_name(key.oid).is_none()) {
            let part = Part::Constraint(key.oid);
            self.notes.comments.extend(after.notes.comments.get(&part).map(|text| (part, text.clone())));
        }
        let (before, after) = (&before.notes.hints, &after.notes.hints);
        // An identity whose index has gone in an earlier step has moved to the table, and yields to a stated one.
        let [old, new] = [before, after].map(|hints| hints.iter().find(|(key, _)| key.1 == Hint::Identity));
        if old != new {
            self.notes.hints.remove(&(Part::Whole, Hint::Identity));
        }
        self.notes.hints.retain(|key, _| after.contains_key(key) || !before.contains_key(key));
        for (key, value) in after {
            if before.get(key) != Some(value) {
                self.notes.hints.insert(*key, value.clone());
            }
        }
    }

    /// Repeats the switches of row-level security that the statement has changed.
    fn repeat_row_security(&mut self, before: &TableDesc, after: &TableDesc) {
        let (before, after) = (&before.notes.security, &after.notes.security);
        if before.enabled != after.enabled {
            self.notes.security.enabled = after.enabled;
            self.notes.revocations += 1;
        }
        if before.forced != after.forced {
            self.notes.security.forced = after.forced;
            self.notes.revocations += 1;
        }
    }

    /// Repeats a change of locality that has rewritten the table. One that leaves its nest takes the placement along.
    fn repeat_layout(&mut self, before: &TableDesc, after: &TableDesc) {
        if before.notes.locality != after.notes.locality {
            self.notes.locality.clone_from(&after.notes.locality);
            self.notes.is_on_every_node = after.notes.is_on_every_node;
        }
        if before.interleave.is_some()
            && let Some(placement) = after.notes.placements.get(&Part::Whole)
        {
            self.notes.placements.insert(Part::Whole, placement.clone());
        }
        if let Some(key) = before.indexes.iter().find(|index| index.oid == after.primary.oid) {
            self.notes.pass_on(Part::Index(key.id), Part::Index(after.primary.id));
        }
    }

    /// Gives a column a collation, or the default one.
    pub fn set_collation(&mut self, column: ColumnId, name: Option<String>) {
        self.notes.set_collation(Part::Column(column), name);
    }
}

/// The names and values in a hint that has the form of the settings.
pub fn hint_pairs(text: Option<&String>) -> Vec<(String, String)> {
    let all = text.into_iter().flat_map(|text| text.split_terminator('\0'));
    all.filter_map(|pair| pair.split_once('='))
        .map(|(name, value)| (name.to_owned(), value.to_owned()))
        .collect()
}
