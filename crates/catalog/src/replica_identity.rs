//! What subscribers know a row by (`REPLICA IDENTITY`).

use meridian_datum::{PostgresVersion, SqlError, SqlState};

use crate::descriptor::{ColumnDesc, IndexDesc, TableDesc};
use crate::hint::Hint;
use crate::ids::{ColumnId, TableId};
use crate::notes::Part;
use crate::object::{PublicationDesc, Published};
use crate::snapshot::CatalogSnapshot;

/// What is sent of a row as it was before it was changed or deleted.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ReplicaIdentity<'a> {
    /// Nothing. Rows of a table that publishes their changes can't be changed then.
    Nothing,
    /// All columns.
    Full,
    /// The columns of a unique index: the primary key, unless another one was chosen.
    Index(&'a IndexDesc),
}

impl TableDesc {
    /// What subscribers know a row by.
    pub fn replica_identity(&self) -> ReplicaIdentity<'_> {
        let chosen = |i: &&IndexDesc| self.notes.hints.contains_key(&(Part::Index(i.id), Hint::Identity));
        let key = self.immediate_key().map_or(ReplicaIdentity::Nothing, ReplicaIdentity::Index);
        if let Some(index) = self.all_indexes().find(chosen) {
            return if index.id == self.primary.id { key } else { ReplicaIdentity::Index(index) };
        }
        match self.notes.hints.get(&(Part::Whole, Hint::Identity)).map(String::as_str) {
            Some("f") => ReplicaIdentity::Full,
            Some(_) => ReplicaIdentity::Nothing,
            None => key,
        }
    }

    /// The primary key, unless it is deferrable: such a key does not tell rows apart within a transaction.
    pub fn immediate_key(&self) -> Option<&IndexDesc> {
        // Where rows lie by region, the primary index has a column that is not sent. Without a primary key that is all it has.
        self.key_index().or_else(|| {
            self.indexes.iter().find(|index| {
                index.state == crate::IndexState::Public
                    && self.is_primary_key(index)
                    && index.timing() == crate::Timing::Immediate
            })
        })
    }
}

impl CatalogSnapshot {
    /// Whether a publication sends changes of a table.
    pub fn is_published(&self, table: &TableDesc) -> bool {
        let database = self.schema_by_id(table.schema).map(|schema| schema.database);
        database
            .is_some_and(|database| self.publications(database).any(|p| p.publishes(self, table).is_some()))
    }

    /// The publications for which the changes of a table's rows are logged.
    pub fn logged_for(&self, table: &TableDesc) -> Vec<(&PublicationDesc, Published<'_>)> {
        if !self.has_publications() || !self.logs_changes() || table.partitioning.is_some() {
            return Vec::new();
        }
        let all = self
            .schema_by_id(table.schema)
            .into_iter()
            .flat_map(|schema| self.logged_publications(schema.database));
        all.filter_map(|publication| Some((&**publication, publication.publishes(self, table)?))).collect()
    }

    /// `true` if writes to a table are logged alike in both versions. Otherwise a
    /// transaction that has written under the one must not commit under the other: subscribers would miss its rows.
    pub fn logs_the_same(&self, other: &CatalogSnapshot, id: TableId) -> bool {
        fn routes(catalog: &CatalogSnapshot, id: TableId) -> Vec<(&str, Published<'_>)> {
            let logged = catalog.table(id).into_iter().flat_map(|table| catalog.logged_for(table));
            logged.map(|(publication, published)| (publication.head.name.as_str(), published)).collect()
        }
        routes(self, id) == routes(other, id)
    }

    /// The same as [`Self::check_replica_identity`], with the rule of PostgreSQL 18 that the generated columns of the
    /// identity must be sent.
    ///
    /// # Errors
    /// 55000 and 42P10.
    pub fn check_replica_identity_in(
        &self,
        version: PostgresVersion,
        table: &TableDesc,
        deletes: bool,
    ) -> Result<(), SqlError> {
        self.check_replica_identity(table, deletes)?;
        if !version.is_18() || !self.has_publications() {
            return Ok(());
        }
        let identifies = |column: &ColumnDesc| match table.replica_identity() {
            ReplicaIdentity::Index(index) => index.columns.iter().any(|part| part.column == column.id),
            identity => identity == ReplicaIdentity::Full,
        };
        let lacks_one = |published: &Published<'_>| {
            let is_sent = if deletes { published.changes.deletes } else { published.changes.updates };
            let mut unsent = table.columns.iter().filter(|c| c.generated && !c.hidden && !published.sends(c));
            is_sent && published.columns.is_none() && unsent.any(identifies)
        };
        let all =
            self.schema_by_id(table.schema).into_iter().flat_map(|schema| self.publications(schema.database));
        if !all
            .filter_map(|publication| publication.publishes(self, table))
            .any(|published| lacks_one(&published))
        {
            return Ok(());
        }
        let message =
            format!("cannot {} table \"{}\"", if deletes { "delete from" } else { "update" }, table.name);
        Err(SqlError::new(SqlState::INVALID_COLUMN_REFERENCE, message)
            .with_detail("Replica identity must not contain unpublished generated columns."))
    }

    /// Refuses to update or to delete rows of a table where publications send that and subscribers could not find the rows.
    ///
    /// # Errors
    /// 55000 where nothing is sent of the rows as they were, 42P10 where that is not enough.
    pub fn check_replica_identity(&self, table: &TableDesc, deletes: bool) -> Result<(), SqlError> {
        if !self.has_publications() {
            return Ok(());
        }
        let Some(schema) = self.schema_by_id(table.schema) else { return Ok(()) };
        let identity = table.replica_identity();
        let name = |id: &ColumnId| table.columns.iter().find(|c| c.id == *id).map(|c| c.name.as_str());
        let key: Vec<&str> = match identity {
            ReplicaIdentity::Index(index) => index.columns.iter().filter_map(|c| name(&c.column)).collect(),
            ReplicaIdentity::Full | ReplicaIdentity::Nothing => Vec::new(),
        };
        let (verb, event) = if deletes { ("delete from", "deletes") } else { ("update", "updates") };
        let mut is_sent = false;
        for publication in self.publications(schema.database) {
            let Some(published) = publication.publishes(self, table) else { continue };
            if !(if deletes { published.changes.deletes } else { published.changes.updates }) {
                continue;
            }
            is_sent = true;
            let shown = self.table(published.as_table).map_or(table, |shown| &**shown);
            let shown_name =
                |id: &ColumnId| shown.columns.iter().find(|c| c.id == *id).map(|c| c.name.as_str());
            let read =
                published.filter.iter().flat_map(|filter| &filter.refs).filter_map(|(_, part)| match part {
                    Part::Column(id) => shown_name(id),
                    _ => None,
                });
            let mut read = read.filter(|column| !key.contains(column));
            let is_covered = published.columns.is_none_or(|columns| {
                let sent: Vec<&str> = columns.iter().filter_map(shown_name).collect();
                identity != ReplicaIdentity::Full && key.iter().all(|column| sent.contains(column))
            });
            let detail = if identity != ReplicaIdentity::Full && read.next().is_some() {
                "Column used in the publication WHERE expression is not part of the replica identity."
            } else if !is_covered {
                "Column list used by the publication does not cover the replica identity."
            } else {
                continue;
            };
            let message = format!("cannot {verb} table \"{}\"", table.name);
            return Err(SqlError::new(SqlState::INVALID_COLUMN_REFERENCE, message).with_detail(detail));
        }
        if !is_sent || identity != ReplicaIdentity::Nothing {
            return Ok(());
        }
        let message = format!(
            "cannot {verb} table \"{}\" because it does not have a replica identity and publishes {event}",
            table.name
        );
        let hint = match deletes {
            true => "To enable deleting from the table, set REPLICA IDENTITY using ALTER TABLE.",
            false => "To enable updating the table, set REPLICA IDENTITY using ALTER TABLE.",
        };
        Err(SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message).with_hint(hint))
    }
}
