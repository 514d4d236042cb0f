//! `meridian.conflicts` and `meridian.available_tables`, for the session's database.

use meridian_available::{Dot, Origin};
use meridian_catalog::{CatalogSnapshot, MergeRule, Quorums, TableDesc, TableId, quote_ident};
use meridian_datum::{DataType, Datum, Result, parse_text};
use meridian_keys::{DescriptorId, SystemKey};
use meridian_kv_api::{Locking, ReadBound, ReadOnlyOptions, ScanRequest};
use meridian_types::Timestamp;

use super::conflicts::Conflict;
use crate::context::Statement;
use crate::ops::{BATCH_ROWS, timestamptz};
use crate::session_view::Rows;

/// The conflicts of the role's own tables. The database's owner sees those of dropped tables.
pub(crate) async fn conflict_rows(stmt: &Statement) -> Result<Rows> {
    let Some(database) = stmt.catalog.database(stmt.session.database()) else { return Ok(Vec::new()) };
    let (who, mut memory, mut rows) = (stmt.authority(), stmt.memory.reservation(), Vec::new());
    // A read in a strict transaction would conflict with the committer. An available one reads its base.
    let own = !stmt.deferred.is_tentative();
    let own = own.then(|| {
        stmt.kv.begin_read_only(ReadOnlyOptions { bound: ReadBound::Strong, single_operation: false })
    });
    let txn = own.as_deref().unwrap_or(&*stmt.txn);
    let mut rest = Some(SystemKey::conflicts_in(DescriptorId::new(database.id.0.into())));
    while let Some(span) = rest {
        stmt.checkpoint().await?;
        let request = ScanRequest { span, reverse: false, limit: BATCH_ROWS.get(), locking: Locking::PLAIN };
        let page = stmt.wait(txn.scan(request)).await?;
        for (key, value) in page.rows {
            let Ok(SystemKey::Conflict { origin, number, .. }) = SystemKey::decode(key.as_bytes()) else {
                continue;
            };
            let conflict = Conflict::from_bytes(&value)?;
            if who
                .is(stmt.catalog.table(TableId(conflict.table)).map_or(&database.owner, |table| &table.owner))
            {
                memory.grow(2 * value.len() + 16 * size_of::<Datum>())?;
                rows.push(conflict_row(stmt, Dot { origin: Origin(origin), number }, &conflict)?);
            }
        }
        rest = page.resume;
    }
    Ok(rows)
}

fn text(text: &str) -> Datum {
    if text.is_empty() { Datum::Null } else { Datum::from(text) }
}

fn conflict_row(stmt: &Statement, dot: Dot, c: &Conflict) -> Result<Vec<Datum>> {
    let json = |text: &str| {
        if text.is_empty() { Ok(Datum::Null) } else { parse_text(&stmt.eval, text, &DataType::Jsonb) }
    };
    Ok(vec![
        timestamptz(Timestamp::from_nanos(c.decided)),
        timestamptz(Timestamp::from_nanos(c.written)),
        text(&dot.to_string()),
        text(&c.role),
        text(&c.kind),
        text(&c.table_name),
        json(&c.key)?,
        text(&c.column),
        json(&c.lost)?,
        json(&c.kept)?,
        text(&c.state),
        text(&c.reason),
    ])
}

pub(crate) fn table_rows(stmt: &Statement) -> Rows {
    let catalog = &*stmt.catalog;
    let Some(database) = catalog.database(stmt.session.database()) else { return Vec::new() };
    let copies = database.copies().map_or(Datum::Null, |copies| text(&copies.to_string()));
    let rows = catalog.available_tables(database.id).map(|table| {
        let Quorums { write, read, .. } = table.quorums();
        let (schema, definition) = (text(catalog.schema_name(table)), text(&definition(catalog, table)));
        vec![
            schema,
            text(&table.name),
            copies.clone(),
            text(&write.to_string()),
            Datum::Int(read.into()),
            definition,
        ]
    });
    rows.collect()
}

/// The statement that makes the table available again after it was loaded from a dump.
fn definition(catalog: &CatalogSnapshot, table: &TableDesc) -> String {
    let qualified = |schema: &str, name: &str| format!("{}.{}", quote_ident(schema), quote_ident(name));
    let rules = table.columns.iter().filter_map(|column| {
        let rule = table.merge_rule(column.id)?;
        let clause = format!("{} MERGE {}", quote_ident(&column.name), rule.word());
        let MergeRule::Using(function) = rule else { return Some(clause) };
        let head = catalog.object(function)?.head();
        Some(format!("{clause} {}", qualified(&catalog.schema_by_id(head.schema)?.name, &head.name)))
    });
    let rules = rules.collect::<Vec<_>>().join(", ");
    let rules = if rules.is_empty() { rules } else { format!(" ({rules})") };
    let (name, Quorums { write, read, rejects_duplicates }) =
        (qualified(catalog.schema_name(table), &table.name), table.quorums());
    let duplicates = if rejects_duplicates { ", on_duplicate = reject" } else { "" };
    let options = format!("write_quorum = {write}, read_quorum = {read}{duplicates}");
    format!("ALTER TABLE {name} SET LOCALITY AVAILABLE{rules} WITH ({options})")
}
