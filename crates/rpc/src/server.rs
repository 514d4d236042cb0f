//! The gRPC server of a node, and of a time master.

use std::future::Future;
use std::sync::Arc;

use meridian_kv_api::{Cuts, FragmentPage, FragmentRequest};
use meridian_loops::listener::Listener;
use meridian_types::{NodeId, Span};
use tokio::runtime::Handle;
use tonic::metadata::MetadataValue;
use tonic::transport::Server;
use tonic::{Code, Request, Response, Status};

use crate::admin::{
    AdminError, AdminHandler, CatalogNews, Command, Departure, DrainOptions, Drained, RecoverOptions, Signal,
};
use crate::admin_client::{ERROR_FIELD, name_of};
use crate::caller::settle;
use crate::grpc::{KEEP_ALIVE_TIMEOUT, MESSAGE_BYTES_MAX, PeerEndpoint, PeerService, WINDOW_BYTES};
use crate::guard::{Guarded, report};
use crate::incoming::{self, Incoming};
use crate::security::{NODE, OPERATOR, STANDBY, Security, SecurityError};
use crate::site::SiteService;
use crate::site_grpc::StandbyService;
use crate::time::TimeService;
use crate::wire::proto;
use crate::wire::proto::admin_server::{Admin, AdminServer};
use crate::wire::proto::peer_server::PeerServer;
use crate::wire::proto::standby_server::StandbyServer;
use crate::wire::proto::time_master_server::{TimeMaster, TimeMasterServer};

/// How long connections may take to end after a request to stop.
const SHUTDOWN_GRACE: std::time::Duration = std::time::Duration::from_secs(2);

/// Callers watch their connections themselves. The server's pings only free those of callers that have vanished, and
/// keep firewalls from forgetting idle ones.
const PING_AFTER: std::time::Duration = std::time::Duration::from_secs(180);

/// Why a server has ended.
#[derive(Debug, thiserror::Error)]
pub enum ServeError {
    /// It could not listen or broke.
    #[error("gRPC server failed: {0:?}")]
    Transport(#[from] tonic::transport::Error),
    /// It could not begin to encrypt.
    #[error("the certificates are of no use: {0}")]
    Certificates(#[from] SecurityError),
}

fn builder() -> Server {
    Server::builder()
        .initial_stream_window_size(WINDOW_BYTES)
        .initial_connection_window_size(WINDOW_BYTES)
        .http2_keepalive_interval(Some(PING_AFTER))
        .http2_keepalive_timeout(Some(KEEP_ALIVE_TIMEOUT))
}

/// What a node serves to other nodes and to operators.
pub struct NodeServices {
    /// Streams of other nodes.
    pub peers: Arc<PeerEndpoint>,
    /// Administration.
    pub admin: Arc<dyn AdminHandler>,
    /// Requests about a pair of sites.
    pub site: Option<Arc<dyn SiteService>>,
    /// Time, where the node is a master too.
    pub time: Option<Arc<dyn TimeService>>,
    /// Serves the connections for [urgent](crate::peer::PeerMessage::is_urgent) messages.
    pub urgent: Handle,
}

/// Serves the streams of other nodes, administration, and time where it is given, until `shutdown` is ready. Open
/// connections are given a moment to end.
///
/// # Errors
/// The certificates are of no use, or the listener broke.
pub async fn serve_node(
    listener: Listener,
    services: NodeServices,
    security: &Security,
    shutdown: impl Future<Output = ()> + Send + 'static,
) -> Result<(), ServeError> {
    let NodeServices { peers, admin, site, time, urgent } = services;
    let peer_server = PeerServer::new(PeerService(peers.clone()))
        .max_decoding_message_size(MESSAGE_BYTES_MAX)
        .max_encoding_message_size(MESSAGE_BYTES_MAX);
    // A task of a query carries the rows that it broadcasts, and a schema change its records.
    let admin_server =
        AdminServer::new(AdminService(admin.clone())).max_decoding_message_size(MESSAGE_BYTES_MAX);
    let site_server = site.map(|site| {
        let server =
            StandbyServer::new(StandbyService { site, security: security.clone(), admin: admin.clone() });
        let service = server.max_decoding_message_size(MESSAGE_BYTES_MAX);
        Guarded { service, gate: security.only(&[NODE, OPERATOR, STANDBY]), admin: admin.clone() }
    });
    let router = builder()
        .add_service(Guarded { service: peer_server, gate: security.only(&[NODE]), admin: admin.clone() })
        .add_service(Guarded { service: admin_server, gate: security.only(&[NODE, OPERATOR]), admin })
        .add_optional_service(site_server)
        .add_optional_service(time.map(|t| TimeMasterServer::new(TimeMasterService(t))));
    run(router, listener, peers, urgent, security, shutdown).await
}

/// Serves time alone, until `shutdown` is ready.
///
/// # Errors
/// The certificates are of no use, or the listener broke.
pub async fn serve_time_master(
    listener: Listener,
    time: Arc<dyn TimeService>,
    security: &Security,
    shutdown: impl Future<Output = ()> + Send + 'static,
) -> Result<(), ServeError> {
    let router = builder().add_service(TimeMasterServer::new(TimeMasterService(time)));
    run(router, listener, Arc::default(), Handle::current(), security, shutdown).await
}

async fn run(
    router: tonic::transport::server::Router,
    listener: Listener,
    peers: Arc<PeerEndpoint>,
    urgent_runtime: Handle,
    security: &Security,
    shutdown: impl Future<Output = ()> + Send + 'static,
) -> Result<(), ServeError> {
    let (stopping, stopped) = tokio::sync::oneshot::channel();
    let stop = async move {
        shutdown.await;
        // The receiver is gone only when serving ended first.
        stopping.send(()).ok();
    };
    let serving = async {
        if security.is_on() {
            // Looked at now, so that a node with bad certificates does not start.
            security.acceptor()?;
        }
        let Incoming { usual, urgent } =
            incoming::accept(listener, security.clone(), peers, urgent_runtime.clone());
        // Ends after the other server, when its stream of connections does.
        urgent_runtime
            .spawn(router.clone().serve_with_incoming_shutdown(urgent, std::future::pending::<()>()));
        router.serve_with_incoming_shutdown(usual, stop).await?;
        Ok(())
    };
    let grace = async {
        if stopped.await.is_ok() {
            tokio::time::sleep(SHUTDOWN_GRACE).await;
        } else {
            std::future::pending().await
        }
    };
    tokio::select! {
        served = serving => served,
        () = grace => Ok(()),
    }
}

struct TimeMasterService(Arc<dyn TimeService>);

#[tonic::async_trait]
impl TimeMaster for TimeMasterService {
    async fn now(&self, request: Request<proto::NowRequest>) -> Result<Response<proto::NowReply>, Status> {
        settle(&request);
        let reading = self.0.now().await.map_err(Status::unavailable)?;
        Ok(Response::new(proto::NowReply {
            time_ns: reading.time.as_nanos(),
            uncertainty_ns: reading.uncertainty.as_nanos(),
        }))
    }
}

struct AdminService(Arc<dyn AdminHandler>);

/// The error in a field of its own: the library has uses of its own for every status.
fn status_of(error: AdminError) -> Status {
    let code = if error == AdminError::NotInitialised { Code::Unavailable } else { Code::Internal };
    let mut status = Status::new(code, error.to_string());
    if let Some(name) = name_of(&error) {
        status.metadata_mut().insert(ERROR_FIELD, MetadataValue::from_static(name));
    }
    status
}

fn malformed(error: crate::wire::WireError) -> Status {
    Status::invalid_argument(error.to_string())
}

fn limit(n: u64) -> usize {
    usize::try_from(n).unwrap_or(usize::MAX)
}

type Answer<T> = Result<Response<T>, Status>;

#[tonic::async_trait]
impl Admin for AdminService {
    async fn init(&self, request: Request<proto::InitRequest>) -> Answer<proto::InitReply> {
        report(&*self.0, &request, Command::changing("Init", request.get_ref())).await?;
        Ok(Response::new(self.0.init().await.map_err(status_of)?.into()))
    }

    async fn join(&self, request: Request<proto::JoinRequest>) -> Answer<proto::JoinReply> {
        let request = request.into_inner().try_into().map_err(malformed)?;
        Ok(Response::new(self.0.join(request).await.map_err(status_of)?.into()))
    }

    async fn bootstrap(&self, request: Request<proto::BootstrapRequest>) -> Answer<proto::BootstrapReply> {
        let request = request.into_inner().try_into().map_err(malformed)?;
        self.0.bootstrap(request).await.map_err(status_of)?;
        Ok(Response::new(proto::BootstrapReply {}))
    }

    async fn set_peers(&self, request: Request<proto::SetPeersRequest>) -> Answer<proto::SetPeersReply> {
        let nodes = request.into_inner().nodes.into_iter().map(Into::into).collect();
        self.0.set_peers(nodes).await.map_err(status_of)?;
        Ok(Response::new(proto::SetPeersReply {}))
    }

    async fn node_status(
        &self,
        request: Request<proto::NodeStatusRequest>,
    ) -> Answer<proto::NodeStatusReply> {
        let proto::NodeStatusRequest { within, known_report } = request.into_inner();
        let status = match known_report {
            Some(known) => self.0.node_report(known).await,
            None => self.0.node_status(within.map_or(Span::ALL, Span::from)).await,
        };
        Ok(Response::new(status.map_err(status_of)?.into()))
    }

    async fn locks(&self, request: Request<proto::LocksRequest>) -> Answer<proto::LocksReply> {
        let locks = self.0.locks(limit(request.into_inner().limit)).await.map_err(status_of)?;
        Ok(Response::new(proto::LocksReply { locks: locks.into_iter().map(Into::into).collect() }))
    }

    async fn transactions(
        &self,
        request: Request<proto::TransactionsRequest>,
    ) -> Answer<proto::TransactionsReply> {
        let open = self.0.transactions(limit(request.into_inner().limit)).await.map_err(status_of)?;
        let transactions = open.into_iter().map(Into::into).collect();
        Ok(Response::new(proto::TransactionsReply { transactions }))
    }

    async fn publish_catalog(
        &self,
        request: Request<proto::PublishCatalogRequest>,
    ) -> Answer<proto::PublishCatalogReply> {
        let proto::PublishCatalogRequest { version, fence, records, is_withdrawn } = request.into_inner();
        let at = meridian_types::Timestamp::from_nanos(fence);
        let news = match records {
            Some(records) => CatalogNews::Records { version, records },
            None if fence == 0 => CatalogNews::Version(version),
            None if is_withdrawn => CatalogNews::Withdrawn(at),
            None => CatalogNews::Fence(at),
        };
        self.0.publish_catalog(news).await.map_err(status_of)?;
        Ok(Response::new(proto::PublishCatalogReply {}))
    }

    async fn drain(&self, request: Request<proto::DrainRequest>) -> Answer<proto::DrainReply> {
        report(&*self.0, &request, Command::changing("Drain", request.get_ref())).await?;
        let (request, time) = (request.into_inner(), std::time::Duration::from_millis);
        let options = DrainOptions {
            wait: request.wait_ms.map_or(DrainOptions::default().wait, time),
            sessions: request.sessions_ms.map(time),
            is_forced: request.is_forced,
        };
        let Drained { leaders_left, sessions, transactions } =
            self.0.drain(options).await.map_err(status_of)?;
        Ok(Response::new(proto::DrainReply { leaders_left, sessions, transactions }))
    }

    async fn accept_clock(
        &self,
        request: Request<proto::AcceptClockRequest>,
    ) -> Answer<proto::AcceptClockReply> {
        report(&*self.0, &request, Command::changing("AcceptClock", request.get_ref())).await?;
        self.0.accept_clock().await.map_err(status_of)?;
        Ok(Response::new(proto::AcceptClockReply {}))
    }

    async fn set_time_source(
        &self,
        request: Request<proto::SetTimeSourceRequest>,
    ) -> Answer<proto::SetTimeSourceReply> {
        report(&*self.0, &request, Command::changing("SetTimeSource", request.get_ref())).await?;
        self.0.set_time_source(request.get_ref().is_utc).await.map_err(status_of)?;
        Ok(Response::new(proto::SetTimeSourceReply {}))
    }

    async fn shift_back(&self, request: Request<proto::ShiftBackRequest>) -> Answer<proto::ShiftBackReply> {
        let command = Command {
            changes: request.get_ref().total_ns > 0,
            ..Command::changing("ShiftBack", request.get_ref())
        };
        report(&*self.0, &request, command).await?;
        let total = meridian_types::Duration::from_nanos(request.into_inner().total_ns);
        let status = self.0.shift_back(total).await.map_err(status_of)?;
        let (made_ns, ordered_ns) = (status.made.as_nanos(), status.ordered.as_nanos());
        Ok(Response::new(proto::ShiftBackReply { made_ns, ordered_ns, refusal: status.refusal }))
    }

    async fn data_keys(&self, _: Request<proto::DataKeysRequest>) -> Answer<proto::DataKeysReply> {
        let keys = self.0.data_keys().await.map_err(status_of)?;
        Ok(Response::new(proto::DataKeysReply { keys: keys.into_iter().map(Into::into).collect() }))
    }

    async fn rotate_key(&self, request: Request<proto::RotateKeyRequest>) -> Answer<proto::RotateKeyReply> {
        let command = Command {
            changes: request.get_ref().begins,
            ..Command::changing("RotateKey", request.get_ref())
        };
        report(&*self.0, &request, command).await?;
        let proto::RotateKeyRequest { begins, new_key } = request.into_inner();
        let new_key = Some(new_key).filter(|url| !url.is_empty());
        let rotation = self.0.rotate_key(begins, new_key).await.map_err(status_of)?;
        let crate::admin::Rotation { key, files_left, bytes_left, master_key } = rotation;
        Ok(Response::new(proto::RotateKeyReply { key, files_left, bytes_left, master_key }))
    }

    async fn cancel(&self, request: Request<proto::CancelRequest>) -> Answer<proto::CancelReply> {
        let proto::CancelRequest { pid, secret, long_secret } = request.into_inner();
        let short = secret.to_be_bytes();
        let secret = if long_secret.is_empty() { &short[..] } else { &long_secret[..] };
        self.0.cancel(pid, secret).await.map_err(status_of)?;
        Ok(Response::new(proto::CancelReply {}))
    }

    async fn sessions(&self, _: Request<proto::SessionsRequest>) -> Answer<proto::SessionsReply> {
        let sessions = self.0.sessions().await.map_err(status_of)?;
        Ok(Response::new(proto::SessionsReply { sessions: sessions.into_iter().map(Into::into).collect() }))
    }

    async fn waits_for(&self, _: Request<proto::WaitsForRequest>) -> Answer<proto::WaitsForReply> {
        let edges = self.0.waits_for().into_iter().map(|(waiter, blocker)| proto::waits_for_reply::Edge {
            waiter: Some(waiter.into()),
            blocker: Some(blocker.into()),
        });
        Ok(Response::new(proto::WaitsForReply { edges: edges.collect() }))
    }

    async fn set_isolation(
        &self,
        request: Request<proto::SetIsolationRequest>,
    ) -> Answer<proto::SetIsolationReply> {
        report(&*self.0, &request, Command::changing("SetIsolation", request.get_ref())).await?;
        self.0.set_isolation(&request.into_inner().level).await.map_err(status_of)?;
        Ok(Response::new(proto::SetIsolationReply {}))
    }

    async fn set_postgres_version(
        &self,
        request: Request<proto::SetPostgresVersionRequest>,
    ) -> Answer<proto::SetPostgresVersionReply> {
        report(&*self.0, &request, Command::changing("SetPostgresVersion", request.get_ref())).await?;
        self.0.set_postgres_version(&request.into_inner().version).await.map_err(status_of)?;
        Ok(Response::new(proto::SetPostgresVersionReply {}))
    }

    async fn statements(&self, _: Request<proto::StatementsRequest>) -> Answer<proto::StatementsReply> {
        Ok(Response::new(proto::StatementsReply { report: self.0.statements() }))
    }

    async fn cut(&self, request: Request<proto::CutRequest>) -> Answer<proto::CutReply> {
        let proto::CutRequest { span, offsets } = request.into_inner();
        let Cuts { bytes, keys } = self.0.cut(span.map_or(Span::ALL, Span::from), offsets).await;
        Ok(Response::new(proto::CutReply {
            bytes,
            keys: keys.into_iter().map(meridian_types::Key::into_bytes).collect(),
        }))
    }

    async fn history(&self, request: Request<proto::HistoryRequest>) -> Answer<proto::HistoryReply> {
        let answer = self.0.history(request.into_inner().question).await.map_err(status_of)?;
        Ok(Response::new(proto::HistoryReply { answer }))
    }

    async fn debug_report(
        &self,
        request: Request<proto::DebugReportRequest>,
    ) -> Answer<proto::DebugReportReply> {
        let files = self.0.debug_report(&request.into_inner().part).await.map_err(status_of)?;
        Ok(Response::new(proto::DebugReportReply { report: files }))
    }

    async fn usage(&self, _: Request<proto::UsageRequest>) -> Answer<proto::UsageReply> {
        let entry = |u: crate::admin::Usage| proto::usage_reply::Entry {
            table: u.table,
            index: u.index,
            counts: u.counts.to_vec(),
        };
        Ok(Response::new(proto::UsageReply { entries: self.0.usage().into_iter().map(entry).collect() }))
    }

    async fn run_fragment(&self, request: Request<proto::FragmentRequest>) -> Answer<proto::FragmentReply> {
        let proto::FragmentRequest { at, span, reverse, fragment, tie } = request.into_inner();
        let span = span.ok_or_else(|| Status::invalid_argument("a fragment needs a span"))?.into();
        let request = FragmentRequest {
            at: meridian_types::Timestamp::from_nanos(at),
            span,
            reverse,
            fragment,
            tie: tie.map(Into::into),
        };
        let FragmentPage { output, rows_read, resume } =
            self.0.run_fragment(request).await.map_err(status_of)?;
        Ok(Response::new(proto::FragmentReply { output, rows_read, resume: resume.map(Into::into) }))
    }

    async fn signal_session(
        &self,
        request: Request<proto::SignalSessionRequest>,
    ) -> Answer<proto::SignalSessionReply> {
        let proto::SignalSessionRequest { session, terminate, notified, resets_counts, asks_release } =
            request.into_inner();
        let signal = match (terminate, notified) {
            (true, _) => Signal::Terminate,
            (false, true) if resets_counts => Signal::ResetCounts,
            (false, true) if asks_release => Signal::HasReleased,
            (false, true) => Signal::Notified,
            (false, false) => Signal::Cancel,
        };
        let found = self.0.signal_session(session, signal).await.map_err(status_of)?;
        Ok(Response::new(proto::SignalSessionReply { found }))
    }

    async fn recover(&self, request: Request<proto::RecoverRequest>) -> Answer<proto::RecoverReply> {
        let command = Command {
            changes: request.get_ref().is_confirmed,
            ..Command::changing("Recover", request.get_ref())
        };
        report(&*self.0, &request, command).await?;
        let proto::RecoverRequest { lost, is_confirmed, gives_up } = request.into_inner();
        let losses = self
            .0
            .recover(lost.into_iter().map(NodeId::new).collect(), RecoverOptions { is_confirmed, gives_up })
            .await;
        Ok(Response::new(proto::RecoverReply { losses: losses.map_err(status_of)? }))
    }

    async fn decommission(
        &self,
        request: Request<proto::DecommissionRequest>,
    ) -> Answer<proto::DecommissionReply> {
        let command = Command {
            changes: !request.get_ref().only_asks,
            ..Command::changing("Decommission", request.get_ref())
        };
        report(&*self.0, &request, command).await?;
        let proto::DecommissionRequest { node, only_asks } = request.into_inner();
        let node = Some(node).filter(|node| *node != 0).map(NodeId::new);
        if only_asks {
            let losses = self.0.departure_losses(node).await.map_err(status_of)?;
            return Ok(Response::new(proto::DecommissionReply { losses, ..Default::default() }));
        }
        let Departure { node, replicas_left, is_out } = self.0.decommission(node).await.map_err(status_of)?;
        Ok(Response::new(proto::DecommissionReply {
            node: node.get(),
            replicas_left,
            is_out,
            losses: Vec::new(),
        }))
    }
}
