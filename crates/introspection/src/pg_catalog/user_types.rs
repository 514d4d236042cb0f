//! Users' types: their rows of `pg_type`, `pg_enum`, `pg_constraint`. Drivers look types up by these before they read or send values.

use meridian_catalog::objects::derived_oid;
use meridian_catalog::{
    CatalogSnapshot, CompositeDesc, DomainCheck, DomainDesc, Head, Object, TypeDesc, TypeKind, VirtualTable,
};
use meridian_datum::{DataType, Datum, EnumLabel, TypeCategory};

use super::maker::{Maker, flag, int, letter, oid, text};
use super::{Context, Rows, databases, types};
use crate::functions::shown_text;

/// The functions of types by their oids: input, output, receive, send, analyze, subscript.
type Functions = [u32; 6];

const OF_ENUMS: Functions = [3506, 3507, 3532, 3533, 0, 0];
pub(super) const OF_ROWS: Functions = [2290, 2291, 2402, 2403, 0, 0];
const OF_RANGES: Functions = [3834, 3835, 3836, 3837, 3916, 0];
const OF_MULTIRANGES: Functions = [4231, 4232, 4233, 4234, 4242, 0];
/// Input and receive; the others are those of the type beneath.
const OF_DOMAINS: [u32; 2] = [2597, 2598];
pub(super) const OF_ARRAYS: Functions = [750, 751, 2400, 2401, 3816, 6179];

/// The users' types of the session's database.
fn types_of(ctx: Context<'_>) -> impl Iterator<Item = &TypeDesc> {
    ctx.objects().filter_map(move |object| match object {
        Object::Type(desc) => Some(&**desc),
        _ => None,
    })
}

/// What the rows of `pg_type` differ in.
struct Row<'a> {
    oid: u32,
    name: String,
    head: &'a Head,
    len: i32,
    by_value: bool,
    kind: &'static str,
    category: char,
    element: u32,
    array: u32,
    functions: Functions,
    align: String,
    storage: String,
    domain: Option<&'a DomainDesc>,
}

pub(super) fn pg_type(ctx: Context<'_>, table: &VirtualTable) -> Rows {
    let mut rows = Maker::new(
        table,
        "oid typname typnamespace typowner typlen typbyval typtype typcategory typispreferred typisdefined \
         typelem typarray typinput typoutput typreceive typsend typanalyze typsubscript typalign typstorage typtypmod \
         typnotnull typbasetype typdefault typdefaultbin typcollation typrelid",
    );
    let built_in = super::spanner::listed_type(ctx);
    for desc in types_of(ctx).chain(&built_in) {
        let head = &desc.head;
        let own = match &desc.kind {
            TypeKind::Enum(_) => Row {
                oid: head.id.oid(),
                name: head.name.clone(),
                head,
                len: 4,
                by_value: true,
                kind: "e",
                category: 'E',
                element: 0,
                array: desc.array_oid,
                functions: OF_ENUMS,
                align: "i".to_owned(),
                storage: "p".to_owned(),
                domain: None,
            },
            TypeKind::Domain(domain) => domain_row(desc, domain),
            TypeKind::Range(_) => range_row(ctx, desc, "r", OF_RANGES),
            TypeKind::Multirange(_) => range_row(ctx, desc, "m", OF_MULTIRANGES),
            TypeKind::Composite(_) => Row {
                oid: head.id.oid(),
                name: head.name.clone(),
                head,
                len: -1,
                by_value: false,
                kind: "c",
                category: 'C',
                element: 0,
                array: desc.array_oid,
                functions: OF_ROWS,
                align: "d".to_owned(),
                storage: "x".to_owned(),
                domain: None,
            },
        };
        let array = Row {
            oid: desc.array_oid,
            name: ctx.scope.snapshot.array_type_name(
                head.schema,
                &head.name,
                ctx.scope.session.postgres_version(),
            ),
            head,
            len: -1,
            by_value: false,
            kind: "b",
            category: 'A',
            element: head.id.oid(),
            array: 0,
            functions: OF_ARRAYS,
            align: own.align.clone(),
            storage: "x".to_owned(),
            domain: None,
        };
        let relation = desc.relation().unwrap_or(0);
        let base = desc.domain().map(|domain| &domain.base);
        let delimiter = letter(base.map_or(',', DataType::delimiter));
        push(ctx, &mut rows, own, relation);
        rows.fill(table, "typdelim", [delimiter.clone()]);
        if base.is_some_and(DataType::is_array) {
            rows.fill(table, "typndims typanalyze", [int(1), oid(OF_ARRAYS[4])]);
        }
        push(ctx, &mut rows, array, 0);
        rows.fill(table, "typdelim typcollation", [delimiter, oid(base.map_or(0, types::collation_of))]);
    }
    let mut all = super::listed::rows(ctx, table);
    for (extension, _, schema) in databases::extensions(ctx) {
        all.extend(types::of_extension(table, extension, schema));
    }
    all.extend(rows.finish());
    all
}

fn push(ctx: Context<'_>, rows: &mut Maker, r: Row<'_>, relation: u32) {
    let default = r.domain.and_then(|d| d.default.as_deref());
    let [input, output, receive, send, analyze, subscript] = r.functions.map(oid);
    rows.push([
        oid(r.oid),
        text(r.name),
        oid(r.head.schema.oid()),
        ctx.role(&r.head.owner),
        int(r.len),
        flag(r.by_value),
        text(r.kind),
        text(r.category.to_string()),
        flag(false),
        flag(true),
        oid(r.element),
        oid(r.array),
        input,
        output,
        receive,
        send,
        analyze,
        subscript,
        text(r.align),
        text(r.storage),
        int(r.domain.map_or(-1, |d| d.base.type_modifier())),
        flag(r.domain.is_some_and(|d| d.not_null)),
        oid(r.domain.map_or(0, |d| d.base.oid())),
        default
            .map_or(Datum::Null, |stored| text(&*shown_text(stored, ctx.scope.snapshot, ctx.scope.session))),
        default.map_or(Datum::Null, text),
        oid(r.domain.map_or(0, |d| types::collation_of(&d.base))),
        oid(relation),
    ]);
}

fn range_row<'a>(ctx: Context<'_>, desc: &'a TypeDesc, kind: &'static str, functions: Functions) -> Row<'a> {
    Row {
        oid: desc.head.id.oid(),
        name: desc.head.name.clone(),
        head: &desc.head,
        len: -1,
        by_value: false,
        kind,
        category: 'R',
        element: 0,
        array: desc.array_oid,
        functions,
        align: ctx.scope.snapshot.user_type(desc.head.id.oid()).map_or('i', |ty| ty.info().align).to_string(),
        storage: "x".to_owned(),
        domain: None,
    }
}

/// Rows of `pg_range`.
pub(super) fn ranges(ctx: Context<'_>, table: &VirtualTable) -> Rows {
    let mut rows = Maker::new(table, "rngtypid rngsubtype rngmultitypid rngcollation rngsubopc");
    for desc in types_of(ctx) {
        let TypeKind::Range(range) = &desc.kind else { continue };
        // pg_dump needs a class. The types of extensions have none listed, and are ordered as their stored bytes.
        let ordered = if range.subtype.extension().is_some() {
            meridian_datum::DataType::Bytea
        } else {
            range.subtype.clone()
        };
        let class = types::opclass_of(meridian_catalog::AccessMethod::Btree, &ordered);
        let collation = range.collation.unwrap_or_else(|| types::collation_of(&range.subtype));
        rows.push(
            [desc.head.id.oid(), range.subtype.oid(), range.multirange.oid(), collation, class].map(oid),
        );
    }
    rows.finish()
}

fn domain_row<'a>(desc: &'a TypeDesc, domain: &'a DomainDesc) -> Row<'a> {
    let info = domain.base.info();
    let is_array = domain.base.is_array();
    let [input, receive] = OF_DOMAINS;
    let [output, send] = match &domain.base.base() {
        DataType::Array(_) => [OF_ARRAYS[1], OF_ARRAYS[3]],
        ty if ty.is_composite() => [OF_ROWS[1], OF_ROWS[3]],
        DataType::User(_) => [OF_ENUMS[1], OF_ENUMS[3]],
        ty if meridian_datum::plain::range_in(ty).is_some() => [OF_MULTIRANGES[1], OF_MULTIRANGES[3]],
        ty if ty.category() == TypeCategory::Range => [OF_RANGES[1], OF_RANGES[3]],
        built_in => types::output_functions(built_in),
    };
    Row {
        oid: desc.head.id.oid(),
        name: desc.head.name.clone(),
        head: &desc.head,
        len: i32::from(domain.base.len()),
        by_value: !is_array && info.by_value,
        kind: "d",
        category: domain.base.category().letter(),
        element: 0,
        array: desc.array_oid,
        functions: [input, output, receive, send, 0, 0],
        align: info.align.to_string(),
        storage: if is_array { 'x' } else { info.storage }.to_string(),
        domain: Some(domain),
    }
}

/// The composite types, whose fields are columns of a relation of their own.
pub(crate) fn composites(ctx: Context<'_>) -> impl Iterator<Item = (&TypeDesc, &CompositeDesc)> {
    types_of(ctx).filter_map(|desc| match &desc.kind {
        TypeKind::Composite(composite) => Some((desc, composite)),
        _ => None,
    })
}

/// Rows of `pg_class`.
pub(super) fn relations(ctx: Context<'_>, table: &VirtualTable) -> Rows {
    let mut rows = Maker::new(
        table,
        "oid relname relnamespace reltype relowner reltuples relpersistence relkind relnatts relispopulated \
         relreplident",
    );
    for (desc, composite) in composites(ctx) {
        rows.push([
            oid(composite.relation),
            text(&*desc.head.name),
            oid(desc.head.schema.oid()),
            oid(desc.head.id.oid()),
            ctx.role(&desc.head.owner),
            Datum::Float4(-1.0),
            text("p"),
            text("c"),
            int(composite.fields.len()),
            flag(true),
            text("n"),
        ]);
    }
    rows.finish()
}

/// The checks of domains, as `pg_constraint` numbers them.
fn domain_checks(ctx: Context<'_>) -> impl Iterator<Item = (u32, &TypeDesc, &DomainCheck)> {
    types_of(ctx).flat_map(|desc| {
        let checks = desc.domain().into_iter().flat_map(|d| &d.checks);
        checks.map(move |check| (desc.check_oid(&check.name), desc, check))
    })
}

/// The domains that are NOT NULL with the names of those constraints, which the catalog lists since PostgreSQL 17.
pub(crate) fn domain_not_nulls(ctx: Context<'_>) -> impl Iterator<Item = (&TypeDesc, String)> {
    let are_listed = ctx.scope.session.postgres_version().is_18();
    types_of(ctx).filter(move |_| are_listed).filter_map(|desc| Some((desc, desc.not_null_name()?)))
}

/// The name of a domain's NOT NULL constraint with this oid.
pub(crate) fn domain_not_null(snapshot: &CatalogSnapshot, oid: u32) -> Option<String> {
    snapshot.objects_with(oid).find_map(|object| match object {
        Object::Type(desc) => desc.not_null_name().filter(|name| desc.check_oid(name) == oid),
        _ => None,
    })
}

/// The check of a domain with this oid.
pub(crate) fn domain_check(snapshot: &CatalogSnapshot, oid: u32) -> Option<&DomainCheck> {
    snapshot.objects_with(oid).find_map(|object| match object {
        Object::Type(desc) => desc.domain()?.checks.iter().find(|check| desc.check_oid(&check.name) == oid),
        _ => None,
    })
}

/// Rows of `pg_constraint`.
pub(super) fn domain_constraints(ctx: Context<'_>, table: &VirtualTable) -> Rows {
    let mut rows = Maker::new(
        table,
        "oid conname connamespace contype convalidated contypid confupdtype confdeltype confmatchtype conislocal conbin",
    );
    for (id, desc, check) in domain_checks(ctx) {
        rows.push([
            oid(id),
            text(&*check.name),
            oid(desc.head.schema.oid()),
            text("c"),
            flag(check.validated),
            oid(desc.head.id.oid()),
            text(" "),
            text(" "),
            text(" "),
            flag(true),
            text(&*check.expr),
        ]);
    }
    for (desc, name) in domain_not_nulls(ctx) {
        let (schema, blank) = (oid(desc.head.schema.oid()), || text(" "));
        let (id, of) = (oid(desc.check_oid(&name)), oid(desc.head.id.oid()));
        rows.push([
            id,
            text(name),
            schema,
            text("n"),
            flag(true),
            of,
            blank(),
            blank(),
            blank(),
            flag(true),
            Datum::Null,
        ]);
    }
    rows.finish()
}

pub(super) fn pg_enum(ctx: Context<'_>, table: &VirtualTable) -> Rows {
    let mut rows = Maker::new(table, "oid enumtypid enumsortorder enumlabel");
    for desc in types_of(ctx) {
        let of = desc.head.id.oid();
        for (at, EnumLabel { place, name }) in desc.labels().into_iter().flatten().enumerate() {
            let id = derived_oid("label", &[&of.to_be_bytes(), place]);
            rows.push([oid(id), oid(of), Datum::Float4((at + 1) as f32), text(&**name)]);
        }
    }
    rows.finish()
}
