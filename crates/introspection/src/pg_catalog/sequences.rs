//! `pg_sequence`, and what the views of sequences show of each.

use meridian_catalog::objects::identity_sequences;
use meridian_catalog::{Bond, CatalogSnapshot, DatabaseId, SequenceDesc, VirtualTable};
use meridian_datum::{DataType, Datum};

use super::maker::{Maker, flag, int, oid, text, yes_no};
use super::{Context, Rows};

/// Sequences, and what identity columns without one draw from, as far as it can be said in the same terms: any positive
/// number, each once.
pub(super) fn pg_sequence(ctx: Context<'_>, table: &VirtualTable) -> Rows {
    let mut rows =
        Maker::new(table, "seqrelid seqtypid seqstart seqincrement seqmax seqmin seqcache seqcycle");
    for (s, _) in ctx.sequences() {
        rows.push([
            oid(s.head.id.oid()),
            oid(s.ty.oid()),
            int(s.start),
            int(s.increment),
            int(s.max),
            int(s.min),
            int(s.cache),
            flag(s.cycle),
        ]);
    }
    for (t, _) in ctx.tables() {
        for s in identity_sequences(t) {
            let ty = oid(s.column.ty.oid());
            rows.push([oid(s.oid), ty, int(1), int(1), int(i64::MAX), int(1), int(1), flag(false)]);
        }
    }
    rows.finish()
}

/// `information_schema.sequences`, which leaves out those of identities.
pub(crate) fn standard_view(ctx: Context<'_>, table: &VirtualTable) -> Rows {
    let mut rows = Maker::new(
        table,
        "sequence_catalog sequence_schema sequence_name data_type numeric_precision numeric_precision_radix \
         numeric_scale start_value minimum_value maximum_value increment cycle_option",
    );
    let is_internal = |s: &SequenceDesc| matches!(s.owned_by, Some((.., Bond::Internal)));
    for (s, schema) in ctx.sequences().filter(|(s, _)| !is_internal(s)) {
        let bits = match s.ty {
            DataType::Int2 => 16,
            DataType::Int4 => 32,
            _ => 64,
        };
        rows.push([
            text(ctx.scope.session.database()),
            text(&*schema.name),
            text(&*s.head.name),
            text(s.ty.to_string()),
            int(bits),
            int(2),
            int(0),
            text(s.start.to_string()),
            text(s.min.to_string()),
            text(s.max.to_string()),
            text(s.increment.to_string()),
            yes_no(s.cycle),
        ]);
    }
    rows.finish()
}

/// The rows of `pg_sequences` but for their last column, the last value, with the sequences that they show.
pub fn sequence_rows(
    snapshot: &CatalogSnapshot,
    database: Option<DatabaseId>,
) -> Vec<(std::sync::Arc<SequenceDesc>, Vec<Datum>)> {
    let sequences = snapshot.objects().filter_map(|o| snapshot.sequence(o.id()));
    let shown = sequences.filter_map(|s| {
        let schema = snapshot.schema_by_id(s.head.schema)?;
        let row = vec![
            text(&*schema.name),
            text(&*s.head.name),
            text(&*s.head.owner),
            oid(s.ty.oid()),
            int(s.start),
            int(s.min),
            int(s.max),
            int(s.increment),
            flag(s.cycle),
            int(s.cache),
        ];
        (Some(schema.database) == database).then(|| (s.clone(), row))
    });
    shown.collect()
}
