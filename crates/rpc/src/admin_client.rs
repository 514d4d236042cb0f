//! Client of the administrative service.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use async_trait::boxed;
use meridian_kv_api::{Cuts, FragmentPage, FragmentRequest};
use meridian_shard::LockStatus;
use meridian_types::{Key, NodeId, Span, TxnId};
use parking_lot::Mutex;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::Channel;
use tonic::{Code, Status};

use crate::addressee::{self, Addressee, Addressing};
use crate::admin::{
    AdminError, BootstrapRequest, CatalogNews, Departure, DrainOptions, Drained, InitReply, JoinReply,
    JoinRequest, NO_REPLICAS, NodeAddress, NodeStatus, RecoverOptions, SessionStatus, Signal,
    TransactionStatus,
};
use crate::dial;
use crate::grpc::tunnels::{Connector, Detour};
use crate::grpc::{DialError, MESSAGE_BYTES_MAX, PeerEndpoint, endpoint};
use crate::on_demand::OnDemand;
use crate::security::Security;
use crate::wire::proto::admin_client::AdminClient as WireClient;
use crate::wire::{WireError, proto};

/// Asks one node. Connects at the first request and again when the connection broke or expired; cheap to clone.
#[derive(Clone)]
pub struct AdminClient {
    address: String,
    client: Arc<Routed>,
    timeout: Duration,
    /// A command has no second try, so its timeout begins when the name is resolved.
    awaits_name: bool,
    /// It is a command without TLS, which a node with TLS answers only by closing the connection.
    may_lack_certificates: bool,
}

type Client = WireClient<InterceptedService<Channel, Addressing>>;

/// Finds the detour to a node, if it has one.
type FindDetour = Arc<dyn Fn() -> Option<Detour> + Send + Sync>;

/// A client that takes the same way as the stream to its node. Requests under way end on their old connection.
struct Routed {
    client: Arc<OnDemand<Client>>,
    detour: FindDetour,
    /// The third node at the last request.
    via: Mutex<Option<NodeId>>,
}

impl Routed {
    fn get(&self) -> Client {
        let mut before = self.via.lock();
        let via = (self.detour)().map(|detour| detour.via);
        if std::mem::replace(&mut *before, via) != via {
            self.client.renew();
        }
        self.client.get()
    }
}

/// The field of an answer that names an error of Meridian. Statuses alone are ambiguous: tonic uses them for its own
/// errors, such as OUT_OF_RANGE for a long message.
pub(crate) const ERROR_FIELD: &str = "meridian-error";

/// Parts of the transport's errors after a port with TLS has got plain text.
const SIGNS_OF_TLS: [&str; 3] = ["broken pipe", "h2 protocol error", "invalid size"];

/// The errors that callers tell apart, with their names in that field.
static NAMED: [(AdminError, &str); 6] = [
    (AdminError::NotInitialised, "not-initialised"),
    (AdminError::AlreadyInitialised, "already-initialised"),
    (AdminError::WrongCluster, "wrong-cluster"),
    (AdminError::Decommissioned, "decommissioned"),
    (AdminError::NeedsUtc, "needs-utc"),
    (AdminError::OtherFolder, "other-folder"),
];

/// The name of an error in [`ERROR_FIELD`]; `None` for those that only have a text.
pub(crate) fn name_of(error: &AdminError) -> Option<&'static str> {
    NAMED.iter().find(|(known, _)| known == error).map(|(_, name)| *name)
}

fn error_of(status: &Status) -> Option<AdminError> {
    let name = status.metadata().get(ERROR_FIELD)?.to_str().ok()?;
    NAMED.iter().find(|(_, known)| *known == name).map(|(error, _)| error.clone())
}

fn malformed(error: WireError) -> AdminError {
    AdminError::Failed { detail: error.to_string() }
}

impl AdminClient {
    /// A client of the node at `host:port`, whose requests take at most `timeout`.
    ///
    /// # Panics
    /// Outside of a tokio runtime.
    pub fn new(address: &str, security: &Security, timeout: Duration) -> Result<Self, AdminError> {
        Self::routed(address, security, timeout, Addressing::Anyone, Arc::new(|| None))
    }

    /// The same for a command of several calls. If the node is a member, any later node at its address refuses them.
    #[boxed]
    pub async fn of_first(address: &str, security: &Security, timeout: Duration) -> Result<Self, AdminError> {
        let first = Arc::new(OnceLock::new());
        let addressing = Addressing::First(first.clone());
        // The question takes the connection of the later calls, since a balancer could give a second one to another node.
        let client = Self::routed(address, security, timeout, addressing, Arc::new(|| None))?;
        let status = client.node_status(NO_REPLICAS).await?;
        if let Some(cluster) = status.cluster {
            first.get_or_init(|| Addressee { cluster, node: status.node.node });
        }
        Ok(client)
    }

    /// The same for a member of a cluster. Any other node at its address refuses the requests.
    pub fn of_member(
        member: Addressee,
        address: &str,
        security: &Security,
        timeout: Duration,
    ) -> Result<Self, AdminError> {
        Self::routed(address, security, timeout, Addressing::to(member), Arc::new(|| None))
    }

    /// The same for a node's client of another member, which follows the detours of that node's transport.
    pub fn of_peer(
        peer: &NodeAddress,
        own: Arc<PeerEndpoint>,
        security: &Security,
        timeout: Duration,
    ) -> Result<Self, AdminError> {
        let (node, caller) = (peer.node, own.clone());
        let addressing = Addressing::To(Arc::new(move || Some(Addressee { node, ..caller.identity()? })));
        Self::routed(&peer.address, security, timeout, addressing, Arc::new(move || own.detour_to(node)))
    }

    fn routed(
        address: &str,
        security: &Security,
        timeout: Duration,
        addressing: Addressing,
        detour: FindDetour,
    ) -> Result<Self, AdminError> {
        let endpoint = endpoint(address, security).map_err(|error| AdminError::Unreachable {
            address: address.to_owned(),
            detail: format!("{error:?}"),
        })?;
        // Every node may have a client of every other, so an idle one sends no pings.
        let endpoint = endpoint.keep_alive_while_idle(false);
        let awaits_name = security.is_command();
        let may_lack_certificates = security.is_command() && !security.is_on();
        let (find, security) = (detour.clone(), security.clone());
        let client = OnDemand::new(move || {
            let channel = endpoint.connect_with_connector_lazy(Connector::new(&security, find()));
            // A node's status grows with its replicas, and locks with their keys.
            WireClient::with_interceptor(channel, addressing.clone())
                .max_decoding_message_size(MESSAGE_BYTES_MAX)
        });
        let client = Arc::new(Routed { client, detour, via: Mutex::default() });
        Ok(AdminClient { address: address.to_owned(), client, timeout, awaits_name, may_lack_certificates })
    }

    /// Where the node is.
    pub fn address(&self) -> &str {
        &self.address
    }

    async fn ask<T>(
        &self,
        answer: impl Future<Output = Result<tonic::Response<T>, Status>>,
    ) -> Result<T, AdminError> {
        let unreachable = |detail: &str| AdminError::Unreachable {
            address: self.address.clone(),
            detail: detail.to_owned(),
        };
        if self.awaits_name {
            Box::pin(dial::resolve(&self.address)).await;
        }
        match tokio::time::timeout(self.timeout, answer).await {
            Err(_) => Err(unreachable("timed out")),
            Ok(Ok(response)) => Ok(response.into_inner()),
            Ok(Err(status)) if addressee::is_refusal(status.metadata()) => {
                // The connection would stay with the wrong node. A new one looks the name up again.
                dial::pass_over(&self.address);
                self.client.client.renew();
                Err(unreachable(status.message()))
            }
            Ok(Err(status)) if error_of(&status).is_some() => Err(error_of(&status).expect("it has one")),
            Ok(Err(status)) => Err(match status.code() {
                Code::Unavailable | Code::Cancelled | Code::DeadlineExceeded | Code::Unknown => {
                    unreachable(&self.explained(DialError::Status(status).reason()))
                }
                _ => AdminError::Failed { detail: self.explained(status.message().to_owned()) },
            }),
        }
    }

    fn explained(&self, reason: String) -> String {
        match self.may_lack_certificates && SIGNS_OF_TLS.iter().any(|sign| reason.contains(sign)) {
            true => format!("{reason}; if the node has certificates, pass --certs"),
            false => reason,
        }
    }

    /// Makes a cluster of the nodes that gathered there.
    #[boxed]
    pub async fn init(&self) -> Result<InitReply, AdminError> {
        let reply = self.ask(self.client.get().init(proto::InitRequest {})).await?;
        reply.try_into().map_err(malformed)
    }

    /// Sets the cluster's default isolation level.
    #[boxed]
    pub async fn set_isolation(&self, level: &str) -> Result<(), AdminError> {
        let request = proto::SetIsolationRequest { level: level.to_owned() };
        self.ask(self.client.get().set_isolation(request)).await.map(drop)
    }

    /// Sets the cluster's default of `postgres_version`.
    #[boxed]
    pub async fn set_postgres_version(&self, version: &str) -> Result<(), AdminError> {
        let request = proto::SetPostgresVersionRequest { version: version.to_owned() };
        self.ask(self.client.get().set_postgres_version(request)).await.map(drop)
    }

    /// Makes this node known there.
    #[boxed]
    pub async fn join(&self, request: JoinRequest) -> Result<JoinReply, AdminError> {
        let request = proto::JoinRequest::from(request);
        Ok(self.ask(self.client.get().join(request)).await?.into())
    }

    /// Tells the node who it is.
    #[boxed]
    pub async fn bootstrap(&self, request: BootstrapRequest) -> Result<(), AdminError> {
        let request = proto::BootstrapRequest::from(request);
        self.ask(self.client.get().bootstrap(request)).await.map(drop)
    }

    /// Tells the node the address book.
    #[boxed]
    pub async fn set_peers(&self, nodes: Vec<NodeAddress>) -> Result<(), AdminError> {
        let request = proto::SetPeersRequest { nodes: nodes.into_iter().map(Into::into).collect() };
        self.ask(self.client.get().set_peers(request)).await.map(drop)
    }

    /// The state of the node, with its replicas that have keys in a span.
    #[boxed]
    pub async fn node_status(&self, within: Span) -> Result<NodeStatus, AdminError> {
        let request = proto::NodeStatusRequest { within: Some(within.into()), known_report: None };
        let reply = self.ask(self.client.get().node_status(request)).await?;
        reply.try_into().map_err(malformed)
    }

    /// See [`crate::admin::AdminHandler::node_report`].
    #[boxed]
    pub async fn node_report(&self, known: u64) -> Result<NodeStatus, AdminError> {
        let request = proto::NodeStatusRequest { within: None, known_report: Some(known) };
        self.ask(self.client.get().node_status(request)).await?.try_into().map_err(malformed)
    }

    /// Locks at the leaders on the node.
    #[boxed]
    pub async fn locks(&self, limit: usize) -> Result<Vec<LockStatus>, AdminError> {
        let request = proto::LocksRequest { limit: limit as u64 };
        let reply = self.ask(self.client.get().locks(request)).await?;
        reply.locks.into_iter().map(TryInto::try_into).collect::<Result<_, _>>().map_err(malformed)
    }

    /// Open read-write transactions of the gateway there.
    #[boxed]
    pub async fn transactions(&self, limit: usize) -> Result<Vec<TransactionStatus>, AdminError> {
        let request = proto::TransactionsRequest { limit: limit as u64 };
        let reply = self.ask(self.client.get().transactions(request)).await?;
        reply.transactions.into_iter().map(TryInto::try_into).collect::<Result<_, _>>().map_err(malformed)
    }

    /// Returns when the node's plans and commits heed the news.
    #[boxed]
    pub async fn publish_catalog(&self, news: CatalogNews) -> Result<(), AdminError> {
        let mut request = proto::PublishCatalogRequest::default();
        match news {
            CatalogNews::Version(version) => request.version = version,
            CatalogNews::Fence(at) => request.fence = at.as_nanos(),
            CatalogNews::Records { version, records } => {
                (request.version, request.records) = (version, Some(records))
            }
            CatalogNews::Withdrawn(at) => (request.fence, request.is_withdrawn) = (at.as_nanos(), true),
        }
        self.ask(self.client.get().publish_catalog(request)).await.map(drop)
    }

    /// See [`crate::admin::AdminHandler::drain`].
    #[boxed]
    pub async fn drain(&self, options: DrainOptions) -> Result<Drained, AdminError> {
        let millis = |time: std::time::Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
        let request = proto::DrainRequest {
            wait_ms: Some(millis(options.wait)),
            sessions_ms: options.sessions.map(millis),
            is_forced: options.is_forced,
        };
        let proto::DrainReply { leaders_left, sessions, transactions } =
            self.ask(self.client.get().drain(request)).await?;
        Ok(Drained { leaders_left, sessions, transactions })
    }

    /// See [`crate::admin::AdminHandler::accept_clock`].
    #[boxed]
    pub async fn accept_clock(&self) -> Result<(), AdminError> {
        self.ask(self.client.get().accept_clock(proto::AcceptClockRequest {})).await.map(drop)
    }

    /// See [`crate::admin::AdminHandler::set_time_source`].
    #[boxed]
    pub async fn set_time_source(&self, is_utc: bool) -> Result<(), AdminError> {
        self.ask(self.client.get().set_time_source(proto::SetTimeSourceRequest { is_utc })).await.map(drop)
    }

    /// See [`crate::admin::AdminHandler::shift_back`].
    #[boxed]
    pub async fn shift_back(
        &self,
        total: meridian_types::Duration,
    ) -> Result<crate::admin::ShiftStatus, AdminError> {
        let request = proto::ShiftBackRequest { total_ns: total.as_nanos() };
        let reply = self.ask(self.client.get().shift_back(request)).await?;
        let [made, ordered] = [reply.made_ns, reply.ordered_ns].map(meridian_types::Duration::from_nanos);
        Ok(crate::admin::ShiftStatus { made, ordered, refusal: reply.refusal })
    }

    /// See [`crate::admin::AdminHandler::data_keys`].
    #[boxed]
    pub async fn data_keys(&self) -> Result<Vec<crate::admin::DataKeyInfo>, AdminError> {
        let asking = async {
            match self.client.get().data_keys(proto::DataKeysRequest {}).await {
                // A release that lacks the call has no encryption.
                Err(status) if status.code() == Code::Unimplemented => {
                    Ok(tonic::Response::new(proto::DataKeysReply::default()))
                }
                answer => answer,
            }
        };
        Ok(self.ask(asking).await?.keys.into_iter().map(Into::into).collect())
    }

    /// See [`crate::admin::AdminHandler::rotate_key`].
    #[boxed]
    pub async fn rotate_key(
        &self,
        begins: bool,
        new_key: Option<String>,
    ) -> Result<crate::admin::Rotation, AdminError> {
        let request = proto::RotateKeyRequest { begins, new_key: new_key.unwrap_or_default() };
        let reply = self.ask(self.client.get().rotate_key(request)).await?;
        let proto::RotateKeyReply { key, files_left, bytes_left, master_key } = reply;
        Ok(crate::admin::Rotation { key, files_left, bytes_left, master_key })
    }

    /// Asks the node to cancel what one of its sessions runs.
    #[boxed]
    pub async fn cancel(&self, pid: i32, secret: &[u8]) -> Result<(), AdminError> {
        let request = match <[u8; 4]>::try_from(secret) {
            Ok(short) => {
                proto::CancelRequest { pid, secret: i32::from_be_bytes(short), ..Default::default() }
            }
            Err(_) => proto::CancelRequest { pid, secret: 0, long_secret: secret.iter().copied().collect() },
        };
        self.ask(self.client.get().cancel(request)).await.map(drop)
    }

    /// The SQL sessions there.
    #[boxed]
    pub async fn sessions(&self) -> Result<Vec<SessionStatus>, AdminError> {
        let reply = self.ask(self.client.get().sessions(proto::SessionsRequest {})).await?;
        reply.sessions.into_iter().map(TryInto::try_into).collect::<Result<_, _>>().map_err(malformed)
    }

    /// The edges of the waits-for graph at the node's leaders.
    #[boxed]
    pub async fn waits_for(&self) -> Result<Vec<(TxnId, TxnId)>, AdminError> {
        let reply = self.ask(self.client.get().waits_for(proto::WaitsForRequest {})).await?;
        let edges = reply.edges.into_iter().filter_map(|edge| edge.waiter.zip(edge.blocker));
        Ok(edges.map(|(waiter, blocker)| (waiter.into(), blocker.into())).collect())
    }

    /// What the node has counted of tables.
    #[boxed]
    pub async fn usage(&self) -> Result<Vec<crate::admin::Usage>, AdminError> {
        let reply = self.ask(self.client.get().usage(proto::UsageRequest {})).await?;
        let usage = |entry: proto::usage_reply::Entry| {
            let counts = std::array::from_fn(|at| entry.counts.get(at).copied().unwrap_or_default());
            crate::admin::Usage { table: entry.table, index: entry.index, counts }
        };
        Ok(reply.entries.into_iter().map(usage).collect())
    }

    /// The node's statistics of statements.
    #[boxed]
    pub async fn statements(&self) -> Result<bytes::Bytes, AdminError> {
        Ok(self.ask(self.client.get().statements(proto::StatementsRequest {})).await?.report)
    }

    /// The keys at which a span reaches given sizes in the node's files.
    #[boxed]
    pub async fn cut(&self, span: Span, offsets: Vec<u64>) -> Result<Cuts, AdminError> {
        let request = proto::CutRequest { span: Some(span.into()), offsets };
        let proto::CutReply { bytes, keys } = self.ask(self.client.get().cut(request)).await?;
        Ok(Cuts { bytes, keys: keys.into_iter().map(Key::new).collect() })
    }

    /// Asks about the node's past. Returns `None` if its release keeps none.
    #[boxed]
    pub async fn history(&self, question: bytes::Bytes) -> Result<Option<bytes::Bytes>, AdminError> {
        let mut client = self.client.get();
        let asked = async {
            match client.history(proto::HistoryRequest { question }).await {
                Err(status) if status.code() == Code::Unimplemented => Ok(tonic::Response::new(None)),
                answer => answer.map(|response| response.map(|reply| Some(reply.answer))),
            }
        };
        self.ask(asked).await
    }

    /// See [`crate::admin::AdminHandler::debug_report`]. The answer is empty if the node's release has none.
    #[boxed]
    pub async fn debug_report(&self, part: &str) -> Result<bytes::Bytes, AdminError> {
        let mut client = self.client.get();
        let asked = async {
            match client.debug_report(proto::DebugReportRequest { part: part.to_owned() }).await {
                Err(status) if status.code() == Code::Unimplemented => {
                    Ok(tonic::Response::new(proto::DebugReportReply::default()))
                }
                answer => answer,
            }
        };
        Ok(self.ask(asked).await?.report)
    }

    /// Has the node run a fragment of a query.
    #[boxed]
    pub async fn run_fragment(&self, request: FragmentRequest) -> Result<FragmentPage, AdminError> {
        let FragmentRequest { at, span, reverse, fragment, tie } = request;
        let request = proto::FragmentRequest {
            at: at.as_nanos(),
            span: Some(span.into()),
            reverse,
            fragment,
            tie: tie.map(Into::into),
        };
        let proto::FragmentReply { output, rows_read, resume } =
            self.ask(self.client.get().run_fragment(request)).await?;
        Ok(FragmentPage { output, rows_read, resume: resume.map(Into::into) })
    }

    /// Interrupts a session there: whether there is one with this number.
    #[boxed]
    pub async fn signal_session(&self, session: u64, signal: Signal) -> Result<bool, AdminError> {
        let (terminate, resets_counts) = (signal == Signal::Terminate, signal == Signal::ResetCounts);
        let asks_release = signal == Signal::HasReleased;
        let notified = signal == Signal::Notified || resets_counts || asks_release;
        let request =
            proto::SignalSessionRequest { session, terminate, notified, resets_counts, asks_release };
        Ok(self.ask(self.client.get().signal_session(request)).await?.found)
    }

    /// What it costs to go on without the `lost` nodes; with `is_confirmed` the node also does so.
    #[boxed]
    pub async fn recover(&self, lost: &[NodeId], options: RecoverOptions) -> Result<Vec<String>, AdminError> {
        let request = proto::RecoverRequest {
            lost: lost.iter().map(|node| node.get()).collect(),
            is_confirmed: options.is_confirmed,
            gives_up: options.gives_up,
        };
        Ok(self.ask(self.client.get().recover(request)).await?.losses)
    }

    /// Asks the node to empty another one, or itself, for a while.
    #[boxed]
    pub async fn decommission(&self, node: Option<NodeId>) -> Result<Departure, AdminError> {
        let request = proto::DecommissionRequest { node: node.map_or(0, NodeId::get), only_asks: false };
        let reply = self.ask(self.client.get().decommission(request)).await?;
        let node = NodeId::new(reply.node);
        Ok(Departure { node, replicas_left: reply.replicas_left, is_out: reply.is_out })
    }

    /// See [`AdminHandler::departure_losses`](crate::admin::AdminHandler::departure_losses).
    ///
    /// # Errors
    /// The node does not answer.
    #[boxed]
    pub async fn departure_losses(&self, node: Option<NodeId>) -> Result<Vec<String>, AdminError> {
        let request = proto::DecommissionRequest { node: node.map_or(0, NodeId::get), only_asks: true };
        Ok(self.ask(self.client.get().decommission(request)).await?.losses)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_a_command_whose_connection_was_closed_is_told_of_certificates() {
        let is_told = |security: Security, reason: &str| {
            let client = AdminClient::new("127.0.0.1:9", &security, Duration::ZERO).unwrap();
            client.explained(reason.to_owned()).contains("--certs")
        };
        assert!(is_told(Security::none().of_command(), "stream closed because of a broken pipe"));
        assert!(!is_told(Security::none().of_command(), "Connection refused"));
        assert!(!is_told(Security::none(), "stream closed because of a broken pipe"));
    }
}
