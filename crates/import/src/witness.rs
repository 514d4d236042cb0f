//! Sees each write to a published table while `finish` runs, also one that a later write undoes.
//!
//! A second look at the rows would miss an insertion that is deleted again, and the stream could end between the two.

use crate::error::Result;
use crate::link::Link;
use crate::server::Server;
use crate::sql::{LABEL, user_relations};

/// Enough messages to name some tables.
const MESSAGES_MAX: u32 = 10_000;

/// A temporary copy of the import's slot. It ends with its session.
pub(crate) struct Witness {
    session: Server,
    slot: String,
    publication: String,
}

impl Witness {
    /// Begins at the present. A copy, unlike a new slot, does not wait for open transactions.
    pub(crate) async fn open(source: &Server, link: &Link) -> Result<Witness> {
        let mut session = source.open_another().await?;
        let slot = session.value("SELECT 'meridian_witness_' || pg_backend_pid()").await?;
        session
            .run(&format!("SELECT pg_copy_logical_replication_slot('{}', '{slot}', true)", link.name))
            .await?;
        session
            .run(&format!("SELECT pg_replication_slot_advance('{slot}', pg_current_wal_flush_lsn())"))
            .await?;
        Ok(Witness { session, slot, publication: link.name.clone() })
    }

    /// The tables with a committed change since then.
    pub(crate) async fn written(mut self) -> Result<Vec<String>> {
        // Delete, Insert and Update begin with their table's oid. Truncate has five bytes before its first one.
        let sql = format!(
            "SELECT 'table ' || {LABEL} FROM {} AND int4send(o.oid::int) IN (
                 SELECT substr(data, CASE chr(get_byte(data, 0)) WHEN 'T' THEN 7 ELSE 2 END, 4)
                 FROM pg_logical_slot_peek_binary_changes('{}', NULL, {MESSAGES_MAX}, 'proto_version', '1',
                                                          'publication_names', '{}')
                 WHERE chr(get_byte(data, 0)) IN ('D', 'I', 'U', 'T'))",
            user_relations(),
            self.slot,
            self.publication
        );
        let written = self.session.column(&sql).await?;
        self.session.run(&format!("SELECT pg_drop_replication_slot('{}')", self.slot)).await?;
        Ok(written)
    }
}
