//! The part of a load that goes as sorted files (docs/decisions/0063).
//!
//! ```text
//!   the entries of one index at one shard --OpenMark--> m --made beside the caller--> file, file --HideFile--> hidden
//!                     +------------------ refused at any step: what is left goes in chunks ---------------+
//! ```
//! A file is made once, and no replica looks at its rows. It is refused unless its span is void, as those of ascending keys are.

use std::sync::Arc;

use meridian_keys::{IndexKey, index_span};
use meridian_kv_api::write_bytes;
use meridian_shard::{Request, Response, ShardError, Write};
use meridian_types::{Key, Span};

use crate::call::{Failure, unexpected};
use crate::commit::Part;
use crate::limits::LOAD_FILES_FROM;
use crate::members::{by_member, span_of};
use crate::txn::Txn;
use crate::wait_limits::WaitLimits;

/// Takes the writes of the first index or family off a list that is in order.
fn take_index(writes: &mut Vec<Write>) -> Option<Vec<Write>> {
    let first = IndexKey::parse(writes.first()?.key.as_bytes());
    let span = first.map_or(Span::ALL, |key| index_span(key.table, key.index));
    let rest = writes.split_off(writes.partition_point(|write| span.contains(write.key.as_bytes())));
    Some(std::mem::replace(writes, rest))
}

impl Txn {
    /// Hides those writes of a part that its shard takes as files, and leaves it the others.
    pub(super) async fn hide_files(
        &self,
        layer: u32,
        part: &mut Part,
        wait_limits: &WaitLimits,
    ) -> Result<(), Failure> {
        let mut left = std::mem::take(&mut part.writes);
        let indexes: Vec<Vec<Write>> =
            std::iter::from_fn(|| take_index(&mut left)).flat_map(by_member).collect();
        for writes in indexes {
            if !LOAD_FILES_FROM
                .is_reached_by(writes.iter().map(|w| write_bytes(&w.key, w.value.as_ref())).sum())
            {
                part.writes.extend(writes);
                continue;
            }
            let writes = Arc::new(writes);
            let hidden = self.hide_index(layer, part, &writes, wait_limits).await?;
            part.writes.extend_from_slice(&writes[hidden..]);
        }
        Ok(())
    }

    /// Returns how many of the writes are hidden, from the first on.
    async fn hide_index(
        &self,
        layer: u32,
        part: &mut Part,
        writes: &Arc<Vec<Write>>,
        wait_limits: &WaitLimits,
    ) -> Result<usize, Failure> {
        let (id, group, first) = (self.open_id(), part.shard.group(), &writes[0].key);
        let (txn, chunk) = (part.txn(id), self.number_chunks(1));
        let open = Request::OpenMark { txn, chunk, layer, keys: span_of(writes) };
        let (registration, mark) = match self.offer(part, first, open, wait_limits).await? {
            Some(Response::MarkOpened { registration, mark }) => (registration, mark),
            Some(other) => return Err(Failure::GaveUp(unexpected("OpenMark", &other))),
            None => return Ok(0),
        };
        part.registration = Some(registration);
        let Some(mut files) = self.core().client.hidden_files(mark, writes) else { return Ok(0) };
        let mut hidden = 0;
        while let Some(file) = files.recv().await {
            let (txn, chunk, writes) = (part.txn(id), self.number_chunks(1), &writes[file.pairs]);
            let hide = Request::HideFile { txn, chunk, mark, keys: span_of(writes), file: file.bytes };
            match self.offer(part, first, hide, wait_limits).await? {
                Some(Response::Staged { .. }) => self.note_fill(group, writes),
                Some(other) => return Err(Failure::GaveUp(unexpected("HideFile", &other))),
                None => break,
            }
            hidden += writes.len();
        }
        Ok(hidden)
    }

    /// `None` where chunks may get further: they take locks, and follow keys that have moved.
    async fn offer(
        &self,
        part: &Part,
        key: &Key,
        request: Request,
        wait_limits: &WaitLimits,
    ) -> Result<Option<Response>, Failure> {
        match self.deliver(part, key, request, wait_limits).await {
            Err(Failure::Refused(ShardError::WouldBlock) | Failure::Moved) => Ok(None),
            answer => answer.map(Some),
        }
    }
}
