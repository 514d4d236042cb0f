//! Schema changes, with names resolved and definitions checked as far as the catalog snapshot can tell.
//!
//! Ids and oids are not assigned here: the executor draws them from the cluster when it applies the change, and it
//! repeats the checks that depend on the catalog inside its transaction.

mod alter;
mod copy;
pub mod events;
pub(crate) mod guards;
mod relabel;
mod table;

pub use alter::{
    AlterAction, FamilyChange, RenamedText, needs_transaction, numbers_online, only_unique, reads_whole_row,
    writers_wait,
};
pub use copy::{Copy, CopyDirection, CopyFormat, CopyHeader, CopyKind, CopySkipping, CopyVerbosity};
pub use relabel::relabelled;
pub(crate) use relabel::{behave_alike, keeps_values};
pub use table::{
    CreateTable, KeyPart, NewCheck, NewColumn, NewExpression, NewForeignKey, NewIndex, NewInterleave,
    NewLayout, NewNear, NewPartitionKey, NewPartitioning, NewRowRegion,
};

use std::collections::BTreeMap;
use std::sync::Arc;

use meridian_catalog::{
    CatalogSnapshot, DatabaseId, GrantChange, Hint, IndexId, Locality, Object, ObjectId, Part, Placement,
    Regions, RoleId, RowSecurity, SchemaDesc, SchemaId, Securable, SequenceDesc, TableId, TableRef,
    TriggerDesc,
};

use crate::expr::Expr;
use crate::physical::Plan;
use crate::role::RoleChange;

/// A schema change.
#[derive(Clone, Debug)]
pub enum Ddl {
    /// `CREATE DATABASE`
    CreateDatabase {
        /// Its name.
        name: String,
        /// Its owner, where that is not the current role.
        owner: Option<String>,
        /// Its regions.
        regions: Option<Regions>,
        /// Its locale, `CONNECTION LIMIT` and `IS_TEMPLATE`.
        hints: BTreeMap<(Part, Hint), String>,
        /// The database that is copied, unless that is empty.
        template: Option<DatabaseId>,
    },
    /// `ALTER DATABASE ... ADD REGION` and the like: the regions that a database is to have.
    Regions {
        /// The database.
        database: DatabaseId,
        /// All of them.
        regions: Option<Regions>,
        /// The one that it loses, where no row may be at home.
        dropped: Option<String>,
    },
    /// `ALTER TABLE ... SET LOCALITY`
    Locality {
        /// The table.
        table: ObjectId,
        /// Its locality.
        locality: Locality,
    },
    /// `SET PLACEMENT`, `RESET PLACEMENT`
    Placement {
        /// A database or a table.
        object: ObjectId,
        /// That, or an index of the table.
        part: Part,
        /// What is said of it from now on.
        placement: Option<Placement>,
    },
    /// `DROP DATABASE`
    DropDatabase {
        /// Which.
        database: DatabaseId,
        /// Its sessions are ended first.
        force: bool,
    },
    /// `CREATE SCHEMA`
    CreateSchema {
        /// Where.
        database: DatabaseId,
        /// Its name.
        name: String,
        /// Its owner (`AUTHORIZATION`), where that is not the current role.
        owner: Option<String>,
        /// The statements inside it, in the order in which they run. Each is planned when its turn comes.
        elements: Vec<Arc<crate::ParsedStatement>>,
    },
    /// `ALTER DATABASE ... RENAME TO`
    RenameDatabase {
        /// Which.
        database: DatabaseId,
        /// The new name.
        name: String,
    },
    /// `ALTER SCHEMA ... RENAME TO`
    RenameSchema {
        /// The schema as it is.
        schema: SchemaDesc,
        /// The name to be.
        name: String,
    },
    /// `COMMENT ON`
    Comment {
        /// What it is about, of whatever kind.
        object: ObjectId,
        /// The part of it.
        part: Part,
        /// What is said; `None` takes away what was.
        text: Option<String>,
    },
    /// `GRANT`, `REVOKE`, `ALTER DEFAULT PRIVILEGES`
    Grant(Vec<Granted>),
    /// `ALTER ... OWNER TO`, `REASSIGN OWNED`
    ChangeOwner {
        /// The roles of REASSIGN OWNED, whose large objects go along.
        from: Vec<meridian_catalog::RoleId>,
        /// Of what.
        objects: Vec<ObjectId>,
        /// The owner to be.
        owner: String,
    },
    /// `DROP OWNED`
    DropOwned {
        /// What goes.
        dropped: Dropped,
        /// The roles whose privileges go.
        roles: Vec<RoleId>,
        /// The members that lose the memberships which these roles have granted.
        members: Vec<crate::role::RoleChange>,
        /// Something of it is temporary.
        is_temporary: bool,
    },
    /// `CREATE POLICY` and the like: the row-level security that a table is to have.
    Secure {
        /// The table.
        table: ObjectId,
        /// All of it; new policies have no oid yet.
        security: RowSecurity,
    },
    /// `ALTER TABLE` with what PostgreSQL is told of how to keep the table, `ALTER DATABASE ... CONNECTION LIMIT`.
    Hint {
        /// The table or the database.
        table: ObjectId,
        /// All that it is to be told.
        hints: BTreeMap<(Part, Hint), String>,
    },
    /// `CREATE EXTENSION`, `DROP EXTENSION`: those that a database is to have been given.
    Extensions {
        /// The database.
        database: DatabaseId,
        /// All of them, with their schemas.
        extensions: BTreeMap<String, SchemaId>,
    },
    /// `CREATE TRIGGER` and the like: the triggers that a table is to have.
    Triggers {
        /// The table.
        table: ObjectId,
        /// All of them, by name; new ones have no oid yet.
        triggers: Vec<TriggerDesc>,
        /// See [`meridian_catalog::Notes::switched`].
        switched: BTreeMap<u32, meridian_catalog::Enabled>,
        /// See [`meridian_catalog::Notes::skips_keys`].
        skips_keys: bool,
        /// See [`meridian_catalog::Notes::skipped_keys`].
        skipped_keys: std::collections::BTreeSet<u32>,
    },
    /// `CREATE ROLE`, `ALTER ROLE`, `DROP ROLE`, and memberships.
    Roles(Vec<RoleChange>),
    /// DROP of tables, views, schemas and so on, with all that goes with them.
    Drop(Dropped),
    /// A new view, sequence or the like, whose id is yet to be chosen.
    CreateObject(Object),
    /// The same object, changed.
    ReplaceObject(Object),
    /// `ALTER DOMAIN`, where it asks more of the values that are there.
    AlterDomain(Box<AlteredDomain>),
    /// `ALTER SEQUENCE` with options.
    AlterSequence {
        /// As it is to be.
        sequence: Box<SequenceDesc>,
        /// What it gives next, if it begins anew.
        restart: Option<i64>,
    },
    /// `CREATE TABLE`
    CreateTable(Box<CreateTable>),
    /// `CREATE TABLE AS`
    CreateTableAs {
        /// The table.
        table: Box<CreateTable>,
        /// Its rows.
        query: Box<Plan>,
        /// `WITH NO DATA`
        with_data: bool,
    },
    /// `REFRESH MATERIALIZED VIEW`
    Refresh {
        /// Which.
        table: TableRef,
        /// Its rows, as they are now.
        query: Box<Plan>,
        /// `WITH NO DATA` leaves it without rows.
        with_data: bool,
    },
    /// `TRUNCATE`
    Truncate {
        /// Which.
        tables: Vec<TableRef>,
        /// The sequences that begin anew (`RESTART IDENTITY`).
        restart: Vec<Arc<SequenceDesc>>,
        /// The statement has that clause. A subscriber may have sequences where these tables have none.
        restart_identity: bool,
    },
    /// `CREATE INDEX`
    CreateIndex {
        /// On which table.
        table: TableRef,
        /// The index.
        index: NewIndex,
        /// Those of the statements that follow, where they are made together. The planner sees one statement and leaves it
        /// empty.
        more: Vec<NewIndex>,
        /// Do nothing where the name is taken.
        if_not_exists: bool,
    },
    /// `DROP INDEX`
    DropIndex {
        /// Which.
        indexes: Vec<(TableRef, IndexId)>,
    },
    /// `ALTER INDEX ... RENAME TO`
    RenameIndex {
        /// Its table.
        table: TableRef,
        /// Which.
        index: IndexId,
        /// The name to be.
        name: String,
    },
    /// `ALTER TABLE`: actions in order, as one change.
    AlterTable {
        /// Which table.
        table: TableRef,
        /// What.
        actions: Vec<AlterAction>,
    },
    /// Changes of several tables that take effect together, in this order.
    Several(Vec<Ddl>),
    /// A statement that would have changed something, had it existed or not existed (`IF EXISTS`).
    Nothing,
    /// A statement that has found its name taken, on a table that a job may be changing. It waits for that job, and is
    /// then planned again.
    Doubtful {
        /// The table.
        table: TableRef,
        /// Its outcome if there is no such job. Without an error it does nothing.
        error: Option<meridian_datum::SqlError>,
    },
}

impl Ddl {
    /// The parent that CREATE TABLE makes the root of a family if it is empty.
    pub fn possible_root(&self) -> Option<TableId> {
        let Ddl::CreateTable(table) = self else { return None };
        table.interleave.as_ref().filter(|i| i.layout == NewLayout::FamilyIfEmpty).map(|i| i.parent)
    }

    /// Whether it is about temporary objects, which only their session knows of.
    pub fn is_temporary(&self) -> bool {
        match self {
            Ddl::CreateTable(table) | Ddl::CreateTableAs { table, .. } => table.schema == SchemaId::TEMPORARY,
            Ddl::CreateIndex { table, .. }
            | Ddl::RenameIndex { table, .. }
            | Ddl::Refresh { table, .. }
            | Ddl::Doubtful { table, .. } => table.id.is_temporary(),
            Ddl::AlterTable { table, actions } => {
                let drops_one = |action: &AlterAction| matches!(action, AlterAction::DropUsers(users) if users.has_temporary());
                table.id.is_temporary() || actions.iter().any(drops_one)
            }
            Ddl::DropIndex { indexes } => indexes.iter().any(|(table, _)| table.id.is_temporary()),
            Ddl::AlterSequence { sequence, .. } => sequence.head.schema == SchemaId::TEMPORARY,
            Ddl::Truncate { tables, .. } => tables.iter().any(|table| table.id.is_temporary()),
            Ddl::Drop(dropped) => dropped.has_temporary(),
            Ddl::Comment { object, .. }
            | Ddl::Locality { table: object, .. }
            | Ddl::Placement { object, .. }
            | Ddl::Hint { table: object, .. }
            | Ddl::Triggers { table: object, .. }
            | Ddl::Secure { table: object, .. } => object.is_temporary(),
            Ddl::DropOwned { is_temporary, .. } => *is_temporary,
            Ddl::Grant(granted) => granted.iter().any(|g| g.object.is_temporary()),
            Ddl::ChangeOwner { objects, .. } => objects.iter().any(|id| id.is_temporary()),
            Ddl::CreateObject(object) | Ddl::ReplaceObject(object) => object.is_temporary(),
            Ddl::AlterDomain(altered) => {
                altered.after.is_temporary() || altered.columns.iter().any(|of| of.table.id.is_temporary())
            }
            Ddl::Several(changes) => changes.iter().any(Ddl::is_temporary),
            Ddl::CreateDatabase { .. }
            | Ddl::DropDatabase { .. }
            | Ddl::CreateSchema { .. }
            | Ddl::RenameDatabase { .. }
            | Ddl::RenameSchema { .. }
            | Ddl::Extensions { .. }
            | Ddl::Regions { .. }
            | Ddl::Roles(_)
            | Ddl::Nothing => false,
        }
    }

    /// The tables whose descriptors the change starts from. No job may be changing them when it is drafted.
    pub fn altered_tables(&self) -> Vec<TableId> {
        match self {
            Ddl::CreateIndex { table, .. }
            | Ddl::Refresh { table, .. }
            | Ddl::AlterTable { table, .. }
            | Ddl::Doubtful { table, .. } => {
                vec![table.id]
            }
            Ddl::DropIndex { indexes } => indexes.iter().map(|(table, _)| table.id).collect(),
            Ddl::AlterDomain(altered) => altered.columns.iter().map(|of| of.table.id).collect(),
            Ddl::Drop(dropped) | Ddl::DropOwned { dropped, .. } => {
                let parts = dropped.parts.iter().map(|(id, _)| TableId(id.0));
                dropped.tables.iter().map(|table| table.id).chain(parts).collect()
            }
            Ddl::CreateTable(table) => {
                let above = table.partition.iter().map(|(parent, _)| *parent);
                above.chain(table.interleave.iter().map(|i| i.parent)).collect()
            }
            Ddl::Several(changes) => changes.iter().flat_map(Ddl::altered_tables).collect(),
            _ => Vec::new(),
        }
    }

    /// `true` for a change of one table or domain that runs in a transaction even if it is alone. Made in steps, a
    /// domain's new rule would refuse rows while a later step can still fail. A new serial column needs a scaffold to
    /// hold its numbers.
    pub fn is_made_on_scaffolds(&self) -> bool {
        match self {
            Ddl::AlterTable { table, actions } => numbers_online(table, actions),
            Ddl::AlterDomain(altered) => altered.fits_scaffolds(),
            _ => false,
        }
    }

    /// `true` if it drops indexes along with other things, and a foreign key may then need a new one. Only a transaction
    /// makes that one change.
    pub fn may_replace_key_index(&self, catalog: &CatalogSnapshot) -> bool {
        match self {
            Ddl::DropIndex { indexes } => {
                indexes.len() > 1
                    && indexes.iter().any(|(table, id)| table.exceeds_finder(*id))
                    && indexes.iter().any(|(table, _)| !table.foreign_keys.is_empty())
            }
            Ddl::Drop(dropped) => dropped.parts.iter().any(|(id, part)| {
                let table = || catalog.table(TableId(id.0));
                matches!(part, Part::Index(_)) && table().is_some_and(|table| !table.foreign_keys.is_empty())
            }),
            _ => false,
        }
    }

    /// The same change on a catalog in which those before it are made: its tables have other versions there, and nothing else that
    /// it speaks of.
    pub fn on(&self, catalog: &CatalogSnapshot) -> Ddl {
        let mut change = self.clone();
        let renew = |table: &mut TableRef| {
            if let Some(now) = catalog.table(table.id) {
                *table = now.clone();
            }
        };
        match &mut change {
            Ddl::CreateIndex { table, .. } => renew(table),
            Ddl::AlterTable { table, actions } => {
                renew(table);
                for action in actions {
                    if let AlterAction::Attach { parent, .. } | AlterAction::Detach { parent } = action {
                        renew(parent);
                    }
                }
            }
            Ddl::DropIndex { indexes } => indexes.iter_mut().for_each(|(table, _)| renew(table)),
            _ => {}
        }
        change
    }
}

/// A domain that asks more of its values. Writers heed that before those that are there are looked at.
#[derive(Clone, Debug)]
pub struct AlteredDomain {
    /// The domain as it was.
    pub before: Object,
    /// As it is to be.
    pub after: Object,
    /// What is new, over a row that is the value.
    pub condition: Expr,
    /// Where there are values.
    pub columns: Vec<DomainColumn>,
}

/// A column of a domain.
#[derive(Clone, Debug)]
pub struct DomainColumn {
    /// The table.
    pub table: TableRef,
    /// The column's ordinal.
    pub column: usize,
    /// The new rule as a condition of the table's rows, which a scaffold can enforce. `None` for an array, for a
    /// composite value, and for a column with a collation of its own.
    pub check: Option<AlterAction>,
}

impl AlteredDomain {
    /// `true` if scaffolds can validate all columns while their writers go on.
    pub fn fits_scaffolds(&self) -> bool {
        self.columns.iter().all(|of| of.check.is_some() && !of.table.is_available())
    }
}

/// A change of an access list.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Granted {
    /// The object; of what is to come, the schema or the database where it will be made.
    pub object: ObjectId,
    /// The list.
    pub list: GrantList,
    /// What becomes of it.
    pub change: GrantChange,
    /// The session's version, which decides whether MAINTAIN counts among an owner's privileges.
    pub version: meridian_datum::PostgresVersion,
}

/// An access list of an object.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum GrantList {
    /// That of the object, or of a column of it.
    Of(Part),
    /// That of what a role will make there, by kind.
    ToCome(RoleId, Securable),
}

/// What a DROP takes away.
#[derive(Clone, Debug, Default)]
pub struct Dropped {
    /// The objects that the statement names, or that lie in its schemas. The others go because these do.
    pub roots: Vec<ObjectId>,
    /// Schemas, which are empty afterwards.
    pub schemas: Vec<SchemaId>,
    /// Tables, those before others that are interleaved in these.
    pub tables: Vec<TableRef>,
    /// Views, sequences and the like.
    pub objects: Vec<Object>,
    /// Parts of tables that stay.
    pub parts: Vec<(ObjectId, Part)>,
    /// The tables that lose a column, as planned. In another version, more may depend on the column.
    pub narrowed: Vec<TableRef>,
    /// The error of a drop without CASCADE that only unfinished indexes and constraints forbid. Their job may still
    /// fail, so the drop waits for their tables first. It is then planned again, or raises this.
    pub refusal: Option<meridian_datum::SqlError>,
}

impl Dropped {
    /// `true` if a temporary object goes, or a part of one.
    fn has_temporary(&self) -> bool {
        self.tables.iter().any(|table| table.id.is_temporary())
            || self.objects.iter().any(|object| object.id().is_temporary())
            || self.parts.iter().any(|(id, _)| id.is_temporary())
    }
}
