//! A connection: login, queries, COPY, and the stream of changes.

use std::collections::HashMap;
use std::io;
use std::time::Duration;

use async_trait::boxed;
use bytes::{Buf, BufMut, Bytes, BytesMut};
use postgres_protocol::authentication::md5_hash;
use postgres_protocol::authentication::sasl::{ChannelBinding, SCRAM_SHA_256, ScramSha256};
use postgres_protocol::message::frontend;
use socket2::{SockRef, TcpKeepalive};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::error::PublisherError;
use crate::target::{ServerKind, Target, TlsMode};
use crate::tls;

type Result<T> = std::result::Result<T, PublisherError>;

/// Most bytes of one message.
const MESSAGE_BYTES_MAX: usize = 1 << 30;

const CANNOT_CONNECT_NOW: &str = "57P03";

trait Io: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Io for T {}

/// A row of a query's answer, as text.
type Texts = Vec<Option<String>>;

/// The end of a statement.
#[derive(Debug, Default)]
pub struct Completion {
    /// The command tag.
    pub tag: String,
    /// The number of its result's columns; `None` for a statement that returns no rows.
    pub width: Option<usize>,
}

/// A connection that has logged in.
pub struct Connection {
    stream: Box<dyn Io>,
    received: BytesMut,
    parameters: HashMap<String, String>,
    /// Bytes have come since the last [report](Stream::report).
    has_heard: bool,
}

impl Connection {
    /// Logs in at the first host that answers.
    ///
    /// # Errors
    /// None does, or it refuses.
    #[boxed]
    pub async fn open(target: &Target, replicates: bool) -> Result<Connection> {
        match Self::open_first(target, target.kind, replicates).await {
            Err(_) if target.kind == ServerKind::PreferStandby => {
                Self::open_first(target, ServerKind::Any, replicates).await
            }
            opened => opened,
        }
    }

    async fn open_first(target: &Target, kind: ServerKind, replicates: bool) -> Result<Connection> {
        let mut last = None;
        for host in &target.hosts {
            let opened = async {
                let mut connection = Self::open_at(host, target, replicates).await?;
                connection.check_kind(kind).await.map(|()| connection)
            };
            match tokio::time::timeout(target.patience, opened).await {
                Ok(Ok(connection)) => return Ok(connection),
                // Another host would refuse too, unless this one is only starting or stopping.
                Ok(Err(PublisherError::Server { state, message })) if state != CANNOT_CONNECT_NOW => {
                    return Err(PublisherError::Server { state, message });
                }
                Ok(Err(error)) => last = Some(error),
                Err(_) => last = Some(io::Error::from(io::ErrorKind::TimedOut).into()),
            }
        }
        Err(last.unwrap_or_else(|| PublisherError::Target("there is no host".into())))
    }

    async fn open_at(host: &(String, u16), target: &Target, replicates: bool) -> Result<Connection> {
        let stream = Self::reach(host, target).await?;
        let mut connection =
            Connection { stream, received: BytesMut::new(), parameters: HashMap::new(), has_heard: false };
        connection.log_in(target, replicates).await?;
        Ok(connection)
    }

    /// Connects, with encryption as far as it is wanted.
    async fn reach(host: &(String, u16), target: &Target) -> Result<Box<dyn Io>> {
        let mut tcp = connect(host, target).await?;
        if target.tls == TlsMode::Disable {
            return Ok(Box::new(tcp));
        }
        let mut request = BytesMut::new();
        frontend::ssl_request(&mut request);
        tcp.write_all(&request).await?;
        let is_optional = target.tls == TlsMode::Prefer;
        match tcp.read_u8().await? {
            b'S' => match tls::encrypt(tcp, &host.0, target).await {
                Ok(encrypted) => Ok(Box::new(encrypted)),
                // As libpq does: `prefer` promises no more than a server could have had by declining.
                Err(_) if is_optional => Ok(Box::new(connect(host, target).await?)),
                Err(error) => Err(error.into()),
            },
            _ if is_optional => Ok(Box::new(tcp)),
            _ => Err(io::Error::other("server does not support SSL, but SSL was required").into()),
        }
    }

    /// Refuses a server of another kind than is wanted.
    async fn check_kind(&mut self, kind: ServerKind) -> Result<()> {
        let (read_only, recovers) = ("SHOW transaction_read_only", "SELECT pg_catalog.pg_is_in_recovery()");
        let (question, wanted, otherwise) = match kind {
            ServerKind::Any => return Ok(()),
            ServerKind::ReadWrite => (read_only, "off", "session is read-only"),
            ServerKind::ReadOnly => (read_only, "on", "session is not read-only"),
            ServerKind::Primary => (recovers, "f", "server is in hot standby mode"),
            ServerKind::Standby | ServerKind::PreferStandby => {
                (recovers, "t", "server is not in hot standby mode")
            }
        };
        let rows = self.query(question).await?;
        let answer = rows.first().and_then(|row| row.first()?.as_deref());
        if answer == Some(wanted) { Ok(()) } else { Err(io::Error::other(otherwise).into()) }
    }

    async fn log_in(&mut self, target: &Target, replicates: bool) -> Result<()> {
        let mut parameters = vec![
            ("user", target.user.as_str()),
            ("database", target.database.as_str()),
            ("client_encoding", "UTF8"),
        ];
        if !target.keeps_formats {
            parameters.extend([
                ("DateStyle", "ISO"),
                ("IntervalStyle", "postgres"),
                ("extra_float_digits", "3"),
            ]);
        }
        parameters.extend(target.application.as_deref().map(|name| ("application_name", name)));
        parameters.extend(target.options.as_deref().map(|options| ("options", options)));
        if replicates {
            // Values of `regclass` and its kin must name their schemas, and the database's own path could put users'
            // operators into the subscriber's queries.
            parameters.extend([("replication", "database"), ("search_path", "pg_catalog")]);
        }
        let mut message = BytesMut::new();
        frontend::startup_message(parameters, &mut message)?;
        self.send(&message).await?;
        let mut needs_password = target.needs_password;
        loop {
            let (tag, mut body) = self.message().await?;
            match tag {
                b'R' if body.len() >= 4 => match body.get_i32() {
                    0 if needs_password => {
                        return Err(PublisherError::Target(
                            "password is required, but the server has not asked for it".into(),
                        ));
                    }
                    0 => {}
                    kind => {
                        self.authenticate(target, kind, body).await?;
                        needs_password = false;
                    }
                },
                b'K' => {}
                b'Z' => return Ok(()),
                other => return Err(unexpected(other)),
            }
        }
    }

    async fn authenticate(&mut self, target: &Target, kind: i32, mut body: Bytes) -> Result<()> {
        let no_password = || PublisherError::Target("the connection string has no password".into());
        let password = target.password.as_deref().ok_or_else(no_password)?;
        let mut message = BytesMut::new();
        match kind {
            3 => frontend::password_message(password.as_bytes(), &mut message)?,
            5 if body.len() == 4 => {
                let mut salt = [0; 4];
                body.copy_to_slice(&mut salt);
                let hash = md5_hash(target.user.as_bytes(), password.as_bytes(), salt);
                frontend::password_message(hash.as_bytes(), &mut message)?;
            }
            10 => return self.prove(password, &body).await,
            other => return Err(PublisherError::Protocol(format!("authentication request {other}"))),
        }
        self.send(&message).await
    }

    /// Shows that the password is known without telling it.
    async fn prove(&mut self, password: &str, mechanisms: &[u8]) -> Result<()> {
        if !mechanisms.split(|byte| *byte == 0).any(|name| name == SCRAM_SHA_256.as_bytes()) {
            return Err(PublisherError::Protocol("no authentication mechanism that is known".into()));
        }
        let mut scram = ScramSha256::new(password.as_bytes(), ChannelBinding::unsupported());
        let mut message = BytesMut::new();
        frontend::sasl_initial_response(SCRAM_SHA_256, scram.message(), &mut message)?;
        self.send(&message).await?;
        scram.update(&self.challenge(11).await?)?;
        message.clear();
        frontend::sasl_response(scram.message(), &mut message)?;
        self.send(&message).await?;
        Ok(scram.finish(&self.challenge(12).await?)?)
    }

    async fn challenge(&mut self, kind: i32) -> Result<Bytes> {
        let (tag, body) = self.message().await?;
        match body.first_chunk::<4>() {
            Some(number) if tag == b'R' && i32::from_be_bytes(*number) == kind => Ok(body.slice(4..)),
            _ => Err(unexpected(tag)),
        }
    }

    /// The value of a setting, as the server has last reported it.
    pub fn parameter(&self, name: &str) -> Option<&str> {
        self.parameters.get(name).map(String::as_str)
    }

    /// The server's version, as 150004.
    pub fn version(&self) -> u32 {
        let version = self.parameters.get("server_version").map_or("", String::as_str);
        let mut numbers = version.split(|c: char| !c.is_ascii_digit()).map(|n| n.parse::<u32>().unwrap_or(0));
        numbers.next().unwrap_or(0) * 10_000 + numbers.next().unwrap_or(0)
    }

    async fn send(&mut self, bytes: &[u8]) -> Result<()> {
        self.stream.write_all(bytes).await?;
        Ok(self.stream.flush().await?)
    }

    /// A message that has arrived whole.
    fn received(&mut self) -> Result<Option<(u8, Bytes)>> {
        let Some(head) = self.received.first_chunk::<5>() else { return Ok(None) };
        let len = u32::from_be_bytes([head[1], head[2], head[3], head[4]]) as usize;
        if !(4..MESSAGE_BYTES_MAX).contains(&len) {
            return Err(PublisherError::Protocol(format!("a message of {len} bytes")));
        }
        if self.received.len() < len + 1 {
            self.received.reserve(len + 1 - self.received.len());
            return Ok(None);
        }
        let mut message = self.received.split_to(len + 1).freeze();
        let tag = message.get_u8();
        message.advance(4);
        Ok(Some((tag, message)))
    }

    /// The next message that is not said beside the matter. Dropped while it waits, it loses nothing.
    async fn message(&mut self) -> Result<(u8, Bytes)> {
        loop {
            while let Some((tag, body)) = self.received()? {
                match tag {
                    b'E' => return Err(refusal(&body)),
                    b'N' => {}
                    b'S' => {
                        let mut texts =
                            body.split(|byte| *byte == 0).map(|t| String::from_utf8_lossy(t).into_owned());
                        if let (Some(name), Some(value)) = (texts.next(), texts.next()) {
                            self.parameters.insert(name, value);
                        }
                    }
                    _ => return Ok((tag, body)),
                }
            }
            if self.stream.read_buf(&mut self.received).await? == 0 {
                return Err(io::Error::from(io::ErrorKind::UnexpectedEof).into());
            }
            self.has_heard = true;
        }
    }

    async fn ask(&mut self, sql: &str) -> Result<()> {
        let mut message = BytesMut::new();
        frontend::query(sql, &mut message)?;
        self.send(&message).await
    }

    /// Everything up to the end of an answer; an error that comes is the answer's.
    async fn finish(&mut self, mut on: impl FnMut(u8, Bytes) -> Result<()>) -> Result<()> {
        let mut failure = None;
        loop {
            match self.message().await {
                Ok((b'Z', _)) => return failure.map_or(Ok(()), Err),
                Ok((tag, body)) => on(tag, body)?,
                Err(error @ PublisherError::Server { .. }) => failure = Some(error),
                Err(error) => return Err(error),
            }
        }
    }

    /// Runs statements and returns all rows.
    ///
    /// # Errors
    /// One fails.
    #[boxed]
    pub async fn query(&mut self, sql: &str) -> Result<Vec<Texts>> {
        self.ask(sql).await?;
        let mut rows = Vec::new();
        self.finish(|tag, body| {
            if tag == b'D' {
                rows.push(texts(body)?);
            }
            Ok(())
        })
        .await?;
        Ok(rows)
    }

    /// Runs statements, and passes their rows to `on_row`, with `None` between two statements. Returns the end of the
    /// last one, or `None` as soon as `on_row` returns `false`. The connection is of no use after that.
    ///
    /// # Errors
    /// One fails, or begins a COPY.
    pub async fn execute(
        &mut self,
        sql: &str,
        mut on_row: impl FnMut(Option<Texts>) -> bool,
    ) -> Result<Option<Completion>> {
        self.ask(sql).await?;
        let (mut last, mut is_stopped, mut is_complete) = (Completion::default(), false, false);
        let done = self
            .finish(|tag, body| {
                if matches!(tag, b'T' | b'C') && std::mem::replace(&mut is_complete, tag == b'C') {
                    is_stopped = !on_row(None);
                    last.width = None;
                }
                match tag {
                    b'D' => is_stopped = !on_row(Some(texts(body)?)),
                    b'T' => {
                        last.width =
                            body.first_chunk::<2>().map(|count| usize::from(u16::from_be_bytes(*count)))
                    }
                    b'C' => last.tag = String::from_utf8_lossy(&body).trim_end_matches('\0').to_owned(),
                    _ => {}
                }
                if is_stopped || matches!(tag, b'G' | b'H' | b'W') { Err(unexpected(tag)) } else { Ok(()) }
            })
            .await;
        if is_stopped { Ok(None) } else { done.map(|()| Some(last)) }
    }

    /// Begins `COPY ... TO STDOUT`; the rows are those of [`Connection::copied`].
    ///
    /// # Errors
    /// The server refuses.
    pub async fn copy_out(&mut self, sql: &str) -> Result<()> {
        self.begin_copy(sql, b'H').await
    }

    /// Begins `COPY ... FROM STDIN`, which [`Connection::put_rows`] feeds and [`Connection::end_copy_in`] ends.
    ///
    /// # Errors
    /// The server refuses.
    pub async fn copy_in(&mut self, sql: &str) -> Result<()> {
        self.begin_copy(sql, b'G').await
    }

    /// Sends rows in the format of the copy.
    ///
    /// # Errors
    /// The connection is gone.
    pub async fn put_rows(&mut self, rows: &[u8]) -> Result<()> {
        let mut message = BytesMut::new();
        frontend::CopyData::new(rows)?.write(&mut message);
        self.send(&message).await
    }

    /// Ends the rows of a copy.
    ///
    /// # Errors
    /// The server has refused one of them.
    pub async fn end_copy_in(&mut self) -> Result<()> {
        let mut message = BytesMut::new();
        frontend::copy_done(&mut message);
        self.send(&message).await?;
        self.finish(|_, _| Ok(())).await
    }

    async fn begin_copy(&mut self, sql: &str, response: u8) -> Result<()> {
        self.ask(sql).await?;
        match self.message().await {
            Ok((tag, _)) if tag == response => Ok(()),
            Ok((other, _)) => Err(unexpected(other)),
            Err(error) => {
                if matches!(error, PublisherError::Server { .. }) {
                    self.finish(|_, _| Ok(())).await?;
                }
                Err(error)
            }
        }
    }

    /// The next row of a copy; `None` at its end.
    ///
    /// # Errors
    /// The copy fails, or nothing comes within `patience`.
    pub async fn copied(&mut self, patience: Duration) -> Result<Option<Bytes>> {
        let message = loop {
            self.has_heard = false;
            match tokio::time::timeout(patience, self.message()).await {
                Ok(message) => break message?,
                // A long row is on its way.
                Err(_) if self.has_heard => {}
                Err(_) => return Err(PublisherError::Silent),
            }
        };
        match message {
            (b'd', row) => Ok(Some(row)),
            (b'c', _) => self.finish(|_, _| Ok(())).await.map(|()| None),
            (other, _) => Err(unexpected(other)),
        }
    }

    /// Begins a stream of changes.
    ///
    /// # Errors
    /// The server refuses.
    pub async fn stream(mut self, command: &str) -> Result<Stream> {
        self.ask(command).await?;
        match self.message().await? {
            (b'W', _) => Ok(Stream { connection: self, silent_reports: 0 }),
            (other, _) => Err(unexpected(other)),
        }
    }
}

/// What comes of a stream.
#[derive(Debug)]
pub enum Streamed {
    /// A message of the plugin.
    Message(Bytes),
    /// Nothing more was committed up to here.
    Alive {
        /// The place.
        end: u64,
        /// The server waits for an answer.
        asks: bool,
    },
}

/// Changes as they are committed.
pub struct Stream {
    connection: Connection,
    /// How many reports were made since something has come.
    silent_reports: u32,
}

impl Stream {
    /// What comes next. Dropped while it waits, it loses nothing.
    ///
    /// # Errors
    /// The stream is over.
    pub async fn next(&mut self) -> Result<Streamed> {
        let (tag, mut body) = self.connection.message().await?;
        // A subscriber that is behind takes messages which have come long ago.
        self.connection.has_heard = true;
        if tag != b'd' {
            return Err(unexpected(tag));
        }
        match body.first() {
            Some(b'w') if body.len() > 25 => {
                body.advance(25);
                Ok(Streamed::Message(body))
            }
            Some(b'k') if body.len() == 18 => {
                body.advance(1);
                let end = body.get_u64();
                body.advance(8);
                Ok(Streamed::Alive { end, asks: body.get_u8() != 0 })
            }
            _ => Err(PublisherError::Protocol("a part of a stream that is none".into())),
        }
    }

    /// Whether more has arrived that was not taken yet.
    pub fn has_more(&self) -> bool {
        !self.connection.received.is_empty()
    }

    /// Tells the server that everything up to a place is kept here.
    ///
    /// # Errors
    /// It can't be told.
    pub async fn confirm(&mut self, place: u64) -> Result<()> {
        self.tell(place, false).await
    }

    /// Confirms a place, as a subscriber does at regular times. A server that has sent nothing during half of `patience` reports
    /// is asked for a sign of life.
    ///
    /// # Errors
    /// It can't be told, or it has sent nothing during all of them.
    pub async fn report(&mut self, place: u64, patience: u32) -> Result<()> {
        let has_heard = std::mem::take(&mut self.connection.has_heard);
        self.silent_reports = if has_heard { 0 } else { self.silent_reports + 1 };
        if self.silent_reports >= patience {
            return Err(PublisherError::Silent);
        }
        self.tell(place, self.silent_reports == patience / 2).await
    }

    async fn tell(&mut self, place: u64, asks: bool) -> Result<()> {
        let mut status = BytesMut::new();
        status.put_u8(b'd');
        status.put_u32(4 + 34);
        status.put_u8(b'r');
        // Written, flushed, applied; the time of day is for the server's listings.
        (0..3).for_each(|_| status.put_u64(place));
        status.put_i64(0);
        status.put_u8(u8::from(asks));
        self.connection.send(&status).await
    }
}

async fn connect((host, port): &(String, u16), target: &Target) -> io::Result<TcpStream> {
    let tcp = TcpStream::connect((host.as_str(), *port)).await?;
    tcp.set_nodelay(true)?;
    if let Some(wanted) = target.keepalive {
        let probes = TcpKeepalive::new().with_time(wanted.idle).with_interval(wanted.interval);
        SockRef::from(&tcp).set_tcp_keepalive(&probes.with_retries(wanted.count))?;
    }
    Ok(tcp)
}

fn unexpected(tag: u8) -> PublisherError {
    PublisherError::Protocol(format!("a message \"{}\" out of turn", char::from(tag).escape_default()))
}

fn refusal(body: &[u8]) -> PublisherError {
    let field = |code: u8| {
        let found = body.split(|byte| *byte == 0).find(|field| field.first() == Some(&code));
        found.map_or(String::new(), |field| String::from_utf8_lossy(&field[1..]).into_owned())
    };
    PublisherError::Server { state: field(b'C'), message: field(b'M') }
}

fn texts(mut body: Bytes) -> Result<Texts> {
    let short = || PublisherError::Protocol("a row that is cut off".into());
    let count = body.try_get_u16().map_err(|_| short())?;
    let mut row = Vec::with_capacity(usize::from(count));
    for _ in 0..count {
        let len = body.try_get_i32().map_err(|_| short())?;
        row.push(match usize::try_from(len) {
            Err(_) => None,
            Ok(len) if len <= body.len() => Some(String::from_utf8_lossy(&body.split_to(len)).into_owned()),
            Ok(_) => return Err(short()),
        });
    }
    Ok(row)
}
