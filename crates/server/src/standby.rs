//! `meridian standby ...` and `meridian init --standby-of`. A node does the work; these clients ask and print.

use std::time::Instant;

use chrono::{DateTime, SecondsFormat};
use futures::future::BoxFuture;
use meridian_kv_api::SiteRole;
use meridian_rpc::admin::AdminError;
use meridian_rpc::site::SiteRequest;
use meridian_rpc::site::proto::role_request::Kind;
use meridian_rpc::site::proto::{
    FollowCheck, FollowRequest, RoleArbiter, RoleDetach, RolePair, RolePromote, RoleRejoin, RoleReply,
    RoleReport, RoleStatus, RoleSwitch, follow_request, site_reply, site_request,
};
use meridian_rpc::{Callee, SiteClient};
use serde_json::{Value, json};

use crate::commands::{ASK_AGAIN, INIT_TIMEOUT, START_WITHIN};
use crate::site::{NOT_RUNNING, about_roles};
use crate::{ServerError, Target, certificates};

/// A command of `meridian standby`.
#[derive(Clone, Debug)]
pub enum StandbyCommand {
    /// Prints the site's role and progress.
    Status {
        /// For machines.
        as_json: bool,
    },
    /// Sets or removes the view service.
    Arbiter {
        /// Its nodes; none to remove it.
        addresses: Vec<String>,
        /// The operator vouches that the standby is stopped.
        force: bool,
    },
    /// Exchanges the roles.
    Switch,
    /// Makes the standby the primary.
    Promote {
        /// Only says what may be lost.
        dry_run: bool,
        /// Does not ask.
        is_confirmed: bool,
    },
    /// Makes a former primary the standby.
    Rejoin {
        /// The URL of a folder for the lost changes.
        lost_into: Option<String>,
    },
    /// Compares both sites.
    Check,
    /// Ends the pair.
    Detach {
        /// The operator vouches that the other site is stopped.
        force: bool,
    },
}

/// Options of `meridian init --standby-of`.
#[derive(Clone, Debug)]
pub struct Pairing {
    /// Nodes of the primary.
    pub primary: Vec<String>,
    /// The name of the new site.
    pub name: String,
    /// A name for the primary's site, if it has none.
    pub primary_name: Option<String>,
    /// Where the primary reaches the new site, if not at the addresses of its nodes.
    pub reached_at: Vec<String>,
}

impl Pairing {
    pub(crate) fn request(self) -> Kind {
        let Pairing { primary, name, primary_name, reached_at } = self;
        Kind::Pair(RolePair {
            primary,
            name,
            advertise: reached_at,
            primary_name: primary_name.unwrap_or_default(),
        })
    }
}

fn failed(detail: impl Into<String>) -> ServerError {
    AdminError::Failed { detail: detail.into() }.into()
}

/// An operator's connection to one node.
pub(crate) struct Operator {
    host: String,
    client: SiteClient,
}

impl Operator {
    pub(crate) fn new(target: &Target) -> Result<Self, ServerError> {
        let client = SiteClient::new(certificates::of_operator(target.certs.as_deref())?);
        Ok(Operator { host: target.host.clone(), client })
    }

    async fn call(&self, request: SiteRequest) -> Result<Option<site_reply::Kind>, ServerError> {
        let until = Instant::now() + START_WITHIN;
        loop {
            let reply = self.client.call(&self.host, Callee::OwnCluster, request.clone()).await;
            match reply.map_err(|detail| AdminError::Unreachable { address: self.host.clone(), detail })?.kind
            {
                Some(site_reply::Kind::Failure(reason))
                    if reason == NOT_RUNNING && Instant::now() < until =>
                {
                    tokio::time::sleep(ASK_AGAIN).await;
                }
                Some(site_reply::Kind::Failure(reason)) => return Err(failed(reason)),
                kind => return Ok(kind),
            }
        }
    }

    pub(crate) async fn ask(&self, kind: Kind) -> Result<RoleReply, ServerError> {
        match self.call(about_roles(kind)).await? {
            Some(site_reply::Kind::Role(reply)) if reply.refusal.is_empty() => Ok(reply),
            Some(site_reply::Kind::Role(reply)) => Err(failed(reply.refusal)),
            _ => Err(failed("the reply is malformed")),
        }
    }

    pub(crate) async fn report(&self) -> Result<RoleReport, ServerError> {
        Ok(self.ask(Kind::Status(RoleStatus {})).await?.report.unwrap_or_default())
    }

    async fn command(&self, kind: Kind) -> Result<(), ServerError> {
        print(&self.ask(kind).await?.lines);
        Ok(())
    }

    async fn promote(&self, dry_run: bool, is_confirmed: bool) -> Result<(), ServerError> {
        let forecast = self.ask(Kind::Promote(RolePromote { dry_run: true })).await?;
        print(&forecast.lines);
        if dry_run || forecast.report.is_some_and(|site| site.role == SiteRole::Primary.name()) {
            return Ok(());
        }
        if !is_confirmed && !crate::recover::ask() {
            return Err(failed("nothing was changed"));
        }
        self.command(Kind::Promote(RolePromote { dry_run: false })).await
    }

    async fn check(&self) -> Result<(), ServerError> {
        let check =
            FollowRequest { kind: Some(follow_request::Kind::Check(FollowCheck {})), ..Default::default() };
        let request = SiteRequest { clock: None, kind: Some(site_request::Kind::Follow(check)) };
        let Some(site_reply::Kind::Follow(reply)) = self.call(request).await? else {
            return Err(failed("the reply is malformed"));
        };
        print(&reply.lines);
        if reply.is_equal { Ok(()) } else { Err(failed("the sites differ")) }
    }
}

fn print(lines: &[String]) {
    for line in lines {
        println!("{line}");
    }
}

/// `meridian standby`.
///
/// # Errors
/// The node does not answer or refuses, the sites differ, or the answer to a question is not yes.
pub fn standby(target: &Target, command: StandbyCommand) -> BoxFuture<'_, Result<(), ServerError>> {
    Box::pin(async move {
        let operator = Operator::new(target)?;
        let request = match command {
            StandbyCommand::Status { as_json } => {
                println!("{}", describe(&operator.report().await?, as_json));
                return Ok(());
            }
            StandbyCommand::Promote { dry_run, is_confirmed } => {
                return operator.promote(dry_run, is_confirmed).await;
            }
            StandbyCommand::Check => return operator.check().await,
            StandbyCommand::Arbiter { addresses, force } => Kind::Arbiter(RoleArbiter { addresses, force }),
            StandbyCommand::Switch => Kind::Switch(RoleSwitch {}),
            StandbyCommand::Rejoin { lost_into } => {
                Kind::Rejoin(RoleRejoin { lost_into: lost_into.unwrap_or_default() })
            }
            StandbyCommand::Detach { force } => Kind::Detach(RoleDetach { force }),
        };
        operator.command(request).await
    })
}

/// `meridian init --standby-of`. The cluster is created only once the primary has said that it would accept it.
///
/// # Errors
/// A node does not answer, the primary refuses, or the cluster is not empty.
pub fn init_standby(target: &Target, pairing: Pairing) -> BoxFuture<'_, Result<(), ServerError>> {
    Box::pin(async move {
        let (operator, request) = (Operator::new(target)?, pairing.request());
        let begun = Instant::now();
        let mut created: Option<Instant> = None;
        loop {
            match (operator.ask(request.clone()).await, created) {
                (Ok(reply), _) if reply.report.is_some() => {
                    print(&reply.lines);
                    return Ok(());
                }
                (Ok(_), None) => match crate::init(target, None, None).await {
                    Ok(()) | Err(ServerError::Admin(AdminError::AlreadyInitialised)) => {
                        created = Some(Instant::now())
                    }
                    Err(error) => return Err(error),
                },
                (Ok(_), Some(at)) if at.elapsed() < INIT_TIMEOUT => {}
                (Ok(_), Some(_)) => {
                    return Err(failed(
                        "the new cluster does not serve yet: see its logs, and repeat the command",
                    ));
                }
                (Err(ServerError::Admin(AdminError::Unreachable { .. })), _)
                    if begun.elapsed() < START_WITHIN => {}
                (Err(error), _) => return Err(error),
            }
            tokio::time::sleep(ASK_AGAIN).await;
        }
    })
}

/// A line about the site for `meridian status`, if the cluster is one of a pair and the node answers.
pub(crate) async fn summary(target: &Target) -> Option<String> {
    let operator = Operator::new(target).ok()?;
    let RoleReport { name, role, state, view, .. } = operator.report().await.ok()?;
    (!name.is_empty() && role != SiteRole::Alone.name())
        .then(|| format!("site {name}: view {view}, role {role}, state {state}"))
}

/// A timestamp as RFC 3339 writes it; `None` for zero and for "never".
pub(crate) fn moment(nanos: u64) -> Option<String> {
    let nanos = i64::try_from(nanos).ok().filter(|nanos| (1..i64::MAX).contains(nanos))?;
    Some(DateTime::from_timestamp_nanos(nanos).to_rfc3339_opts(SecondsFormat::Millis, true))
}

/// The text leaves out the fields that have no value.
fn describe(report: &RoleReport, as_json: bool) -> String {
    let lag = (report.frontier > 0).then_some((report.lag_nanos / 1_000_000) as f64 / 1e3);
    let fields = [
        ("name", json!(report.name)),
        ("role", json!(report.role)),
        ("state", json!(report.state)),
        ("view", json!(report.view)),
        ("frontier", json!(moment(report.frontier))),
        ("lag_seconds", json!(lag)),
        ("held_by", json!(report.held_by)),
        ("synchronous", json!(report.synchronous)),
        ("lossless", json!(report.lossless)),
        ("lease_end", json!(moment(report.lease_end))),
        ("other_name", json!(report.other_name)),
        ("other_nodes", json!(report.other.join(","))),
        ("arbiter", json!(report.arbiter.join(","))),
    ];
    if as_json {
        return format!("{:#}", Value::from_iter(fields));
    }
    let lines = fields.into_iter().filter_map(|(name, value)| match value {
        Value::Null => None,
        Value::String(text) => (!text.is_empty()).then(|| format!("{name:<12} {text}")),
        value => Some(format!("{name:<12} {value}")),
    });
    lines.collect::<Vec<_>>().join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_site_without_a_frontier_shows_no_lag() {
        let copying = RoleReport { role: "standby".into(), lease_end: u64::MAX, ..RoleReport::default() };
        let text = describe(&copying, false);
        assert!(
            text.starts_with("role         standby\n") && !text.contains("lag") && !text.contains("lease"),
            "{text}"
        );
        let following = RoleReport { frontier: 2_000_000_000, lag_nanos: 250_400_000, ..copying };
        let json: Value = serde_json::from_str(&describe(&following, true)).unwrap();
        assert_eq!(json["frontier"], "1970-01-01T00:00:02.000Z");
        assert_eq!(json["lag_seconds"], 0.25);
    }
}
