//! Tables, columns and indexes: `pg_class`, `pg_attribute`, `pg_attrdef`, `pg_index` and the views over them.

use meridian_catalog::objects::is_listed;
use meridian_catalog::{
    AccessMethod, CatalogSnapshot, ColumnDesc, ColumnId, Direction, Hint, Identity, IndexColumn, IndexDesc,
    IndexState, Part, Reference, TableDesc, TableId, TableRef, VirtualTable, default_oid, toast_table,
};
use meridian_datum::{DataType, Datum, EvalContext, to_text};

use super::maker::{Maker, flag, int, letter, oid, text, texts, vector};
use super::types::{collation_of, opclass_of, token_type};
use super::user_types::composites;
use super::{Context, ROOT_OID, Rows, system_tables};
use crate::functions::{index_def, shown_text};

/// The access method of tables.
pub(super) const HEAP: u32 = 2;

/// PostgreSQL's schema of TOAST tables.
const PG_TOAST: u32 = 99;

/// What a query of a sequence yields.
pub const SEQUENCE_COLUMNS: [(&str, DataType); 3] =
    [("last_value", DataType::Int8), ("log_cnt", DataType::Int8), ("is_called", DataType::Bool)];

/// Indexes that listings show.
pub(crate) fn listed(table: &TableDesc) -> impl Iterator<Item = &IndexDesc> {
    table.all_indexes().filter(move |i| is_listed(table, i))
}

/// Columns that listings show.
pub(crate) fn columns(table: &TableDesc) -> impl Iterator<Item = &ColumnDesc> {
    table.columns.iter().filter(|c| !c.hidden)
}

/// Like [`columns`], with the hidden region where the session asks for it.
pub(super) fn attributes<'t>(ctx: Context<'_>, table: &'t TableDesc) -> Vec<&'t ColumnDesc> {
    let is_shown =
        |c: &&ColumnDesc| !c.hidden || c.is_hidden_region() && crate::shows_regions(ctx.scope.session);
    table.columns.iter().filter(is_shown).collect()
}

/// The default that listings show: an identity column's is not an expression of the user's.
pub(crate) fn shown_default(column: &ColumnDesc) -> Option<&str> {
    column.default.as_deref().filter(|_| column.identity.is_none())
}

/// Permanent, unlogged or temporary. Indexes are like their table.
fn persistence(table: &TableDesc) -> Datum {
    let is_unlogged = table.notes.hints.contains_key(&(Part::Whole, Hint::Unlogged));
    text(match table.id.is_temporary() {
        true => "t",
        false if is_unlogged => "u",
        false => "p",
    })
}

/// `reloptions`. Those that begin with `toast.` belong to the row of the TOAST table.
fn options(parameters: &[(String, String)]) -> Datum {
    // A dump with the marks of a running change could not be restored.
    let is_hidden =
        |name: &str| name.starts_with("toast.") || name.starts_with(meridian_catalog::OWN_PARAMETERS);
    let own = parameters.iter().filter(|(name, _)| !is_hidden(name));
    let own: Vec<String> = own.map(|(name, value)| format!("{name}={value}")).collect();
    if own.is_empty() { Datum::Null } else { texts(own) }
}

/// Whether a table refers to others, or is referred to. PostgreSQL has triggers then, and `psql` asks for keys only where there
/// are some.
fn has_foreign_keys(scope: crate::functions::Scope<'_>, table: &TableDesc) -> bool {
    let snapshot = scope.snapshot;
    let is_key = |r: &Reference| {
        let is_interleaved = |child: &TableRef| child.interleave.is_some_and(|i| i.parent == table.id);
        snapshot.table(TableId(r.from.0.0)).is_some_and(|child| {
            is_interleaved(child) || child.enforced_keys().any(|key| r.from.1 == Part::Constraint(key.oid))
        })
    };
    // A key that is NOT ENFORCED has no triggers, but under 15 `pg_dump` would then leave it out.
    let needs_flag = !scope.session.postgres_version().is_18() && !table.foreign_keys.is_empty();
    needs_flag
        || table.enforced_keys().next().is_some()
        || table.interleave.is_some()
        || snapshot.users(table.id.into()).iter().any(is_key)
}

pub(super) fn pg_class(ctx: Context<'_>, table: &VirtualTable) -> Rows {
    let mut rows = Maker::new(
        table,
        "oid relname relnamespace relowner relam relfilenode reltuples relhasindex relpersistence relkind relnatts \
         relchecks relhastriggers relispopulated relreplident reloptions",
    );
    for (t, schema) in ctx.tables() {
        let estimate = ctx.scope.snapshot.statistics(t.id).map_or(-1.0, |s| s.rows as f32);
        let owner = ctx.scope.snapshot.roles().id_of(&t.owner).0;
        rows.push([
            oid(t.id.oid()),
            text(&*t.name),
            oid(schema.id.oid()),
            oid(owner),
            oid(HEAP),
            oid(t.storage.oid()),
            Datum::Float4(estimate),
            flag(listed(t).next().is_some()),
            persistence(t),
            text(if t.materialized.is_some() { "m" } else { "r" }),
            // Numbers of dropped columns count, as in PostgreSQL: attnum goes up to relnatts.
            int(last_attnum(ctx, t)),
            int(super::constraints::checks(t).count()),
            flag(has_foreign_keys(ctx.scope, t) || !ctx.scope.snapshot.triggers(t).is_empty()),
            flag(t.materialized.as_ref().is_none_or(|m| m.is_populated)),
            text("d"),
            options(&t.storage_parameters),
        ]);
        if t.materialized.is_some() {
            rows.fill(table, "relhasrules", [flag(true)]);
        }
        // No value lies in a TOAST table, but dumps take the parameters from its row.
        if let Some((id, name)) = toast_table(t) {
            let own = t
                .storage_parameters
                .iter()
                .filter_map(|(name, value)| Some((name.strip_prefix("toast.")?.to_owned(), value.clone())));
            rows.fill(table, "reltoastrelid", [oid(id)]);
            rows.push([
                oid(id),
                text(name.as_str()),
                oid(PG_TOAST),
                oid(owner),
                oid(HEAP),
                oid(id),
                Datum::Float4(-1.0),
                flag(false),
                persistence(t),
                text("t"),
                int(0),
                int(0),
                flag(false),
                flag(true),
                text("n"),
                options(&own.collect::<Vec<_>>()),
            ]);
        }
        for i in listed(t) {
            rows.push([
                oid(i.oid),
                text(&*i.name),
                oid(schema.id.oid()),
                oid(owner),
                oid(i.method.oid()),
                oid(i.oid),
                Datum::Float4(estimate.max(0.0)),
                flag(false),
                persistence(t),
                text("i"),
                int(i.columns.len() + i.storing.len()),
                int(0),
                flag(false),
                flag(true),
                text("n"),
                options(&t.parameters_of(i.id, None)),
            ]);
        }
    }
    for (s, schema) in ctx.sequences() {
        rows.push([
            oid(s.head.id.oid()),
            text(&*s.head.name),
            oid(schema.id.oid()),
            ctx.role(&s.head.owner),
            oid(0),
            oid(s.counter_id().oid()),
            Datum::Float4(1.0),
            flag(false),
            text(match s.head.id.is_temporary() {
                true => "t",
                false if ctx.scope.snapshot.is_unlogged(s) => "u",
                false => "p",
            }),
            text("S"),
            int(SEQUENCE_COLUMNS.len()),
            int(0),
            flag(false),
            flag(true),
            text("n"),
            Datum::Null,
        ]);
    }
    for v in ctx.virtual_tables() {
        rows.push([
            oid(v.oid),
            text(v.name),
            oid(ctx.virtual_schema(v)),
            oid(ROOT_OID),
            oid(if v.is_view { 0 } else { HEAP }),
            oid(0),
            Datum::Float4(-1.0),
            flag(false),
            text("p"),
            text(if v.is_view { "v" } else { "r" }),
            int(v.shape(ctx.scope.session.postgres_version()).len()),
            int(0),
            flag(false),
            flag(true),
            text("n"),
            Datum::Null,
        ]);
        let list = texts(system_tables::access_list(ctx, v).texts(ctx.scope.snapshot.roles()));
        let row_type = oid(v.row_type_oids().map_or(0, |[row, _]| row));
        rows.fill(table, "relisshared relacl reltype", [flag(system_tables::is_shared(v)), list, row_type]);
    }
    let mut rows = rows.finish();
    rows.extend(super::views::classes(ctx, table));
    rows
}

/// A row of `pg_attribute` but for its relation.
pub(super) struct Attribute<'a> {
    pub(super) name: &'a str,
    pub(super) ty: &'a DataType,
    pub(super) number: i64,
    pub(super) not_null: bool,
    pub(super) has_default: bool,
    pub(super) missing: Option<&'a Datum>,
    pub(super) identity: Option<Identity>,
    pub(super) generated: bool,
}

impl<'a> Attribute<'a> {
    /// A column without a constraint or a default.
    pub(super) fn plain(name: &'a str, ty: &'a DataType, number: i64) -> Self {
        let (not_null, has_default, generated) = (false, false, false);
        Attribute { name, ty, number, not_null, has_default, missing: None, identity: None, generated }
    }
}

/// `attbyval`, `attalign` and `attstorage`
fn storage_of(ty: &DataType) -> (bool, char, char) {
    let ty = ty.base();
    let info = ty.info();
    match ty {
        DataType::Array(_) => (false, if info.align == 'd' { 'd' } else { 'i' }, 'x'),
        _ => (info.by_value, info.align, info.storage),
    }
}

pub(super) fn push_attribute(rows: &mut Maker, relation: u32, a: &Attribute<'_>) {
    push_column(rows, relation, a, false);
}

fn push_column(rows: &mut Maker, relation: u32, a: &Attribute<'_>, is_virtual: bool) {
    let is_array = matches!(a.ty, DataType::Array(_));
    let (by_value, align, storage) = storage_of(a.ty);
    rows.push([
        oid(relation),
        text(a.name),
        oid(a.ty.oid()),
        int(-1),
        int(a.ty.len()),
        int(a.number),
        int(i64::from(is_array)),
        int(-1),
        int(a.ty.type_modifier()),
        flag(by_value),
        letter(align),
        letter(storage),
        flag(a.not_null),
        flag(a.has_default),
        flag(a.missing.is_some()),
        a.missing.map_or(Datum::Null, |value| missing_value(value, a.ty)),
        letter(match a.identity {
            None => '\0',
            Some(Identity::Always) => 'a',
            Some(Identity::ByDefault) => 'd',
        }),
        letter(match (a.generated, is_virtual) {
            (false, _) => '\0',
            (true, false) => 's',
            (true, true) => 'v',
        }),
        flag(true),
        oid(collation_of(a.ty)),
    ]);
}

/// The identity of a column. Since PostgreSQL 17, a partition has that of the table above.
pub(crate) fn identity_of(
    ctx: Context<'_>,
    table: &meridian_catalog::TableDesc,
    column: &ColumnDesc,
) -> Option<Identity> {
    if table.partition.is_none() || !ctx.scope.session.postgres_version().is_18() {
        return column.identity;
    }
    let mut above = ctx.scope.snapshot.partition_ancestors(table).into_iter().rev();
    above.find_map(|above| above.visible_column(&column.name)?.identity).or(column.identity)
}

/// An array of the one value, in text.
fn missing_value(value: &Datum, ty: &DataType) -> Datum {
    texts([to_text(&EvalContext::default(), value, ty)])
}

pub(super) const ATTRIBUTE: &str = "attrelid attname atttypid attstattarget attlen attnum attndims attcacheoff atttypmod \
    attbyval attalign attstorage attnotnull atthasdef atthasmissing attmissingval attidentity attgenerated attislocal attcollation";

pub(super) fn pg_attribute(ctx: Context<'_>, table: &VirtualTable) -> Rows {
    let mut rows = Maker::new(table, ATTRIBUTE);
    for (t, _) in ctx.tables() {
        for c in attributes(ctx, t) {
            // The hidden region is shown as a plain column, so that PostgreSQL can restore a dump with it.
            let attribute = Attribute {
                name: &c.name,
                ty: &c.ty,
                number: i64::from(t.attnum(c.id)),
                not_null: c.has_not_null() && !c.hidden,
                has_default: shown_default(c).is_some() && !c.hidden,
                missing: c.missing.as_ref(),
                identity: identity_of(ctx, t, c),
                generated: c.generated,
            };
            push_column(&mut rows, t.id.oid(), &attribute, c.is_virtual);
        }
        for i in listed(t) {
            let ids = i.columns.iter().map(|c| c.column).chain(i.storing.iter().copied());
            let tokens: Vec<DataType> =
                i.token_classes(t).into_iter().map(|(o, class)| token_type(class, t.part_type(o))).collect();
            let targets =
                meridian_catalog::hint_pairs(t.notes.hints.get(&(Part::Index(i.id), Hint::Statistics)));
            for (at, id) in ids.enumerate() {
                let number = at as i64 + 1;
                let (name, ty) = match i.expressions.iter().find(|e| e.id == id) {
                    Some(e) => (e.name.as_str(), &e.ty),
                    None => {
                        let c = &t.columns[t.ordinal(id)];
                        (c.name.as_str(), &c.ty)
                    }
                };
                // A hash index lists the hash of its key.
                let ty = if i.method == AccessMethod::Hash {
                    &DataType::Int4
                } else {
                    tokens.get(at).unwrap_or(ty)
                };
                push_attribute(&mut rows, i.oid, &Attribute::plain(name, ty, number));
                let collation = i.columns.get(at).map_or(0, |c| index_collation(ctx.scope.snapshot, t, c));
                rows.fill(table, "attcollation", [oid(collation)]);
                let target = targets.iter().find(|(of, _)| *of == number.to_string());
                if let Some(target) = target.and_then(|(_, target)| target.parse::<i64>().ok()) {
                    rows.fill(table, "attstattarget attstattarget_18", [int(target), int(target)]);
                }
                if let Some(storage) =
                    t.notes.hints.get(&(Part::Column(id), Hint::Storage)).filter(|_| ty.len() < 0)
                {
                    rows.fill(table, "attstorage", [text(&**storage)]);
                }
            }
        }
    }
    for (_, composite) in composites(ctx) {
        for (f, number) in composite.fields.iter().zip(1..) {
            let (not_null, has_default, missing, identity) = (false, false, None, None);
            let (name, ty) = (f.name.as_str(), &f.ty);
            let generated = false;
            let attribute =
                Attribute { name, ty, number, not_null, has_default, missing, identity, generated };
            push_attribute(&mut rows, composite.relation, &attribute);
        }
    }
    super::views::attributes(ctx, &mut rows);
    for (s, _) in ctx.sequences() {
        for ((name, ty), number) in SEQUENCE_COLUMNS.iter().zip(1..) {
            let attribute = Attribute {
                name,
                ty,
                number,
                not_null: true,
                has_default: false,
                missing: None,
                identity: None,
                generated: false,
            };
            push_attribute(&mut rows, s.head.id.oid(), &attribute);
        }
    }
    let mut rows = rows.finish();
    rows.extend(dropped_columns(ctx, table));
    rows.extend(virtual_attributes(ctx, table));
    rows
}

fn last_attnum(ctx: Context<'_>, table: &TableDesc) -> u32 {
    let ids =
        attributes(ctx, table).into_iter().map(|c| c.id).chain(table.notes.dropped_columns.keys().copied());
    ids.map(|id| table.attnum(id)).max().unwrap_or(0)
}

/// The columns that tables had: numbers go on behind them, and dumps count on having a row for each.
fn dropped_columns(ctx: Context<'_>, table: &VirtualTable) -> Rows {
    let names = "attrelid attname attnum attlen attcacheoff atttypmod attbyval attalign attstorage attisdropped attislocal";
    let mut rows = Maker::new(table, names);
    for (t, _) in ctx.tables() {
        let mut numbers: Vec<u32> = attributes(ctx, t).iter().map(|c| t.attnum(c.id)).collect();
        numbers.sort_unstable();
        for number in (1..=last_attnum(ctx, t)).filter(|n| numbers.binary_search(n).is_err()) {
            let known = t.notes.dropped_columns.get(&t.numbered(number));
            // Earlier releases kept no type.
            let ty = known.and_then(|ty| DataType::from_oid(*ty, -1)).unwrap_or(DataType::Text);
            let (by_value, align, storage) = storage_of(&ty);
            rows.push([
                oid(t.id.oid()),
                text(format!("........pg.dropped.{number}........")),
                int(number),
                int(ty.len()),
                int(-1),
                int(-1),
                flag(by_value),
                text(align.to_string()),
                text(storage.to_string()),
                flag(true),
                flag(true),
            ]);
        }
    }
    rows.finish()
}

fn virtual_attributes(ctx: Context<'_>, table: &VirtualTable) -> Rows {
    let mut rows = Maker::new(table, ATTRIBUTE);
    for v in ctx.virtual_tables() {
        for (at, c) in v.shape(ctx.scope.session.postgres_version()).iter().enumerate() {
            let number = at as i64 + 1;
            let not_null = system_tables::is_not_null(v, c);
            let attribute = Attribute { not_null, ..Attribute::plain(c.name, &c.ty, number) };
            push_attribute(&mut rows, v.oid, &attribute);
            super::system_types::list_type(ctx, &mut rows, table, (v, c.name));
        }
    }
    rows.finish()
}

pub(super) fn pg_attrdef(ctx: Context<'_>, table: &VirtualTable) -> Rows {
    let mut rows = Maker::new(table, "oid adrelid adnum adbin");
    for (t, _) in ctx.tables() {
        for c in columns(t) {
            if let Some(default) = shown_default(c) {
                rows.push([
                    oid(default_oid(t.id.into(), c.id)),
                    oid(t.id.oid()),
                    int(t.attnum(c.id)),
                    text(default),
                ]);
            }
        }
    }
    for (v, _) in super::views::views(ctx) {
        for (c, number) in v.columns.iter().zip(1..) {
            if let Some(default) = c.default.as_deref() {
                let id = default_oid(v.head.id, ColumnId(number));
                rows.push([oid(id), oid(v.head.id.0), int(number), text(default)]);
            }
        }
    }
    rows.finish()
}

/// `indoption`: bit 0 descending, bit 1 NULLs first.
fn index_option(column: &IndexColumn) -> i64 {
    i64::from(column.direction == Direction::Descending) + 2 * i64::from(column.nulls_first())
}

/// The collation of a part of an index's key; 0 if it has none.
pub(super) fn index_collation(snapshot: &CatalogSnapshot, table: &TableDesc, part: &IndexColumn) -> u32 {
    let of_column =
        || snapshot.column_collation(&table.notes, part.column, table.part_type(table.ordinal(part.column)));
    part.collation.map_or_else(of_column, |own| own.oid)
}

fn index_row(ctx: Context<'_>, rows: &mut Maker, t: &TableRef, i: &IndexDesc) {
    let ty = |c: ColumnId| t.part_type(t.ordinal(c));
    // An expression has no number.
    let number =
        |c: ColumnId| if i.expressions.iter().any(|e| e.id == c) { 0 } else { i64::from(t.attnum(c)) };
    let has = |hint| flag(t.notes.hints.contains_key(&(Part::Index(i.id), hint)));
    let expressions: Vec<&str> = i.expressions.iter().map(|e| e.text.as_str()).collect();
    let key = || i.columns.iter().map(|c| c.column);
    let collation = |c: &IndexColumn| index_collation(ctx.scope.snapshot, t, c);
    rows.push([
        oid(i.oid),
        oid(t.id.oid()),
        int(i.columns.len() + i.storing.len()),
        int(i.columns.len()),
        flag(i.is_shown_unique()),
        flag(t.is_primary_key(i)),
        flag(i.timing() == meridian_catalog::Timing::Immediate),
        flag(i.state == IndexState::Public),
        flag(i.state != IndexState::DeleteOnly),
        flag(true),
        vector(DataType::Int2, key().chain(i.storing.iter().copied()).map(number)),
        vector(DataType::Oid, i.columns.iter().map(collation).map(i64::from)),
        vector(
            DataType::Oid,
            i.columns
                .iter()
                .map(|c| i64::from(c.class.unwrap_or_else(|| opclass_of(i.method, ty(c.column))))),
        ),
        vector(DataType::Int2, i.columns.iter().map(index_option)),
        if expressions.is_empty() { Datum::Null } else { text(expressions.join(", ")) },
        i.predicate.as_deref().map_or(Datum::Null, text),
        has(Hint::Clustered),
        has(Hint::Identity),
        flag(i.is_temporal() || i.excluded.is_some() && !i.is_shown_unique()),
        flag(i.nulls_equal),
    ]);
}

pub(super) fn pg_index(ctx: Context<'_>, table: &VirtualTable) -> Rows {
    let mut rows = Maker::new(
        table,
        "indexrelid indrelid indnatts indnkeyatts indisunique indisprimary indimmediate indisvalid indisready \
         indislive indkey indcollation indclass indoption indexprs \
         indpred indisclustered indisreplident indisexclusion \
         indnullsnotdistinct",
    );
    for (t, _) in ctx.tables() {
        for i in listed(t) {
            index_row(ctx, &mut rows, t, i);
        }
    }
    rows.finish()
}

pub(super) fn pg_tables(ctx: Context<'_>, table: &VirtualTable) -> Rows {
    let mut rows =
        Maker::new(table, "schemaname tablename tableowner hasindexes hasrules hastriggers rowsecurity");
    let no = || flag(false);
    for (t, schema) in ctx.tables().filter(|(t, _)| t.materialized.is_none()) {
        let has_index = flag(listed(t).next().is_some());
        let secured = flag(t.notes.security.enabled);
        let triggers = flag(has_foreign_keys(ctx.scope, t) || !ctx.scope.snapshot.triggers(t).is_empty());
        rows.push([text(&*schema.name), text(&*t.name), text(&*t.owner), has_index, no(), triggers, secured]);
    }
    for v in ctx.virtual_tables().filter(|v| !v.is_view) {
        rows.push([text(v.schema), text(v.name), text("root"), no(), no(), no(), no()]);
    }
    rows.finish()
}

pub(super) fn pg_indexes(ctx: Context<'_>, table: &VirtualTable) -> Rows {
    let mut rows = Maker::new(table, "schemaname tablename indexname indexdef");
    for (t, schema) in ctx.tables() {
        for i in listed(t) {
            let def = index_def(t, i, Some(&schema.name), None, ctx.scope);
            let def = shown_text(&def, ctx.scope.snapshot, ctx.scope.session);
            rows.push([text(&*schema.name), text(&*t.name), text(&*i.name), text(&*def)]);
        }
    }
    rows.finish()
}

/// The tables in the statistics views. The executor fills in the counts.
pub(super) fn pg_stat_tables(ctx: Context<'_>, table: &VirtualTable, user: bool, system: bool) -> Rows {
    let mut rows = Maker::new(table, "relid schemaname relname");
    for (t, schema) in ctx.tables().filter(|_| user) {
        rows.push([oid(t.id.oid()), text(&*schema.name), text(&*t.name)]);
    }
    for v in ctx.virtual_tables().filter(|v| system && !v.is_view) {
        rows.push([oid(v.oid), text(v.schema), text(v.name)]);
    }
    rows.finish()
}

/// `pg_statio_*_sequences`.
pub(super) fn pg_statio_sequences(ctx: Context<'_>, table: &VirtualTable) -> Rows {
    let mut rows = Maker::new(table, "relid schemaname relname");
    for (s, schema) in ctx.sequences() {
        rows.push([oid(s.head.id.oid()), text(&*schema.name), text(&*s.head.name)]);
    }
    rows.finish()
}

/// `pg_stat_*_indexes` and `pg_statio_*_indexes`.
pub(super) fn pg_stat_indexes(ctx: Context<'_>, table: &VirtualTable) -> Rows {
    let mut rows = Maker::new(table, "relid indexrelid schemaname relname indexrelname");
    for (t, schema) in ctx.tables() {
        for i in listed(t) {
            rows.push([oid(t.id.oid()), oid(i.oid), text(&*schema.name), text(&*t.name), text(&*i.name)]);
        }
    }
    rows.finish()
}
