//! Constraints, wherever a descriptor keeps them.

use std::borrow::Cow;

use meridian_catalog::objects::is_listed;
use meridian_catalog::{
    CatalogSnapshot, CheckDesc, ColumnId, Excluded, ForeignKeyDesc, IndexDesc, IndexState, KeyAction,
    Matching, NotNullConstraint, TableDesc, TableRef, Timing, VirtualTable, interleave_oid, primary_key_oid,
    quote_ident,
};
use meridian_datum::{DataType, Datum};

use super::maker::{Maker, flag, int, ints, oid, text};
use super::{Context, Rows};
use crate::built_in::operators;
use crate::functions::lexeme_length;

/// One constraint of a table.
#[derive(Clone, Debug)]
pub(crate) enum Kind<'a> {
    Primary(&'a IndexDesc),
    Unique(&'a IndexDesc),
    /// What no two rows may have in common.
    Exclusion(&'a IndexDesc, Excluded),
    Check(&'a CheckDesc),
    /// Interleaving, too: a child's key begins with that of an existing parent, which is what a foreign key says.
    Foreign {
        parent: &'a TableRef,
        key: Cow<'a, ForeignKeyDesc>,
    },
}

/// A constraint with what all kinds have.
#[derive(Clone, Debug)]
pub(crate) struct Constraint<'a> {
    pub(crate) oid: u32,
    pub(crate) name: String,
    pub(crate) kind: Kind<'a>,
}

impl Kind<'_> {
    /// When it is checked.
    pub(crate) fn timing(&self) -> Timing {
        match self {
            Kind::Primary(i) | Kind::Unique(i) | Kind::Exclusion(i, _) => i.timing(),
            Kind::Check(_) => Timing::Immediate,
            Kind::Foreign { key, .. } => key.timing,
        }
    }

    /// `pg_constraint.contype`.
    pub(crate) fn letter(&self) -> &'static str {
        match self {
            Kind::Primary(_) => "p",
            Kind::Unique(_) => "u",
            Kind::Exclusion(..) => "x",
            Kind::Check(_) => "c",
            Kind::Foreign { .. } => "f",
        }
    }

    /// The columns of `table` that it is about.
    pub(crate) fn columns(&self, table: &TableRef) -> Vec<ColumnId> {
        match self {
            Kind::Primary(i) | Kind::Unique(i) | Kind::Exclusion(i, _) => {
                i.columns.iter().map(|c| c.column).collect()
            }
            Kind::Check(check) => mentioned(&check.expr, table),
            Kind::Foreign { key, .. } => key.columns.clone(),
        }
    }
}

/// The checks that catalogs show. One without a name is the bound of a running ATTACH PARTITION.
pub(super) fn checks(table: &TableDesc) -> impl Iterator<Item = &CheckDesc> {
    table.checks.iter().filter(|c| !c.name.starts_with('\0') && !table.is_unfinished(c.oid))
}

/// A table's foreign keys, with the one that stands for its interleaving unless a declared key says the same.
fn foreign_keys<'a>(snapshot: &CatalogSnapshot, table: &'a TableRef) -> Vec<Cow<'a, ForeignKeyDesc>> {
    let declared = table.foreign_keys.iter().filter(|key| !table.is_unfinished(key.oid));
    let mut keys: Vec<Cow<'a, ForeignKeyDesc>> = declared.map(Cow::Borrowed).collect();
    let interleaved = table
        .interleave
        .and_then(|i| Some(i.foreign_key(table, snapshot.table(i.parent)?, interleave_oid(table))));
    let Some(nested) = interleaved else { return keys };
    let mut is_declared = false;
    for key in &mut keys {
        let is_twin = key.enforced
            && (key.parent, &key.columns, &key.referenced)
                == (nested.parent, &nested.columns, &nested.referenced);
        // The interleaving's cascade precedes the key's check. After a restore the check could come first, and fail.
        if is_twin && key.on_delete == KeyAction::NoAction {
            key.to_mut().on_delete = nested.on_delete;
        }
        is_declared |= is_twin && (key.on_delete, key.timing) == (nested.on_delete, nested.timing);
    }
    if !is_declared {
        keys.push(Cow::Owned(nested));
    }
    keys
}

/// The constraints of a table, without those of a change that may still fail.
pub(crate) fn of<'a>(snapshot: &'a CatalogSnapshot, table: &'a TableRef) -> Vec<Constraint<'a>> {
    let mut out = Vec::new();
    for index in table.all_indexes().filter(|i| is_listed(table, i) && i.state == IndexState::Public) {
        let primary = table.is_primary_key(index);
        let oid = match (index.constraint_oid, primary) {
            (Some(oid), _) => oid,
            (None, true) => primary_key_oid(table),
            (None, false) => continue,
        };
        let kind = match index.excluded {
            _ if primary => Kind::Primary(index),
            None | Some(Excluded::Duplicate(_) | Excluded::Temporal { .. }) => Kind::Unique(index),
            Some(excluded) => Kind::Exclusion(index, excluded),
        };
        out.push(Constraint { oid, name: index.name.clone(), kind });
    }
    out.extend(checks(table).map(|c| Constraint { oid: c.oid, name: c.name.clone(), kind: Kind::Check(c) }));
    for key in foreign_keys(snapshot, table) {
        if let Some(parent) = snapshot.table(key.parent) {
            out.push(Constraint {
                oid: key.oid,
                name: key.name.clone(),
                kind: Kind::Foreign { parent, key },
            });
        }
    }
    out
}

/// The oid of a table's constraint by its name.
pub fn constraint_oid(snapshot: &CatalogSnapshot, table: &TableRef, name: &str) -> Option<u32> {
    of(snapshot, table).into_iter().find(|c| c.name == name).map(|c| c.oid)
}

/// `pg_constraint.confupdtype`, `confdeltype`.
fn action_letter(action: KeyAction) -> &'static str {
    match action {
        KeyAction::NoAction => "a",
        KeyAction::Restrict => "r",
        KeyAction::Cascade => "c",
        KeyAction::SetNull => "n",
        KeyAction::SetDefault => "d",
    }
}

/// The operator by which values of two types are equal.
fn equality(left: &DataType, right: &DataType) -> i64 {
    operator_of("=", left, right)
}

pub(super) fn operator_of(name: &str, left: &DataType, right: &DataType) -> i64 {
    // Arrays, enums, rows and ranges have operators over the polymorphic type of their class.
    let class = super::types::opclass_of(meridian_catalog::AccessMethod::Btree, left);
    let general = crate::built_in::listing::CLASSES.line(class).map_or(0, |line| line.number("opcintype"));
    let (left, right) = (left.base().oid(), right.base().oid());
    let mut tried = [[left, right], [left, left], [general, general]].into_iter();
    tried.find_map(|operands| operators::oid_of(name, operands)).map_or(0, i64::from)
}

/// The constraint with this oid and its table.
pub(crate) fn by_oid(snapshot: &CatalogSnapshot, oid: u32) -> Option<(&TableRef, Kind<'_>)> {
    snapshot
        .tables_with(oid)
        .find_map(|t| of(snapshot, t).into_iter().find(|c| c.oid == oid).map(|c| (t, c.kind)))
}

pub(super) fn pg_constraint(ctx: Context<'_>, table: &VirtualTable) -> Rows {
    let mut rows = Maker::new(
        table,
        "oid conname connamespace contype condeferrable condeferred convalidated conrelid conindid confrelid \
         confupdtype confdeltype confmatchtype conislocal connoinherit conkey confkey conpfeqop conppeqop conffeqop \
         confdelsetcols conbin conexclop conenforced conperiod",
    );
    let numbers = |of: &TableDesc, ids: &[ColumnId]| {
        if ids.is_empty() {
            return Datum::Null;
        }
        // An expression of an exclusion constraint has no number.
        let number =
            |c: &ColumnId| if of.expressions().any(|e| e.id == *c) { 0 } else { i64::from(of.attnum(*c)) };
        ints(DataType::Int2, ids.iter().map(number))
    };
    for (t, schema) in ctx.tables() {
        for c in of(ctx.scope.snapshot, t) {
            let (mut validated, mut index, mut parent_oid, timing) = (true, 0, 0, c.kind.timing());
            let (mut update, mut delete, mut matching) = (" ", " ", " ");
            let (mut referenced, mut condition, mut set) = (Datum::Null, Datum::Null, Datum::Null);
            let mut equal = [Datum::Null, Datum::Null, Datum::Null];
            let (mut exclusive, mut enforced, mut has_period) = (Datum::Null, true, false);
            match &c.kind {
                Kind::Primary(i) | Kind::Unique(i) | Kind::Exclusion(i, _) => {
                    (index, has_period) = (i.oid, i.is_temporal());
                    if let Some(excluded) = i.excluded.filter(|excluded| !excluded.is_duplicate()) {
                        let types = i.columns.iter().map(|c| t.part_type(t.ordinal(c.column)));
                        let operator = |(at, ty)| operator_of(excluded.operator(at, i.columns.len()), ty, ty);
                        exclusive = ints(DataType::Oid, types.enumerate().map(operator));
                    }
                }
                Kind::Check(check) => {
                    (validated, enforced) = (check.validated, check.enforced);
                    condition = text(&*check.expr);
                }
                Kind::Foreign { parent, key } => {
                    index = parent.key_for(key, &key.referenced).map_or(0, |i| i.oid);
                    (enforced, has_period) = (key.enforced, key.has_period);
                    (parent_oid, validated) = (parent.id.oid(), key.validated);
                    (update, delete) = (action_letter(key.on_update), action_letter(key.on_delete));
                    matching = if key.matching == Matching::Full { "f" } else { "s" };
                    referenced = numbers(parent, &key.referenced);
                    if !key.set_columns.is_empty() {
                        set = numbers(t, &key.set_columns);
                    }
                    let own = key.columns.iter().map(|c| t.part_type(t.ordinal(*c)));
                    let theirs = key.referenced.iter().map(|c| parent.part_type(parent.ordinal(*c)));
                    let types: Vec<(&DataType, &DataType)> = theirs.zip(own).collect();
                    let operators = |of: &dyn Fn(&(&DataType, &DataType)) -> i64| {
                        ints(DataType::Oid, types.iter().map(of).collect::<Vec<_>>())
                    };
                    equal = [
                        operators(&|(p, f)| equality(p, f)),
                        operators(&|(p, _)| equality(p, p)),
                        operators(&|(_, f)| equality(f, f)),
                    ];
                }
            }
            let [between, of_parent, own] = equal;
            rows.push([
                oid(c.oid),
                text(&*c.name),
                oid(schema.id.oid()),
                text(c.kind.letter()),
                flag(timing != Timing::Immediate),
                flag(timing == Timing::Deferred),
                flag(validated),
                oid(t.id.oid()),
                oid(index),
                oid(parent_oid),
                text(update),
                text(delete),
                text(matching),
                flag(true),
                flag(match c.kind {
                    Kind::Check(_) => false,
                    Kind::Foreign { .. } => t.partitioning.is_none(),
                    _ => true,
                }),
                numbers(t, &c.kind.columns(t)),
                referenced,
                between,
                of_parent,
                own,
                set,
                condition,
                exclusive,
                flag(enforced),
                flag(has_period),
            ]);
        }
    }
    let mut rows = rows.finish();
    rows.extend(not_null_rows(ctx, table));
    rows
}

/// A table's NOT NULL constraints as the catalog lists them, which it does since PostgreSQL 18.
pub(crate) fn not_nulls<'t>(ctx: Context<'_>, table: &'t TableRef) -> Vec<NotNullConstraint<'t>> {
    if ctx.scope.session.postgres_version().is_18() { table.not_nulls() } else { Vec::new() }
}

fn not_null_rows(ctx: Context<'_>, table: &VirtualTable) -> Rows {
    let mut rows = Maker::new(
        table,
        "oid conname connamespace contype convalidated conrelid confupdtype confdeltype confmatchtype conislocal \
             coninhcount connoinherit conkey",
    );
    for (t, schema) in ctx.tables() {
        for own in not_nulls(ctx, t) {
            let sources = ctx.scope.snapshot.not_null_sources(t, &own.column.name);
            rows.push([
                oid(own.oid),
                text(&*own.name),
                oid(schema.id.oid()),
                text("n"),
                flag(own.column.is_never_null()),
                oid(t.id.oid()),
                text(" "),
                text(" "),
                text(" "),
                flag(sources == 0 || !own.is_only_inherited),
                int(sources),
                flag(own.no_inherit),
                ints(DataType::Int2, [i64::from(t.attnum(own.column.id))]),
            ]);
        }
    }
    rows.finish()
}

/// The lexemes of a stored expression. A comment is one, and so are `::` and `=>`.
fn lexemes(expr: &str) -> Vec<&str> {
    let (mut all, mut rest) = (Vec::new(), expr.trim_start());
    while !rest.is_empty() {
        let length = match rest.get(..2) {
            Some("/*") => rest.find("*/").map_or(rest.len(), |end| end + 2),
            Some("::" | "=>") => 2,
            _ => lexeme_length(rest),
        };
        all.push(&rest[..length]);
        rest = rest[length..].trim_start();
    }
    all
}

/// The name that a lexeme stands for. Stored expressions quote every name that could be a key word.
fn name_in(lexeme: &str) -> Option<String> {
    match lexeme.strip_prefix('"').and_then(|rest| rest.strip_suffix('"')) {
        Some(quoted) => Some(quoted.replace("\"\"", "\"")),
        None => Some(quote_ident(lexeme)).filter(|name| name == lexeme),
    }
}

/// The columns that a stored expression mentions, in the order of their first mention.
pub(super) fn mentioned(expr: &str, table: &TableRef) -> Vec<ColumnId> {
    let (lexemes, mut found) = (lexemes(expr), Vec::new());
    for (at, lexeme) in lexemes.iter().enumerate() {
        let Some(name) = name_in(lexeme) else { continue };
        let before = |steps: usize| at.checked_sub(steps).map_or("", |place| lexemes[place]);
        // Types, collations, fields, functions and parameters may have the name of a column.
        let may_be_column = match before(1) {
            "::" | ")" | "COLLATE" | "NAME" | "AS" => false,
            "(" => before(2) != "EXTRACT",
            "." => name_in(before(2)).is_some_and(|row| row == "new" || row == "old" || row == table.name),
            // Only the name of a type has several words in lower case.
            other => !other.starts_with(|c: char| c.is_ascii_lowercase()),
        };
        if !may_be_column || matches!(lexemes.get(at + 1).copied(), Some("(" | "." | "=>")) {
            continue;
        }
        let column = table.columns.iter().find(|column| !column.hidden && column.name == name);
        let new = column.map(|column| column.id).filter(|id| !found.contains(id));
        found.extend(new);
    }
    found
}
