//! The message loop of one connection: decodes each message and calls the session (life of a write, step 1).

use std::borrow::Cow;
use std::pin::pin;
use std::task::Poll;
use std::time::Duration;

use bytes::BytesMut;
use futures::FutureExt;
use futures::future::Either;
use meridian_datum::{SqlError, SqlState};
use meridian_session::{
    BindParams, CancelHandle, Flow, Format, NetworkSettings, ResultSink, Session, TransactionStatus,
};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::Instant;

use crate::bodies::{Bind, Message, Parse, Target};
use crate::errors::protocol_violation;
use crate::frames::FrameError;
use crate::input::Input;
use crate::latch::latched;
use crate::progress::Progress;
use crate::sink::WireSink;
use crate::streaming::{StreamEnd, stream};
use crate::{encode, function_call};

/// How long a running statement gets to stop after its session is terminated.
pub(crate) const STOP_WITHIN: Duration = Duration::from_secs(2);

/// Called with the session's network settings at the start, and whenever they change.
pub(crate) type OnNetworkChange = Box<dyn Fn(NetworkSettings) + Send + Sync>;

/// What the connection expects next.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Mode {
    /// Any message.
    Normal,
    /// After an error in the extended protocol: everything up to Sync is skipped.
    SkipToSync,
    /// COPY FROM STDIN of a simple query: at the end ReadyForQuery follows.
    CopySimple,
    /// COPY FROM STDIN of the extended protocol: at the end the client sends Sync.
    CopyExtended,
    /// A stream of changes: see [`crate::streaming`].
    Streaming,
}

/// How the loop goes on after a message.
enum Next {
    Continue,
    Close,
}

/// Serves a client after start-up: until it leaves, breaks the protocol, or the session is ended.
///
/// After `shutdown` resolves, the connection closes as soon as the client is between transactions.
pub(crate) async fn serve<R, W>(
    input: &mut Input<R>,
    exchange: &mut Exchange<'_, W>,
    shutdown: impl Future<Output = ()>,
) -> Ending
where
    R: AsyncRead + Unpin,
    W: AsyncWrite + Unpin + Send,
{
    let cancel = exchange.cancel.clone();
    let supervisor = exchange.session.supervisor();
    let mut shutdown = pin!(latched(shutdown).fuse());
    let mut terminated = pin!(latched(cancel.terminated()).fuse());
    let (mut closes, mut has_left_loops) = (false, false);
    exchange.begin_idle();
    loop {
        if cancel.is_terminated() || (closes && exchange.is_between_transactions() && !exchange.awaits_sync) {
            exchange.sink.fatal(&cancel.termination()).await;
            return Ending::Whole;
        }
        input.set_copying(matches!(exchange.mode, Mode::CopySimple | Mode::CopyExtended));
        if exchange.mode == Mode::Streaming {
            // A stream has no end that a drain could wait for.
            exchange.progress.set_open(false);
            match stream(input, exchange, &mut shutdown).await {
                StreamEnd::Stream | StreamEnd::Session => continue,
                StreamEnd::Connection(ending) => return ending,
            }
        }
        input.set_page(exchange.session.code_page());
        let mut frame = BytesMut::new();
        let message = match input.next(&mut frame) {
            Ok(Some(message)) => message,
            Ok(None) => {
                // No complete message is buffered. Wait for input, termination, the idle timeout or a notification.
                let silence = exchange.idle.as_ref().map(|(until, _)| *until);
                tokio::select! {
                    biased;
                    is_there = input.more() => if !is_there {
                        return Ending::Whole;
                    },
                    () = &mut terminated => {}
                    () = &mut shutdown => closes = true,
                    () = silent_until(silence) => {
                        let (_, error) = exchange.idle.take().expect("silence has an end");
                        exchange.sink.fatal(&error).await;
                        return Ending::Whole;
                    }
                    () = exchange.session.notified(), if exchange.is_between_transactions() => {
                        if exchange.deliver().await || exchange.flush_failed().await {
                            return Ending::Whole;
                        }
                    }
                }
                continue;
            }
            Err(FrameError::BadBody { tag, error }) => match exchange.refuse(tag, error).await {
                Next::Continue => continue,
                Next::Close => return Ending::Whole,
            },
            Err(FrameError::Broken(error)) => {
                exchange.sink.fatal(&error).await;
                return Ending::Whole;
            }
        };
        let own_threads = supervisor.account().own_threads();
        if own_threads.is_some() != has_left_loops {
            has_left_loops = own_threads.is_some();
            Box::pin(meridian_loops::move_to(own_threads.cloned())).await;
        }
        exchange.idle = None;
        exchange.note_request(&message);
        let check_interval = exchange.network.check_interval;
        exchange.sync_follows = input.has_next(b'S');
        // Describe computes nothing, so its time and its memory need no account.
        let is_supervised = !matches!(message, Message::Describe { .. });
        let request = pin!(exchange.handle(message));
        let mut step = pin!(if is_supervised {
            Either::Left(supervisor.request(request))
        } else {
            Either::Right(request)
        });
        // Most statements end at the first poll.
        let next = match futures::poll!(&mut step) {
            Poll::Ready(next) => next,
            Poll::Pending => {
                tokio::select! {
                    biased;
                    next = &mut step => next,
                    () = lost(input, check_interval, &cancel) => {
                        let _stopped = tokio::time::timeout(STOP_WITHIN, &mut step).await;
                        return Ending::Torn;
                    }
                    () = &mut terminated => match tokio::time::timeout(STOP_WITHIN, &mut step).await {
                        Ok(next) => next,
                        // The statement is probably blocked on a client that does not read.
                        Err(_) => return Ending::Torn,
                    },
                }
            }
        };
        if matches!(next, Next::Close) {
            return Ending::Whole;
        }
    }
}

/// How a connection has ended.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Ending {
    /// Between two messages, so the connection can be shut down cleanly.
    Whole,
    /// In the middle of an answer.
    Torn,
}

/// Ends the session if its client leaves during a request, and returns then. A statement with a job goes on instead.
async fn lost<R: AsyncRead + Unpin>(
    input: &mut Input<R>,
    check_interval: Option<Duration>,
    cancel: &CancelHandle,
) {
    let Some(check_interval) = check_interval else { return std::future::pending().await };
    input.lost(check_interval, || cancel.note_client_gone()).await;
    cancel.end_by_lost_client();
    cancel.terminated().await;
}

/// A connection's session, output sink and protocol state.
pub(crate) struct Exchange<'s, W> {
    sink: WireSink<W>,
    session: &'s mut Session,
    cancel: CancelHandle,
    mode: Mode,
    /// While the server waits for the client: the idle deadline, and the error to send when it passes.
    idle: Option<(Instant, SqlError)>,
    /// The settings last passed to the callback.
    network: NetworkSettings,
    on_network_change: OnNetworkChange,
    /// The next buffered message is Sync. Most clients send it together with Execute.
    sync_follows: bool,
    /// Messages of the extended protocol have come since the last ReadyForQuery.
    awaits_sync: bool,
    progress: Progress,
    /// The start of the block that was open at the last ReadyForQuery.
    block: Option<i64>,
}

impl<'s, W> Exchange<'s, W>
where
    W: AsyncWrite + Unpin + Send,
{
    pub(crate) fn new(
        mut sink: WireSink<W>,
        session: &'s mut Session,
        on_network_change: OnNetworkChange,
        progress: Progress,
    ) -> Self {
        sink.trail = Some(session.audit_trail());
        let network = session.network();
        on_network_change(network);
        let cancel = session.cancel_handle();
        Exchange {
            sink,
            session,
            cancel,
            mode: Mode::Normal,
            idle: None,
            network,
            on_network_change,
            sync_follows: false,
            awaits_sync: false,
            progress,
            block: None,
        }
    }

    /// Sends a fatal internal error to the client.
    pub(crate) async fn abandon(&mut self) {
        self.sink.fatal(&SqlError::internal("the session met an internal error and ends")).await;
    }

    fn error(&mut self, error: &SqlError) {
        // The message loop reports the termination; do not report it twice.
        if !(self.cancel.is_terminated() && error.state == self.cancel.termination().state) {
            self.sink.error(error);
        }
    }

    pub(crate) fn into_sink(self) -> WireSink<W> {
        self.sink
    }

    pub(crate) fn cancel_handle(&self) -> CancelHandle {
        self.cancel.clone()
    }

    /// Sends the next changes of a replication stream. Returns the pause before the next call, or `None` if the client
    /// is gone or hangs.
    pub(crate) async fn stream_step<R: AsyncRead + Unpin>(
        &mut self,
        input: &mut Input<R>,
    ) -> Result<Option<Duration>, SqlError> {
        let rest = self.session.next_changes(&mut self.sink).await?;
        let timeout = self.session.sender_timeout();
        Ok(tokio::select! {
            biased;
            failed = self.flush_failed() => (!failed).then_some(rest),
            () = input.silent_for(timeout) => None,
        })
    }

    pub(crate) fn heed_subscriber(&mut self, data: &[u8]) -> Result<(), SqlError> {
        self.session.heed_subscriber(data)
    }

    /// Ends the replication stream and returns to normal mode. Returns `false` if the client is gone.
    pub(crate) async fn end_stream(&mut self, error: Option<SqlError>) -> bool {
        self.mode = Mode::Normal;
        let ended = self.session.end_changes(error.is_none().then_some(&mut self.sink)).await;
        if let Some(error) = error.or(ended.err()) {
            self.error(&error);
        }
        matches!(self.finish().await, Next::Continue)
    }

    fn note_request(&mut self, message: &Message<'_>) {
        self.awaits_sync |= matches!(message, Message::Parse(_) | Message::Bind(_) | Message::Execute { .. });
        // Some drivers prepare a statement without a Sync, and then stay idle. No drain waits for that.
        if matches!(message, Message::Execute { .. } | Message::Query(_) | Message::FunctionCall(..)) {
            self.progress.set_open(true);
        }
    }

    fn note_ready(&mut self) {
        let block = self.session.block_started();
        if self.block.is_some() && self.block != block {
            self.progress.set_open(false);
        }
        self.progress.set_open(block.is_some());
        (self.awaits_sync, self.block) = (false, block);
    }

    fn is_between_transactions(&self) -> bool {
        self.mode == Mode::Normal && self.session.status() == TransactionStatus::Idle
    }

    /// Reports a malformed message body like a failed statement. The extended protocol then skips to Sync; otherwise
    /// ReadyForQuery follows at once.
    async fn refuse(&mut self, tag: u8, error: SqlError) -> Next {
        self.idle = None;
        match self.mode {
            Mode::CopySimple | Mode::CopyExtended => {
                self.session.refuse().await;
                return self.end_copy(Err(error)).await;
            }
            // Even a malformed Sync ends the skipping.
            Mode::SkipToSync if tag != b'S' => return Next::Continue,
            Mode::SkipToSync | Mode::Normal | Mode::Streaming => {}
        }
        self.session.refuse().await;
        self.error(&error);
        if matches!(tag, b'P' | b'B' | b'E' | b'D' | b'C' | b'H') {
            self.mode = Mode::SkipToSync;
            return if self.flush_failed().await { Next::Close } else { Next::Continue };
        }
        self.mode = Mode::Normal;
        self.finish().await
    }

    async fn flush_failed(&mut self) -> bool {
        self.sink.send_buffer().await.is_err()
    }

    /// Handles one message. This future is moved for each message, so paths that prepared statements do not take are
    /// boxed to keep it small.
    async fn handle(&mut self, message: Message<'_>) -> Next {
        match (self.mode, message) {
            (_, Message::Terminate) => return Next::Close,
            (Mode::CopySimple | Mode::CopyExtended, message) => {
                return Box::pin(self.handle_copy(message)).await;
            }
            (_, Message::Sync) => {
                self.mode = Mode::Normal;
                if let Err(error) = self.session.sync(&mut self.sink).await {
                    self.error(&error);
                }
                return self.finish().await;
            }
            (Mode::Streaming, _) => unreachable!("a stream hears its client itself"),
            (Mode::SkipToSync, _) => {}
            // The client sent these before it learned that its COPY had failed.
            (Mode::Normal, Message::CopyData(_) | Message::CopyDone | Message::CopyFail(_)) => {}
            (Mode::Normal, Message::Query(query)) => {
                let result = self.session.simple_query(query, &mut self.sink).await;
                return self.after_simple(result).await;
            }
            (Mode::Normal, Message::FunctionCall(function, call)) => {
                return Box::pin(self.function_call(function, call)).await;
            }
            (Mode::Normal, Message::Flush) => {
                if self.flush_failed().await {
                    return Next::Close;
                }
            }
            (Mode::Normal, message) => {
                let result = self.extended(message).await;
                // An error goes out at once, as in PostgreSQL: a client may wait for an answer before it sends Sync.
                let failed = result.is_err();
                if let Err(error) = result {
                    // Sync must not commit a part of the pipeline, whichever layer has raised the error.
                    self.session.refuse().await;
                    self.error(&error);
                    self.mode = Mode::SkipToSync;
                }
                // A Sync flushes anyway, and its commit may have to withdraw the answer.
                if (failed || (self.sink.is_full() && !self.sync_follows)) && self.flush_failed().await {
                    return Next::Close;
                }
            }
        }
        Next::Continue
    }

    /// Handles FunctionCall as Parse, Bind, Execute and Sync.
    async fn function_call(&mut self, function: u32, call: Bind<'_>) -> Next {
        use function_call::{NAME, respond};
        let from = self.sink.buffer().len();
        self.sink.is_held = true;
        let run = async {
            self.session.parse_call(NAME, function).await?;
            self.bind(call).await?;
            self.session.expect_sync(true);
            self.session.execute(NAME, 0, &mut self.sink).await
        };
        let result = run.await;
        let synced = self.session.sync(&mut self.sink).await;
        let result = result.and_then(|flow| synced.map(|()| flow));
        self.session.close_portal(NAME);
        self.session.close_statement(NAME);
        self.sink.is_held = false;
        respond(self.sink.buffer(), from, result.is_ok());
        self.after_simple(result).await
    }

    /// Handles the messages of the extended protocol, except Flush and Sync.
    async fn extended(&mut self, message: Message<'_>) -> Result<(), SqlError> {
        match message {
            Message::Parse(parse) => self.parse(parse).await,
            Message::Bind(bind) => self.bind(bind).await,
            Message::Describe(describe) => self.describe(&describe),
            Message::Execute { portal, max_rows } => self.execute(portal, max_rows).await,
            Message::Close(close) => self.close(&close),
            Message::Query(_)
            | Message::FunctionCall(..)
            | Message::Flush
            | Message::Sync
            | Message::Terminate
            | Message::CopyData(_)
            | Message::CopyDone
            | Message::CopyFail(_) => unreachable!("handled by the caller"),
        }
    }

    async fn parse(&mut self, parse: Parse<'_>) -> Result<(), SqlError> {
        self.session.parse(parse.name, parse.query, &parse.type_oids).await?;
        encode::empty(self.sink.buffer(), b'1');
        Ok(())
    }

    async fn bind(&mut self, bind: Bind<'_>) -> Result<(), SqlError> {
        let params = BindParams {
            parameter_formats: &formats(bind.parameter_formats)?,
            parameters: &bind.parameters,
            result_formats: &formats(bind.result_formats)?,
        };
        self.session.bind(bind.portal, bind.statement, params).await?;
        encode::empty(self.sink.buffer(), b'2');
        Ok(())
    }

    fn describe(&mut self, describe: &Target<'_>) -> Result<(), SqlError> {
        use bytes::BufMut;
        let name = describe.name;
        let rows = match describe.kind {
            b'S' => {
                let description = self.session.describe_statement(name)?;
                let out = self.sink.buffer();
                let start = encode::begin(out, b't');
                out.put_u16(description.parameters.len() as u16);
                for data_type in description.parameters.iter() {
                    out.put_u32(data_type.oid());
                }
                encode::end(out, start);
                description.rows
            }
            b'P' => self.session.describe_portal(name)?,
            other => return Err(protocol_violation(format!("invalid DESCRIBE message subtype {other}"))),
        };
        match rows {
            Some(rows) => encode::row_description(self.sink.buffer(), &rows),
            None => encode::empty(self.sink.buffer(), b'n'),
        }
        Ok(())
    }

    async fn execute(&mut self, portal: &str, max_rows: i32) -> Result<(), SqlError> {
        // Zero and negative counts mean "all rows".
        let max_rows = u32::try_from(max_rows).unwrap_or(0);
        self.session.expect_sync(self.sync_follows);
        match self.session.execute(portal, max_rows, &mut self.sink).await? {
            Flow::Done => {}
            Flow::CopyBoth => unreachable!("a command of replication is no statement"),
            Flow::CopyIn => {
                self.mode = Mode::CopyExtended;
                // The client waits for CopyInResponse. If it is gone, the next read fails.
                let _gone = self.sink.flush().await;
            }
        }
        Ok(())
    }

    fn close(&mut self, close: &Target<'_>) -> Result<(), SqlError> {
        let name = close.name;
        match close.kind {
            b'S' => self.session.close_statement(name),
            b'P' => self.session.close_portal(name),
            other => return Err(protocol_violation(format!("invalid CLOSE message subtype {other}"))),
        }
        encode::empty(self.sink.buffer(), b'3');
        Ok(())
    }

    async fn handle_copy(&mut self, message: Message<'_>) -> Next {
        let result = match message {
            Message::CopyData(data) => match self.session.copy_data(data, &mut self.sink).await {
                Ok(()) => return Next::Continue,
                Err(error) => Err(error),
            },
            Message::CopyDone => self.session.copy_done(&mut self.sink).await,
            Message::CopyFail(reason) => self.session.copy_fail(reason).await,
            // The protocol has the server ignore these while it copies.
            Message::Flush | Message::Sync => return Next::Continue,
            _ => {
                let error = protocol_violation("unexpected message type during COPY from stdin");
                self.session.refuse().await;
                Err(error)
            }
        };
        self.end_copy(result).await
    }

    /// Leaves COPY mode and reports the result.
    async fn end_copy(&mut self, result: Result<Flow, SqlError>) -> Next {
        let simple = self.mode == Mode::CopySimple;
        self.mode = Mode::Normal;
        if simple {
            return self.after_simple(result).await;
        }
        match result {
            Ok(Flow::Done | Flow::CopyBoth) => {}
            Ok(Flow::CopyIn) => self.mode = Mode::CopyExtended,
            Err(error) => {
                self.error(&error);
                self.mode = Mode::SkipToSync;
            }
        }
        if self.flush_failed().await { Next::Close } else { Next::Continue }
    }

    async fn after_simple(&mut self, result: Result<Flow, SqlError>) -> Next {
        match result {
            Ok(Flow::Done) => {}
            Ok(Flow::CopyIn) => {
                self.mode = Mode::CopySimple;
                return if self.flush_failed().await { Next::Close } else { Next::Continue };
            }
            Ok(Flow::CopyBoth) => {
                self.mode = Mode::Streaming;
                return if self.flush_failed().await { Next::Close } else { Next::Continue };
            }
            Err(error) => self.error(&error),
        }
        self.finish().await
    }

    async fn finish(&mut self) -> Next {
        if self.cancel.is_terminated() {
            // The message loop sends a fatal error instead of ReadyForQuery.
            return Next::Continue;
        }
        if self.session.listens() && Box::pin(self.deliver()).await {
            return Next::Close;
        }
        self.sink.ready(self.session.status());
        self.note_ready();
        self.begin_idle();
        if self.flush_failed().await { Next::Close } else { Next::Continue }
    }

    /// Sends pending notifications. Returns `true` if the client is gone.
    async fn deliver(&mut self) -> bool {
        loop {
            let notifications = self.session.notifications().await;
            if notifications.is_empty() {
                return false;
            }
            for notification in &notifications {
                encode::notification(self.sink.buffer(), notification);
            }
            if self.sink.is_full() && self.flush_failed().await {
                return true;
            }
        }
    }

    /// Starts the idle timeout and applies changed network settings, before waiting for the client.
    fn begin_idle(&mut self) {
        self.session.time_transaction();
        self.idle = self.session.idle_timeout().map(|(timeout, error)| (Instant::now() + timeout, error));
        let network = self.session.network();
        if network != self.network {
            self.network = network;
            (self.on_network_change)(network);
        }
    }
}

async fn silent_until(end: Option<Instant>) {
    match end {
        Some(end) => tokio::time::sleep_until(end).await,
        None => std::future::pending().await,
    }
}

fn formats(codes: &[[u8; 2]]) -> Result<Cow<'static, [Format]>, SqlError> {
    let format = |code: &[u8; 2]| match i16::from_be_bytes(*code) {
        0 => Ok(Format::Text),
        1 => Ok(Format::Binary),
        other => {
            Err(SqlError::new(SqlState::INVALID_PARAMETER_VALUE, format!("unsupported format code: {other}")))
        }
    };
    Ok(match codes {
        // Most clients name one format for all values, which needs no allocation.
        [] => Cow::Borrowed(&[]),
        [[0, 0]] => Cow::Borrowed(&[Format::Text]),
        [[0, 1]] => Cow::Borrowed(&[Format::Binary]),
        _ => Cow::Owned(codes.iter().map(format).collect::<Result<_, _>>()?),
    })
}
