//! Foreign keys: constraints of the table whose rows refer to those of another.
//!
//! The table that is referred to, the parent, knows nothing of them: whoever changes its rows finds them by
//! [`CatalogSnapshot::keys_to`]. Both sides are looked up by index. Which one that is follows from the descriptors and is
//! stored nowhere: of the parent a unique index of just the referenced columns, of the table itself one that begins with the
//! constraint's columns. Where the table has none, one is made for the constraint ([`IndexDesc::is_internal`]).

use meridian_datum::collation::Collator;
use prost::Message;

use crate::collation::CollatorRecord;
use crate::descriptor::{IndexDesc, IndexState, TableDesc, TableRef};
use crate::ids::{ColumnId, IndexId, ObjectId, TableId};
use crate::notes::Part;
use crate::parent_flags::{FlaggedData, FlaggedDataRecord};
use crate::snapshot::CatalogSnapshot;
use crate::store::CodecError;

/// What becomes of the rows that refer to a row which goes, or gets another key.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum KeyAction {
    /// An error, unless the key is there again when it is looked for.
    #[default]
    NoAction,
    /// An error.
    Restrict,
    /// They go with it, or get its new key.
    Cascade,
    /// Their columns become NULL.
    SetNull,
    /// Their columns become what their defaults are.
    SetDefault,
}

impl KeyAction {
    /// `true` if the action changes or deletes rows.
    pub fn writes(self) -> bool {
        !matches!(self, KeyAction::NoAction | KeyAction::Restrict)
    }

    /// `NO ACTION`, as it is written.
    pub fn words(self) -> &'static str {
        match self {
            KeyAction::NoAction => "NO ACTION",
            KeyAction::Restrict => "RESTRICT",
            KeyAction::Cascade => "CASCADE",
            KeyAction::SetNull => "SET NULL",
            KeyAction::SetDefault => "SET DEFAULT",
        }
    }
}

/// Which rows refer to a parent when some of their columns are NULL.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Matching {
    /// Those without any NULL.
    #[default]
    Simple,
    /// The same; but either all columns are NULL or none.
    Full,
}

/// When a constraint is looked at.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Timing {
    /// After each statement.
    #[default]
    Immediate,
    /// The same, unless SET CONSTRAINTS says otherwise.
    Deferrable,
    /// At the end of the transaction, unless SET CONSTRAINTS says otherwise.
    Deferred,
}

/// A `FOREIGN KEY` constraint.
///
/// Invariant: there are as many `columns` as `referenced`, at least one.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ForeignKeyDesc {
    /// Its row in `pg_constraint`.
    pub oid: u32,
    /// Its name.
    pub name: String,
    /// The columns that refer.
    pub columns: Vec<ColumnId>,
    /// The table that they refer to, which may be their own.
    pub parent: TableId,
    /// Its columns, in the order of `columns`.
    pub referenced: Vec<ColumnId>,
    /// What NULLs mean.
    pub matching: Matching,
    /// When a parent gets another key.
    pub on_update: KeyAction,
    /// When a parent goes.
    pub on_delete: KeyAction,
    /// The columns that `on_delete` sets; none means all.
    pub set_columns: Vec<ColumnId>,
    /// When it is looked at.
    pub timing: Timing,
    /// Existing rows are known to satisfy it.
    pub validated: bool,
    /// `false` for `NOT ENFORCED`. Such a key is never validated, has no index, and concerns no write or plan.
    pub enforced: bool,
    /// The last column is a period, which those of the parents with the same other columns must cover together.
    pub has_period: bool,
    /// `SET (index = off)`: it gets no hidden index. Without another one, a parent's removal scans and locks the table.
    pub is_unindexed: bool,
    /// It stands for `INTERLEAVE IN PARENT` of CREATE TABLE. As with a nested table, errors speak of interleaving, and
    /// DROP ... CASCADE of the parent drops the table.
    pub interleaves: bool,
    /// For each column, the nondeterministic collator by which the parent's key compares it. Empty if none has one.
    pub equalities: Vec<Option<Collator>>,
    /// Between regional tables: the data for which the parents' flags are known to be complete.
    pub flags: Option<FlaggedData>,
}

impl ForeignKeyDesc {
    /// The nondeterministic collator by which one of its columns is compared with the parent's.
    pub fn equality(&self, column: ColumnId) -> Option<Collator> {
        *self.equalities.get(self.columns.iter().position(|c| *c == column)?)?
    }

    /// `true` if an index that begins with `columns` has the key's period, if there is one, behind the others.
    fn has_period_last(&self, index: &IndexDesc, columns: &[ColumnId]) -> bool {
        !self.has_period || columns.last() == Some(&index.columns[columns.len() - 1].column)
    }

    /// The columns that the deletion of a parent sets.
    pub fn set_on_delete(&self) -> &[ColumnId] {
        if self.set_columns.is_empty() { &self.columns } else { &self.set_columns }
    }
}

/// Whether an index has entries of all rows, and its key begins with these columns, in any order.
fn begins_with(index: &IndexDesc, columns: &[ColumnId]) -> bool {
    let first = index.columns.get(..columns.len());
    let is_ordered = index.predicate.is_none() && !index.is_inverted();
    is_ordered && first.is_some_and(|first| first.iter().all(|c| columns.contains(&c.column)))
}

impl TableDesc {
    /// The index by which rows are found that have given values in a foreign key's columns; the smallest.
    ///
    /// Rows from before a column that is about to be added have NULL there, and refer to nothing: an index of such a column has all
    /// the entries that anybody looks for as soon as writers maintain it.
    pub fn finder(&self, key: &ForeignKeyDesc) -> Option<&IndexDesc> {
        if !key.enforced {
            return None;
        }
        let columns = &key.columns;
        let is_new = self.columns.iter().any(|c| c.hidden && columns.contains(&c.id));
        let is_ready = |i: &&IndexDesc| match i.state {
            IndexState::Public => true,
            IndexState::WriteOnly if self.is_scaffold_constraint(key.oid) => self.is_filled(i),
            IndexState::WriteOnly => is_new && !self.is_scaffold_index(i.id),
            IndexState::DeleteOnly => false,
        };
        // Where keys begin with a bucket, the rows of some columns have no place of their own.
        let has_places =
            |i: &&IndexDesc| i.buckets == 0 && begins_with(i, columns) && key.has_period_last(i, columns);
        let compares_alike = |i: &&IndexDesc| {
            let mut parts = i.columns.iter().take(columns.len());
            parts.all(|c| c.equality().map(Collator::name) == key.equality(c.column).map(Collator::name))
        };
        let found = self.all_indexes().filter(is_ready).filter(has_places).filter(compares_alike);
        found.min_by_key(|i| (i.columns.len(), i.is_internal, i.id))
    }

    /// `true` if a dropped index must not stay for a foreign key. Its uniqueness, its collations, or its further columns
    /// and expressions would go on refusing rows and changes.
    pub fn exceeds_finder(&self, id: IndexId) -> bool {
        let Some(index) = self.index(id) else { return false };
        let served = self.indexed_keys().filter(|key| begins_with(index, &key.columns));
        let needed = served.map(|key| key.columns.len()).max();
        let names_collation = index.columns.iter().any(|part| part.collation.is_some_and(|c| c.is_named));
        let size = index.columns.len() + index.storing.len();
        index.unique || needed.is_some_and(|needed| names_collation || size > needed)
    }

    /// The unique index of just these columns, which a foreign key can refer to.
    pub fn unique_on(&self, columns: &[ColumnId]) -> Option<&IndexDesc> {
        let is_key = |i: &&IndexDesc| i.unique && self.is_filled(i) && i.columns.len() == columns.len();
        let has_own_collations =
            |i: &&IndexDesc| i.columns.iter().all(|c| c.collation.is_none_or(|c| !c.is_named));
        self.all_indexes().filter(is_key).filter(has_own_collations).find(|i| begins_with(i, columns))
    }

    /// `true` for a plain table with a secondary index that foreign keys can refer to in place of the primary one.
    pub fn has_twin_of_key(&self) -> bool {
        let key: Vec<ColumnId> = self.primary.columns.iter().map(|c| c.column).collect();
        let is_twin = |i: &IndexDesc| {
            i.unique
                && i.state == IndexState::Public
                && i.columns.len() == key.len()
                && begins_with(i, &key)
                && i.columns.iter().all(|c| c.collation.is_none_or(|c| !c.is_named))
        };
        let is_plain = self.partition.is_none() && self.partitioning.is_none() && self.row_region.is_none();
        is_plain && self.indexes.iter().any(is_twin)
    }

    /// The index to which a foreign key refers. `columns` are the referenced ones, as this table numbers them.
    pub fn key_for(&self, key: &ForeignKeyDesc, columns: &[ColumnId]) -> Option<&IndexDesc> {
        if !key.has_period {
            return self.unique_on(columns);
        }
        let is_key = |i: &&IndexDesc| i.is_temporal() && i.timing() == Timing::Immediate && self.is_filled(i);
        let has_columns = |i: &&IndexDesc| {
            i.columns.len() == columns.len() && begins_with(i, columns) && key.has_period_last(i, columns)
        };
        self.indexes.iter().filter(is_key).find(has_columns)
    }

    /// The foreign keys that writers heed.
    pub fn enforced_keys(&self) -> impl Iterator<Item = &ForeignKeyDesc> {
        self.foreign_keys.iter().filter(|key| key.enforced)
    }

    /// The foreign keys that must have an index.
    pub fn indexed_keys(&self) -> impl Iterator<Item = &ForeignKeyDesc> {
        self.enforced_keys().filter(|key| !key.is_unindexed)
    }

    /// Indexes that were made for foreign keys which do not need them any more.
    pub fn idle_finders(&self) -> Vec<IndexId> {
        let needed: Vec<IndexId> = self.indexed_keys().filter_map(|k| self.finder(k)).map(|i| i.id).collect();
        let idle = |i: &&IndexDesc| i.is_internal && i.state == IndexState::Public && !needed.contains(&i.id);
        self.indexes.iter().filter(idle).map(|i| i.id).collect()
    }

    /// What the foreign keys promise and do not hold, if anything.
    pub(crate) fn foreign_key_fault(&self) -> Option<String> {
        let is_column = |id: &ColumnId| self.columns.iter().any(|c| c.id == *id);
        let is_sound = |k: &&ForeignKeyDesc| {
            (k.enforced || !k.validated)
                && !k.columns.is_empty()
                && k.columns.len() == k.referenced.len()
                && k.columns.iter().all(is_column)
                && k.set_columns.iter().all(|c| k.columns.contains(c))
                && (k.parent != self.id || k.referenced.iter().all(is_column))
        };
        let unsound = self.foreign_keys.iter().find(|k| !is_sound(k));
        unsound.map(|k| format!("foreign key {}: its columns must exist", k.name))
    }
}

impl CatalogSnapshot {
    /// The foreign keys that refer to a table, each with the table that has it, in order of oid.
    pub fn keys_to(&self, parent: TableId) -> Vec<(&TableRef, &ForeignKeyDesc)> {
        let of = |(table, part): (ObjectId, Part)| {
            let Part::Constraint(oid) = part else { return None };
            let table = self.table(TableId(table.0))?;
            let key = table.foreign_keys.iter().find(|k| k.oid == oid && k.parent == parent)?;
            Some((table, key))
        };
        let mut keys: Vec<_> = self.users(parent.into()).iter().filter_map(|r| of(r.from)).collect();
        keys.sort_by_key(|(_, key)| key.oid);
        keys
    }

    /// The secondary indexes of a table that foreign keys refer to. A new child locks its parent's entry in such an
    /// index, and not the parent's row.
    pub fn referenced_indexes<'t>(&self, table: &'t TableDesc) -> Vec<&'t IndexDesc> {
        let mut found: Vec<&IndexDesc> = Vec::new();
        if table.indexes.iter().all(|index| !index.unique) {
            return found;
        }
        for (_, key) in self.keys_to_rows(table).into_iter().filter(|(_, key)| !key.has_period) {
            let Some(whole) = self.table(key.parent) else { continue };
            let own =
                |id: &ColumnId| Some(table.column_by_name(&whole.columns[whole.ordinal(*id)].name)?.1.id);
            let columns: Vec<ColumnId> = key.referenced.iter().filter_map(own).collect();
            if let Some(index) = table.unique_on(&columns)
                && index.id != IndexId::PRIMARY
                && found.iter().all(|known| known.id != index.id)
            {
                found.push(index);
            }
        }
        found
    }
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct ForeignKeyRecord {
    #[prost(uint32, tag = "1")]
    oid: u32,
    #[prost(string, tag = "2")]
    name: String,
    #[prost(uint32, repeated, tag = "3")]
    columns: Vec<u32>,
    #[prost(uint32, tag = "4")]
    parent: u32,
    #[prost(uint32, repeated, tag = "5")]
    referenced: Vec<u32>,
    /// 1 simple, 2 full.
    #[prost(uint32, tag = "6")]
    matching: u32,
    /// 1 no action, 2 restrict, 3 cascade, 4 set null, 5 set default.
    #[prost(uint32, tag = "7")]
    on_update: u32,
    #[prost(uint32, tag = "8")]
    on_delete: u32,
    #[prost(uint32, repeated, tag = "9")]
    set_columns: Vec<u32>,
    /// 1 immediate, 2 deferrable, 3 deferred.
    #[prost(uint32, tag = "10")]
    timing: u32,
    #[prost(bool, tag = "11")]
    validated: bool,
    #[prost(message, repeated, tag = "115")]
    equalities: Vec<CollatorRecord>,
    #[prost(message, optional, tag = "240")]
    flags: Option<FlaggedDataRecord>,
    #[prost(bool, tag = "320")]
    not_enforced: bool,
    #[prost(bool, tag = "321")]
    has_period: bool,
    #[prost(bool, tag = "193")]
    is_unindexed: bool,
    #[prost(bool, tag = "560")]
    interleaves: bool,
}

fn action_number(action: KeyAction) -> u32 {
    match action {
        KeyAction::NoAction => 1,
        KeyAction::Restrict => 2,
        KeyAction::Cascade => 3,
        KeyAction::SetNull => 4,
        KeyAction::SetDefault => 5,
    }
}

fn action_of(number: u32) -> Result<KeyAction, CodecError> {
    Ok(match number {
        1 => KeyAction::NoAction,
        2 => KeyAction::Restrict,
        3 => KeyAction::Cascade,
        4 => KeyAction::SetNull,
        5 => KeyAction::SetDefault,
        value => return Err(CodecError::Unknown { field: "action", value: u64::from(value) }),
    })
}

impl ForeignKeyRecord {
    pub(crate) fn of(k: &ForeignKeyDesc) -> Self {
        let numbers = |ids: &[ColumnId]| ids.iter().map(|c| c.0).collect();
        ForeignKeyRecord {
            oid: k.oid,
            name: k.name.clone(),
            columns: numbers(&k.columns),
            parent: k.parent.0,
            referenced: numbers(&k.referenced),
            matching: match k.matching {
                Matching::Simple => 1,
                Matching::Full => 2,
            },
            on_update: action_number(k.on_update),
            on_delete: action_number(k.on_delete),
            set_columns: numbers(&k.set_columns),
            timing: match k.timing {
                Timing::Immediate => 1,
                Timing::Deferrable => 2,
                Timing::Deferred => 3,
            },
            validated: k.validated,
            not_enforced: !k.enforced,
            has_period: k.has_period,
            is_unindexed: k.is_unindexed,
            interleaves: k.interleaves,
            flags: k.flags.map(FlaggedDataRecord::of),
            equalities: k.equalities.iter().copied().map(CollatorRecord::of).collect(),
        }
    }

    pub(crate) fn desc(self) -> Result<ForeignKeyDesc, CodecError> {
        let ids = |numbers: Vec<u32>| numbers.into_iter().map(ColumnId).collect();
        Ok(ForeignKeyDesc {
            oid: self.oid,
            name: self.name,
            columns: ids(self.columns),
            parent: TableId(self.parent),
            referenced: ids(self.referenced),
            matching: match self.matching {
                1 => Matching::Simple,
                2 => Matching::Full,
                value => return Err(CodecError::Unknown { field: "matching", value: u64::from(value) }),
            },
            on_update: action_of(self.on_update)?,
            on_delete: action_of(self.on_delete)?,
            set_columns: ids(self.set_columns),
            timing: match self.timing {
                1 => Timing::Immediate,
                2 => Timing::Deferrable,
                3 => Timing::Deferred,
                value => return Err(CodecError::Unknown { field: "timing", value: u64::from(value) }),
            },
            validated: self.validated,
            enforced: !self.not_enforced,
            has_period: self.has_period,
            is_unindexed: self.is_unindexed,
            interleaves: self.interleaves,
            flags: self.flags.map(FlaggedDataRecord::data),
            equalities: self
                .equalities
                .into_iter()
                .map(CollatorRecord::collator)
                .collect::<Result<_, _>>()?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::{CUSTOMERS, ORDERS, customers, orders, snapshot};

    fn key(columns: &[u32], parent: TableId, referenced: &[u32]) -> ForeignKeyDesc {
        let ids = |numbers: &[u32]| numbers.iter().copied().map(ColumnId).collect();
        ForeignKeyDesc {
            oid: 16_500,
            name: "orders_fkey".into(),
            columns: ids(columns),
            parent,
            referenced: ids(referenced),
            matching: Matching::Full,
            on_update: KeyAction::Cascade,
            on_delete: KeyAction::SetNull,
            set_columns: ids(&columns[..1]),
            timing: Timing::Deferred,
            equalities: Vec::new(),
            flags: Some(FlaggedData { child: ORDERS, parent, index: IndexId::PRIMARY }),
            validated: false,
            enforced: true,
            has_period: false,
            is_unindexed: false,
            interleaves: true,
        }
    }

    #[test]
    fn a_record_reads_back() {
        let key = key(&[3, 4], CUSTOMERS, &[1, 2]);
        assert_eq!(ForeignKeyRecord::of(&key).desc().unwrap(), key);
        let unknown = ForeignKeyRecord { timing: 9, ..ForeignKeyRecord::of(&key) };
        assert!(unknown.desc().is_err());
    }

    #[test]
    fn indexes_are_found_by_their_first_columns() {
        let (customers, mut orders) = (customers(), orders());
        assert_eq!(customers.unique_on(&[ColumnId(2)]).map(|i| i.id), Some(IndexId(2)));
        assert!(orders.unique_on(&[ColumnId(1)]).is_none(), "a part of a key is not unique");
        assert_eq!(orders.finder(&key(&[1], customers.id, &[1])).map(|i| i.id), Some(IndexId::PRIMARY));
        assert_eq!(orders.finder(&key(&[2, 1], customers.id, &[2, 1])).map(|i| i.id), Some(IndexId::PRIMARY));
        assert!(orders.finder(&key(&[2], customers.id, &[2])).is_none());
        orders.indexes[0].is_internal = true;
        assert_eq!(orders.idle_finders(), [IndexId(2)]);
        orders.foreign_keys.push(key(&[3], CUSTOMERS, &[1]));
        assert_eq!(orders.idle_finders(), []);
    }

    #[test]
    fn a_parent_finds_the_keys_that_refer_to_it() {
        let mut orders = orders();
        orders.foreign_keys.push(key(&[3], CUSTOMERS, &[1]));
        let schemas = snapshot().schemas().map(|s| (**s).clone()).collect::<Vec<_>>();
        let catalog = CatalogSnapshot::new(1, Default::default(), [], schemas, [customers(), orders]);
        let found: Vec<_> = catalog.keys_to(CUSTOMERS).iter().map(|(t, k)| (t.id, k.oid)).collect();
        assert_eq!(found, [(ORDERS, 16_500)]);
        assert!(catalog.keys_to(ORDERS).is_empty());
    }
}
