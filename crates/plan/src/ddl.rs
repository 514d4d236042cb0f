//! Schema changes, with names resolved and definitions checked as far as the catalog snapshot can tell.
//!
//! Ids and oids are not assigned here: the executor draws them from the cluster when it applies the change, and it
//! repeats the checks that depend on the catalog inside its transaction.

use meridian_catalog::{
    AccessMethod, Bound, CatalogSnapshot, ColumnId, DatabaseId, Direction, Excluded, GrantChange, Hint,
    Identity, IndexId, KeyAction, Locality, Matching, Materialized, Object, ObjectId, OnCommit, Part,
    PartitionKey, Partitioning, Regions, RoleId, RowSecurity, SchemaDesc, SchemaId, Securable, SequenceDesc,
    Strategy, TableDesc, TableId, TableRef, Timing, TriggerDesc,
};
use std::collections::BTreeMap;
use std::sync::Arc;

use meridian_datum::DataType;
use meridian_datum::plain::near::Distance;

use crate::expr::Expr;
use crate::modify::Modify;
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
        /// `CONNECTION LIMIT`, if it has one.
        hints: BTreeMap<(Part, Hint), String>,
    },
    /// `ALTER DATABASE ... ADD REGION` and the like: the regions that a database is to have.
    Regions {
        /// The database.
        database: DatabaseId,
        /// All of them.
        regions: Option<Regions>,
    },
    /// `ALTER TABLE ... SET LOCALITY`
    Locality {
        /// The table.
        table: ObjectId,
        /// Its locality.
        locality: Locality,
    },
    /// `DROP DATABASE`
    DropDatabase {
        /// Which.
        database: DatabaseId,
    },
    /// `CREATE SCHEMA`
    CreateSchema {
        /// Where.
        database: DatabaseId,
        /// Its name.
        name: String,
        /// Its owner (`AUTHORIZATION`), where that is not the current role.
        owner: Option<String>,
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
}

impl Ddl {
    /// Whether it is about temporary objects, which only their session knows of.
    pub fn is_temporary(&self) -> bool {
        match self {
            Ddl::CreateTable(table) | Ddl::CreateTableAs { table, .. } => table.schema == SchemaId::TEMPORARY,
            Ddl::CreateIndex { table, .. }
            | Ddl::RenameIndex { table, .. }
            | Ddl::Refresh { table, .. }
            | Ddl::AlterTable { table, .. } => table.id.is_temporary(),
            Ddl::DropIndex { indexes } => indexes.iter().any(|(table, _)| table.id.is_temporary()),
            Ddl::AlterSequence { sequence, .. } => sequence.head.schema == SchemaId::TEMPORARY,
            Ddl::Truncate { tables, .. } => tables.iter().any(|table| table.id.is_temporary()),
            Ddl::Drop(dropped) => {
                dropped.tables.iter().any(|table| table.id.is_temporary())
                    || dropped.objects.iter().any(|object| object.id().is_temporary())
            }
            Ddl::Comment { object, .. }
            | Ddl::Locality { table: object, .. }
            | Ddl::Hint { table: object, .. }
            | Ddl::Triggers { table: object, .. }
            | Ddl::Secure { table: object, .. } => object.is_temporary(),
            Ddl::DropOwned { is_temporary, .. } => *is_temporary,
            Ddl::Grant(granted) => granted.iter().any(|g| g.object.is_temporary()),
            Ddl::ChangeOwner { objects, .. } => objects.iter().any(|id| id.is_temporary()),
            Ddl::CreateObject(object) | Ddl::ReplaceObject(object) => {
                object.head().schema == SchemaId::TEMPORARY
            }
            Ddl::Several(changes) => changes.iter().any(Ddl::is_temporary),
            Ddl::CreateDatabase { .. }
            | Ddl::DropDatabase { .. }
            | Ddl::CreateSchema { .. }
            | Ddl::RenameSchema { .. }
            | Ddl::AlterDomain(_)
            | Ddl::Extensions { .. }
            | Ddl::Regions { .. }
            | Ddl::Roles(_)
            | Ddl::Nothing => false,
        }
    }

    /// Whether changes of several tables can be made one by one while the tables are in use: indexes of partitions before that of
    /// their parent, and what a table needs before it becomes a partition.
    pub fn is_made_in_steps(&self) -> bool {
        let Ddl::Several(changes) = self else { return false };
        let Some((last, before)) = changes.split_last() else { return false };
        let is_index = |change: &Ddl| matches!(change, Ddl::CreateIndex { .. });
        let is_attached = match last {
            Ddl::AlterTable { table, actions } => {
                table.partitioning.is_none()
                    && matches!(actions.last(), Some(AlterAction::Attach { .. }))
                    && actions.iter().all(AlterAction::prepares_partition)
            }
            other => is_index(other),
        };
        is_attached && before.iter().all(is_index)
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
    /// Schemas, which are empty afterwards.
    pub schemas: Vec<SchemaId>,
    /// Tables, those before others that are interleaved in these.
    pub tables: Vec<TableRef>,
    /// Views, sequences and the like.
    pub objects: Vec<Object>,
    /// Parts of tables that stay.
    pub parts: Vec<(ObjectId, Part)>,
}

/// A column to be made.
#[derive(Clone, Debug)]
pub struct NewColumn {
    /// Its name.
    pub name: String,
    /// Its type.
    pub ty: DataType,
    /// Whether NULL is allowed.
    pub nullable: bool,
    /// The default as SQL text.
    pub default: Option<String>,
    /// An identity column.
    pub identity: Option<Identity>,
    /// The default is an expression over the row's other columns, and gives all values.
    pub generated: bool,
    /// Left out of `*`: the row id of a table without primary key.
    pub hidden: bool,
    /// The sequence that is made with it. Ids, schema and owner are yet to be filled in, and its oid into the default.
    pub sequence: Option<Box<SequenceDesc>>,
}

impl NewColumn {
    /// A column of which nothing is known but its name and its type.
    pub fn plain(name: String, ty: DataType) -> Self {
        NewColumn {
            name,
            ty,
            nullable: true,
            default: None,
            identity: None,
            generated: false,
            hidden: false,
            sequence: None,
        }
    }
}

/// An index or unique constraint to be made. Columns are ordinals of the table.
#[derive(Clone, Debug)]
pub struct NewIndex {
    /// Its name; chosen as PostgreSQL would where the user gave none.
    pub name: String,
    /// How it keeps its entries.
    pub method: AccessMethod,
    /// Unique.
    pub unique: bool,
    /// `NULLS NOT DISTINCT`
    pub nulls_equal: bool,
    /// A constraint owns it.
    pub is_constraint: bool,
    /// The key; ordinals from the number of the table's columns on are those of `expressions`.
    pub columns: Vec<(usize, Direction)>,
    /// What else is said of the key's parts, by place; there may be fewer.
    pub parts: Vec<KeyPart>,
    /// The key's expressions.
    pub expressions: Vec<NewExpression>,
    /// Further columns kept in the entries.
    pub storing: Vec<usize>,
    /// `WHERE`: the condition as SQL text.
    pub predicate: Option<String>,
    /// `USING HASH`: over how many buckets its entries are spread; 0 for none.
    pub buckets: u32,
    /// `EXCLUDE`
    pub excluded: Option<Excluded>,
    /// Of vectors: it finds those that are near.
    pub near: Option<NewNear>,
}

/// An index of vectors.
#[derive(Clone, Copy, Debug)]
pub struct NewNear {
    /// By which distance.
    pub distance: Distance,
    /// How many numbers a vector has.
    pub dimensions: usize,
    /// `WITH (lists = n)`
    pub lists: Option<u32>,
}

/// What an index says of a part of its key beside the direction.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct KeyPart {
    /// The operator class that is named.
    pub class: Option<u32>,
    /// NULLs are wanted where they are not by default.
    pub nulls_apart: bool,
}

/// An expression in the key of an index to be made.
#[derive(Clone, Debug)]
pub struct NewExpression {
    /// What names that are chosen call it: the function's name, or `expr`.
    pub name: String,
    /// SQL text over the table's columns.
    pub text: String,
    /// Its type.
    pub ty: DataType,
    /// It looks like a call, which needs no parentheses in definitions.
    pub is_call: bool,
}

/// A check to be made.
#[derive(Clone, Debug)]
pub struct NewCheck {
    /// Its name.
    pub name: String,
    /// The condition as SQL text.
    pub expr: String,
    /// The condition over all columns of the table (as it will be).
    pub condition: Expr,
    /// `NOT VALID`: existing rows are not looked at.
    pub not_valid: bool,
}

/// A foreign key to be made. Columns are ordinals.
#[derive(Clone, Debug)]
pub struct NewForeignKey {
    /// Its name.
    pub name: String,
    /// The columns that refer.
    pub columns: Vec<usize>,
    /// The table that they refer to; `None` is their own.
    pub parent: Option<TableRef>,
    /// Its columns, in the order of `columns`.
    pub referenced: Vec<usize>,
    /// What NULLs mean.
    pub matching: Matching,
    /// When a parent gets another key.
    pub on_update: KeyAction,
    /// When a parent goes.
    pub on_delete: KeyAction,
    /// The columns that `on_delete` sets; none means all.
    pub set_columns: Vec<usize>,
    /// When it is looked at.
    pub timing: Timing,
    /// `NOT VALID`: existing rows are not looked at.
    pub not_valid: bool,
}

/// `CREATE TABLE`.
#[derive(Clone, Debug)]
pub struct CreateTable {
    /// Where.
    pub schema: SchemaId,
    /// Its name.
    pub name: String,
    /// The columns; the last is the hidden row id where there is no primary key.
    pub columns: Vec<NewColumn>,
    /// The primary key.
    pub primary: NewIndex,
    /// `UNIQUE` constraints.
    pub indexes: Vec<NewIndex>,
    /// `CHECK` constraints.
    pub checks: Vec<NewCheck>,
    /// Foreign keys.
    pub foreign_keys: Vec<NewForeignKey>,
    /// What is said of columns, by ordinal.
    pub comments: Vec<(usize, String)>,
    /// `INTERLEAVE IN PARENT`
    pub interleave: Option<NewInterleave>,
    /// `WITH (...)`
    pub storage_parameters: Vec<(String, String)>,
    /// `UNLOGGED`, which is remembered.
    pub unlogged: bool,
    /// Its query, for a materialized view.
    pub materialized: Option<Materialized>,
    /// Do nothing where the name is taken.
    pub if_not_exists: bool,
    /// What becomes of a temporary table when a transaction ends.
    pub on_commit: OnCommit,
    /// `PARTITION OF`: the parent, and which of its rows the table has.
    pub partition: Option<(TableId, Bound<Vec<u8>>)>,
    /// `PARTITION BY`
    pub partitioning: Option<NewPartitioning>,
    /// `LOCALITY`
    pub locality: Option<Locality>,
}

/// What makes a table to be a partitioned one.
#[derive(Clone, Debug)]
pub struct NewPartitioning {
    /// How rows are told apart.
    pub strategy: Strategy,
    /// By what.
    pub keys: Vec<NewPartitionKey>,
}

/// A part of a partition key to be.
#[derive(Clone, Debug)]
pub enum NewPartitionKey {
    /// A column, by ordinal.
    Column(usize),
    /// An expression.
    Expression(NewExpression),
}

impl NewPartitioning {
    /// The names of the key's columns; `None` for expressions.
    pub(crate) fn names(&self, columns: &[NewColumn]) -> Vec<Option<String>> {
        let name = |part: &NewPartitionKey| match part {
            NewPartitionKey::Column(ordinal) => Some(columns[*ordinal].name.clone()),
            NewPartitionKey::Expression(_) => None,
        };
        self.keys.iter().map(name).collect()
    }

    /// The same of a table that is there.
    pub(crate) fn names_of(partitioning: &Partitioning, table: &TableDesc) -> Vec<Option<String>> {
        let name = |part: &PartitionKey| match part {
            PartitionKey::Column(id) => Some(table.columns[table.ordinal(*id)].name.clone()),
            PartitionKey::Expression { .. } => None,
        };
        partitioning.keys.iter().map(name).collect()
    }
}

/// `INTERLEAVE IN PARENT parent [ON DELETE CASCADE]`.
#[derive(Clone, Debug)]
pub struct NewInterleave {
    /// The parent.
    pub parent: TableId,
    /// How many columns of the key are the parent's.
    pub shared_columns: usize,
    /// Children follow their deleted parent.
    pub cascade: bool,
}

/// One action of `ALTER TABLE`. Ordinals count in the table as it was before the statement, with columns that earlier
/// actions of the same statement added at the end.
#[derive(Clone, Debug)]
pub enum AlterAction {
    /// `ADD COLUMN`. With a default, existing rows have it, too.
    AddColumn {
        /// The column.
        column: NewColumn,
        /// The default, over no row, of the column's type.
        default: Option<Expr>,
    },
    /// `DROP COLUMN`, with the indexes and checks that need it.
    DropColumn {
        /// Which.
        column: usize,
        /// Indexes that go with it.
        indexes: Vec<IndexId>,
        /// Checks that go with it, by name.
        checks: Vec<String>,
    },
    /// What needs a dropped column and goes with it.
    DropUsers(Dropped),
    /// `ADD PRIMARY KEY`: rows move to the keys that it gives them; the hidden row id is dropped.
    AddPrimaryKey {
        /// The key.
        index: NewIndex,
    },
    /// `DROP CONSTRAINT` of the primary key: rows get an id that nobody sees, and move to it.
    DropPrimaryKey {
        /// The column, which comes last so far.
        row_id: NewColumn,
        /// Its default.
        default: Expr,
        /// The key.
        index: NewIndex,
    },
    /// `ADD UNIQUE`
    AddUnique {
        /// The index.
        index: NewIndex,
    },
    /// `ADD UNIQUE USING INDEX`: an index becomes a constraint, and has its name.
    AdoptIndex {
        /// Which.
        index: IndexId,
        /// The name to be.
        name: String,
    },
    /// `ADD CHECK`
    AddCheck(NewCheck),
    /// `VALIDATE CONSTRAINT`
    ValidateCheck {
        /// Which.
        name: String,
        /// The condition over all columns of the table.
        condition: Expr,
    },
    /// `DROP CONSTRAINT` of a check.
    DropCheck {
        /// Which.
        name: String,
    },
    /// `ADD FOREIGN KEY`
    AddForeignKey(NewForeignKey),
    /// `VALIDATE CONSTRAINT` of a foreign key.
    ValidateForeignKey {
        /// Which.
        name: String,
    },
    /// `ALTER CONSTRAINT`: when a foreign key is looked at.
    SetTiming {
        /// Which.
        name: String,
        /// When.
        timing: Timing,
    },
    /// A foreign key goes: by `DROP CONSTRAINT`, or with a column or a unique constraint that it needs.
    DropForeignKey {
        /// Its table, which may be another one.
        table: TableId,
        /// Which.
        oid: u32,
    },
    /// `DROP CONSTRAINT` of a unique constraint.
    DropUnique {
        /// Which.
        index: IndexId,
    },
    /// `RENAME TO`
    RenameTable {
        /// The name to be.
        name: String,
    },
    /// `RENAME COLUMN`. Texts of checks and indexes that mention the column come with it.
    RenameColumn {
        /// Which.
        column: usize,
        /// The name to be.
        name: String,
        /// Texts of generated columns as they will be, by ordinal.
        generated: Vec<(usize, String)>,
        /// Check texts as they will be: name and text.
        checks: Vec<(String, String)>,
        /// Texts of indexes as they will be.
        indexes: Vec<RenamedText>,
    },
    /// `RENAME CONSTRAINT`
    RenameConstraint {
        /// Which.
        from: String,
        /// The name to be.
        to: String,
    },
    /// `ALTER COLUMN SET DEFAULT`, `DROP DEFAULT`
    SetDefault {
        /// Which.
        column: usize,
        /// The default as SQL text.
        default: Option<String>,
    },
    /// `DROP EXPRESSION`: a generated column keeps its values, and takes any from then on.
    DropExpression {
        /// Which.
        column: usize,
    },
    /// `ADD GENERATED AS IDENTITY` with a new sequence, `SET GENERATED`, `DROP IDENTITY`
    SetIdentity {
        /// Which.
        column: usize,
        /// What it is from then on.
        identity: Option<Identity>,
        /// As that of a new column.
        sequence: Option<Box<SequenceDesc>>,
    },
    /// Options of the sequence of an identity.
    AlterSequence {
        /// As it is to be.
        sequence: Box<SequenceDesc>,
        /// What it gives next, if it begins anew.
        restart: Option<i64>,
    },
    /// `ALTER COLUMN SET NOT NULL` (rows are checked), `DROP NOT NULL`
    SetNullable {
        /// Which.
        column: usize,
        /// Whether NULL is allowed.
        nullable: bool,
    },
    /// `ALTER COLUMN TYPE`: every row is rewritten. These come before all other actions.
    SetType {
        /// Which.
        column: usize,
        /// The type to be.
        ty: DataType,
        /// The value over all columns of the table as they were before the statement.
        using: Expr,
        /// The same as SQL text.
        text: String,
    },
    /// The type of an index's expression, which reads a column that has another type now.
    SetExpressionType {
        /// Which.
        expression: ColumnId,
        /// The type to be.
        ty: DataType,
    },
    /// `SET (...)`, `RESET (...)`: storage parameters.
    SetStorageParameters(Vec<(String, Option<String>)>),
    /// `SET SCHEMA`
    SetSchema {
        /// Where to.
        schema: SchemaId,
    },
    /// `ATTACH PARTITION`: the table becomes a partition. Its rows are looked at by an action of its own.
    Attach {
        /// Of which table.
        parent: TableRef,
        /// Which rows it has.
        bound: Bound<Vec<u8>>,
    },
    /// `DETACH PARTITION`
    Detach {
        /// Of which table.
        parent: TableRef,
    },
    /// Every row must meet a condition, of which nothing is kept.
    LookAtRows {
        /// What errors call it.
        name: String,
        /// Over all columns of the table.
        condition: Expr,
        /// The same as SQL text.
        text: String,
    },
}

/// A text of an index in which a column has another name.
#[derive(Clone, Debug)]
pub enum RenamedText {
    /// The index's predicate.
    Predicate(IndexId, String),
    /// One of its expressions.
    Expression(ColumnId, String),
}

impl AlterAction {
    /// Whether every row is written anew. A row lacks a column that was added later and reads there as the value that the
    /// default had then, unless it has another value for each row.
    pub fn rewrites(&self) -> bool {
        match self {
            AlterAction::AddColumn { column, default } => {
                column.generated || default.as_ref().is_some_and(Expr::is_volatile)
            }
            AlterAction::AddPrimaryKey { .. }
            | AlterAction::DropPrimaryKey { .. }
            | AlterAction::SetType { .. } => true,
            _ => false,
        }
    }

    /// Whether it is a part of ATTACH PARTITION.
    fn prepares_partition(&self) -> bool {
        matches!(
            self,
            AlterAction::Attach { .. }
                | AlterAction::LookAtRows { .. }
                | AlterAction::AddUnique { .. }
                | AlterAction::AddForeignKey(_)
                | AlterAction::AddPrimaryKey { .. }
        )
    }

    /// Whether it adds the column of this name, with a value for each row.
    pub(crate) fn gives_each_row_its_own(&self, name: &str) -> bool {
        matches!(self, AlterAction::AddColumn { column, .. } if column.name == name) && self.rewrites()
    }

    /// Whether a check goes with it.
    pub(crate) fn drops_check(&self, check: &str) -> bool {
        match self {
            AlterAction::DropCheck { name } => name == check,
            AlterAction::DropColumn { checks, .. } => checks.iter().any(|name| name == check),
            _ => false,
        }
    }

    /// Whether an index goes with it, or is made anew.
    pub(crate) fn drops_index(&self, id: IndexId) -> bool {
        match self {
            AlterAction::DropUnique { index } => *index == id,
            AlterAction::DropColumn { indexes, .. } => indexes.contains(&id),
            AlterAction::AddPrimaryKey { .. } | AlterAction::DropPrimaryKey { .. } => id == IndexId::PRIMARY,
            _ => false,
        }
    }

    /// Whether it asks something of the session that runs it, so that other writers could not tell what becomes of a row.
    fn is_of_session(&self) -> bool {
        match self {
            AlterAction::AddColumn { default: Some(e), .. } => e.is_volatile() && is_of_session(e),
            AlterAction::SetType { using, .. } => is_of_session(using),
            AlterAction::AddCheck(NewCheck { condition, not_valid: false, .. })
            | AlterAction::LookAtRows { condition, .. }
            | AlterAction::ValidateCheck { condition, .. } => is_of_session(condition),
            _ => false,
        }
    }
}

/// Whether a value depends on more than the row, the time, what is random, and the settings by which text is read. Names of
/// objects depend on the search path.
fn is_of_session(e: &Expr) -> bool {
    e.any(&mut |e| match e {
        Expr::Session { .. }
        | Expr::Routine { .. }
        | Expr::Param { .. }
        | Expr::Subquery(_)
        | Expr::Unplanned(_) => true,
        Expr::Const(_, ty) => ty.is_oid_like() && *ty != DataType::Oid,
        _ => false,
    })
}

/// Whether writers wait while rows are looked at or rewritten. Otherwise they heed new constraints and maintain new indexes
/// and what rows become, before any of it is relied on; that needs columns to keep their names, and what is done to rows to
/// be no matter of the session.
pub fn writers_wait(table: &TableDesc, actions: &[AlterAction]) -> bool {
    let rewrites = actions.iter().any(AlterAction::rewrites);
    let dropped = actions.iter().filter_map(|action| match action {
        AlterAction::DropColumn { column, .. } => Some(&table.columns[*column].name),
        _ => None,
    });
    let dropped: Vec<&String> = dropped.collect();
    let takes_name = |action: &AlterAction| match action {
        AlterAction::AddColumn { column, .. } => dropped.contains(&&column.name),
        _ => false,
    };
    let renames = |action: &AlterAction| {
        matches!(
            action,
            AlterAction::RenameTable { .. }
                | AlterAction::RenameColumn { .. }
                | AlterAction::RenameConstraint { .. }
        )
    };
    // Sequences change together with the table, which is once its rows have been looked at.
    let counts = |action: &AlterAction| {
        matches!(action, AlterAction::SetIdentity { .. } | AlterAction::AlterSequence { .. })
    };
    let waits = |action| renames(action) || takes_name(action) || counts(action);
    actions.iter().any(|action| waits(action) || rewrites && action.is_of_session())
}

/// Whether the parents of a table's rows can be looked for only within one transaction with the other actions. Online, that is
/// done in rows that stay as they are, while writers heed the foreign key: its parent's index has to be readable by then.
pub fn needs_transaction(table: &TableDesc, actions: &[AlterAction]) -> bool {
    let makes_index_of = |key: &NewForeignKey| {
        let is_its_key = |index: &NewIndex| index.columns.iter().all(|(c, _)| key.referenced.contains(c));
        key.parent.is_none()
            && actions.iter().any(|a| matches!(a, AlterAction::AddUnique { index } if is_its_key(index)))
    };
    let moves_rows = || actions.iter().any(AlterAction::rewrites) || writers_wait(table, actions);
    actions.iter().any(|action| match action {
        AlterAction::AddForeignKey(key) => makes_index_of(key) || moves_rows(),
        AlterAction::ValidateForeignKey { .. } => moves_rows(),
        _ => false,
    })
}

/// The indexes that the actions make, where that is all they do.
pub fn only_unique(actions: &[AlterAction]) -> Option<Vec<&NewIndex>> {
    let mut indexes = Vec::with_capacity(actions.len());
    for action in actions {
        let AlterAction::AddUnique { index } = action else { return None };
        indexes.push(index);
    }
    Some(indexes)
}

/// `COPY`.
#[derive(Clone, Debug)]
pub struct Copy {
    /// What it does.
    pub direction: CopyDirection,
    /// How fields are written.
    pub format: CopyFormat,
}

/// Into or out of the database.
#[derive(Clone, Debug)]
pub enum CopyDirection {
    /// `FROM STDIN`.
    From {
        /// The table.
        table: TableRef,
        /// Which columns come, as ordinals, with their types.
        columns: Vec<usize>,
        /// The write: an INSERT whose input is one text field per column of `columns`, already parsed as the column's
        /// type (`InsertSource::Query` over the received rows; its `input` is an empty `Values` of those types).
        insert: Box<Modify>,
        /// `WHERE`: over the new row; only rows for which it is true are added.
        filter: Option<Expr>,
    },
    /// `TO STDOUT`.
    To {
        /// The rows.
        query: Box<Plan>,
        /// The column names, for HEADER.
        names: Vec<String>,
    },
}

/// Options of `COPY`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CopyFormat {
    /// Text, CSV or binary.
    pub kind: CopyKind,
    /// `DELIMITER`
    pub delimiter: u8,
    /// `NULL`
    pub null: String,
    /// `HEADER`
    pub header: CopyHeader,
    /// `QUOTE`
    pub quote: u8,
    /// `ESCAPE`
    pub escape: u8,
    /// `ENCODING`
    pub encoding: CopyEncoding,
    /// `FORCE_QUOTE`: for each column whether all its values are quoted. Empty where none is, here and below.
    pub force_quote: Vec<bool>,
    /// `FORCE_NOT_NULL`: for each column whether an unquoted text is never NULL.
    pub force_not_null: Vec<bool>,
    /// `FORCE_NULL`: for each column whether a quoted text can be NULL.
    pub force_null: Vec<bool>,
}

impl CopyFormat {
    /// A format without options.
    pub fn of(kind: CopyKind) -> Self {
        let csv = kind == CopyKind::Csv;
        CopyFormat {
            kind,
            delimiter: if csv { b',' } else { b'\t' },
            null: if csv { "" } else { "\\N" }.to_owned(),
            header: CopyHeader::Absent,
            quote: b'"',
            escape: b'"',
            encoding: CopyEncoding::Utf8,
            force_quote: Vec::new(),
            force_not_null: Vec::new(),
            force_null: Vec::new(),
        }
    }
}

/// Whether the first line of a `COPY` stream holds the columns' names.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum CopyHeader {
    /// It is a row.
    #[default]
    Absent,
    /// It does.
    Present,
    /// It does, and they must be those of the columns that are copied.
    Match,
}

/// How the characters of a `COPY` stream are written.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum CopyEncoding {
    /// `UTF8`
    #[default]
    Utf8,
    /// `LATIN1`, ISO 8859-1
    Latin1,
    /// `LATIN9`, ISO 8859-15
    Latin9,
    /// `WIN1252`
    Windows1252,
}

/// The form of a `COPY` stream.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum CopyKind {
    /// Tab-separated with backslash escapes.
    Text,
    /// Comma-separated values.
    Csv,
    /// PostgreSQL's binary format.
    Binary,
}
