//! A replica's part in a scrub: checksums of its rows, and what it does when they differ from the others'.
//!
//! ```text
//!   Rebuild --> distrusted: it applies nothing, serves nothing, leads nothing and gives no snapshots
//!           --> asks the other voters for a snapshot --> installed: as any other replica
//! ```
//! A distrusted replica goes on promising and accepting, since its log is not in doubt. The driver stores a scrub's
//! verdict, and repeats it after a restart by [`Replica::distrust_again`].

use meridian_mvcc::{Marks, ScanOptions};
use meridian_paxos::{self as paxos, MemberKind};
use meridian_storage::{Reader, StorageError};
use meridian_types::{Key, Slot, Span, Timestamp, limits};

use crate::fetch::{Purpose, Values, Wanted};
use crate::replica::{Replica, Step};
use crate::{Digest, ReadOp, ShardError};

/// The first rows of a span at a timestamp: so many that they have `limit_bytes`, and at least one. Where the digest ends
/// depends on the visible rows alone, so that equal replicas give equal answers.
pub(crate) fn digest(
    reader: &dyn Reader,
    span: &Span,
    limit_bytes: usize,
    (at, marks): (Timestamp, Option<&Marks>),
) -> Result<Digest, StorageError> {
    let mut digest = Digest { checksum: 0, rows: 0, bytes: 0, rest: None };
    let mut rest = Some(span.clone());
    while let Some(span) = rest {
        let (limit_rows, page_bytes) =
            (limits::SCAN_PAGE_ROWS, limit_bytes.saturating_sub(digest.bytes as usize));
        let options = ScanOptions {
            span: &span,
            at,
            reverse: false,
            limit_rows,
            limit_bytes: page_bytes.max(1),
            marks,
        };
        let page = meridian_mvcc::scan(reader, &options)?;
        for (key, value) in page.rows.iter() {
            if digest.rows > 0 && digest.bytes >= limit_bytes as u64 {
                return Ok(Digest { rest: Some(Key::copy_from(key)), ..digest });
            }
            for part in [key, value] {
                digest.checksum = crc32c::crc32c_append(digest.checksum, &(part.len() as u64).to_be_bytes());
                digest.checksum = crc32c::crc32c_append(digest.checksum, part);
                digest.bytes += part.len() as u64;
            }
            digest.rows += 1;
        }
        rest = page.resume;
    }
    Ok(digest)
}

impl Replica {
    /// True for digests that would mean nothing: each replica puts the rows of kept files in place in its own time.
    /// `None` until a fetch has ended.
    pub(crate) fn is_unsteady_for(&mut self, ops: &[ReadOp], cx: &mut Step<'_>) -> Option<bool> {
        if !ops.iter().any(|op| matches!(op, ReadOp::Digest { .. })) {
            return Some(false);
        }
        let files = || Wanted::Files(self.state.group);
        Some(self.fetches.get(Purpose::Scrub, self.state.confirmed, files, cx)? == Values::HasFiles(true))
    }

    pub(crate) fn distrust(&mut self, cx: &mut Step<'_>) -> Result<(), ShardError> {
        let me = self.config.paxos.node;
        let is_source = |(node, kind): &(_, MemberKind)| *node != me && *kind == MemberKind::Voter;
        if !self.state.holds_data || !self.state.descriptor.replicas.iter().any(is_source) {
            return Err(ShardError::UnsoundChange);
        }
        self.distrust_again();
        self.paxos(paxos::Input::Resign, cx);
        for read in std::mem::take(&mut self.reads) {
            cx.reply(read.id, Err(self.not_leader()));
        }
        Ok(())
    }

    /// Restores the verdict of a scrub. It precedes the replica's first step.
    pub fn distrust_again(&mut self) {
        self.is_distrusted = true;
        self.paxos.set_holds_data(false);
    }

    /// Emits no entry beyond `limit`, so that the driver can put another replica's keys of that slot in the place of
    /// damaged ones. The next step goes on up to a new limit. A snapshot lifts it.
    pub fn hold_applies(&mut self, limit: Option<Slot>) {
        self.state.apply_limit = limit;
        // A purge must list the versions that the repair brings.
        if self.state.due_member().is_some() {
            self.fetches.forget(Purpose::Apply);
        }
    }

    /// True from a scrub's verdict until a snapshot has replaced the rows.
    pub fn is_distrusted(&self) -> bool {
        self.is_distrusted
    }
}
