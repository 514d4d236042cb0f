//! Keys, foreign keys and checks.

use meridian_catalog::NotNullConstraint;
use meridian_catalog::{Matching, Timing, VirtualTable};
use meridian_datum::Datum;

use super::{catalog, may_change, schema_of, viewer};
use crate::functions::{check_def, shown_text};
use crate::pg_catalog::constraints::Kind;
use crate::pg_catalog::maker::{Maker, int, text, yes_no};

use crate::pg_catalog::{Context, Rows, constraints};

/// A constraint as these views see it; PostgreSQL 15 shows NOT NULL as a check without name of its own.
struct Shown<'a> {
    schema: &'a str,
    table: &'a str,
    owner: &'a str,
    name: String,
    word: &'static str,
    check: Option<Check<'a>>,
    timing: Timing,
    /// Of a UNIQUE constraint.
    nulls_distinct: Datum,
    enforced: bool,
}

/// The condition of a check. Printing an expression is slow, and only `check_constraints` needs it.
enum Check<'a> {
    Expression(&'a str),
    NotNull(&'a str),
}

fn clause(ctx: Context<'_>, condition: &str) -> String {
    let condition = shown_text(condition, ctx.scope.snapshot, ctx.scope.session);
    let clause = check_def(&condition, true, None).split_off("CHECK ".len());
    // Since PostgreSQL 17 the view leaves out the parentheses of CHECK itself.
    if ctx.scope.session.postgres_version().is_18() { clause[1..clause.len() - 1].to_owned() } else { clause }
}

fn shown(ctx: Context<'_>) -> Vec<Shown<'_>> {
    let mut out = Vec::new();
    for (t, schema) in ctx.tables() {
        for c in constraints::of(ctx.scope.snapshot, t) {
            let (word, check) = match c.kind {
                // The standard has no such constraints.
                Kind::Exclusion(..) => continue,
                Kind::Primary(_) => ("PRIMARY KEY", None),
                Kind::Unique(_) => ("UNIQUE", None),
                Kind::Check(check) => ("CHECK", Some(Check::Expression(&check.expr))),
                Kind::Foreign { .. } => ("FOREIGN KEY", None),
            };
            let timing = c.kind.timing();
            let enforced = match &c.kind {
                Kind::Check(check) => check.enforced,
                Kind::Foreign { key, .. } => key.enforced,
                _ => true,
            };
            let nulls_distinct =
                if let Kind::Unique(i) = c.kind { yes_no(!i.nulls_equal) } else { Datum::Null };
            out.push(Shown {
                schema: &schema.name,
                table: &t.name,
                owner: &t.owner,
                name: c.name,
                word,
                check,
                timing,
                nulls_distinct,
                enforced,
            });
        }
        for NotNullConstraint { name, column: c, .. } in t.not_nulls() {
            let name = match ctx.scope.session.postgres_version().is_18() {
                true => name,
                false => format!("{}_{}_{}_not_null", schema.id.oid(), t.id.oid(), t.attnum(c.id)),
            };
            let check = Some(Check::NotNull(&c.name));
            let (word, timing, nulls_distinct) = ("CHECK", Timing::Immediate, Datum::Null);
            out.push(Shown {
                schema: &schema.name,
                table: &t.name,
                owner: &t.owner,
                name,
                word,
                check,
                timing,
                nulls_distinct,
                enforced: true,
            });
        }
    }
    out
}

pub(super) fn table_constraints(ctx: Context<'_>, table: &VirtualTable) -> Rows {
    let mut rows = Maker::new(
        table,
        "constraint_catalog constraint_schema constraint_name table_catalog table_schema table_name constraint_type \
         is_deferrable initially_deferred enforced nulls_distinct",
    );
    for s in shown(ctx) {
        rows.push([
            catalog(ctx),
            text(s.schema),
            text(s.name),
            catalog(ctx),
            text(s.schema),
            text(s.table),
            text(s.word),
            yes_no(s.timing != Timing::Immediate),
            yes_no(s.timing == Timing::Deferred),
            yes_no(s.enforced),
            s.nulls_distinct,
        ]);
    }
    rows.finish()
}

pub(super) fn check_constraints(ctx: Context<'_>, table: &VirtualTable) -> Rows {
    let mut rows = Maker::new(table, "constraint_catalog constraint_schema constraint_name check_clause");
    let who = viewer(ctx);
    for s in shown(ctx).into_iter().filter(|s| who.is(s.owner)) {
        let clause = match s.check {
            Some(Check::Expression(condition)) => clause(ctx, condition),
            Some(Check::NotNull(column)) => format!("{column} IS NOT NULL"),
            None => continue,
        };
        rows.push([catalog(ctx), text(s.schema), text(s.name), text(clause)]);
    }
    for (desc, name) in
        crate::pg_catalog::user_types::domain_not_nulls(ctx).filter(|(desc, _)| who.is(&desc.head.owner))
    {
        rows.push([catalog(ctx), schema_of(ctx, &desc.head), text(name), text("VALUE IS NOT NULL")]);
    }
    for (head, domain) in super::types::all_domains(ctx).filter(|(head, _)| who.is(&head.owner)) {
        for check in &domain.checks {
            rows.push([
                catalog(ctx),
                schema_of(ctx, head),
                text(&*check.name),
                text(clause(ctx, &check.expr)),
            ]);
        }
    }
    rows.finish()
}

pub(super) fn key_column_usage(ctx: Context<'_>, table: &VirtualTable) -> Rows {
    let mut rows = Maker::new(
        table,
        "constraint_catalog constraint_schema constraint_name table_catalog table_schema table_name column_name \
         ordinal_position position_in_unique_constraint",
    );
    for (t, schema) in ctx.tables() {
        for c in constraints::of(ctx.scope.snapshot, t) {
            if matches!(c.kind, Kind::Check(_) | Kind::Exclusion(..)) {
                continue;
            }
            for (at, id) in c.kind.columns(t).into_iter().enumerate() {
                let in_parent = match &c.kind {
                    Kind::Foreign { parent, key } => {
                        let index = parent.key_for(key, &key.referenced);
                        let key =
                            index.and_then(|i| i.columns.iter().position(|k| k.column == key.referenced[at]));
                        key.map_or(Datum::Null, |position| int(position + 1))
                    }
                    _ => Datum::Null,
                };
                rows.push([
                    catalog(ctx),
                    text(&*schema.name),
                    text(&*c.name),
                    catalog(ctx),
                    text(&*schema.name),
                    text(&*t.name),
                    text(&*t.columns[t.ordinal(id)].name),
                    int(at + 1),
                    in_parent,
                ]);
            }
        }
    }
    rows.finish()
}

/// The columns that a constraint needs to exist: its own, and of a foreign key the referenced ones.
pub(super) fn constraint_column_usage(ctx: Context<'_>, table: &VirtualTable) -> Rows {
    let mut rows = Maker::new(
        table,
        "table_catalog table_schema table_name column_name constraint_catalog constraint_schema constraint_name",
    );
    for (t, schema) in ctx.tables() {
        for own in constraints::not_nulls(ctx, t) {
            let (place, column) = (text(&*schema.name), text(&*own.column.name));
            rows.push([
                catalog(ctx),
                place.clone(),
                text(&*t.name),
                column,
                catalog(ctx),
                place,
                text(own.name),
            ]);
        }
        for c in constraints::of(ctx.scope.snapshot, t) {
            let (target, ids) = match &c.kind {
                Kind::Foreign { parent, key } => (*parent, key.referenced.clone()),
                Kind::Exclusion(..) => continue,
                own => (t, own.columns(t)),
            };
            for id in ids {
                rows.push([
                    catalog(ctx),
                    text(ctx.scope.snapshot.schema_name(target)),
                    text(&*target.name),
                    text(&*target.columns[target.ordinal(id)].name),
                    catalog(ctx),
                    text(&*schema.name),
                    text(&*c.name),
                ]);
            }
        }
    }
    rows.finish()
}

pub(super) fn constraint_table_usage(ctx: Context<'_>, table: &VirtualTable) -> Rows {
    let mut rows = Maker::new(
        table,
        "table_catalog table_schema table_name constraint_catalog constraint_schema constraint_name",
    );
    for (t, schema) in ctx.tables() {
        for c in constraints::of(ctx.scope.snapshot, t) {
            let target = match &c.kind {
                Kind::Foreign { parent, .. } => parent,
                Kind::Check(_) | Kind::Exclusion(..) => continue,
                Kind::Primary(_) | Kind::Unique(_) => t,
            };
            let target_schema = text(ctx.scope.snapshot.schema_name(target));
            let own_schema = text(&*schema.name);
            rows.push([
                catalog(ctx),
                target_schema,
                text(&*target.name),
                catalog(ctx),
                own_schema,
                text(c.name),
            ]);
        }
    }
    rows.finish()
}

pub(super) fn referential_constraints(ctx: Context<'_>, table: &VirtualTable) -> Rows {
    let mut rows = Maker::new(
        table,
        "constraint_catalog constraint_schema constraint_name unique_constraint_catalog unique_constraint_schema \
         unique_constraint_name match_option update_rule delete_rule",
    );
    let who = viewer(ctx);
    for (t, schema) in ctx.tables().filter(|(t, _)| may_change(ctx, &who, t.id.into())) {
        for c in constraints::of(ctx.scope.snapshot, t) {
            let Kind::Foreign { parent, key } = c.kind else { continue };
            let unique = parent.key_for(&key, &key.referenced).filter(|i| i.constraint_oid.is_some());
            rows.push([
                catalog(ctx),
                text(&*schema.name),
                text(&*c.name),
                unique.map_or(Datum::Null, |_| catalog(ctx)),
                unique.map_or(Datum::Null, |_| text(ctx.scope.snapshot.schema_name(parent))),
                unique.map_or(Datum::Null, |i| text(&*i.name)),
                text(if key.matching == Matching::Full { "FULL" } else { "NONE" }),
                text(key.on_update.words()),
                text(key.on_delete.words()),
            ]);
        }
    }
    rows.finish()
}
