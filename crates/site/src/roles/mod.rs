//! Operators' commands and the changes of a site's role (docs/decisions/0085).
//!
//! A command checks what it can, commits the deciding step to the site's record, and waits. The driver takes the
//! remaining steps, so a command that dies is finished or undone all the same.

mod driver;
mod enrol;
mod gateways;
mod hello;
mod lease;
mod pair;
mod promote;
mod record;
mod rejoin;
mod switch;
mod vouch;

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use async_trait::async_trait;
use chrono::{DateTime, SecondsFormat};
use futures::future::BoxFuture;
use meridian_kv_api::{Kv, KvError};
use meridian_rpc::site::proto::role_request::Kind;
use meridian_rpc::site::proto::{RoleReply, RoleReport, RoleRequest};
use meridian_standby::{SiteState, Step};
use meridian_types::Timestamp;
use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep};

use crate::{Site, SiteError};

/// How long another site has for an answer.
const ANSWER_WITHIN: Duration = Duration::from_secs(4);

/// How long a command waits for steps that take a moment, or one lease, when all is well.
const PATIENCE: Duration = Duration::from_secs(60);

type Done<T = ()> = Result<T, SiteError>;

/// The knowledge that changes of role need from the rest of a node.
#[async_trait]
pub trait RoleHost: Send + Sync {
    /// True on one node at a time, as a rule. Safety does not depend on it.
    fn is_driver(&self) -> bool;

    /// `standby.synchronous` and `standby.max_lag`, if the node has read them.
    fn mode(&self) -> Option<(bool, meridian_types::Duration)>;

    /// Names something that users have stored in the cluster, if there is anything. Reads past the gate.
    async fn content(&self) -> Result<Option<String>, KvError>;
}

/// The little that a node keeps in memory about roles.
#[derive(Default)]
pub(crate) struct Roles {
    host: OnceLock<Arc<dyn RoleHost>>,
    /// When the other site last showed that it is the primary.
    heard: Mutex<Option<Instant>>,
}

impl Site {
    /// Lets this node drive changes of role. Await the result before serving clients: a primary without a view
    /// service can learn only from the other site that it was replaced while it was down.
    pub fn drive_roles(self: &Arc<Self>, host: Arc<dyn RoleHost>) -> BoxFuture<'_, ()> {
        if self.roles.host.set(Arc::clone(&host)).is_ok() {
            self.spawn_driver(vouch::run(Arc::clone(self), Arc::clone(&host)));
            self.spawn_driver(driver::run(Arc::clone(self), host));
            self.spawn_driver(lease::relieve_commits(Arc::clone(self)));
        }
        Box::pin(async move {
            if record::fresh(self).await.is_ok_and(|state| state.leads() && state.arbiter.is_empty()) {
                let _unanswered = hello::exchange(self).await;
            }
            vouch::at_start(self).await;
        })
    }
}

pub(crate) async fn handle(site: &Arc<Site>, request: RoleRequest) -> Done<RoleReply> {
    let Some(kind) = request.kind else { return refuse("this node's build does not know the request") };
    // A task of its own, so that a command goes on when its caller leaves.
    let (sender, outcome) = oneshot::channel();
    let own = Arc::clone(site);
    site.spawn(async move { _ = sender.send(dispatch(&own, kind).await) });
    match outcome.await {
        Ok(Ok(reply)) => Ok(RoleReply { report: Some(report(site)), ..reply }),
        Ok(Err(SiteError::Refused(refusal))) => Ok(RoleReply { refusal, ..RoleReply::default() }),
        Ok(Err(error)) => Err(error),
        Err(_) => refuse("the node is stopping"),
    }
}

fn dispatch(site: &Arc<Site>, kind: Kind) -> BoxFuture<'_, Done<RoleReply>> {
    match kind {
        Kind::Status(_) => Box::pin(gateways::refresh_here(site, false)),
        Kind::Pair(request) => Box::pin(pair::command(site, request)),
        Kind::Arbiter(request) => Box::pin(enrol::command(site, request)),
        Kind::Switch(_) => Box::pin(switch::command(site)),
        Kind::Promote(request) => Box::pin(promote::command(site, request.dry_run)),
        Kind::Rejoin(request) => Box::pin(rejoin::command(site, request.lost_into)),
        Kind::Detach(request) => Box::pin(pair::detach(site, request.force)),
        Kind::Probe(request) => Box::pin(pair::probe(site, request)),
        Kind::Hello(request) => Box::pin(hello::answer(site, request)),
        Kind::Release(request) => Box::pin(enrol::answer_release(site, request)),
        Kind::Refresh(request) => Box::pin(gateways::refresh_here(site, request.drain)),
    }
}

fn report(site: &Site) -> RoleReport {
    let (status, state) = (site.gateway.site(), record::cached(site));
    RoleReport {
        name: state.name,
        role: status.role.name().into(),
        state: status.state.into(),
        view: status.view,
        frontier: status.frontier.map_or(0, Timestamp::as_nanos),
        lag_nanos: now(site).ok().and_then(|now| status.lag(now)).unwrap_or_default().as_nanos(),
        lossless: status.lossless,
        lease_end: status.lease_end.map_or(0, Timestamp::as_nanos),
        held_by: status.held_by.clone().unwrap_or_default(),
        synchronous: state.synchronous,
        other_name: if state.other.is_empty() { String::new() } else { state.other_name },
        other: state.other,
        arbiter: state.arbiter,
    }
}

/// A timestamp that is not below the present.
fn now(site: &Site) -> Done<Timestamp> {
    Ok(site.gateway.now()?.latest())
}

/// A timestamp for operators.
fn date(at: Timestamp) -> String {
    let nanos = i64::try_from(at.as_nanos()).unwrap_or(i64::MAX);
    DateTime::from_timestamp_nanos(nanos).to_rfc3339_opts(SecondsFormat::Micros, true)
}

fn refuse<T>(reason: impl Into<String>) -> Done<T> {
    Err(SiteError::Refused(reason.into()))
}

fn say(line: impl Into<String>) -> RoleReply {
    RoleReply { lines: vec![line.into()], ..RoleReply::default() }
}

/// Refuses a command that does not fit the site's step.
fn misplaced<T>(state: &SiteState, rule: &str) -> Done<T> {
    let SiteState { name, view, .. } = state;
    refuse(match state.step {
        Step::Alone => "this cluster has no second site".to_owned(),
        Step::Primary | Step::Standby => {
            format!("{name} is the {} of view {view}: {rule}", state.step.name())
        }
        step => format!("{name} is {}: {rule}", step.name()),
    })
}

/// Waits for a condition on this node's memory. False if the time runs out.
pub(crate) async fn eventually(within: Duration, is_met: impl Fn() -> bool) -> bool {
    let began = Instant::now();
    while !is_met() {
        if began.elapsed() >= within {
            return false;
        }
        sleep(Duration::from_millis(10)).await;
    }
    true
}
