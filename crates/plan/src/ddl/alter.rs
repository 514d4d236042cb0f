//! The actions of ALTER TABLE, and what they ask of rows and of writers.

use meridian_catalog::{
    Bound, CatalogSnapshot, ColumnId, Hint, Identity, IndexId, Lineage, Locality, NamedPart, NotNull,
    SchemaId, SequenceDesc, TableDesc, TableId, TableRef, Timing, quote_ident,
};
use meridian_datum::DataType;
use meridian_introspection::CatalogFunction;

use super::{Dropped, NewCheck, NewColumn, NewForeignKey, NewIndex, NewRowRegion};
use crate::expr::{DomainRules, Expr};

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
    /// `ALTER CONSTRAINT ... SET (index = ...)`: a foreign key gets its hidden index back, or drops it.
    SetKeyIndex {
        /// The key.
        name: String,
        /// `false` drops the index.
        is_on: bool,
    },
    /// `ENABLE ROW LEVEL SECURITY` and the like. A switch that is `None` stays as it is.
    SetRowSecurity {
        /// Whether policies apply.
        enabled: Option<bool>,
        /// Whether they apply to the owner too.
        forced: Option<bool>,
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
        /// Conditions of triggers as they will be, by oid.
        triggers: Vec<(u32, String)>,
    },
    /// Triggers and policies that go with a column.
    DropParts(Vec<meridian_catalog::Part>),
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
    /// `SET EXPRESSION` of a generated column.
    SetExpression {
        /// Which.
        column: usize,
        /// The expression as SQL text.
        text: String,
        /// For a stored column, its value over the table's columns as they will be.
        value: Option<Expr>,
    },
    /// Sets the properties of a column's NOT NULL constraint. No row is read: one that is new here is not valid.
    SetNotNull {
        /// Which column.
        column: usize,
        /// Its properties.
        constraint: NotNull,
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
        /// The table's constraints show that no row has NULL there, so none is read.
        is_proven: bool,
    },
    /// `ALTER COLUMN TYPE`. These come before all other actions.
    SetType {
        /// Which.
        column: usize,
        /// The type to be.
        ty: DataType,
        /// The value over all columns of the table as they were before the statement. A record for DROP ATTRIBUTE.
        using: Expr,
        /// The same as SQL text, for the table's writers. `None` if only the session can bind it, so that they must wait.
        text: Option<String>,
        /// Rows and index entries stay as they are. Otherwise every row is rewritten. Never set if another action rewrites.
        is_relabel: bool,
    },
    /// A part of an index follows its column to another collation.
    SetKeyCollation {
        /// The index's oid.
        index: u32,
        /// The place in its key.
        part: usize,
        /// The new collation.
        collation: Option<meridian_catalog::collation::KeyCollation>,
    },
    /// A plain column becomes the hidden region column.
    HideRegion {
        /// Which.
        column: usize,
    },
    /// `SET LOCALITY` to, from or within REGIONAL BY ROW: rows move to other keys. Other actions add or drop the hidden
    /// region column.
    SetLayout {
        /// `None` for a partition, which has its parent's.
        locality: Option<Locality>,
        /// The column by which rows lie from then on.
        region: Option<NewRowRegion>,
        /// The column that has the region so far, if a new hidden one takes its values.
        copied: Option<usize>,
    },
    /// `SET INTERLEAVE IN`, `SET NO INTERLEAVE`: rows move to other keys. It is the only action of its change.
    SetFamily(FamilyChange),
    /// Writes all keys anew, with this release's collations.
    Reindex,
    /// Builds a secondary index anew, under its name and oid.
    RebuildIndex(IndexId),
    /// The COLLATE of `ALTER COLUMN ... TYPE`.
    SetCollation {
        /// Its ordinal.
        column: usize,
        /// `None` is the default.
        collation: Option<String>,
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
    /// `INHERIT`, `NO INHERIT`, `OF`, `NOT OF`: the table's parents and type from now on.
    SetLineage(Lineage),
    /// Sets or removes a hint, after all other actions.
    SetHint(NamedPart, Hint, Option<String>),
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

/// The family that a table moves to.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum FamilyChange {
    /// A new one, whose tenant is the table's primary key.
    Found,
    /// The family of this table.
    Join(TableId),
    /// None.
    Leave,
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
    /// `true` if the table's rows may have to be read: to be checked, indexed or written anew.
    pub fn reads_rows(&self) -> bool {
        match self {
            AlterAction::AddColumn { column, default } if default.is_none() && !column.nullable => true,
            AlterAction::AddCheck(check) => !check.not_valid,
            AlterAction::SetNullable { nullable, is_proven, .. } => !nullable && !is_proven,
            AlterAction::AddUnique { .. }
            | AlterAction::RebuildIndex(_)
            | AlterAction::ValidateCheck { .. }
            | AlterAction::ValidateForeignKey { .. } => true,
            AlterAction::AddForeignKey(key) => key.enforced,
            AlterAction::SetKeyIndex { is_on, .. } => *is_on,
            _ => self.rewrites(),
        }
    }

    /// Whether every row is written anew. A row lacks a column that was added later and reads there as the value that the
    /// default had then, unless it has another value for each row.
    pub fn rewrites(&self) -> bool {
        match self {
            AlterAction::AddColumn { column, default } => {
                column.generated && !column.is_virtual
                    || default.as_ref().is_some_and(|e| e.is_volatile() || e.is_refused_null())
            }
            AlterAction::AddPrimaryKey { .. } | AlterAction::DropPrimaryKey { .. } | AlterAction::Reindex => {
                true
            }
            AlterAction::SetLayout { .. } | AlterAction::SetFamily(_) => true,
            AlterAction::SetExpression { value, .. } => value.is_some(),
            AlterAction::SetType { is_relabel, .. } => !is_relabel,
            _ => false,
        }
    }

    /// `true` for a change of type whose USING does more than cast the column.
    pub fn converts_values(&self) -> bool {
        let AlterAction::SetType { column, using, is_relabel: false, .. } = self else { return false };
        let is_plain = |e: &Expr| {
            matches!(e, Expr::Cast { .. }) || matches!(e, Expr::Column { index, .. } if index == column)
        };
        using.any(&mut |e| !is_plain(e))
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

    /// `true` if it adds a serial or identity column with a sequence.
    pub fn numbers_rows(&self) -> bool {
        matches!(self, AlterAction::AddColumn { column, default: Some(_) } if column.sequence.is_some())
    }

    /// `true` if its work on rows calls a function that may write, notify, or read the session's temporary relations.
    /// Only the session's own transaction can run that.
    pub fn needs_session(&self, catalog: &CatalogSnapshot) -> bool {
        match self {
            AlterAction::AddColumn { default: Some(e), .. }
            | AlterAction::SetType { using: e, .. }
            | AlterAction::SetExpression { value: Some(e), .. }
            | AlterAction::AddCheck(NewCheck { condition: e, not_valid: false, .. })
            | AlterAction::LookAtRows { condition: e, .. }
            | AlterAction::ValidateCheck { condition: e, .. } => needs_session(e, catalog),
            _ => false,
        }
    }

    /// Whether it asks something of the session that runs it, so that other writers could not tell what becomes of a row.
    pub fn is_of_session(&self) -> bool {
        match self {
            AlterAction::AddColumn { default: Some(e), .. } => {
                (e.is_volatile() || e.is_refused_null()) && is_of_session(e)
            }
            AlterAction::SetType { using, text, .. } => text.is_none() || is_of_session(using),
            AlterAction::SetExpression { value: Some(value), .. } => is_of_session(value),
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
        Expr::Const(value, ty @ DataType::Plain(_)) => crate::bind::text_search::is_users(value, ty),
        Expr::Const(_, ty) => ty.is_oid_like() && *ty != DataType::Oid,
        Expr::Domain { rules, .. } => has_check(rules, &is_of_session),
        _ => false,
    })
}

fn needs_session(e: &Expr, catalog: &CatalogSnapshot) -> bool {
    e.any(&mut |e| match e {
        Expr::Session { function: CatalogFunction::Notify, .. } => true,
        Expr::Routine { routine, .. } => catalog.needs_session(routine.desc.head.id),
        Expr::Domain { rules, .. } => has_check(rules, &|check| needs_session(check, catalog)),
        _ => false,
    })
}

/// `true` if a check of a domain, or of one of its fields, is of a kind. The checks are no operands of their expression.
fn has_check(rules: &DomainRules, is_of_kind: &dyn Fn(&Expr) -> bool) -> bool {
    rules.checks.iter().any(|(_, check)| is_of_kind(check))
        || rules.fields.iter().any(|(_, field)| has_check(field, is_of_kind))
}

/// Whether writers wait while rows are looked at or rewritten. Otherwise they heed new constraints and maintain new indexes
/// and what rows become, before any of it is relied on; that needs columns to keep their names, and what is done to rows to
/// be no matter of the session.
pub fn writers_wait(table: &TableDesc, actions: &[AlterAction]) -> bool {
    stops_writers(table, actions, AlterAction::is_of_session)
}

/// `true` if only new serial or identity columns make [`writers_wait`], and a scaffold can number the rows instead
/// (docs/decisions/0166). A write through a parent table would lose the hidden number.
pub fn numbers_online(table: &TableDesc, actions: &[AlterAction]) -> bool {
    actions.iter().any(AlterAction::numbers_rows)
        && table.partition.is_none()
        && table.partitioning.is_none()
        && table.notes.lineage.parents.is_empty()
        && !table.is_available()
        && !stops_writers(table, actions, |action| action.is_of_session() && !action.numbers_rows())
}

fn stops_writers(
    table: &TableDesc,
    actions: &[AlterAction],
    is_of_session: fn(&AlterAction) -> bool,
) -> bool {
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
                | AlterAction::DropParts(_)
        )
    };
    // Sequences change together with the table, which is once its rows have been looked at.
    let counts = |action: &AlterAction| {
        matches!(action, AlterAction::SetIdentity { .. } | AlterAction::AlterSequence { .. })
    };
    // Writers compute each new column from the old row alone.
    let reads_new_column = |action: &AlterAction| {
        matches!(action, AlterAction::AddColumn { default: Some(value), .. }
            if value.any(&mut |e| matches!(e, Expr::Column { index, .. } if *index >= table.columns.len())))
    };
    let waits = |action| renames(action) || takes_name(action) || counts(action) || reads_new_column(action);
    actions.iter().any(|action| waits(action) || rewrites && is_of_session(action))
        || generates_from_volatile(table, actions)
}

/// `true` if a stored generated column may read a value that the same change draws for each row. Writers would
/// evaluate the volatile expression once for each column, and get different values.
fn generates_from_volatile(table: &TableDesc, actions: &[AlterAction]) -> bool {
    let is_drawn = |index: usize| {
        actions.iter().any(|action| match action {
            AlterAction::SetType { column, using, .. } => *column == index && using.is_volatile(),
            // A serial column's number is stored in the row before the rewrite.
            AlterAction::AddColumn { default: Some(value), .. } => {
                index >= table.columns.len() && value.is_volatile() && !action.numbers_rows()
            }
            _ => false,
        })
    };
    actions.iter().any(|action| match action {
        AlterAction::AddColumn { default: Some(value), .. }
        | AlterAction::SetExpression { value: Some(value), .. } => {
            value.any(&mut |e| matches!(e, Expr::Column { index, .. } if is_drawn(*index)))
        }
        _ => false,
    })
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
    // A foreign key that loses its index gets another one, which a job builds.
    let serves_key =
        |id: &IndexId| table.indexed_keys().filter_map(|key| table.finder(key)).any(|own| own.id == *id);
    let takes_key_index = |action: &AlterAction| match action {
        AlterAction::DropColumn { indexes, .. } => indexes.iter().any(serves_key),
        AlterAction::DropUnique { index } => serves_key(index),
        _ => false,
    };
    // A default or a generation expression may turn out to be NULL.
    let may_refuse_null = |action: &AlterAction| match action {
        AlterAction::AddColumn { column, .. } => !column.nullable,
        AlterAction::SetExpression { .. } => true,
        _ => false,
    };
    let checks_rows = || actions.iter().any(|a| a.reads_rows() || may_refuse_null(a) || takes_key_index(a));
    let is_job = || moves_rows() || checks_rows();
    // A job that moves no row evaluates its checks on the old columns. A scaffold has the new ones.
    let reads_changed_row = |check: &str| {
        let changes = |action: &AlterAction| match action {
            AlterAction::SetExpression { value: None, .. } => true,
            AlterAction::AddColumn { .. } | AlterAction::DropColumn { .. } => reads_whole_row(table, check),
            _ => false,
        };
        is_job() && !moves_rows() && actions.iter().any(changes)
    };
    actions.iter().any(|action| match action {
        AlterAction::AddCheck(check) => reads_changed_row(&check.expr),
        AlterAction::ValidateCheck { name, .. } => {
            table.checks.iter().any(|check| check.name == *name && reads_changed_row(&check.expr))
        }
        AlterAction::AddForeignKey(key) => makes_index_of(key) || moves_rows(),
        AlterAction::ValidateForeignKey { .. } => moves_rows(),
        AlterAction::SetExpression { column, .. } => {
            let id = table.columns[*column].id;
            table.foreign_keys.iter().any(|key| key.validated && key.columns.contains(&id))
        }
        // Only a scaffold can make writers heed a condition that the table does not keep.
        AlterAction::LookAtRows { .. } => true,
        // A job commits only its table, and could not bring the dependents back if it failed.
        AlterAction::DropUsers(_) => true,
        // A job would stop the writers, and a scaffold does not.
        AlterAction::DropParts(_) => checks_rows() && !actions.iter().any(AlterAction::rewrites),
        AlterAction::DropForeignKey { table: child, .. } => *child != table.id && is_job(),
        // Jobs commit only the table itself, and a rewrite keeps the hints that it finds.
        AlterAction::SetLineage(_) => true,
        AlterAction::SetHint(..) => moves_rows(),
        _ => false,
    })
}

/// `false` unless a stored expression names its table's row as one value. A constant may make it `true` too.
pub fn reads_whole_row(table: &TableDesc, text: &str) -> bool {
    text.contains(&format!("{}.*", quote_ident(&table.name)))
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
