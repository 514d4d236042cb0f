//! Domains, composite types, and the elements of arrays.

use meridian_catalog::{ColumnId, DomainDesc, Head, Object, ObjectId, Part, Returns, VirtualTable};
use meridian_datum::{DataType, Datum};

use super::routines::{all_routines, specific_name};
use super::shape::{measure_type, name_collation, name_type};
use super::{catalog, concerns, schema_of, viewer};
use crate::functions::shown_text;
use crate::pg_catalog::maker::{Maker, int, position, text, yes_no};
use crate::pg_catalog::relations::columns;
use crate::pg_catalog::{Context, Rows, user_types, views};

pub(super) fn all_domains(ctx: Context<'_>) -> impl Iterator<Item = (&Head, &DomainDesc)> {
    let who = viewer(ctx);
    ctx.objects().filter_map(move |object| match object {
        Object::Type(desc) if concerns(ctx, &who, desc.head.id) => Some((&desc.head, desc.domain()?)),
        _ => None,
    })
}

pub(super) fn domains(ctx: Context<'_>, table: &VirtualTable) -> Rows {
    let mut rows =
        Maker::new(table, "domain_catalog domain_schema domain_name domain_default dtd_identifier");
    for (head, domain) in all_domains(ctx) {
        let shown = |default| text(&*shown_text(default, ctx.scope.snapshot, ctx.scope.session));
        let default = domain.default.as_deref().map_or(Datum::Null, shown);
        rows.push([catalog(ctx), schema_of(ctx, head), text(&*head.name), default, text("1")]);
        name_type(&mut rows, ctx, table, "udt", &domain.base);
        measure_type(&mut rows, table, &domain.base);
        let snapshot = ctx.scope.snapshot;
        let collation = snapshot.user_type(head.id.0).map_or(0, |ty| snapshot.type_collation(&ty));
        name_collation(&mut rows, ctx, table, collation);
    }
    for (name, base, default) in super::built_in::domains() {
        rows.push([catalog(ctx), text("information_schema"), text(name), default.into(), text("1")]);
        name_type(&mut rows, ctx, table, "udt", &base);
        measure_type(&mut rows, table, &base);
    }
    rows.finish()
}

pub(super) fn domain_constraints(ctx: Context<'_>, table: &VirtualTable) -> Rows {
    let mut rows = Maker::new(
        table,
        "constraint_catalog constraint_schema constraint_name domain_catalog domain_schema domain_name is_deferrable \
         initially_deferred",
    );
    let who = viewer(ctx);
    for (desc, name) in
        user_types::domain_not_nulls(ctx).filter(|(desc, _)| concerns(ctx, &who, desc.head.id))
    {
        let (schema, no, of) = (schema_of(ctx, &desc.head), yes_no(false), text(&*desc.head.name));
        rows.push([catalog(ctx), schema.clone(), text(name), catalog(ctx), schema, of, no.clone(), no]);
    }
    for (head, domain) in all_domains(ctx) {
        for check in &domain.checks {
            let (schema, no) = (schema_of(ctx, head), yes_no(false));
            let (name, of) = (text(&*check.name), text(&*head.name));
            rows.push([catalog(ctx), schema.clone(), name, catalog(ctx), schema, of, no.clone(), no]);
        }
    }
    rows.finish()
}

/// Keeps the rows about types that the role owns. The columns `PREFIX_schema` and `PREFIX_name` name each row's type.
pub(super) fn of_owned_types(ctx: Context<'_>, table: &VirtualTable, prefix: &str, mut rows: Rows) -> Rows {
    let (who, snapshot) = (viewer(ctx), ctx.scope.snapshot);
    if who.is_superuser() {
        return rows;
    }
    let [schema, name] = ["schema", "name"].map(|part| position(table, &format!("{prefix}_{part}")));
    let type_of = |row: &[Datum]| {
        let database = snapshot.database(ctx.scope.session.database())?;
        let schema = snapshot.schema(database.id, row[schema].expect_str()?)?.id;
        let name = row[name].expect_str()?;
        // An array has the owner of its element.
        let found =
            snapshot.type_in(schema, name).or_else(|| snapshot.type_in(schema, name.strip_prefix('_')?));
        found.map(Object::id)
    };
    rows.retain(|row| type_of(row).is_some_and(|id| who.owns(snapshot, id)));
    rows
}

/// `user_defined_types`
pub(super) fn composites(ctx: Context<'_>, table: &VirtualTable) -> Rows {
    let mut rows = Maker::new(
        table,
        "user_defined_type_catalog user_defined_type_schema user_defined_type_name user_defined_type_category \
         is_instantiable",
    );
    let who = viewer(ctx);
    for (desc, _) in user_types::composites(ctx).filter(|(desc, _)| concerns(ctx, &who, desc.head.id)) {
        let head = &desc.head;
        rows.push([catalog(ctx), schema_of(ctx, head), text(&*head.name), text("STRUCTURED"), yes_no(true)]);
    }
    rows.finish()
}

pub(super) fn attributes(ctx: Context<'_>, table: &VirtualTable) -> Rows {
    let mut rows = Maker::new(
        table,
        "udt_catalog udt_schema udt_name attribute_name ordinal_position is_nullable dtd_identifier \
         is_derived_reference_attribute",
    );
    let who = viewer(ctx);
    for (desc, composite) in user_types::composites(ctx).filter(|(desc, _)| concerns(ctx, &who, desc.head.id))
    {
        for (field, number) in composite.fields.iter().zip(1..) {
            rows.push([
                catalog(ctx),
                schema_of(ctx, &desc.head),
                text(&*desc.head.name),
                text(&*field.name),
                int(number),
                yes_no(!super::columns::refuses_null(ctx, &field.ty)),
                text(number.to_string()),
                yes_no(false),
            ]);
            name_type(&mut rows, ctx, table, "attribute_udt", &field.ty);
            measure_type(&mut rows, table, &field.ty.base());
            let collation =
                ctx.scope.snapshot.column_collation(&desc.head.notes, ColumnId(number), &field.ty);
            name_collation(&mut rows, ctx, table, collation);
        }
    }
    rows.finish()
}

/// `element_types`: of everything that the other views give the type `ARRAY`.
pub(super) fn elements(ctx: Context<'_>, table: &VirtualTable) -> Rows {
    let mut rows = Maker::new(
        table,
        "object_catalog object_schema object_name object_type collection_type_identifier dtd_identifier",
    );
    let mut add = |schema: Datum, name: &str, kind: &str, number: u32, ty: &DataType| {
        let DataType::Array(element) = ty else { return };
        let (array, own) = (text(number.to_string()), text(format!("a{number}")));
        rows.push([catalog(ctx), schema, text(name), text(kind), array, own]);
        name_type(&mut rows, ctx, table, "udt", element);
    };
    let who = viewer(ctx);
    let sees = |id: ObjectId, column: ColumnId| {
        concerns(ctx, &who, id) || !who.may(ctx.scope.snapshot, id, Part::Column(column)).is_empty()
    };
    for (t, schema) in ctx.tables().filter(|(t, _)| t.materialized.is_none()) {
        for c in columns(t).filter(|c| c.ty.is_array() && sees(t.id.into(), c.id)) {
            add(text(&*schema.name), &t.name, "TABLE", t.attnum(c.id), &c.ty);
        }
    }
    for (view, schema) in views::views(ctx) {
        for (column, number) in view.columns.iter().zip(1u32..) {
            if column.ty.is_array() && sees(view.head.id, ColumnId(number)) {
                add(text(&*schema.name), &view.head.name, "TABLE", number, &column.ty);
            }
        }
    }
    for (desc, composite) in user_types::composites(ctx).filter(|(desc, _)| concerns(ctx, &who, desc.head.id))
    {
        for (field, number) in composite.fields.iter().zip(1..) {
            add(schema_of(ctx, &desc.head), &desc.head.name, "USER-DEFINED TYPE", number, &field.ty);
        }
    }
    for (head, domain) in all_domains(ctx) {
        add(schema_of(ctx, head), &head.name, "DOMAIN", 1, &domain.base);
    }
    for system in ctx.virtual_tables() {
        for (column, number) in system.shape(ctx.scope.session.postgres_version()).iter().zip(1..) {
            add(text(system.schema), system.name, "TABLE", number, &column.ty);
        }
    }
    for function in super::built_in::functions(ctx) {
        let types = [function.result].into_iter().chain(function.parameters.iter().map(|p| p.ty));
        for (ty, number) in
            types.zip(0..).filter_map(|(oid, number)| Some((DataType::from_oid(oid, -1)?, number)))
        {
            add(function.schema.clone(), &function.specific_name, "ROUTINE", number, &ty);
        }
    }
    for routine in all_routines(ctx) {
        let name = specific_name(&routine.head);
        if let Returns::Value(ty) = &routine.returns {
            add(schema_of(ctx, &routine.head), &name, "ROUTINE", 0, ty);
        }
        for (parameter, number) in routine.parameters.iter().zip(1..) {
            add(schema_of(ctx, &routine.head), &name, "ROUTINE", number, &parameter.ty);
        }
    }
    rows.finish()
}
