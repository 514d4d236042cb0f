//! Reads that follow a scan over its pages. A page ends at a shard's border and at a size, and is empty if the transaction
//! has deleted its rows. So a single page never tells that a span has no more rows.

use bytes::Bytes;
use meridian_tuning::tunable;
use meridian_types::{Key, Span, limits};

use crate::{KvError, KvTxn, Locking, ScanPage, ScanRequest};

tunable! {
    /// The rows in one page of [`scan_all`].
    const PAGE_ROWS: usize = limits::SCAN_PAGE_ROWS, small = 2;
}

/// All rows of a span that fits in memory.
///
/// # Errors
/// The scan of a page fails.
pub async fn scan_all(txn: &dyn KvTxn, span: Span, locking: Locking) -> Result<Vec<(Key, Bytes)>, KvError> {
    let (mut rows, mut rest) = (Vec::new(), Some(span));
    while let Some(span) = rest {
        let page = txn.scan(ScanRequest { span, reverse: false, limit: PAGE_ROWS.get(), locking }).await?;
        if page.rows.len() >= PAGE_ROWS.get() {
            PAGE_ROWS.note_crossing();
        }
        rows.extend(page.rows);
        rest = page.resume;
    }
    Ok(rows)
}

/// The first page that has rows. It is empty only if the whole span is.
///
/// # Errors
/// The scan of a page fails.
pub async fn first_rows(
    txn: &dyn KvTxn,
    span: Span,
    limit: usize,
    locking: Locking,
) -> Result<ScanPage, KvError> {
    let mut rest = Some(span).filter(|span| !span.is_empty());
    while let Some(span) = rest {
        let page = txn.scan(ScanRequest { span, reverse: false, limit, locking }).await?;
        if !page.rows.is_empty() {
            return Ok(page);
        }
        rest = page.resume;
    }
    Ok(ScanPage::default())
}

#[cfg(test)]
mod tests {
    use meridian_types::Timestamp;

    use super::*;
    use crate::{Kv, KvWrite, MemoryKv, ReadWriteOptions};

    fn key(number: usize) -> Key {
        Key::copy_from(&number.to_be_bytes())
    }

    #[tokio::test]
    async fn reads_go_on_behind_full_and_empty_pages() {
        let (kv, count) = (MemoryKv::manual(Timestamp::from_nanos(10)), limits::SCAN_PAGE_ROWS + 1);
        let txn = kv.begin(ReadWriteOptions::default());
        let put = |number| KvWrite { key: key(number), value: Some(Bytes::new()) };
        txn.write((0..count).map(put).collect()).await.unwrap();
        txn.commit().await.unwrap();

        let txn = kv.begin(ReadWriteOptions::default());
        assert_eq!(scan_all(&*txn, Span::ALL, Locking::SHARED).await.unwrap().len(), count);
        txn.write((0..3).map(|number| KvWrite { key: key(number), value: None }).collect()).await.unwrap();
        let page = first_rows(&*txn, Span::ALL, 1, Locking::SHARED).await.unwrap();
        assert_eq!(page.rows.into_iter().map(|(key, _)| key).collect::<Vec<_>>(), [key(3)]);
    }
}
