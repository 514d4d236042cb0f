//! Syntax trees of table DDL. Only identifiers, expressions, types and queries are sqlparser's nodes.
//!
//! A name that is a `String` is already folded to lower case and cut to the maximum length. An `Ident` is as written,
//! and has a position for error messages.

use meridian_catalog::{Direction, Hint, Identity, KeyAction, Matching, NamedPart, OnCommit, Timing};
use sqlparser::ast::{DataType, Expr, Ident, Query};

use crate::parse::{
    BoundSyntax, IdentityChange, KeySyntax, LocalityClause, RoleName, SequenceOptions, TableName,
};

#[derive(Debug)]
pub(crate) enum DdlStatement {
    CreateTable(Box<CreateTableSyntax>),
    AlterTable(AlterTable),
    CreateIndex(Box<CreateIndex>),
    RenameIndex {
        index: TableName,
        if_exists: bool,
        to: String,
    },
    /// Without a name, the schema is named after its owner.
    CreateSchema {
        name: Option<String>,
        owner: Option<RoleName>,
        if_not_exists: bool,
        /// The statements inside it, each with the schema that it names for its object.
        elements: Vec<SchemaElement>,
    },
    RenameSchema {
        schema: TableName,
        to: String,
    },
    CreateExtension(CreateExtension),
    Drop(DropObjects),
    Truncate(Truncate),
}

pub(crate) type SchemaElement = (std::sync::Arc<crate::ParsedStatement>, Option<String>);

/// `[ONLY] name [*]`
#[derive(Clone, Debug)]
pub(crate) struct TargetTable {
    pub(crate) name: TableName,
    /// `true` if the statement leaves out the table's partitions.
    pub(crate) only: bool,
}

#[derive(Debug)]
pub(crate) struct CreateTableSyntax {
    pub(crate) name: TableName,
    pub(crate) temporary: bool,
    pub(crate) unlogged: bool,
    pub(crate) if_not_exists: bool,
    pub(crate) body: TableBody,
    pub(crate) options: TableOptions,
}

/// The source of a new table's columns.
#[derive(Debug)]
pub(crate) enum TableBody {
    Elements(Vec<TableElement>),
    Partition(PartitionOf),
    /// `OF type`, with options for its columns.
    Typed {
        of: TableName,
        columns: Vec<(Ident, Vec<ColumnOption>)>,
        constraints: Vec<Constraint>,
    },
    /// `AS query`. `columns` renames the query's first columns.
    Query {
        columns: Vec<Ident>,
        query: Box<Query>,
        with_data: bool,
    },
}

#[derive(Debug)]
pub(crate) enum TableElement {
    Column(ColumnDef),
    Like(LikeClause),
    Constraint(Constraint),
}

/// `PARTITION OF parent [(...)] FOR VALUES ...`
#[derive(Debug)]
pub(crate) struct PartitionOf {
    pub(crate) parent: TableName,
    /// Options that the partition adds to columns of its parent.
    pub(crate) columns: Vec<(Ident, Vec<ColumnOption>)>,
    pub(crate) constraints: Vec<Constraint>,
    pub(crate) bound: BoundSyntax,
}

/// The clauses after the column list of CREATE TABLE.
#[derive(Debug, Default)]
pub(crate) struct TableOptions {
    /// The statement was written as `SELECT INTO`, which is then its tag.
    pub(crate) is_select_into: bool,
    pub(crate) inherits: Vec<TableName>,
    pub(crate) partition_by: Option<KeySyntax>,
    pub(crate) parameters: Vec<Parameter>,
    pub(crate) on_commit: Option<OnCommit>,
    pub(crate) interleave: Option<InterleaveClause>,
    pub(crate) locality: Option<LocalityClause>,
    /// The options of `LOCALITY AVAILABLE`.
    pub(crate) available: Option<Vec<(String, String)>>,
}

/// `INTERLEAVE IN [PARENT] name [ON DELETE {CASCADE | NO ACTION}]`
#[derive(Clone, Debug)]
pub(crate) struct InterleaveClause {
    pub(crate) parent: Vec<String>,
    /// `PARENT`
    pub(crate) is_enforced: bool,
    pub(crate) cascade: bool,
    pub(crate) position: u32,
}

/// `LIKE table INCLUDING ...`. Each flag is a property to copy along with the columns.
#[derive(Clone, Debug)]
pub(crate) struct LikeClause {
    pub(crate) table: TableName,
    pub(crate) comments: bool,
    pub(crate) constraints: bool,
    pub(crate) defaults: bool,
    pub(crate) generated: bool,
    pub(crate) identity: bool,
    pub(crate) indexes: bool,
    pub(crate) statistics: bool,
    pub(crate) storage: bool,
    pub(crate) compression: bool,
}

/// A storage parameter. The value is `true` if none is written.
#[derive(Clone, Debug)]
pub(crate) struct Parameter {
    pub(crate) name: String,
    pub(crate) value: String,
    pub(crate) position: u32,
}

#[derive(Clone, Debug)]
pub(crate) struct ColumnDef {
    pub(crate) name: Ident,
    pub(crate) data_type: DataType,
    pub(crate) options: Vec<ColumnOption>,
}

#[derive(Clone, Debug)]
pub(crate) enum ColumnOption {
    Null,
    NotNull {
        name: Option<String>,
        no_inherit: bool,
    },
    Default(Box<Expr>),
    Collation(TableName),
    Merge(crate::parse::RuleSyntax),
    /// Spanner's `HIDDEN`
    Hidden,
    /// `STORAGE` or `COMPRESSION`
    Hint(Hint, Option<String>),
    Identity(Identity, SequenceOptions),
    /// `GENERATED ALWAYS AS (expression) [STORED | VIRTUAL]`
    Generated {
        value: Box<Expr>,
        is_virtual: bool,
    },
    /// A column constraint, as the equivalent table constraint on that column.
    Constraint(Constraint),
}

#[derive(Clone, Debug)]
pub(crate) struct Constraint {
    pub(crate) name: Option<String>,
    pub(crate) kind: ConstraintKind,
    pub(crate) timing: Timing,
    /// `false` for `NOT ENFORCED`, which only a check or a foreign key can be.
    pub(crate) enforced: bool,
}

#[derive(Clone, Debug)]
pub(crate) enum ConstraintKind {
    PrimaryKey(UniqueKey),
    Unique(UniqueKey),
    /// `{PRIMARY KEY | UNIQUE} USING INDEX index`
    UsingIndex {
        index: Ident,
        is_primary: bool,
    },
    Check {
        condition: Box<Expr>,
        no_inherit: bool,
    },
    /// The stored text of a parent's check, which a child gets as it is. No statement is parsed as this.
    InheritedCheck(String),
    ForeignKey(ForeignKey),
    Exclude(Exclude),
    NotNull {
        column: Ident,
        no_inherit: bool,
    },
}

#[derive(Clone, Debug)]
pub(crate) struct UniqueKey {
    pub(crate) columns: Vec<(Ident, Direction)>,
    pub(crate) include: Vec<Ident>,
    /// `NULLS NOT DISTINCT`
    pub(crate) nulls_equal: bool,
    /// The bucket count of `USING HASH`; 0 without that clause.
    pub(crate) buckets: u32,
    /// The last column says `WITHOUT OVERLAPS`.
    pub(crate) is_temporal: bool,
    pub(crate) parameters: Vec<Parameter>,
}

#[derive(Clone, Debug)]
pub(crate) struct ForeignKey {
    pub(crate) columns: Vec<Ident>,
    pub(crate) parent: TableName,
    /// Empty for the parent's primary key.
    pub(crate) referenced: Vec<Ident>,
    pub(crate) matching: Matching,
    pub(crate) on_update: KeyAction,
    pub(crate) on_delete: KeyAction,
    /// The list in `ON DELETE SET NULL (a, b)`; empty for all columns of the key.
    pub(crate) set_columns: Vec<Ident>,
    /// The last of `columns` says `PERIOD`.
    pub(crate) has_period: bool,
    /// The last of `referenced` says `PERIOD`.
    pub(crate) refers_to_period: bool,
}

#[derive(Clone, Debug)]
pub(crate) struct Exclude {
    pub(crate) method: Option<String>,
    pub(crate) elements: Vec<IndexElement>,
    /// One operator symbol for each element.
    pub(crate) operators: Vec<String>,
    pub(crate) parameters: Vec<Parameter>,
    pub(crate) include: Vec<Ident>,
    pub(crate) predicate: Option<Box<Expr>>,
}

#[derive(Clone, Debug)]
pub(crate) struct CreateIndex {
    pub(crate) name: Option<String>,
    pub(crate) table: TargetTable,
    pub(crate) unique: bool,
    pub(crate) concurrently: bool,
    pub(crate) if_not_exists: bool,
    pub(crate) method: Option<String>,
    pub(crate) columns: Vec<IndexElement>,
    pub(crate) include: Vec<Ident>,
    /// `NULLS NOT DISTINCT`
    pub(crate) nulls_equal: bool,
    /// The bucket count of `USING HASH` after the columns; 0 without that clause.
    pub(crate) buckets: u32,
    /// `LOCALITY GLOBAL`
    pub(crate) is_global: bool,
    pub(crate) parameters: Vec<Parameter>,
    pub(crate) predicate: Option<Expr>,
    pub(crate) interleave: Option<InterleaveClause>,
}

/// A column or expression of an index key. An option that is not written is `None`.
#[derive(Clone, Debug)]
pub(crate) struct IndexElement {
    pub(crate) expr: Expr,
    pub(crate) operator_class: Option<TableName>,
    pub(crate) class_parameters: Vec<Parameter>,
    pub(crate) direction: Option<Direction>,
    pub(crate) nulls_first: Option<bool>,
}

#[derive(Debug)]
pub(crate) struct AlterTable {
    pub(crate) table: TargetTable,
    pub(crate) if_exists: bool,
    pub(crate) actions: Vec<TableAction>,
    /// The only action is `DROP TTL`. It drops a column of that name, or else the row TTL, as in Spanner.
    pub(crate) says_drop_ttl: bool,
}

#[derive(Clone, Debug)]
pub(crate) enum TableAction {
    AddColumn {
        column: ColumnDef,
        if_not_exists: bool,
    },
    DropColumn {
        column: Ident,
        if_exists: bool,
        cascade: bool,
    },
    AlterColumn {
        column: Ident,
        change: ColumnChange,
    },
    AddConstraint {
        constraint: Constraint,
        not_valid: bool,
    },
    DropConstraint {
        name: String,
        if_exists: bool,
        cascade: bool,
    },
    ValidateConstraint {
        name: String,
    },
    /// A property that is `None` stays as it is.
    AlterConstraint {
        name: String,
        timing: Option<Timing>,
        enforced: Option<bool>,
        inherits: Option<bool>,
    },
    /// `ALTER CONSTRAINT name SET (index = on | off)`
    SetKeyIndex {
        name: String,
        is_on: bool,
        position: u32,
    },
    /// Made by the binder of the other actions that turn out to concern a NOT NULL constraint.
    NotNull {
        column: Ident,
        change: NotNullChange,
    },
    RenameTable {
        to: String,
    },
    RenameColumn {
        from: Ident,
        to: Ident,
    },
    RenameConstraint {
        from: String,
        to: String,
    },
    Inherit(TableName),
    NoInherit(TableName),
    /// `OF type` or `NOT OF`
    OfType(Option<TableName>),
    /// `ENABLE ROW LEVEL SECURITY` and the like, beside other actions. A switch that is `None` stays as it is.
    RowSecurity {
        enabled: Option<bool>,
        forced: Option<bool>,
    },
    Hint(NamedPart, Hint, Option<String>),
    /// `SET (...)` or `RESET (...)`, of a column if one is named.
    Parameters(Option<Ident>, Vec<(String, Option<String>)>),
    /// The binder refuses this action after it has found the table, so that IF EXISTS can skip it.
    Unsupported {
        what: String,
        position: u32,
    },
}

#[derive(Clone, Debug)]
pub(crate) enum NotNullChange {
    /// `ADD [CONSTRAINT name] NOT NULL column`
    Add {
        name: Option<String>,
        no_inherit: bool,
        not_valid: bool,
    },
    /// `SET NOT NULL`. With `is_only`, the statement leaves out the table's heirs.
    Set {
        is_only: bool,
    },
    Drop,
    Validate,
    Rename(String),
    SetInherit(bool),
}

#[derive(Clone, Debug)]
pub(crate) enum ColumnChange {
    SetNotNull,
    DropNotNull,
    SetDefault(Box<Expr>),
    DropDefault,
    SetExpression(Box<Expr>),
    SetType { data_type: DataType, collation: Option<TableName>, using: Option<Box<Expr>> },
    AddIdentity(Identity, SequenceOptions),
    Identity(IdentityChange),
}

#[derive(Debug)]
pub(crate) struct CreateExtension {
    pub(crate) name: Ident,
    pub(crate) if_not_exists: bool,
    pub(crate) schema: Option<Ident>,
    pub(crate) cascade: bool,
}

#[derive(Debug)]
pub(crate) struct DropObjects {
    pub(crate) kind: DropKind,
    pub(crate) names: Vec<TableName>,
    pub(crate) if_exists: bool,
    pub(crate) cascade: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum DropKind {
    Database { force: bool },
    Extension,
    Index { concurrently: bool },
    MaterializedView,
    Schema,
    Sequence,
    Table,
    Type,
    View,
}

#[derive(Debug)]
pub(crate) struct Truncate {
    pub(crate) tables: Vec<TargetTable>,
    pub(crate) if_exists: bool,
    pub(crate) restart_identity: bool,
    pub(crate) cascade: bool,
}

impl TableBody {
    /// All table constraints and column constraints.
    pub(crate) fn constraints(&self) -> Vec<&Constraint> {
        let mut all = Vec::new();
        match self {
            TableBody::Elements(elements) => {
                for element in elements {
                    match element {
                        TableElement::Column(c) => {
                            all.extend(c.options.iter().filter_map(ColumnOption::constraint))
                        }
                        TableElement::Constraint(constraint) => all.push(constraint),
                        TableElement::Like(_) => {}
                    }
                }
            }
            TableBody::Partition(PartitionOf { columns, constraints, .. })
            | TableBody::Typed { columns, constraints, .. } => {
                let options = columns.iter().flat_map(|(_, options)| options);
                all.extend(options.filter_map(ColumnOption::constraint).chain(constraints));
            }
            TableBody::Query { .. } => {}
        }
        all
    }
}

impl ColumnOption {
    fn constraint(&self) -> Option<&Constraint> {
        if let ColumnOption::Constraint(constraint) = self { Some(constraint) } else { None }
    }
}
