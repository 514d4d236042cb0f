//! The beginning and the end of a pair.

use std::sync::Arc;
use std::time::Duration;

use meridian_rpc::site::proto::role_request::Kind;
use meridian_rpc::site::proto::{RoleHello, RolePair, RoleProbe, RoleReply, RoleRequest};
use meridian_standby::{SiteState, Step};
use meridian_types::{Gate, Timestamp};

use super::{
    Done, PATIENCE, RoleHost, enrol, eventually, gateways, hello, misplaced, now, record, refuse, rejoin, say,
};
use crate::Site;

const DEFAULT_PRIMARY_NAME: &str = "first";

const NAME_BYTES_MAX: usize = 63;

/// The primary may have to wait out the lease of a silent node before it consents.
const CONSENT_WITHIN: Duration = Duration::from_secs(15);

/// An id that no other cluster makes, nor this one at another time.
pub(super) fn new_id(site: &Site, now: Timestamp) -> u128 {
    site.config.cluster.get() ^ (u128::from(now.as_nanos()) * ((1 << 64) | 1))
}

/// Makes a site a cluster of its own, which inherits the records of its former lineage.
pub(super) fn branch_off(site: &Site, state: &mut SiteState, lineage: u128) {
    (state.lineage, state.is_offshoot) = (lineage, site.version.has(Gate::History));
}

/// Tells the operator what [`branch_off`] does to the inherited records.
pub(super) fn inheritance(site: &Site) -> &'static str {
    match site.version.has(Gate::History) {
        true => "Its schedules, backup jobs and subscriptions are paused: they belong to the other site.",
        false => {
            "Its schedules and subscriptions run at both sites, which harms the other one: drop them here."
        }
    }
}

fn check_name(name: &str) -> Done {
    let is_plain = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte));
    if name.is_empty() || name.len() > NAME_BYTES_MAX || !is_plain {
        return refuse(format!("a site's name has 1 to {NAME_BYTES_MAX} letters, digits, '-', '_' or '.'"));
    }
    Ok(())
}

/// Checks that this cluster can take a standby of that name.
fn check_primary(site: &Site, state: &SiteState, standby: &str) -> Done {
    check_name(standby)?;
    let SiteState { name, other_name, .. } = state;
    match state.step {
        _ if !site.version.has(Gate::Standby) => refuse("the primary must finish its upgrade first"),
        Step::Alone if name == standby => refuse(format!("the primary's site is named {name} too")),
        Step::Alone => Ok(()),
        _ if state.leads() => {
            refuse(format!("{name} has the standby {other_name} already, and a second one is not supported"))
        }
        _ => refuse(format!("{name} is not a primary, and a chain of standbys is not supported")),
    }
}

pub(super) async fn probe(site: &Arc<Site>, request: RoleProbe) -> Done<RoleReply> {
    started(site).await?;
    check_primary(site, &record::fresh(site).await?, &request.name)?;
    record::check_no_autonomy(site).await?;
    let version = site.version.get().get();
    if (1..version).contains(&request.speaks) {
        return refuse(format!(
            "the primary has cluster version {version}: upgrade the standby's build first"
        ));
    }
    Ok(hello::reply(site))
}

/// Waits until the node serves, since `init` returns earlier.
async fn started(site: &Site) -> Done<&dyn RoleHost> {
    let host =
        || site.roles.host.get().filter(|host| host.mode().is_some() || site.gateway.site_state().is_some());
    eventually(PATIENCE, || host().is_some()).await;
    match host() {
        Some(host) => Ok(&**host),
        None => refuse("the cluster has not started yet"),
    }
}

async fn ask_primary(site: &Site, addresses: &[String], kind: Kind) -> Done<RoleReply> {
    site.call_any(addresses, RoleRequest { kind: Some(kind) }, CONSENT_WITHIN).await
}

/// Checks both sides, and returns the name of the primary's site.
async fn check_pair(site: &Site, host: &dyn RoleHost, state: &SiteState, request: &RolePair) -> Done<String> {
    if !site.version.has(Gate::Standby) {
        return refuse("this cluster must finish its upgrade first");
    }
    if let Some(content) = host.content().await? {
        return refuse(format!("this cluster is not empty: it has {content}"));
    }
    let probe = RoleProbe { name: request.name.clone(), speaks: site.version.spoken().newest.get() };
    let reply = ask_primary(site, &request.primary, Kind::Probe(probe)).await?;
    let primary = hello::decode(&hello::opened(reply)?.state)?;
    if primary.lineage == state.lineage {
        return refuse("a cluster cannot be its own standby");
    }
    let names = [primary.name.as_str(), request.primary_name.as_str()];
    let name = names.into_iter().find(|name| !name.is_empty()).unwrap_or(DEFAULT_PRIMARY_NAME);
    check_name(name)?;
    if name == request.name {
        return refuse(format!("the primary's site is named {name} too"));
    }
    Ok(name.to_owned())
}

pub(super) async fn command(site: &Arc<Site>, mut request: RolePair) -> Done<RoleReply> {
    let host = started(site).await?;
    let mut state = record::fresh(site).await?;
    // A repeated command keeps the addresses of a proxy, unless it names others.
    if request.advertise.is_empty() && state.step != Step::Alone {
        request.advertise.clone_from(&state.advertised);
    }
    if state.step == Step::Alone && state.view == 1 {
        let first = SiteState {
            other_name: check_pair(site, host, &state, &request).await?,
            pair: new_id(site, now(site)?),
            advertised: request.advertise.clone(),
            ..SiteState::pairing(state.lineage, request.name.clone(), request.primary.clone())
        };
        state = record::advance(site, &state, |state, _| state.clone_from(&first)).await?;
    }
    let is_same =
        state.name == request.name && request.primary.iter().any(|address| state.other.contains(address));
    if state.name == request.name && matches!(state.step, Step::Standby | Step::Deposed | Step::Rejoining) {
        match renew_addresses(site, &state, &request).await {
            Ok(()) => {
                let other = &state.other_name;
                let reply = match state.step {
                    Step::Standby => format!("{} is the standby of {other}.", state.name),
                    _ => format!("{} reaches {other} at {}.", state.name, request.primary.join(",")),
                };
                return Ok(say(reply));
            }
            // A command that is merely repeated does not need the primary.
            Err(_) if is_same && state.follows() && request.advertise == state.advertised => {}
            Err(error) => return Err(error),
        }
    }
    if !is_same || !matches!(state.step, Step::Pairing | Step::Standby) {
        return refuse(format!("this cluster is not empty: it is the site {} already", state.name));
    }
    eventually(PATIENCE, || record::cached(site).step != Step::Pairing).await;
    let state = record::cached(site);
    match state.step {
        Step::Pairing => {
            refuse("the primary has not consented yet. This site keeps asking, until `standby detach`")
        }
        Step::Alone => {
            check_pair(site, host, &state, &request).await?;
            refuse("the pairing was given up")
        }
        _ => Ok(say(format!("{} is the standby of {}.", state.name, state.other_name))),
    }
}

/// Tells each site of a pair the other's present addresses, after a site has moved.
async fn renew_addresses(site: &Arc<Site>, state: &SiteState, request: &RolePair) -> Done {
    let found = hello::ask_at(site, &request.primary, Kind::Hello(hello::own(site))).await?;
    let found = hello::decode(&found.state)?;
    if (found.pair, &found.name) != (state.pair, &state.other_name) {
        return refuse(format!(
            "this cluster is not empty: it is the site {} already, and {} is not at those addresses",
            state.name, state.other_name
        ));
    }
    let next = record::change(site, |present, _| {
        if present.pair == state.pair && !present.other.is_empty() {
            present.other.clone_from(&request.primary);
            present.advertised.clone_from(&request.advertise);
        }
    });
    next.await?;
    hello::send(site, Kind::Hello(RoleHello { is_confirmed: true, ..hello::own(site) })).await.map(|_| ())
}

/// Asks for the primary's consent. Nothing is erased before, so a refusal leaves an ordinary cluster.
pub(super) async fn finish(site: &Arc<Site>, host: &dyn RoleHost, state: SiteState) -> Done {
    // A client may have written between the command's check and its record.
    gateways::drain(site).await?;
    let mut primary = None;
    if host.content().await?.is_none() {
        let reply = ask_primary(site, &state.other, Kind::Hello(hello::own(site))).await?;
        primary = reply.hello.map(|hello| hello::decode(&hello.state)).transpose()?;
    }
    let next = record::advance(site, &state, |state, _| match &primary {
        Some(primary) if primary.pair == state.pair => state.follow(primary),
        _ => state.detach(),
    });
    next.await.map(|_| ())
}

/// The primary's consent.
pub(super) async fn accept(site: &Arc<Site>, standby: &SiteState, addresses: &[String]) -> Done {
    let mut state = record::cached(site);
    if state.pair != standby.pair {
        check_primary(site, &state, &standby.name)?;
        check_name(&standby.other_name)?;
        if addresses.is_empty() || standby.name == standby.other_name {
            return refuse("the standby's request is malformed");
        }
        let mode = started(site).await?.mode().unwrap_or_default();
        let next = record::advance(site, &state, |state, _| {
            state.step = Step::Primary;
            state.pair = standby.pair;
            state.name.clone_from(&standby.other_name);
            state.other_name.clone_from(&standby.name);
            state.other = addresses.to_vec();
            (state.synchronous, state.max_lag) = mode;
        });
        state = next.await?;
    }
    if state.pair != standby.pair || !state.is_followed() {
        return refuse("the primary has ended this pair, or has another standby");
    }
    // Each gateway must announce its fills before the copy begins.
    gateways::refresh(site).await
}

pub(super) async fn detach(site: &Arc<Site>, force: bool) -> Done<RoleReply> {
    let state = record::fresh(site).await?;
    match state.step {
        Step::Alone if state.name.is_empty() => return refuse("this cluster has no second site"),
        Step::Alone | Step::Detached => return Ok(say("The pair has ended already.")),
        Step::Primary if enrol::release(site, &state, true).await => {}
        Step::Primary => enrol::leave(site, &state, force).await?,
        Step::Standby | Step::Pairing => {}
        Step::Deposed if force => {}
        Step::Deposed => {
            return misplaced(
                &state,
                "use `standby rejoin`. With --force it opens, without the commits of later views",
            );
        }
        Step::Rejoining if force => return rejoin::abandon(site, &state).await,
        Step::Rejoining => {
            return misplaced(
                &state,
                "wait until that is done. With --force it opens at the cut, without the commits of later views",
            );
        }
        Step::Switching | Step::Promoting | Step::Beginning => {
            return misplaced(&state, "wait until that is done");
        }
    }
    let lineage = new_id(site, now(site)?);
    let next = record::change(site, |present, _| {
        if (present.step, present.view, present.enrolment) != (state.step, state.view, state.enrolment) {
            return;
        }
        present.detach();
        if state.step == Step::Deposed {
            // Receipts of the views that this site has missed must not pass here.
            branch_off(site, present, lineage);
            if present.beginning < present.cut {
                present.promote(state.view, state.cut, state.previous_end);
            }
        }
    });
    let next = next.await?;
    if !next.other.is_empty() {
        return misplaced(&next, "the pair has changed meanwhile");
    }
    let mut reply = say(format!("{} and {} are no longer a pair.", state.name, state.other_name));
    if state.step == Step::Deposed {
        reply.lines.push(inheritance(site).into());
    }
    let farewell = RoleRequest { kind: Some(Kind::Hello(hello::own(site))) };
    let answer = hello::first_answer(site, &state.other, farewell).await.and_then(hello::opened);
    let other = answer.and_then(|hello| hello::decode(&hello.state)).ok();
    if other.is_none() {
        reply.lines.push(format!("{} does not answer, and learns of it when it is back.", state.other_name));
    }
    for former in other.iter().chain([&next]).filter(|former| former.step == Step::Detached) {
        reply.lines.push(format!(
            "{} stays read-only; `standby promote` makes it a cluster of its own.",
            former.name
        ));
    }
    Ok(reply)
}
