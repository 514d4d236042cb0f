//! `pg_rewrite`. A view is a table with a rule in PostgreSQL, and clients look for the rule.
//!
//! `ev_action` has the notation of PostgreSQL's trees, and the fields that tools read from it: the relations of the query,
//! and the origin of each column. The query itself is `pg_get_viewdef`'s.

use meridian_catalog::objects::derived_oid;
use meridian_catalog::{ColumnId, ObjectId, Part, Sql, ViewDesc, VirtualTable, rule_oid};

use super::maker::{Maker, flag, letter, oid, text};
use super::relations::columns;
use super::views::views;
use super::{Context, Rows};

/// A name as a token of a tree.
fn token(name: &str) -> String {
    let mut out = String::new();
    for (at, c) in name.char_indices() {
        let looks_like_other_token = at == 0 && (c.is_ascii_digit() || "<\"+-".contains(c));
        if looks_like_other_token || " \n\t(){}\\".contains(c) {
            out.push('\\');
        }
        out.push(c);
    }
    out
}

fn list(nodes: Vec<String>) -> String {
    if nodes.is_empty() { "<>".to_owned() } else { format!("({})", nodes.join(" ")) }
}

/// A view of an earlier release knows the origins of its columns only if it can be written.
fn origins(view: &ViewDesc) -> Vec<(ObjectId, ColumnId)> {
    if !view.query.origins.is_empty() {
        return view.query.origins.clone();
    }
    view.columns.iter().map(|column| view.base.zip(column.source).unwrap_or_default()).collect()
}

fn action(ctx: Context<'_>, query: &Sql, names: &[&str], origins: &[(ObjectId, ColumnId)]) -> String {
    let snapshot = ctx.scope.snapshot;
    let is_relation = |id: ObjectId| meridian_catalog::relation_name(snapshot, id.0).is_some();
    let relations = query.refs.iter().filter(|(id, part)| *part == Part::Whole && is_relation(*id));
    let relations =
        relations.map(|(id, _)| format!("{{RANGETBLENTRY :rtekind 0 :relid {} :inFromCl true}}", id.0));
    let entry = |(at, name): (usize, &&str)| {
        let (relation, column) = origins.get(at).copied().unwrap_or_default();
        format!(
            "{{TARGETENTRY :expr <> :resno {} :resname {} :ressortgroupref 0 :resorigtbl {} :resorigcol {} :resjunk false}}",
            at + 1,
            token(name),
            relation.0,
            snapshot.attnum(relation.0, column),
        )
    };
    // The digest makes the row, and with it its `xmin`, change whenever the query does.
    let digest = derived_oid("query", &[query.text.as_bytes(), format!("{:?}", query.refs).as_bytes()]);
    format!(
        "({{QUERY :commandType 1 :queryId {digest} :rtable {} :targetList {} :override 0 :onConflict <>}})",
        list(relations.collect()),
        list(names.iter().enumerate().map(entry).collect()),
    )
}

pub(super) fn pg_rewrite(ctx: Context<'_>, table: &VirtualTable) -> Rows {
    let mut rows = Maker::new(table, "oid rulename ev_class ev_type ev_enabled is_instead ev_qual ev_action");
    let mut push = |id: ObjectId, action: String| {
        let (rule, name) = (oid(rule_oid(id)), text("_RETURN"));
        rows.push([rule, name, oid(id.0), letter('1'), letter('O'), flag(true), text("<>"), text(action)]);
    };
    for (view, _) in views(ctx) {
        let names: Vec<&str> = view.columns.iter().map(|column| column.name.as_str()).collect();
        push(view.head.id, action(ctx, &view.query, &names, &origins(view)));
    }
    for (t, _) in ctx.tables() {
        let Some(view) = &t.materialized else { continue };
        let names: Vec<&str> = columns(t).map(|column| column.name.as_str()).collect();
        push(t.id.into(), action(ctx, &view.query, &names, &view.query.origins));
    }
    rows.finish()
}
