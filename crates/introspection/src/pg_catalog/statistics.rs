//! What ANALYZE has found out, or a dump has stated: `pg_stats`, `pg_statistic`, and those of CREATE STATISTICS.

use meridian_catalog::{
    ColumnDesc, ColumnId, ColumnStatistics, Object, Part, Privileges, StatisticsDesc, TableDesc,
    TableStatistics, VirtualTable,
};
use meridian_datum::{ArrayValue, DataType, Datum, Dimension, EvalContext, to_text};

use super::constraints::operator_of;
use super::maker::{Maker, flag, int, letter, oid, position, text, texts, vector};
use super::relations::{columns, listed};
use super::{Context, Rows};
use crate::functions::Scope;

/// `pg_statistic_ext` in `pg_class`.
pub(super) const EXTENDED: u32 = 3381;

/// An array, or NULL for no elements.
fn list(ty: DataType, elements: impl IntoIterator<Item = Datum>) -> Datum {
    let elements: Vec<Datum> = elements.into_iter().collect();
    if elements.is_empty() { Datum::Null } else { Datum::Array(ArrayValue::new(ty, elements).into()) }
}

fn real(number: f64) -> Datum {
    Datum::Float4(number as f32)
}

fn shown(value: &Datum, ty: &DataType) -> Datum {
    if value.is_null() { Datum::Null } else { text(to_text(&EvalContext::default(), value, ty)) }
}

/// The common values of a column, their frequencies, and the bounds of its histogram.
fn lists(column: &ColumnDesc, found: &ColumnStatistics) -> [Datum; 3] {
    [
        list(DataType::Text, found.common.iter().map(|(value, _)| shown(value, &column.ty))),
        list(DataType::Float4, found.common.iter().map(|(_, frequency)| real(*frequency))),
        list(DataType::Text, found.bounds.iter().map(|value| shown(value, &column.ty))),
    ]
}

pub(super) fn pg_stats(ctx: Context<'_>, table: &VirtualTable) -> Rows {
    let names = "schemaname tablename attname inherited null_frac avg_width n_distinct correlation";
    let (snapshot, who, mut rows) = (ctx.scope.snapshot, ctx.scope.authority(), Maker::new(table, names));
    for (t, schema) in ctx.tables() {
        // Common values would tell of rows that policies hide.
        let Some(known) = snapshot.stored_statistics(t.id).filter(|_| !who.is_policed_in(t)) else {
            continue;
        };
        let reads = |part| who.may(snapshot, t.id.into(), part).has(Privileges::SELECT);
        let reads_all = reads(Part::Whole);
        for column in columns(t).filter(|column| reads_all || reads(Part::Column(column.id))) {
            let Some(found) = known.column(column).filter(|_| !column.is_virtual) else { continue };
            rows.push([
                text(&*schema.name),
                text(&*t.name),
                text(&*column.name),
                flag(t.partitioning.is_some()),
                real(found.null_fraction),
                int(found.width as i64),
                real(found.distinct),
                found.correlation.map_or(Datum::Null, real),
            ]);
            rows.fill(table, "most_common_vals most_common_freqs histogram_bounds", lists(column, found));
            for (name, values) in known.shown(column.id) {
                let numbers: Vec<Datum> =
                    values.iter().filter_map(|n| n.parse::<f32>().ok()).map(Datum::Float4).collect();
                let value = match name.as_str() {
                    "range_empty_frac" => numbers.first().cloned().unwrap_or_default(),
                    "most_common_elem_freqs" | "elem_count_histogram" => list(DataType::Float4, numbers),
                    _ => texts(values),
                };
                rows.fill(table, &name, [value]);
            }
        }
    }
    rows.finish()
}

/// It has the three kinds of statistics that plans go by.
pub(super) fn pg_statistic(ctx: Context<'_>, table: &VirtualTable) -> Rows {
    let snapshot = ctx.scope.snapshot;
    let mut rows = Maker::new(table, "starelid staattnum stainherit stanullfrac stawidth stadistinct");
    for (t, _) in ctx.tables() {
        let Some(known) = snapshot.stored_statistics(t.id) else { continue };
        for column in columns(t) {
            let Some(found) = known.column(column).filter(|_| !column.is_virtual) else { continue };
            rows.push([
                oid(t.id.0),
                int(t.attnum(column.id)),
                flag(t.partitioning.is_some()),
                real(found.null_fraction),
                int(found.width as i64),
                real(found.distinct),
            ]);
            let [common, frequencies, bounds] = lists(column, found);
            let correlation = list(DataType::Float4, found.correlation.map(real));
            let kinds = [
                (1, "=", frequencies, common),
                (2, "<", Datum::Null, bounds),
                (3, "<", correlation, Datum::Null),
            ];
            let kinds =
                kinds.into_iter().filter(|(_, _, numbers, values)| !numbers.is_null() || !values.is_null());
            let collation = snapshot.column_collation(&t.notes, column.id, &column.ty);
            for ((kind, operator, numbers, values), n) in kinds.zip(1..) {
                let operator = Datum::Int(operator_of(operator, &column.ty, &column.ty));
                let slot = format!("stakind{n} staop{n} stacoll{n} stanumbers{n} stavalues{n}");
                rows.fill(table, &slot, [Datum::Int(kind), operator, oid(collation), numbers, values]);
            }
        }
    }
    rows.finish()
}

/// Puts the numbers that a dump has stated into rows of `pg_class`.
pub(super) fn with_sizes(ctx: Context<'_>, table: &VirtualTable, mut rows: Rows) -> Rows {
    let mut stated = std::collections::HashMap::new();
    for (t, _) in ctx.tables() {
        let Some(known) = ctx.scope.snapshot.stored_statistics(t.id) else { continue };
        let oids = listed(t).map(|index| index.oid).chain([t.id.0]);
        stated.extend(oids.filter_map(|id| Some((i64::from(id), known.stated_size(id)?))));
    }
    let [tuples, pages, visible, frozen] =
        ["reltuples", "relpages", "relallvisible", "relallfrozen"].map(|name| position(table, name));
    for row in &mut rows {
        let Some(size) = row[0].expect_int().and_then(|id| stated.get(&id)) else { continue };
        if let Some(count) = size.rows {
            row[tuples] = Datum::Float4(count);
        }
        for (at, count) in [(pages, size.pages), (visible, size.visible_pages), (frozen, size.frozen_pages)] {
            row[at] = int(count.unwrap_or(0));
        }
    }
    rows
}

fn objects(ctx: Context<'_>) -> impl Iterator<Item = &StatisticsDesc> {
    ctx.objects().filter_map(|object| match object {
        Object::Statistics(asked) => Some(&**asked),
        _ => None,
    })
}

fn kinds(asked: &StatisticsDesc) -> Datum {
    let of_expressions = (!asked.expressions.is_empty()).then_some('e');
    list(DataType::InternalChar, asked.kinds.chars().chain(of_expressions).map(letter))
}

/// The expressions of a statistics object.
pub(crate) fn expressions(asked: &StatisticsDesc, scope: Scope<'_>) -> Vec<String> {
    asked.expressions.iter().map(|sql| crate::functions::shown(sql, &[], scope, false)).collect()
}

pub(super) fn pg_statistic_ext(ctx: Context<'_>, table: &VirtualTable) -> Rows {
    let mut rows = Maker::new(
        table,
        "oid stxrelid stxname stxnamespace stxowner stxstattarget stxkeys stxkind stxexprs",
    );
    for s in objects(ctx) {
        rows.push([
            oid(s.head.id.0),
            oid(s.table.0),
            text(&*s.head.name),
            oid(s.head.schema.0),
            ctx.role(&s.head.owner),
            int(s.target.map_or(-1, i64::from)),
            vector(
                DataType::Int2,
                s.columns.iter().map(|c| i64::from(ctx.scope.snapshot.attnum(s.table.0, *c))),
            ),
            kinds(s),
            Some(expressions(s, ctx.scope).join(", ")).filter(|all| !all.is_empty()).into(),
        ]);
        rows.fill(table, "stxstattarget_18", [s.target.map_or(Datum::Null, int)]);
    }
    rows.finish()
}

/// The statistics objects without expressions that ANALYZE has seen, each with its table and what is known of that.
fn analyzed(ctx: Context<'_>) -> impl Iterator<Item = (&StatisticsDesc, &TableDesc, &TableStatistics)> {
    let snapshot = ctx.scope.snapshot;
    objects(ctx).filter_map(move |asked| {
        let (table, known) = (&**snapshot.table(asked.table)?, snapshot.statistics(asked.table)?);
        let is_seen = known.groups.iter().any(|group| group.columns == asked.columns)
            && asked.expressions.is_empty()
            && asked.target != Some(0);
        is_seen.then_some((asked, table, known))
    })
}

/// The distinct values of each set of columns, in the notation of `pg_ndistinct`.
fn distinct_text(asked: &StatisticsDesc, table: &TableDesc, known: &TableStatistics) -> Datum {
    let mut sets = asked.groups();
    sets.sort_by_key(|set| (set.len(), set.clone()));
    let entry = |set: &Vec<ColumnId>| {
        let group = known.groups.iter().find(|group| group.columns == *set)?;
        let numbers: Vec<String> = set.iter().map(|id| table.attnum(*id).to_string()).collect();
        Some(format!("\"{}\": {}", numbers.join(", "), group.distinct_of(known.rows).round()))
    };
    let entries: Vec<String> = sets.iter().filter_map(entry).collect();
    asked.kinds.contains('d').then(|| format!("{{{}}}", entries.join(", "))).into()
}

pub(super) fn pg_statistic_ext_data(ctx: Context<'_>, table: &VirtualTable) -> Rows {
    let mut rows = Maker::new(table, "stxoid stxdndistinct");
    analyzed(ctx)
        .for_each(|(asked, t, known)| rows.push([oid(asked.head.id.0), distinct_text(asked, t, known)]));
    rows.finish()
}

/// The four columns of `pg_stats_ext` about the most common combinations.
fn combinations(asked: &StatisticsDesc, table: &TableDesc, known: &TableStatistics) -> Option<[Datum; 4]> {
    let are_these = |parts: &Vec<(usize, &[(Datum, f64)])>| {
        parts.iter().map(|(ordinal, _)| table.columns[*ordinal].id).eq(asked.columns.iter().copied())
    };
    let parts = known.combinations(table).find(are_these).filter(|_| asked.kinds.contains('m'))?;
    let count = parts.iter().map(|(_, common)| common.len()).min()?;
    let (mut values, mut frequencies, mut apart) = (Vec::new(), Vec::new(), Vec::new());
    for at in 0..count {
        let mut product = 1.0;
        for (ordinal, common) in &parts {
            let (column, (value, frequency)) = (&table.columns[*ordinal], &common[at]);
            values.push(shown(value, &column.ty));
            let alone = known.column(column).and_then(|found| match value.is_null() {
                true => Some(found.null_fraction),
                false => found.common.iter().find(|(other, _)| other == value).map(|(_, alone)| *alone),
            });
            product *= alone.unwrap_or(*frequency);
        }
        frequencies.push(Datum::Float8(parts[0].1[at].1));
        apart.push(Datum::Float8(product));
    }
    let nulls = values.iter().map(|value| flag(value.is_null())).collect();
    let matrix = |ty: DataType, elements: Vec<Datum>| {
        let dimensions = [count, parts.len()].map(|length| Dimension { len: length as i32, lower: 1 });
        Datum::Array(ArrayValue::with_dimensions(ty, dimensions.to_vec(), elements).into())
    };
    Some([
        matrix(DataType::Text, values),
        matrix(DataType::Bool, nulls),
        list(DataType::Float8, frequencies),
        list(DataType::Float8, apart),
    ])
}

/// The columns that the views about statistics objects begin with.
const OBJECT_NAMES: &str = "schemaname tablename statistics_schemaname statistics_name statistics_owner";

fn object_names(ctx: Context<'_>, asked: &StatisticsDesc, table: &TableDesc) -> [Datum; 5] {
    let snapshot = ctx.scope.snapshot;
    [
        text(snapshot.schema_name(table)),
        text(&*table.name),
        snapshot.schema_by_id(asked.head.schema).map(|schema| schema.name.as_str()).into(),
        text(&*asked.head.name),
        text(&*asked.head.owner),
    ]
}

pub(super) fn pg_stats_ext(ctx: Context<'_>, table: &VirtualTable) -> Rows {
    let (who, mut rows) = (ctx.scope.authority(), Maker::new(table, OBJECT_NAMES));
    for (asked, t, known) in analyzed(ctx).filter(|(_, t, _)| who.is(&t.owner) && !who.is_policed_in(t)) {
        rows.push(object_names(ctx, asked, t));
        let names =
            list(DataType::Name, asked.columns.iter().map(|id| text(&*t.columns[t.ordinal(*id)].name)));
        let values = [names, kinds(asked), flag(false), distinct_text(asked, t, known)];
        rows.fill(table, "attnames kinds inherited n_distinct", values);
        if let Some(common) = combinations(asked, t, known) {
            rows.fill(
                table,
                "most_common_vals most_common_val_nulls most_common_freqs most_common_base_freqs",
                common,
            );
        }
    }
    rows.finish()
}

/// An expression has no statistics of its own, so only its names are filled in.
pub(super) fn pg_stats_ext_exprs(ctx: Context<'_>, table: &VirtualTable) -> Rows {
    let (snapshot, who) = (ctx.scope.snapshot, ctx.scope.authority());
    let mut rows = Maker::new(table, &format!("{OBJECT_NAMES} expr"));
    for asked in objects(ctx) {
        let Some(t) = snapshot.table(asked.table).filter(|t| who.is(&t.owner)) else { continue };
        for expression in expressions(asked, ctx.scope) {
            rows.push_all(object_names(ctx, asked, t).into_iter().chain([text(expression)]));
        }
    }
    rows.finish()
}
