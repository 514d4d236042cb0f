//! One node's part in its site.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use meridian_kv::{ClusterAdmin, Gateway};
use meridian_kv_api::Kv;
use meridian_rpc::admin::NodeAddress;
use meridian_rpc::site::proto::{RoleRequest, role_request, site_reply, site_request};
use meridian_rpc::site::{SiteNetwork, SiteReply, SiteRequest};
use meridian_types::{ClusterId, ClusterVersion, NodeId, Timestamp};
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use crate::arbiter;
use crate::calls::Preferences;
use crate::follow::{self, Waiting};
use crate::roles::{self, Roles};
use crate::{LostFiles, SiteError, SiteMetrics, SqlLayer};

/// Two sites compare their timestamps, and the arbiter times their leases.
const NEEDS_UTC: &str = "a primary, its standby and their arbiter need UTC: give each node there a source of UTC, \
                         and run `meridian clock source utc`";

/// The surroundings of a site's node, which the server or the simulation provides.
#[derive(Clone)]
pub struct SiteConfig {
    /// This cluster.
    pub cluster: ClusterId,
    /// The way to other nodes and sites.
    pub network: Arc<dyn SiteNetwork>,
    /// The place for lost changes.
    pub files: Arc<dyn LostFiles>,
}

/// One node's part in its site.
pub struct Site {
    pub(crate) me: NodeId,
    pub(crate) gateway: Gateway,
    pub(crate) shards: Arc<ClusterAdmin>,
    pub(crate) sql: Arc<dyn SqlLayer>,
    pub(crate) version: Arc<ClusterVersion>,
    pub(crate) config: SiteConfig,
    pub(crate) waiting: Waiting,
    pub(crate) metrics: SiteMetrics,
    pub(crate) preferences: Preferences,
    pub(crate) roles: Roles,
    book: Mutex<BTreeMap<NodeId, String>>,
    stopped: CancellationToken,
}

impl Site {
    /// A site that answers requests, and does nothing by itself before [`Site::start`].
    pub fn new(
        me: NodeId,
        gateway: Gateway,
        shards: Arc<ClusterAdmin>,
        sql: Arc<dyn SqlLayer>,
        version: Arc<ClusterVersion>,
        config: SiteConfig,
    ) -> Arc<Site> {
        Arc::new(Site {
            me,
            gateway,
            shards,
            sql,
            version,
            config,
            waiting: Waiting::default(),
            metrics: SiteMetrics::default(),
            preferences: Preferences::default(),
            roles: Roles::default(),
            book: Mutex::default(),
            stopped: CancellationToken::new(),
        })
    }

    /// Starts the drivers, which end with `shutdown`.
    pub fn start(self: &Arc<Self>, shutdown: &CancellationToken) {
        self.spawn_driver(follow::run(Arc::clone(self)));
        let (shutdown, stopped) = (shutdown.clone(), self.stopped.clone());
        tokio::spawn(async move {
            shutdown.cancelled().await;
            stopped.cancel();
        });
    }

    /// Runs a task until the node stops.
    pub(crate) fn spawn_driver(&self, task: impl Future<Output = ()> + Send + 'static) {
        meridian_loops::spawn_permanent(self.stopped.clone().run_until_cancelled_owned(Box::pin(task)));
    }

    /// Runs a task until it ends or the node stops.
    pub(crate) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        tokio::spawn(self.stopped.clone().run_until_cancelled_owned(Box::pin(task)));
    }

    /// Answers an operator, a node of this site, or another site. The future may be dropped at any point.
    pub fn handle(self: &Arc<Self>, request: SiteRequest) -> BoxFuture<'static, SiteReply> {
        let site = Arc::clone(self);
        Box::pin(async move {
            let kind = match site.stopped.run_until_cancelled(site.dispatch(request)).await {
                Some(Ok(kind)) => kind,
                Some(Err(error)) => site_reply::Kind::Failure(error.to_string()),
                None => site_reply::Kind::Failure("the node is stopping".into()),
            };
            SiteReply { clock: site.clock(), kind: Some(kind) }
        })
    }

    async fn dispatch(self: &Arc<Self>, request: SiteRequest) -> Result<site_reply::Kind, SiteError> {
        let unknown = || SiteError::Refused("this node's build does not know the request".into());
        let kind = request.kind.ok_or_else(unknown)?;
        let is_local = |role: &RoleRequest| {
            matches!(role.kind, Some(role_request::Kind::Status(_) | role_request::Kind::Refresh(_)))
        };
        if self.gateway.keeps_own_time() && !matches!(&kind, site_request::Kind::Role(role) if is_local(role))
        {
            // The operator reads the refusal of a probe or a view at another cluster.
            let who = match &kind {
                site_request::Kind::Role(role) if matches!(role.kind, Some(role_request::Kind::Probe(_))) => {
                    "the primary"
                }
                site_request::Kind::View(_) => "the view service",
                site_request::Kind::Role(_) | site_request::Kind::Follow(_) => "this cluster",
            };
            return Err(SiteError::Refused(format!("{who} keeps its own time, but {NEEDS_UTC}")));
        }
        self.compare_clocks(&kind, None, request.clock)?;
        match kind {
            site_request::Kind::Follow(request) => {
                follow::handle(self, request).await.map(site_reply::Kind::Follow)
            }

            site_request::Kind::Role(request) => {
                roles::handle(self, request).await.map(site_reply::Kind::Role)
            }
            site_request::Kind::View(request) => {
                arbiter::handle(self, request).await.map(site_reply::Kind::View)
            }
        }
    }

    /// This node's counters.
    pub fn metrics(&self) -> &SiteMetrics {
        &self.metrics
    }

    /// Replaces the address book of this site.
    pub fn set_nodes(&self, known: &[NodeAddress]) {
        *self.book.lock() = known.iter().map(|node| (node.node, node.address.clone())).collect();
    }

    /// The nodes of this site with their addresses, including this one.
    pub(crate) fn nodes(&self) -> BTreeMap<NodeId, String> {
        self.book.lock().clone()
    }

    /// Waits until `moment` has certainly passed.
    pub(crate) async fn wait_past(&self, moment: Timestamp) {
        loop {
            let pause = match self.gateway.now() {
                Ok(now) if now.after(moment) => return,
                Ok(now) => moment.next().since(now.earliest()).into(),
                Err(_) => Duration::from_millis(100),
            };
            tokio::time::sleep(pause).await;
        }
    }
}
