//! The columns of tables and views.

use std::sync::Arc;

use meridian_catalog::{ColumnDesc, Identity, Object, ObjectId, SequenceDesc, VirtualTable};
use meridian_datum::{DataType, Datum};

use super::catalog;
use super::shape::{shape, type_schema};
use crate::functions::shown_text;
use crate::pg_catalog::maker::{Maker, int, text, yes_no};
use crate::pg_catalog::relations::{columns, shown_default};
use crate::pg_catalog::{Context, Rows, views};

/// A column of any relation, as this view sees it.
struct Column<'a> {
    schema: &'a str,
    table: &'a str,
    name: &'a str,
    number: i64,
    ty: &'a DataType,
    /// Of a table with storage.
    desc: Option<&'a ColumnDesc>,
    collation: Option<u32>,
    /// Of a view: its default, and whether it can be written.
    of_view: Option<(Option<&'a str>, bool)>,
    /// An identity's.
    sequence: Option<&'a Arc<SequenceDesc>>,
}

pub(super) fn all_columns(ctx: Context<'_>, table: &VirtualTable) -> Rows {
    let mut rows = Maker::new(
        table,
        "table_catalog table_schema table_name column_name ordinal_position column_default is_nullable data_type \
         character_maximum_length character_octet_length numeric_precision numeric_precision_radix numeric_scale \
         datetime_precision interval_type collation_catalog collation_schema collation_name udt_catalog udt_schema udt_name domain_catalog \
         domain_schema domain_name \
         dtd_identifier is_self_referencing is_identity identity_generation identity_start identity_increment \
         identity_maximum identity_minimum identity_cycle is_generated generation_expression is_updatable",
    );
    for (t, schema) in ctx.tables().filter(|(t, _)| t.materialized.is_none()) {
        for c in columns(t) {
            let number = i64::from(t.attnum(c.id));
            let column = Column {
                schema: &schema.name,
                table: &t.name,
                name: &c.name,
                number,
                ty: &c.ty,
                desc: Some(c),
                collation: t.notes.collation(meridian_catalog::Part::Column(c.id)),
                of_view: None,
                sequence: ctx.scope.snapshot.identity_sequence(t.id, c.id),
            };
            push_column(&mut rows, ctx, &column);
        }
    }
    for (v, schema) in views::views(ctx) {
        for (at, c) in v.columns.iter().enumerate() {
            let (number, table) = (at as i64 + 1, &*v.head.name);
            let of_view = Some((c.default.as_deref(), views::is_column_updatable(ctx.scope.snapshot, v, at)));
            let schema = &schema.name;
            let column = Column {
                schema,
                table,
                name: &c.name,
                number,
                ty: &c.ty,
                desc: None,
                collation: v
                    .head
                    .notes
                    .collation(meridian_catalog::Part::Column(meridian_catalog::ColumnId(number as u32))),
                of_view,
                sequence: None,
            };
            push_column(&mut rows, ctx, &column);
        }
    }
    for v in ctx.virtual_tables() {
        for (at, c) in v.shape(ctx.scope.session.postgres_version()).iter().enumerate() {
            let number = at as i64 + 1;
            let column = Column {
                schema: v.schema,
                table: v.name,
                name: c.name,
                number,
                ty: &c.ty,
                desc: None,
                collation: None,
                of_view: None,
                sequence: None,
            };
            push_column(&mut rows, ctx, &column);
            if crate::pg_catalog::system_tables::is_not_null(v, c) {
                rows.fill(table, "is_nullable", [yes_no(false)]);
            }
        }
    }
    rows.finish()
}

pub(super) fn refuses_null(ctx: Context<'_>, ty: &DataType) -> bool {
    let DataType::User(ty) = ty else { return false };
    let object = ctx.scope.snapshot.object(ObjectId(ty.oid));
    matches!(object, Some(Object::Type(desc)) if desc.domain().is_some_and(|domain| domain.not_null))
}

fn push_column(rows: &mut Maker, ctx: Context<'_>, c: &Column<'_>) {
    let beneath = if let DataType::User(t) = c.ty { t.base().cloned() } else { None };
    let domain = beneath.is_some();
    let base = beneath.unwrap_or_else(|| c.ty.clone());
    let shape = shape(&base);
    let if_domain = |d: Datum| if domain { d } else { Datum::Null };
    // Only a collation that is not the default shows; `name` has one.
    let collation = c.collation.unwrap_or_else(|| ctx.scope.snapshot.type_collation(c.ty));
    let collation = ctx
        .scope
        .snapshot
        .collation_name(collation)
        .filter(|_| collation != meridian_catalog::collation::DEFAULT);
    let identity = c.desc.and_then(|d| d.identity);
    let default = c.desc.and_then(shown_default).or_else(|| c.of_view?.0);
    let if_identity = |s: String| if identity.is_some() { text(s) } else { Datum::Null };
    let is_generated = c.desc.is_some_and(|d| d.generated);
    let shown = |d: &str| text(&*shown_text(d, ctx.scope.snapshot, ctx.scope.session));
    // An identity without a sequence draws any positive number.
    let of_sequence = |read: fn(&SequenceDesc) -> i64, otherwise: i64| {
        c.sequence.map_or(otherwise, |s| read(s)).to_string()
    };
    rows.push([
        catalog(ctx),
        text(c.schema),
        text(c.table),
        text(c.name),
        int(c.number),
        default.filter(|_| !is_generated).map_or(Datum::Null, &shown),
        yes_no(c.desc.is_none_or(|d| !d.has_not_null()) && !refuses_null(ctx, c.ty)),
        shape.name,
        shape.length,
        shape.octets,
        shape.precision,
        shape.radix,
        shape.scale,
        shape.fraction,
        shape.fields,
        collation.map_or(Datum::Null, |_| catalog(ctx)),
        collation.map(|(schema, _)| schema).into(),
        collation.map(|(_, name)| name).into(),
        catalog(ctx),
        text(type_schema(ctx, &base)),
        text(&*base.pg_name()),
        if_domain(catalog(ctx)),
        if_domain(text(type_schema(ctx, c.ty))),
        if_domain(text(&*c.ty.pg_name())),
        text(c.number.to_string()),
        yes_no(false),
        yes_no(identity.is_some()),
        match identity {
            None => Datum::Null,
            Some(Identity::Always) => text("ALWAYS"),
            Some(Identity::ByDefault) => text("BY DEFAULT"),
        },
        if_identity(of_sequence(|s| s.start, 1)),
        if_identity(of_sequence(|s| s.increment, 1)),
        if_identity(of_sequence(|s| s.max, i64::MAX)),
        if_identity(of_sequence(|s| s.min, 1)),
        yes_no(c.sequence.is_some_and(|s| s.cycle)),
        text(if is_generated { "ALWAYS" } else { "NEVER" }),
        default.filter(|_| is_generated).map_or(Datum::Null, &shown),
        yes_no(c.desc.is_some() || c.of_view.is_some_and(|(_, is_updatable)| is_updatable)),
    ]);
}
