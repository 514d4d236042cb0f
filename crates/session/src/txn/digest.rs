//! Digests of answers, by which a replay checks that it repeats them.
//!
//! [`Digesting`] wraps the connection's sink and hashes every byte that a statement appends. A replayed statement
//! writes into the same sink, and its bytes are hashed and then dropped. A digest is 64 bits of SipHash.
//!
//! Invariant: the bytes before `from` are in `hash`, and the later ones are still buffered.

use std::hash::{DefaultHasher, Hasher};

use async_trait::async_trait;
use meridian_datum::{Batch, EvalContext, SqlError};

use crate::api::{CommandTag, CopyHeader, ResultSink, RowDescription, Severity, SinkClosed};

pub(crate) struct Digesting<'a> {
    inner: &'a mut dyn ResultSink,
    from: u64,
    /// A streaming hash, so flushes do not affect the digest.
    hash: DefaultHasher,
    discards: bool,
}

impl<'a> Digesting<'a> {
    /// For a first run: the answer goes to the client.
    pub(crate) fn recording(inner: &'a mut dyn ResultSink) -> Self {
        let from = inner.position();
        Digesting { inner, from, hash: DefaultHasher::new(), discards: false }
    }

    /// For a replay: the answer is dropped.
    pub(crate) fn discarding(inner: &'a mut dyn ResultSink) -> Self {
        Digesting { discards: true, ..Digesting::recording(inner) }
    }

    fn fold(&mut self) {
        self.hash.write(self.inner.appended(self.from).expect("what is not digested is still buffered"));
        if self.discards {
            let dropped = self.inner.rewind(self.from);
            assert!(dropped, "nothing is sent while a statement is replayed");
        }
        self.from = self.inner.position();
    }

    /// The digest of the output and of the error, if any.
    pub(crate) fn finish<T>(mut self, result: &Result<T, SqlError>) -> u64 {
        self.fold();
        if let Err(e) = result {
            self.hash.write(e.state.code().as_bytes());
            self.hash.write(e.message.as_bytes());
            self.hash.write(e.detail.as_deref().unwrap_or("").as_bytes());
        }
        self.hash.finish()
    }
}

/// The digest of a successful answer.
pub(crate) fn digest_of(sent: &[u8]) -> u64 {
    let mut hash = DefaultHasher::new();
    hash.write(sent);
    hash.finish()
}

#[async_trait]
impl ResultSink for Digesting<'_> {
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

    async fn progress(&mut self, notice: &SqlError) {
        if !self.discards {
            self.fold();
            self.inner.progress(notice).await;
            self.from = self.inner.position();
        }
    }

    async fn send_notices_ahead(&mut self, pending: &[(Severity, SqlError)]) {
        if !self.discards {
            self.inner.send_notices_ahead(pending).await;
        }
    }

    fn parameter_status(&mut self, name: &str, value: &str) {
        self.inner.parameter_status(name, value);
    }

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
        position >= self.from && self.inner.rewind(position)
    }

    fn appended(&self, position: u64) -> Option<&[u8]> {
        self.inner.appended(position)
    }

    fn is_full(&self) -> bool {
        self.inner.is_full()
    }

    async fn flush(&mut self) -> Result<(), SinkClosed> {
        self.fold();
        if !self.discards {
            self.inner.flush().await?;
            self.from = self.inner.position();
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::TextSink;

    async fn digest(flush_after: usize) -> u64 {
        let mut sink = TextSink::default();
        sink.complete(CommandTag::Plain("before"));
        let mut digesting = Digesting::recording(&mut sink);
        for n in 0..5 {
            digesting.complete(CommandTag::Select(n));
            if n as usize == flush_after {
                digesting.flush().await.unwrap();
            }
        }
        digesting.finish(&Ok(()))
    }

    #[tokio::test]
    async fn the_digest_does_not_depend_on_when_the_buffer_was_sent() {
        let whole = digest(usize::MAX).await;
        for n in 0..5 {
            assert_eq!(digest(n).await, whole, "sent after message {n}");
        }
    }

    #[tokio::test]
    async fn a_replay_sends_nothing_and_digests_the_same() {
        let mut sink = TextSink::default();
        sink.complete(CommandTag::Plain("before"));
        let before = sink.out.clone();
        let mut replay = Digesting::discarding(&mut sink);
        for n in 0..5 {
            replay.complete(CommandTag::Select(n));
            replay.flush().await.unwrap();
        }
        assert_eq!(replay.finish(&Ok(())), digest(usize::MAX).await);
        assert_eq!((sink.out, sink.flushed), (before, 0));
    }

    #[tokio::test]
    async fn progress_is_no_part_of_an_answer() {
        let mut sink = TextSink::default();
        let mut digesting = Digesting::recording(&mut sink);
        for n in 0..5 {
            digesting.complete(CommandTag::Select(n));
            digesting.progress(&SqlError::internal("half done")).await;
        }
        assert_eq!(digesting.finish(&Ok(())), digest(usize::MAX).await);
        assert_eq!(sink.out.matches("half done").count(), 5);
    }

    #[tokio::test]
    async fn different_answers_have_different_digests() {
        let outcomes = [Ok(()), Err(SqlError::unsupported("this")), Err(SqlError::unsupported("that"))];
        let digests = outcomes.map(|o| Digesting::recording(&mut TextSink::default()).finish(&o));
        assert!(digests[0] != digests[1] && digests[1] != digests[2]);
    }
}
