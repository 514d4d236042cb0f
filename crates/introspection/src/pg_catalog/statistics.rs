//! `pg_stats`: what ANALYZE has found out about the columns that the role may read.

use std::sync::Arc;

use meridian_catalog::{Authority, Part, Privileges, VirtualTable};
use meridian_datum::{ArrayValue, DataType, Datum, EvalContext, to_text};

use super::maker::{Maker, flag, int, text, texts};
use super::{Context, Rows};

pub(super) fn pg_stats(ctx: Context<'_>, table: &VirtualTable) -> Rows {
    let columns = "schemaname tablename attname inherited null_frac avg_width n_distinct most_common_vals \
                   most_common_freqs histogram_bounds correlation";
    let mut rows = Maker::new(table, columns);
    let (snapshot, session) = (ctx.scope.snapshot, ctx.scope.session);
    let who = Authority::of(snapshot, &session.user(), session.database(), true);
    for (t, schema) in ctx.tables() {
        let Some(known) = snapshot.statistics(t.id) else { continue };
        // Common values would tell of rows that policies hide.
        if who.is_policed_in(t) {
            continue;
        }
        let reads_all = who.may(snapshot, t.id.into(), Part::Whole).has(Privileges::SELECT);
        for column in t.columns.iter().filter(|c| !c.hidden) {
            let reads =
                reads_all || who.may(snapshot, t.id.into(), Part::Column(column.id)).has(Privileges::SELECT);
            let Some(found) = known.column(column).filter(|_| reads) else { continue };
            let shown = |values: &mut dyn Iterator<Item = &Datum>| {
                let shown: Vec<String> =
                    values.map(|v| to_text(&EvalContext::default(), v, &column.ty)).collect();
                if shown.is_empty() { Datum::Null } else { texts(shown) }
            };
            let frequencies = found.common.iter().map(|(_, f)| Datum::Float4(*f as f32)).collect::<Vec<_>>();
            let frequencies = match frequencies.is_empty() {
                true => Datum::Null,
                false => Datum::Array(Arc::new(ArrayValue::new(DataType::Float4, frequencies))),
            };
            rows.push([
                text(&*schema.name),
                text(&*t.name),
                text(&*column.name),
                flag(false),
                Datum::Float4(found.null_fraction as f32),
                int(found.width as i64),
                Datum::Float4(found.distinct as f32),
                shown(&mut found.common.iter().map(|(value, _)| value)),
                frequencies,
                shown(&mut found.bounds.iter()),
                found.correlation.map_or(Datum::Null, |c| Datum::Float4(c as f32)),
            ]);
        }
    }
    rows.finish()
}

/// `pg_statistic_ext` in `pg_class`.
pub(super) const EXTENDED: u32 = 3381;

pub(super) fn pg_statistic_ext(ctx: Context<'_>, table: &VirtualTable) -> Rows {
    use super::maker::{int, oid, text, vector};
    let mut rows =
        Maker::new(table, "oid stxrelid stxname stxnamespace stxowner stxstattarget stxkeys stxkind");
    for object in ctx.objects() {
        let meridian_catalog::Object::Statistics(s) = object else { continue };
        let kinds = s.kinds.chars().map(|kind| text(kind.to_string())).collect();
        rows.push([
            oid(s.head.id.0),
            oid(s.table.0),
            text(&*s.head.name),
            oid(s.head.schema.0),
            ctx.role(&s.head.owner),
            int(-1),
            vector(
                meridian_datum::DataType::Int2,
                s.columns.iter().map(|c| i64::from(ctx.scope.snapshot.attnum(s.table.0, *c))),
            ),
            Datum::Array(
                meridian_datum::ArrayValue::new(meridian_datum::DataType::InternalChar, kinds).into(),
            ),
        ]);
    }
    rows.finish()
}
