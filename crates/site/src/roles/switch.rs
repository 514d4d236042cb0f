//! `standby switch`: the sites exchange their roles, and nothing is lost.

use std::sync::Arc;
use std::time::Duration;

use meridian_kv::SITE_LEASE;
use meridian_kv_api::Kv;
use meridian_rpc::site::proto::RoleReply;
use meridian_rpc::site::proto::role_request::Kind;
use meridian_standby::{SiteState, Step};
use meridian_types::Timestamp;
use tokio::time::{Instant, timeout};

use super::{Done, PATIENCE, eventually, gateways, hello, lease, misplaced, now, record, refuse, say};
use crate::Site;

/// The longest time for which a switch-over that fails keeps the primary closed.
const CLOSED_MAX: Duration = Duration::from_secs(12);

/// The time that the standby has to catch up, while the primary is still open.
const CATCH_UP_WITHIN: Duration = Duration::from_secs(30);

/// Copies take tentative writes again after this time if the command dies. It outlasts all the command's waits.
const COPIES_PAUSE: Duration = Duration::from_secs(180);

pub(super) async fn command(site: &Arc<Site>) -> Done<RoleReply> {
    let state = record::fresh(site).await?;
    if !state.is_followed() {
        return misplaced(&state, "a switch-over is commanded at the primary");
    }
    site.sql.pause_copies(now(site)? + COPIES_PAUSE.into()).await?;
    let outcome = switch(site, state).await;
    // Every node knows the site's new role by then. If this fails, the pause runs out by itself.
    if let Ok(now) = now(site) {
        let _unless_failed = site.sql.pause_copies(now + SITE_LEASE).await;
    }
    outcome
}

async fn switch(site: &Arc<Site>, state: SiteState) -> Done<RoleReply> {
    prepare(site, &state).await?;
    let (began, deadline) = (Instant::now(), now(site)? + CLOSED_MAX.into());
    let closed = record::change(site, |present, _| {
        if present.is_followed() && (present.pair, present.view) == (state.pair, state.view) {
            (present.step, present.deadline) = (Step::Switching, deadline);
        }
    });
    let closed = closed.await?;
    if closed.step != Step::Switching {
        return misplaced(&closed, "the pair has changed meanwhile");
    }
    let outcome = timeout(CLOSED_MAX, resign(site, &closed)).await;
    // After a failure only this transaction tells whether the resignation took effect.
    let after =
        if matches!(outcome, Ok(Ok(()))) { record::cached(site) } else { reopen(site, &closed).await? };
    let SiteState { name, other_name, view, .. } = &after;
    if *view == state.view {
        let reason =
            outcome.ok().and_then(Result::err).map_or_else(|| "it took too long".into(), |e| e.to_string());
        return misplaced(&after, &format!("the switch-over was given up ({reason})"));
    }
    if !hello::await_other(site, PATIENCE, |other| other.is_followed() && other.view >= *view).await {
        return refuse(format!(
            "{name} is the standby now, but {other_name} has not opened yet: see `standby status`"
        ));
    }
    let mut reply = say(format!("{other_name} is the primary of view {view}, and {name} its standby."));
    reply.lines.push(format!("Nothing is lost. Writes paused for {:.1} s.", began.elapsed().as_secs_f64()));
    Ok(reply)
}

/// Does all the checking and waiting that is possible while clients still write.
async fn prepare(site: &Arc<Site>, state: &SiteState) -> Done {
    let other = hello::exchange(site).await?;
    if other.pair != state.pair {
        return refuse(format!("another cluster answers at the addresses of {}", state.other_name));
    }
    if !other.follows() {
        return misplaced(&other, "it must follow before it can take over");
    }
    if let Some(flaw) = other.flaw() {
        return refuse(format!(
            "{} is {flaw}, so it is no copy of {}: run `standby rejoin` there first",
            other.name, state.name
        ));
    }
    let theirs = hello::ask_at(site, &state.other, Kind::Hello(hello::own(site))).await?.version;
    if theirs > site.version.get().get() {
        return refuse(format!(
            "{} has cluster version {theirs}, which {} could not follow: finish its upgrade first",
            other.name, state.name
        ));
    }
    // The standby gets committed rows only.
    let Ok(committed) = timeout(CATCH_UP_WITHIN, site.sql.await_tentative_writes()).await else {
        return refuse("tentative writes still wait for their commit: see meridian.copies");
    };
    committed?;
    // A node that has just started or paired needs seconds for its first drain.
    caught_up(site, gateways::drain(site).await?).await?;
    lease::renew(site, &record::cached(site)).await
}

async fn caught_up(site: &Site, end: Timestamp) -> Done {
    if eventually(CATCH_UP_WITHIN, || site.gateway.site().frontier >= Some(end)).await {
        return Ok(());
    }
    refuse("the standby has not caught up")
}

/// True while the gateways have stayed closed for the attempt that wrote `closed`.
fn is_attempt(state: &SiteState, closed: &SiteState) -> bool {
    state.step == Step::Switching && state.deadline == closed.deadline
}

async fn resign(site: &Arc<Site>, closed: &SiteState) -> Done {
    let end = gateways::drain(site).await?;
    caught_up(site, end).await?;
    let next = record::change(site, |state, beside| {
        if is_attempt(state, closed) {
            state.resign(end);
            beside.follow_from(Some(end), end);
        }
    });
    if next.await?.view > closed.view { Ok(()) } else { refuse("the pair has changed meanwhile") }
}

async fn reopen(site: &Arc<Site>, closed: &SiteState) -> Done<SiteState> {
    let next = record::change(site, |state, _| {
        if is_attempt(state, closed) {
            state.step = Step::Primary;
        }
    });
    next.await
}

/// Undoes a switch-over whose command has died.
pub(super) async fn expire(site: &Arc<Site>, state: SiteState) -> Done {
    if now(site)? > state.deadline {
        reopen(site, &state).await?;
    }
    Ok(())
}
