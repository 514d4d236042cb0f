//! Where a session's results become protocol messages.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::{BufMut, BytesMut};
use meridian_datum::{Batch, CodePage, Encoding, EvalContext, SqlError};
use meridian_session::{
    AuditTrail, CommandTag, CopyHeader, ResultSink, RowDescription, Severity, SinkClosed, TransactionStatus,
};
use meridian_tuning::tunable;
use tokio::io::{AsyncWrite, AsyncWriteExt};

use crate::early::EarlyNotices;
use crate::encode;
use crate::errors::{write_error, write_notice};

tunable! {
    /// A producer is asked to flush above this many buffered bytes, so that a large result streams.
    const FULL_BYTES: usize = 256 << 10, small = 256;

    /// A buffer that grew beyond this for one result is given back afterwards.
    const KEEP_BYTES: usize = 64 << 10, small = 4 << 10;
}

/// How long a client may take to read the last message.
const FATAL_WITHIN: Duration = Duration::from_secs(2);

/// Sends bytes to a client, all of them: where a socket is full, encryption keeps a part of what it has taken until it is
/// flushed.
pub(crate) async fn send(writer: &mut (impl AsyncWrite + Unpin), data: &[u8]) -> std::io::Result<()> {
    writer.write_all(data).await?;
    writer.flush().await
}

/// Sends bytes of a session, once the audit log has its lines.
async fn answer(
    writer: &mut (impl AsyncWrite + Unpin),
    trail: Option<&AuditTrail>,
    data: &[u8],
) -> std::io::Result<()> {
    if let Some(trail) = trail.filter(|trail| !trail.is_clear()) {
        Box::pin(trail.clear()).await;
    }
    send(writer, data).await
}

/// The output side of a connection.
pub(crate) struct WireSink<W> {
    writer: W,
    buffer: BytesMut,
    flushed: u64,
    /// Nothing is sent, because the answer is yet to be rewritten.
    pub(crate) is_held: bool,
    /// The encoding that the client was last told of.
    page: Option<&'static CodePage>,
    early: EarlyNotices,
    /// The session's audit lines, which nothing that is sent may overtake (U-1).
    pub(crate) trail: Option<Arc<AuditTrail>>,
}

impl<W: AsyncWrite + Unpin + Send> WireSink<W> {
    pub(crate) fn new(writer: W) -> Self {
        WireSink {
            writer,
            buffer: BytesMut::with_capacity(4096),
            flushed: 0,
            is_held: false,
            page: None,
            early: EarlyNotices::default(),
            trail: None,
        }
    }

    /// The buffer, for messages that no session produces.
    pub(crate) fn buffer(&mut self) -> &mut BytesMut {
        &mut self.buffer
    }

    pub(crate) fn error(&mut self, error: &SqlError) {
        write_error(&mut self.buffer, "ERROR", error);
    }

    pub(crate) fn ready(&mut self, status: TransactionStatus) {
        self.flushed += self.early.remove_from(&mut self.buffer) as u64;
        self.early.forget();
        self.buffer.put_slice(&[b'Z', 0, 0, 0, 5, status.byte()]);
    }

    /// [`ResultSink::flush`] without the allocation of its future.
    pub(crate) async fn send_buffer(&mut self) -> Result<(), SinkClosed> {
        if self.buffer.is_empty() || self.is_held {
            return Ok(());
        }
        self.flushed += self.early.remove_from(&mut self.buffer) as u64;
        let recoded = self.page.map(|page| crate::recode::outgoing(page, &self.buffer));
        answer(&mut self.writer, self.trail.as_deref(), recoded.as_ref().unwrap_or(&self.buffer))
            .await
            .map_err(|_| SinkClosed)?;
        self.flushed += self.buffer.len() as u64;
        if KEEP_BYTES.is_exceeded_by(self.buffer.capacity()) {
            self.buffer = BytesMut::with_capacity(4096);
        } else {
            self.buffer.clear();
        }
        Ok(())
    }

    /// Sends an error after which the connection ends, ignoring a client that is gone.
    pub(crate) async fn fatal(&mut self, error: &SqlError) {
        write_error(&mut self.buffer, "FATAL", error);
        self.is_held = false;
        // A client that does not read must not hold up the end.
        let _gone = tokio::time::timeout(FATAL_WITHIN, self.send_buffer()).await;
    }

    pub(crate) fn into_writer(self) -> W {
        self.writer
    }
}

#[async_trait]
impl<W: AsyncWrite + Unpin + Send> ResultSink for WireSink<W> {
    fn describe(&mut self, rows: &RowDescription) {
        encode::row_description(&mut self.buffer, rows);
    }

    fn batch(&mut self, rows: &RowDescription, batch: &Batch, context: &EvalContext) -> Result<(), SqlError> {
        let start = self.buffer.len();
        match context.interruptible(|| Ok(encode::data_rows(&mut self.buffer, rows, batch, context))) {
            Ok(encoded) => encoded,
            Err(stopped) => {
                // The last message is incomplete.
                self.buffer.truncate(start);
                Err(stopped)
            }
        }
    }

    fn takes_encoded(&self) -> bool {
        true
    }

    fn encoded(&mut self, rows: &[u8]) {
        self.buffer.put_slice(rows);
    }

    fn complete(&mut self, tag: CommandTag) {
        let start = encode::begin(&mut self.buffer, b'C');
        tag.write(&mut self.buffer).expect("a buffer takes any tag");
        self.buffer.put_u8(0);
        encode::end(&mut self.buffer, start);
    }

    fn empty_query(&mut self) {
        encode::empty(&mut self.buffer, b'I');
    }

    fn suspended(&mut self) {
        encode::empty(&mut self.buffer, b's');
    }

    fn notice(&mut self, severity: Severity, notice: &SqlError) {
        write_notice(&mut self.buffer, severity.name(), notice);
    }

    /// The notice overtakes the buffer, so that a retry can still take back the answers in it.
    async fn progress(&mut self, notice: &SqlError) {
        let mut message = BytesMut::new();
        write_notice(&mut message, Severity::Notice.name(), notice);
        let recoded = self.page.map(|page| crate::recode::outgoing(page, &message));
        let _gone =
            answer(&mut self.writer, self.trail.as_deref(), recoded.as_ref().unwrap_or(&message)).await;
    }

    async fn send_notices_ahead(&mut self, pending: &[(Severity, SqlError)]) {
        if self.is_held {
            return;
        }
        let mut later = BytesMut::new();
        pending.iter().for_each(|(severity, notice)| write_notice(&mut later, severity.name(), notice));
        let new = self.early.take_new([&self.buffer[..], &later[..]]);
        let recoded = self.page.map(|page| crate::recode::outgoing(page, &new));
        let _gone = answer(&mut self.writer, self.trail.as_deref(), recoded.as_ref().unwrap_or(&new)).await;
    }

    fn parameter_status(&mut self, name: &str, value: &str) {
        if name == "client_encoding" {
            self.page = Encoding::named(value).and_then(Encoding::page);
        }
        let start = encode::begin(&mut self.buffer, b'S');
        encode::cstring(&mut self.buffer, name);
        encode::cstring(&mut self.buffer, value);
        encode::end(&mut self.buffer, start);
    }

    fn copy_in(&mut self, header: CopyHeader) {
        copy_response(&mut self.buffer, b'G', header);
    }

    fn copy_out(&mut self, header: CopyHeader) {
        copy_response(&mut self.buffer, b'H', header);
    }

    fn copy_both(&mut self) {
        copy_response(&mut self.buffer, b'W', CopyHeader { columns: 0, is_binary: false });
    }

    fn copy_data(&mut self, data: &[u8]) {
        let start = encode::begin(&mut self.buffer, b'd');
        self.buffer.put_slice(data);
        encode::end(&mut self.buffer, start);
    }

    fn copy_out_done(&mut self) {
        encode::empty(&mut self.buffer, b'c');
    }

    fn position(&self) -> u64 {
        self.flushed + self.buffer.len() as u64
    }

    fn rewind(&mut self, position: u64) -> bool {
        let Some(keep) = position.checked_sub(self.flushed) else { return false };
        assert!(keep <= self.buffer.len() as u64, "rewind to a position that was never reached");
        self.buffer.truncate(keep as usize);
        true
    }

    fn appended(&self, position: u64) -> Option<&[u8]> {
        let from = position.checked_sub(self.flushed)?;
        Some(&self.buffer[from as usize..])
    }

    fn is_full(&self) -> bool {
        FULL_BYTES.is_reached_by(self.buffer.len())
    }

    async fn flush(&mut self) -> Result<(), SinkClosed> {
        self.send_buffer().await
    }
}

fn copy_response(out: &mut BytesMut, tag: u8, header: CopyHeader) {
    let start = encode::begin(out, tag);
    let format = u8::from(header.is_binary);
    out.put_u8(format);
    out.put_u16(header.columns);
    for _ in 0..header.columns {
        out.put_u16(u16::from(format));
    }
    encode::end(out, start);
}

#[cfg(test)]
mod tests {
    use super::*;

    fn notices(texts: &[&'static str]) -> Vec<(Severity, SqlError)> {
        let notice = |text: &&'static str| SqlError::new(meridian_datum::SqlState::WARNING, *text);
        texts.iter().map(|text| (Severity::Notice, notice(text))).collect()
    }

    fn counts(sink: &WireSink<Vec<u8>>) -> [usize; 2] {
        ["first", "second"].map(|text| String::from_utf8_lossy(&sink.writer).matches(text).count())
    }

    #[tokio::test]
    async fn a_retry_repeats_no_notice_that_was_sent_ahead() {
        let mut sink = WireSink::new(Vec::new());
        let (start, all) = (sink.position(), notices(&["first", "first", "second"]));
        sink.notice(all[0].0, &all[0].1);
        sink.send_notices_ahead(&all[1..2]).await;
        assert_eq!(counts(&sink), [2, 0]);

        assert!(sink.rewind(start), "the answer can still be withdrawn");
        sink.send_notices_ahead(&all).await;
        assert_eq!(counts(&sink), [2, 1]);
        all.iter().for_each(|(severity, notice)| sink.notice(*severity, notice));
        sink.flush().await.unwrap();
        assert_eq!(counts(&sink), [2, 1]);
    }

    #[tokio::test]
    async fn the_next_request_may_raise_a_notice_of_an_abandoned_attempt() {
        let (mut sink, all) = (WireSink::new(Vec::new()), notices(&["first"]));
        sink.send_notices_ahead(&all).await;
        sink.ready(TransactionStatus::Idle);
        sink.notice(all[0].0, &all[0].1);
        sink.flush().await.unwrap();
        assert_eq!(counts(&sink), [2, 0]);
    }
}
