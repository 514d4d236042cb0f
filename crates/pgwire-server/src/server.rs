//! The listener: accepting, limiting and ending connections.

mod starting;

use std::net::SocketAddr;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::{BufMut, BytesMut};
use futures::FutureExt;
use futures::future::BoxFuture;
use meridian_datum::{SqlError, SqlState};
use meridian_login::{AccessRules, Network};
use meridian_loops::listener::{Capacity, Listener, Pass, Slot};
use meridian_revocation::Watch;
use meridian_session::{LoginPort, ResultSink, SessionFactory, SessionParams};
use meridian_types::NodeId;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, DuplexStream, ReadHalf, WriteHalf};
use tokio::net::TcpSocket;
use tokio_rustls::server::TlsStream;
use tokio_util::either::Either;
use tokio_util::sync::CancellationToken;
use tracing::{debug, info, warn};

use crate::attempt::Attempt;
use crate::auth::Stop;
use crate::cancel::CancelRegistry;
use crate::connection::{Ending, Exchange, OnNetworkChange, serve};
use crate::encode;
use crate::input::{Input, hang_up};
use crate::listing::Listing;
use crate::login::Login;
use crate::moving::MovingSocket;
use crate::proxy::Balancers;
use crate::sink::WireSink;
use crate::socket::ClientSocket;
use crate::startup::{Encryption, Opening, Protocol, negotiate};
use crate::tls::{HANDSHAKE, PgSecurity, refusal};

/// A client has this long to send its start-up packet, as in PostgreSQL (`authentication_timeout`).
const STARTUP_TIMEOUT: Duration = Duration::from_secs(60);

/// Sessions that are ended in the middle have this long.
const END_WITHIN: Duration = Duration::from_secs(2);

/// How the server listens.
#[derive(Clone)]
pub struct PgServerOptions {
    /// The address of the SQL port.
    pub listen: SocketAddr,
    /// Sessions at once; further clients get 53300.
    pub max_connections: usize,
    /// The bound of all connections, with or without a session.
    pub capacity: Arc<Capacity>,
    /// Without it any user with any password is let in, in clear text.
    pub security: Option<Arc<PgSecurity>>,
    /// Who may connect from where.
    pub rules: Arc<AccessRules>,
    /// The balancers that name their clients by the PROXY protocol.
    pub proxies: Vec<Network>,
}

/// The SQL port of a node: bound early, so that a port that is taken is known at once, and served once the node can.
pub struct PgServer {
    door: crate::Door,
    listener: Listener,
    balancers: Arc<Balancers>,
    max_connections: usize,
    security: Option<Arc<PgSecurity>>,
    rules: Arc<AccessRules>,
    open: Arc<AtomicUsize>,
    cancels: Arc<CancelRegistry>,
}

/// Passes a cancel request, of this number and secret, on to the node that has the session.
pub type CancelElsewhere = Box<dyn Fn(i32, &[u8]) + Send + Sync>;

/// What a client is connected by.
pub(crate) trait SqlStream: AsyncRead + AsyncWrite + Send + Unpin + 'static {
    /// Where it comes from.
    type Reader: AsyncRead + Send + Unpin;
    /// Where it goes to.
    type Writer: AsyncWrite + Send + Unpin;

    /// Lets both directions be used at once.
    fn halves(self) -> (Self::Reader, Self::Writer);

    /// Takes what the session's settings say of the connection, at its beginning and whenever they change.
    fn follow(&self) -> OnNetworkChange {
        Box::new(|_| {})
    }

    /// Fails the connection once the client's certificate is revoked. A client in this process has none.
    fn end_with(&mut self, _: Watch) {}

    /// The watch that [`Self::end_with`] has got.
    fn watch(&self) -> Option<Arc<Watch>> {
        None
    }
}

impl SqlStream for ClientSocket {
    type Reader = ClientSocket;
    type Writer = MovingSocket;

    fn halves(self) -> (Self::Reader, Self::Writer) {
        self.halves()
    }

    fn follow(&self) -> OnNetworkChange {
        let wishes = self.wishes();
        Box::new(move |settings| wishes.set(settings))
    }

    fn end_with(&mut self, watch: Watch) {
        self.watch = Some(Arc::new(watch));
    }

    fn watch(&self) -> Option<Arc<Watch>> {
        self.watch.clone()
    }
}

/// A client in this process.
impl SqlStream for DuplexStream {
    type Reader = ReadHalf<DuplexStream>;
    type Writer = WriteHalf<DuplexStream>;

    fn halves(self) -> (Self::Reader, Self::Writer) {
        tokio::io::split(self)
    }
}

/// In clear text or encrypted.
pub(crate) type Stream<S> = Either<S, TlsStream<S>>;

/// Serves single connections, however they have come about.
#[derive(Clone)]
pub struct PgService {
    shared: Arc<Shared>,
}

impl PgService {
    /// A service without a listener, for clients in this process: in clear text, any number of them.
    pub fn new(node: NodeId, sessions: SessionFactory, shutdown: CancellationToken) -> Self {
        let cancels = Arc::<CancelRegistry>::default();
        cancels.set_node(node);
        let shared = Shared {
            sessions,
            cancels,
            elsewhere: Box::new(|_, _| {}),
            open: Arc::default(),
            max_connections: usize::MAX,
            security: None,
            rules: Arc::default(),
            shutdown,
        };
        PgService { shared: Arc::new(shared) }
    }

    /// Serves one client until it leaves or the service shuts down.
    pub fn serve(&self, stream: DuplexStream, peer: SocketAddr) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            self.shared.connection(stream, peer, None).await;
        })
    }
}

struct Shared {
    sessions: SessionFactory,
    cancels: Arc<CancelRegistry>,
    elsewhere: CancelElsewhere,
    open: Arc<AtomicUsize>,
    max_connections: usize,
    security: Option<Arc<PgSecurity>>,
    rules: Arc<AccessRules>,
    shutdown: CancellationToken,
}

impl PgServer {
    /// Binds the port.
    ///
    /// # Errors
    /// The address is taken or not this machine's.
    pub fn bind(options: &PgServerOptions) -> std::io::Result<PgServer> {
        let socket = if options.listen.is_ipv4() { TcpSocket::new_v4()? } else { TcpSocket::new_v6()? };
        socket.set_reuseaddr(true)?;
        socket.bind(options.listen)?;
        // The listener sets the length of the queue.
        let listener = Listener::new(socket.listen(1)?, options.capacity.clone());
        Ok(PgServer {
            door: crate::Door::default(),
            listener,
            balancers: Arc::new(Balancers::new(options.proxies.clone())),
            max_connections: options.max_connections,
            security: options.security.clone(),
            rules: options.rules.clone(),
            open: Arc::default(),
            cancels: Arc::default(),
        })
    }

    /// The address that was bound.
    ///
    /// # Errors
    /// The socket is gone.
    pub fn local_addr(&self) -> std::io::Result<SocketAddr> {
        self.listener.local_addr()
    }

    /// The settings that describe this server, as `SHOW` names them.
    pub fn settings(&self) -> Vec<(String, String)> {
        let mut all = vec![
            ("max_connections", self.max_connections.max(1).to_string()),
            ("ssl", self.security.is_some().to_string()),
        ];
        if let Ok(address) = self.local_addr() {
            all.extend([
                ("listen_addresses", address.ip().to_string()),
                ("port", address.port().to_string()),
            ]);
        }
        if let Some(files) = self.rules.files() {
            all.push(("hba_file", files.hba.display().to_string()));
            all.extend(files.ident.iter().map(|file| ("ident_file", file.display().to_string())));
        }
        all.into_iter().map(|(name, value)| (name.to_owned(), value)).collect()
    }

    /// The rules by which clients log in.
    pub fn rules(&self) -> Arc<AccessRules> {
        self.rules.clone()
    }

    /// The handle that closes the port.
    pub fn door(&self) -> crate::Door {
        self.door.clone()
    }

    /// Sessions open at this moment.
    pub fn open_sessions(&self) -> impl Fn() -> usize + Send + Sync + 'static {
        let open = self.open.clone();
        move || open.load(Ordering::Relaxed)
    }

    /// The sessions that can be cancelled from now on as those of `node`.
    pub fn cancels(&self, node: NodeId) -> Arc<CancelRegistry> {
        self.cancels.set_node(node);
        self.cancels.clone()
    }

    /// Serves until `closing` is cancelled. Then sessions end between two transactions. Those that are still busy
    /// `shutdown.grace` after `shutdown` are ended in the middle. Each connection is a task that owns its session.
    pub fn serve(
        self,
        sessions: SessionFactory,
        elsewhere: CancelElsewhere,
        closing: CancellationToken,
        shutdown: CancellationToken,
    ) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            sessions.services().list_rules_by(Box::new(Listing(self.rules.clone())));
            let shared = Arc::new(Shared {
                sessions,
                cancels: self.cancels,
                elsewhere,
                open: self.open,
                max_connections: self.max_connections,
                security: self.security,
                rules: self.rules,
                shutdown: closing.clone(),
            });
            info!(address = ?self.listener.local_addr().ok(), "accepting SQL connections");
            let connections = self.door.connections;
            loop {
                let (stream, peer, slot) = tokio::select! {
                    accepted = self.listener.accept() => accepted,
                    () = closing.cancelled() => break,
                    () = self.door.closed.cancelled() => break,
                };
                match ClientSocket::new(stream) {
                    Ok(stream) => meridian_loops::spawn(connections.track_future(shared.clone().client(
                        stream,
                        peer,
                        slot,
                        self.balancers.clone(),
                    ))),
                    Err(error) => debug!(%error, %peer, "client left at once"),
                }
            }
            // Clients that connect now are refused at once.
            drop(self.listener);
            connections.close();
            shutdown.cancelled().await;
            let grace = shared.sessions.services().server.cluster.shutdown_grace();
            if tokio::time::timeout(grace.into(), connections.wait()).await.is_err() {
                info!(sessions = connections.len(), "ending sessions that are still busy");
                shared.cancels.terminate_all();
                if tokio::time::timeout(END_WITHIN, connections.wait()).await.is_err() {
                    warn!(sessions = connections.len(), "sessions did not end in time");
                }
            }
        })
    }
}

/// Counts a session while it lives.
struct OpenGuard<'a>(&'a AtomicUsize);

impl Drop for OpenGuard<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Shared {
    /// Serves a client of the port. Until it has logged in, the listener may evict it.
    async fn client(
        self: Arc<Self>,
        mut stream: ClientSocket,
        peer: SocketAddr,
        slot: Slot,
        balancers: Arc<Balancers>,
    ) {
        let writer = stream.writer();
        let peer = tokio::select! {
            biased;
            client = balancers.client(&mut stream, peer) => client,
            () = slot.evicted() => None,
            () = self.shutdown.cancelled() => None,
        };
        let Some(peer) = peer else { return };
        tokio::select! {
            biased;
            () = self.connection(stream, peer, Some(slot.pass())) => {}
            () = slot.evicted() => {
                // One try without waiting. A client within a TLS handshake only sees its connection fail.
                WireSink::new(writer).fatal(&too_many(self.max_connections)).now_or_never();
            }
        }
    }

    /// Counts a client that has shown who it is as a session, if there is room.
    fn admit(&self, user: &str, pass: Option<&Pass>) -> Result<OpenGuard<'_>, SqlError> {
        let number = self.open.fetch_add(1, Ordering::Relaxed) + 1;
        let guard = OpenGuard(&self.open);
        if has_room(number, self.max_connections, user) && pass.is_none_or(Pass::settle) {
            Ok(guard)
        } else {
            Err(too_many(self.max_connections))
        }
    }

    async fn connection<S: SqlStream>(&self, stream: S, peer: SocketAddr, pass: Option<&Pass>) {
        let mut input = BytesMut::with_capacity(8 << 10);
        let follow = stream.follow();
        let mut attempt = Attempt::new(self.sessions.clone(), self.rules.clone(), LoginPort::Sql, peer);
        let opening = Box::pin(self.open(stream, &mut attempt, &mut input));
        let opened = tokio::select! {
            opened = tokio::time::timeout(STARTUP_TIMEOUT, opening) => opened,
            // Without a session there is nothing to end.
            () = self.shutdown.cancelled() => return,
        };
        let Ok(Some((stream, opening))) = opened else { return };
        let admitted = opening.and_then(|opening| match &opening {
            Opening::Session(params, _) => Ok((Some(self.admit(&params.user, pass)?), opening)),
            _ => Ok((None, opening)),
        });
        let (_guard, opening) = match admitted {
            Ok((guard, opening)) => (guard, Ok(opening)),
            Err(error) => (None, Err(attempt.refuse(error).await)),
        };
        match (opening, stream) {
            (Ok(Opening::Session(params, protocol)), Either::Left(stream)) => {
                let (reader, writer) = stream.halves();
                self.session(
                    Input::new(reader, input),
                    WireSink::new(writer),
                    attempt,
                    (params, protocol),
                    follow,
                    None,
                )
                .await;
            }
            (Ok(Opening::Session(params, protocol)), Either::Right(stream)) => {
                let certificate = stream.get_ref().0.watch();
                let (reader, writer) = tokio::io::split(stream);
                self.session(
                    Input::new(reader, input),
                    WireSink::new(writer),
                    attempt,
                    (params, protocol),
                    follow,
                    certificate,
                )
                .await;
            }
            (opening, stream) => {
                let (mut reader, writer) = tokio::io::split(stream);
                let mut sink = WireSink::new(writer);
                match opening {
                    Ok(Opening::Cancel { pid, secret }) => {
                        self.cancels.cancel(pid, &secret);
                        (self.elsewhere)(pid, &secret);
                    }
                    Ok(_) => {}
                    Err(error) => sink.fatal(&error).await,
                }
                hang_up(&mut reader, &mut sink.into_writer()).await;
            }
        }
    }

    /// Everything up to the session: encryption, the start-up packet, who the client is. `None` when there is nobody to
    /// answer any more.
    async fn open<S: SqlStream>(
        &self,
        stream: S,
        attempt: &mut Attempt,
        input: &mut BytesMut,
    ) -> Option<(Stream<S>, Result<Opening, SqlError>)> {
        let (mut stream, peer) = (stream, attempt.peer());
        let Some(security) = &self.security else {
            let opening = match self.read_opening(&mut stream, input, Encryption::Declined).await {
                Ok(Opening::Session(params, protocol)) => {
                    let trusted = Login::new(&self.sessions, &self.rules, &params, attempt).trust().await;
                    trusted.map(|()| Opening::Session(params, protocol))
                }
                opening => opening,
            };
            return Some((Either::Left(stream), opening));
        };
        let first = stream.read_u8().await.ok()?;
        if first != HANDSHAKE {
            input.put_u8(first);
            match self.read_opening(&mut stream, input, Encryption::Demanded).await {
                Ok(Opening::Encrypt) => {}
                Ok(Opening::Session(params, _)) if !security.allows_unencrypted() => {
                    let login = Login::new(&self.sessions, &self.rules, &params, attempt);
                    return Some((Either::Left(stream), Err(login.refuse_clear_text().await)));
                }
                opening => {
                    return self.prove(Either::Left(stream), opening, &security.keys(), attempt, input).await;
                }
            }
        }
        let keys = security.keys();
        let accepted =
            if first == HANDSHAKE { keys.accept_direct(stream).await } else { keys.accept(stream).await };
        let mut stream = match accepted {
            Ok(stream) => stream,
            Err(error) => {
                match refusal(&error) {
                    Some(rule) => {
                        let message = format!("a client's certificate was refused: {rule}");
                        let state = SqlState::INVALID_AUTHORIZATION_SPECIFICATION;
                        attempt.refuse(SqlError::new(state, message).with_detail(error.to_string())).await;
                    }
                    None => info!(%error, %peer, "no encrypted connection came about"),
                }
                return None;
            }
        };
        let opening = self.read_opening(&mut stream, input, Encryption::On).await;
        self.prove(Either::Right(stream), opening, &keys, attempt, input).await
    }

    /// Reads the start-up packet, and gives it the names that the catalog has.
    async fn read_opening<S: AsyncRead + AsyncWrite + Unpin>(
        &self,
        stream: &mut S,
        input: &mut BytesMut,
        encryption: Encryption,
    ) -> Result<Opening, SqlError> {
        let mut opening = negotiate(stream, input, encryption).await?;
        if let Opening::Session(params, _) = &mut opening {
            self.sessions.cut_names(params);
        }
        Ok(opening)
    }

    /// Authenticates the client, if it wants a session.
    async fn prove<S: SqlStream>(
        &self,
        mut stream: Stream<S>,
        opening: Result<Opening, SqlError>,
        keys: &crate::tls::Keys,
        attempt: &mut Attempt,
        input: &mut BytesMut,
    ) -> Option<(Stream<S>, Result<Opening, SqlError>)> {
        let opening = match opening {
            Ok(Opening::Session(params, protocol)) => {
                let login = Login::new(&self.sessions, &self.rules, &params, attempt);
                let proven = login.authenticate(keys, &mut stream, input).await;
                match proven {
                    Ok(()) => {
                        let system_user = attempt.system_user();
                        Ok(Opening::Session(SessionParams { system_user, ..params }, protocol))
                    }
                    Err(Stop::Left) => return None,
                    Err(Stop::Refused(error)) => Err(error),
                }
            }
            opening => opening,
        };
        Some((stream, opening))
    }

    async fn session<R, W>(
        &self,
        mut input: Input<R>,
        mut sink: WireSink<W>,
        mut attempt: Attempt,
        (mut params, protocol): (SessionParams, Protocol),
        follow: OnNetworkChange,
        certificate: Option<Arc<Watch>>,
    ) where
        R: AsyncRead + Unpin,
        W: AsyncWrite + Unpin + Send,
    {
        let pid = self.cancels.next_pid();
        params.client_address = Some(attempt.peer());
        params.backend_pid = pid;
        let mut session = match self.sessions.open(params).await {
            Ok(session) => session,
            Err(error) => {
                sink.fatal(&attempt.refuse(error).await).await;
                return input.hang_up(&mut sink.into_writer()).await;
            }
        };
        let registered = self.cancels.register(pid, protocol, session.cancel_handle());
        if let Some(certificate) = certificate {
            // A client can keep its running statement from noticing that the connection has failed.
            let cancel = session.cancel_handle();
            certificate.on_revocation(move || cancel.terminate());
        }
        let mut login = attempt.log_in(pid).await;
        if login.is_ok() {
            accept(&mut sink);
            let supervisor = session.supervisor();
            let triggers = std::pin::pin!(meridian_session::fire_login_triggers(&mut session, &mut sink));
            login = supervisor.request(triggers).await;
        }
        if let Err(error) = login {
            session.terminate().await;
            sink.fatal(&attempt.refuse(error).await).await;
            return input.hang_up(&mut sink.into_writer()).await;
        }
        greet(&mut sink, &session, registered.pid, &registered.secret);
        let mut ending = Ending::Torn;
        if sink.flush().await.is_ok() {
            let shutdown = self.shutdown.clone().cancelled_owned();
            let mut exchange = Exchange::new(sink, &mut session, follow, registered.progress.clone());
            // A bug in one statement ends one session, with an answer; the panic hook has reported the place.
            let served = {
                let serving = std::pin::pin!(serve(&mut input, &mut exchange, shutdown));
                let serving = meridian_session::metered(serving);
                AssertUnwindSafe(meridian_trace::scope(None, serving)).catch_unwind().await
            };
            ending = match served {
                Ok(ending) => ending,
                Err(_) => {
                    exchange.abandon().await;
                    Ending::Whole
                }
            };
            sink = exchange.into_sink();
        }
        // Before the farewell, for which a client may let others wait.
        session.terminate().await;
        drop((registered, attempt));
        if ending == Ending::Whole {
            input.hang_up(&mut sink.into_writer()).await;
        }
    }
}

/// AuthenticationOk
fn accept<W: AsyncWrite + Unpin + Send>(sink: &mut WireSink<W>) {
    let out = sink.buffer();
    let start = encode::begin(out, b'R');
    out.put_i32(0);
    encode::end(out, start);
}

/// ParameterStatus, BackendKeyData, ReadyForQuery.
fn greet<W>(sink: &mut WireSink<W>, session: &meridian_session::Session, pid: i32, secret: &[u8])
where
    W: tokio::io::AsyncWrite + Unpin + Send,
{
    session.parameter_status(|name, value| sink.parameter_status(name, value));
    let out = sink.buffer();
    let start = encode::begin(out, b'K');
    out.put_i32(pid);
    out.put_slice(secret);
    encode::end(out, start);
    sink.ready(session.status());
}

/// Connections beyond the limit that are kept for the operator, who may have to find out why it was reached.
pub const RESERVED: usize = 10;

/// The operator's name as a SQL user.
const OPERATOR: &str = "root";

/// True if the `number`th session at a time may open.
fn has_room(number: usize, limit: usize, user: &str) -> bool {
    number <= limit.saturating_add(if user == OPERATOR { RESERVED } else { 0 })
}

fn too_many(limit: usize) -> SqlError {
    SqlError::new(SqlState::TOO_MANY_CONNECTIONS, "sorry, too many clients already")
        .with_hint(format!("A node serves {limit}. Put a connection pool in front, or use other nodes."))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_operator_gets_in_when_others_do_not() {
        assert!(has_room(7, 7, "app") && !has_room(8, 7, "app"));
        assert!(has_room(8, 7, OPERATOR) && !has_room(8 + RESERVED, 7, OPERATOR));
    }
}
