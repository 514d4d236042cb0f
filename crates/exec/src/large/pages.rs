//! Large values in pages of stored rows, for work on whole tables.

use futures::future::BoxFuture;
use meridian_catalog::TableDesc;
use meridian_datum::large::{has_references, inline};
use meridian_datum::{Result, SqlError, SqlState};
use meridian_keys as keys;
use meridian_kv_api::{KvTxn, Locking, ScanPage, ScanRequest};
use meridian_types::{Key, KeyValues, Span};

use super::pieces;
use super::read::{Source, damaged};
use crate::context::Statement;
use crate::ops::BATCH_BYTES;
use crate::ops::PAGE_ROWS;
use crate::table::{IndexReader, corrupted, pieces_span};

/// Puts the large values that `reader` wants into the rows of a page, which `txn` has read from `span` in ascending
/// order, under locks or in a read-only transaction. The page ends earlier if it would become too large.
pub fn inline_page<'a>(
    txn: &'a dyn KvTxn,
    reader: &'a IndexReader,
    span: &'a Span,
    mut page: ScanPage,
) -> BoxFuture<'a, Result<ScanPage>> {
    Box::pin(async move {
        if !page.rows.iter().any(|(_, value)| has_references(value)) {
            return Ok(page);
        }
        let (mut places, mut wanted, mut bytes, mut rows) = (Vec::new(), Vec::new(), 0, 0);
        for (key, value) in page.rows.iter() {
            if BATCH_BYTES.is_reached_by(bytes) {
                page.resume = Some(span.starting_at(Key::copy_from(key)));
                break;
            }
            for (id, large) in reader.large_values(key, value)? {
                bytes += large.reference.bytes();
                places.push((rows, id));
                wanted.push(large);
            }
            rows += 1;
        }
        if wanted.is_empty() {
            return Ok(page);
        }
        let payloads = Source::Txn(txn, Locking::SHARED).read(&wanted).await?;
        if payloads.contains(&None) {
            return Err(damaged());
        }
        let mut payloads = places.into_iter().zip(payloads).peekable();
        let (mut keys, mut ends) = (Vec::new(), Vec::with_capacity(rows));
        let mut values = Vec::with_capacity(bytes + page.rows.bytes());
        for (row, (key, value)) in page.rows.iter().take(rows).enumerate() {
            keys.extend_from_slice(key);
            inline(value, |id| payloads.next_if(|(place, _)| *place == (row, id))?.1, &mut values)?;
            ends.push((keys.len(), values.len()));
        }
        Ok(ScanPage { rows: KeyValues::new(bytes::Bytes::from(keys), values, ends), resume: page.resume })
    })
}

/// Fails with XX001 if the table's columns have pieces that none of the `rows` refers to. `reader` wants all columns.
pub(crate) async fn check_pieces(
    stmt: &Statement,
    table: &TableDesc,
    reader: &IndexReader,
    rows: Span,
) -> Result<()> {
    let (mut spans, mut named, mut stored) = (vec![rows, pieces_span(table)], 0, 0);
    while let Some(span) = spans.pop() {
        // Without pieces, reading the rows finds any reference.
        if spans.is_empty() && stored == 0 {
            break;
        }
        stmt.checkpoint().await?;
        let request = ScanRequest { span, reverse: false, limit: PAGE_ROWS.get(), locking: Locking::SHARED };
        let page = stmt.wait(stmt.rows().scan(request)).await?;
        for (key, value) in page.rows.iter() {
            if keys::pieces::contains(key) {
                let id = keys::pieces::column(key).map_err(corrupted)?;
                stored += usize::from(table.columns.iter().any(|column| column.id.0 == id));
            } else {
                let values = reader.large_values(key, value)?;
                named +=
                    values.iter().map(|(_, value)| pieces::count(value.reference.bytes())).sum::<usize>();
            }
        }
        spans.extend(page.resume);
    }
    if named == stored {
        return Ok(());
    }
    let message = format!("the large values of table \"{}\" do not agree with its rows", table.name);
    Err(SqlError::new(SqlState::DATA_CORRUPTED, message)
        .with_detail(format!("The rows refer to {named} pieces, and {stored} are stored.")))
}
