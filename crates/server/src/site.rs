//! A node's surroundings as part of a site: its network, its files, and its answers before it runs.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use futures::future::join_all;
use meridian_backup::BackupError;
use meridian_kv_api::trips::Cause;
use meridian_member::Member;
use meridian_rpc::site::proto::{
    RolePair, RoleProbe, RoleReply, RoleRequest, role_request, site_reply, site_request,
};
use meridian_rpc::site::{SiteNetwork, SiteReply, SiteRequest, SiteService};
use meridian_rpc::{Addressee, Callee, Security, SiteClient};
use meridian_site::{LostFiles, SiteConfig};
use meridian_types::{ClusterId, Spoken};
use tokio::runtime::Handle;
use tokio_util::task::AbortOnDropHandle;

use crate::peers::Peers;

const PROBE_TIMEOUT: Duration = Duration::from_secs(20);

/// The failure of a node that has no store yet. Commands wait a while for it to pass.
pub(crate) const NOT_RUNNING: &str = "the node is still starting, or its cluster is not initialised";

/// Lives from the node's first moment, and gets its member later.
pub(crate) struct SiteHost {
    peers: Arc<Peers>,
    client: SiteClient,
    cluster: OnceLock<ClusterId>,
    /// SQL is served.
    ready: Arc<AtomicBool>,
    member: OnceLock<Weak<Member>>,
    /// The sessions' threads. Pages of versions would hold up leases and votes on the thread that receives them.
    runtime: Handle,
}

impl SiteHost {
    pub(crate) fn new(peers: Arc<Peers>, security: Security, ready: Arc<AtomicBool>) -> Arc<Self> {
        let client = SiteClient::new(security);
        Arc::new(SiteHost {
            peers,
            client,
            cluster: OnceLock::new(),
            ready,
            member: OnceLock::new(),
            runtime: Handle::current(),
        })
    }

    pub(crate) fn config(self: &Arc<Self>, cluster: ClusterId) -> SiteConfig {
        self.cluster.get_or_init(|| cluster);
        SiteConfig { cluster, network: self.clone(), files: Arc::new(BackupLocations) }
    }

    pub(crate) fn set_member(&self, member: &Arc<Member>) {
        assert!(self.member.set(Arc::downgrade(member)).is_ok(), "a node starts once");
    }

    pub(crate) fn member(&self) -> Option<Arc<Member>> {
        self.member.get()?.upgrade()
    }

    /// Asks whether the primary would accept this cluster, so that `init` can refuse before it creates one. The reply has
    /// no report, which tells `init` that nothing is paired yet.
    async fn probe(&self, pair: &RolePair) -> site_reply::Kind {
        let probe = RoleProbe { name: pair.name.clone(), speaks: Spoken::BUILD.newest.get() };
        let replies = join_all(pair.primary.iter().map(|address| {
            let request = about_roles(role_request::Kind::Probe(probe.clone()));
            tokio::time::timeout(PROBE_TIMEOUT, self.call(address, request))
        }));
        let mut failures = Vec::new();
        for (reply, address) in replies.await.into_iter().zip(&pair.primary) {
            let reason = match reply.unwrap_or_else(|_| Err("timed out".to_owned())).map(|reply| reply.kind) {
                Ok(Some(site_reply::Kind::Role(RoleReply { refusal, .. }))) => {
                    return site_reply::Kind::Role(RoleReply { refusal, ..RoleReply::default() });
                }
                Ok(Some(site_reply::Kind::Failure(reason))) | Err(reason) => reason,
                Ok(_) => "the reply is malformed".to_owned(),
            };
            failures.push(format!("{address}: {reason}"));
        }
        site_reply::Kind::Failure(format!("no primary answers at {}", failures.join("; ")))
    }
}

/// A request without a clock.
pub(crate) fn about_roles(kind: role_request::Kind) -> SiteRequest {
    SiteRequest { clock: None, kind: Some(site_request::Kind::Role(RoleRequest { kind: Some(kind) })) }
}

#[async_trait]
impl SiteService for SiteHost {
    async fn handle(&self, request: SiteRequest) -> SiteReply {
        let failure =
            |reason: String| SiteReply { clock: None, kind: Some(site_reply::Kind::Failure(reason)) };
        if let Some(site_request::Kind::Role(role)) = &request.kind
            && let Some(role_request::Kind::Pair(pair)) = &role.kind
            && !self.ready.load(Ordering::Acquire)
        {
            return SiteReply { clock: None, kind: Some(self.probe(pair).await) };
        }
        let Some(site) = self.member().and_then(|member| member.site.clone()) else {
            return failure(NOT_RUNNING.to_owned());
        };
        let answering = AbortOnDropHandle::new(self.runtime.spawn(site.handle(request)));
        answering.await.unwrap_or_else(|error| failure(error.to_string()))
    }
}

#[async_trait]
impl SiteNetwork for SiteHost {
    async fn call(&self, address: &str, request: SiteRequest) -> Result<SiteReply, String> {
        let callee = match (self.peers.node_at(address), self.cluster.get()) {
            (Some(node), Some(&cluster)) => Callee::Member(Addressee { cluster, node }),
            (Some(_), None) => Callee::OwnCluster,
            (None, _) => Callee::OtherCluster,
        };
        let distance = self.peers.distance_to(address);
        distance.travel(Cause::Call, self.client.call(address, callee, request)).await
    }
}

/// Lost changes can go wherever backups can.
struct BackupLocations;

#[async_trait]
impl LostFiles for BackupLocations {
    async fn put(&self, url: &str, name: &str, content: Bytes) -> Result<(), String> {
        let written = async { meridian_backup::open(url).await?.put(name, content).await };
        written.await.map_err(|error| match error {
            BackupError::Address { why, .. } => {
                format!("--lost-into needs a URL such as file:///var/lost. {why}")
            }
            error => format!("cannot write the lost changes: {error}"),
        })
    }
}
