//! The output of a visit, on its way to the sender.

use std::collections::VecDeque;
use std::sync::Arc;

use async_trait::async_trait;
use bytes::{Bytes, BytesMut};
use meridian_datum::{Batch, EvalContext, SqlError};
use meridian_tuning::tunable;

use super::visit::Visit;
use crate::api::{CommandTag, CopyHeader, ResultSink, RowDescription, Severity, SinkClosed};
use meridian_services::peers::message::{Ending, Reply};

tunable! {
    /// An answer up to this size takes one trip.
    const PAGE_BYTES: u64 = 1 << 20, small = 256;
    /// The most output in one reply, below the limit of an administrative call. A visit waits while it has more.
    const REPLY_BYTES_MAX: usize = 3 << 20, small = 128;
}

/// The output that the sender has yet to fetch.
#[derive(Default)]
pub(super) struct Outbox {
    /// Each ends with a whole message of the client's protocol.
    pub(super) pages: VecDeque<Bytes>,
    pub(super) ending: Option<Ending>,
    /// The sender fetches no more.
    pub(super) is_closed: bool,
}

impl Outbox {
    pub(super) fn has_news(&self) -> bool {
        !self.pages.is_empty() || self.ending.is_some()
    }

    fn has_room(&self) -> bool {
        !REPLY_BYTES_MAX.is_reached_by(self.pages.iter().map(Bytes::len).sum())
    }

    /// Takes the next reply. The one with the ending closes the outbox.
    pub(super) fn take_reply(&mut self) -> Reply {
        if let Some(page) = self.pages.front_mut().filter(|page| REPLY_BYTES_MAX.is_exceeded_by(page.len())) {
            return Reply { output: page.split_to(REPLY_BYTES_MAX.get()), is_partial: true, ending: None };
        }
        let mut output = BytesMut::new();
        while self.pages.front().is_some_and(|page| output.len() + page.len() <= REPLY_BYTES_MAX.get()) {
            output.extend_from_slice(&self.pages.pop_front().unwrap_or_default());
        }
        let ending = if self.pages.is_empty() { self.ending.take() } else { None };
        self.is_closed |= ending.is_some();
        Reply { output: output.freeze(), is_partial: false, ending }
    }
}

/// The sink of a visit. `inner` encodes as the sender's sink does, and discards what it flushes.
pub(super) struct VisitSink {
    pub(super) inner: Box<dyn ResultSink>,
    pub(super) visit: Arc<Visit>,
}

#[async_trait]
impl ResultSink for VisitSink {
    fn describe(&mut self, rows: &RowDescription) {
        self.inner.describe(rows);
    }

    fn batch(&mut self, rows: &RowDescription, batch: &Batch, context: &EvalContext) -> Result<(), SqlError> {
        self.inner.batch(rows, batch, context)
    }

    fn takes_encoded(&self) -> bool {
        self.inner.takes_encoded()
    }

    fn encoded(&mut self, rows: &[u8]) {
        self.inner.encoded(rows);
    }

    fn complete(&mut self, tag: CommandTag) {
        self.visit.progress.lock().tags.push((self.inner.position(), tag.rows()));
        self.inner.complete(tag);
    }

    fn empty_query(&mut self) {
        self.inner.empty_query();
    }

    fn suspended(&mut self) {
        self.inner.suspended();
    }

    fn notice(&mut self, severity: Severity, notice: &SqlError) {
        self.inner.notice(severity, notice);
    }

    /// The sender reports the settings when it has adopted them.
    fn parameter_status(&mut self, _name: &str, _value: &str) {}

    fn copy_in(&mut self, header: CopyHeader) {
        self.inner.copy_in(header);
    }

    fn copy_out(&mut self, header: CopyHeader) {
        self.inner.copy_out(header);
    }

    fn copy_both(&mut self) {
        self.inner.copy_both();
    }

    fn copy_data(&mut self, data: &[u8]) {
        self.inner.copy_data(data);
    }

    fn copy_out_done(&mut self) {
        self.inner.copy_out_done();
    }

    fn position(&self) -> u64 {
        self.inner.position()
    }

    fn rewind(&mut self, position: u64) -> bool {
        let is_rewound = self.inner.rewind(position);
        if is_rewound {
            self.visit.progress.lock().tags.retain(|(at, _)| *at < position);
        }
        is_rewound
    }

    fn appended(&self, position: u64) -> Option<&[u8]> {
        self.inner.appended(position)
    }

    fn is_full(&self) -> bool {
        PAGE_BYTES.is_reached_by(self.inner.position() - self.visit.progress.lock().flushed)
    }

    async fn flush(&mut self) -> Result<(), SinkClosed> {
        let mut outbox = self.visit.outbox.subscribe();
        let is_open = outbox.wait_for(|o| o.has_room() || o.is_closed).await.is_ok_and(|o| !o.is_closed);
        if !is_open || self.visit.has_declined() {
            return Err(SinkClosed);
        }
        let page = self.visit.take_unflushed(&*self.inner);
        self.visit.outbox.send_modify(|outbox| outbox.pages.push_back(page));
        self.inner.flush().await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replies_are_bounded_and_the_ending_comes_last() {
        let pages = [4 << 20, 1 << 20, 2 << 20].map(|bytes: usize| Bytes::from(vec![0; bytes]));
        let mut outbox = Outbox { pages: pages.into(), ending: Some(Ending::default()), is_closed: false };
        let replies = [(); 3].map(|()| outbox.take_reply());
        let seen = replies.map(|reply| (reply.output.len() >> 20, reply.is_partial, reply.ending.is_some()));
        assert_eq!(seen, [(3, true, false), (2, false, false), (2, false, true)]);
        assert!(outbox.is_closed);
    }
}
