//! `standby arbiter`: gives a pair its view service, or takes it away.

use std::sync::Arc;
use std::time::Duration;

use meridian_rpc::site::proto::role_request::Kind;
use meridian_rpc::site::proto::{RoleArbiter, RoleRelease, RoleReply};
use meridian_standby::view::{View, Wish};
use meridian_standby::{Answering, SiteState, Step};

use super::{Done, hello, lease, misplaced, now, record, refuse, say};
use crate::{Site, arbiter};

/// The time for a service that was just started to answer, and for the standby to learn of it.
const WITHIN: Duration = Duration::from_secs(15);

/// An enrolment is void if the term changes meanwhile, as it does a few times after a change of the mode.
const ATTEMPTS: usize = 10;

pub(super) async fn command(site: &Arc<Site>, request: RoleArbiter) -> Done<RoleReply> {
    let state = record::fresh(site).await?;
    if request.addresses.is_empty() {
        return remove(site, &state, request.force).await;
    }
    if state.step != Step::Primary {
        return misplaced(&state, "the view service is set at the primary");
    }
    let is_set = state.arbiter == request.addresses
        && lease::ask(site, &state, Wish::Look).await.is_ok_and(|view| !view.is_ending && !view.is_dissolved);
    let enrolment = if is_set { state.enrolment } else { enrol(site, &state, &request).await? };
    let mut reply = say(format!("The view service is at {}.", request.addresses.join(",")));
    if !hello::await_other(site, WITHIN, |other| other.enrolment == enrolment || !other.follows()).await {
        reply.lines.push(format!(
            "{} does not know of it yet, and cannot take over before it does.",
            state.other_name
        ));
    }
    Ok(reply)
}

async fn ask_at(site: &Site, address: &str, state: &SiteState, wish: Wish) -> Done<Option<View>> {
    lease::opened(site.call(address, arbiter::message(state, wish), WITHIN).await?)
}

async fn enrol(site: &Arc<Site>, state: &SiteState, request: &RoleArbiter) -> Done<u64> {
    let enrolment = now(site)?.as_nanos().max(state.enrolment + 1);
    let (first, trial) = (&request.addresses[0], SiteState { enrolment, ..state.clone() });
    ask_at(site, first, &trial, Wish::Enrol(trial.renewal())).await?;
    for address in &request.addresses[1..] {
        if ask_at(site, address, &trial, Wish::Look).await?.is_none() {
            return refuse(format!("{address} and {first} belong to different clusters"));
        }
    }
    leave(site, state, request.force).await?;
    for _ in 0..ATTEMPTS {
        let present = record::fresh(site).await?;
        let is_same_view =
            (present.step, present.pair, present.view) == (Step::Primary, state.pair, state.view);
        if !is_same_view || present.enrolment != state.enrolment {
            break;
        }
        let trial = SiteState { enrolment, ..present };
        let Some(view) = ask_at(site, first, &trial, Wish::Renew(trial.renewal())).await? else { break };
        let next = record::advance(site, &trial, |state, _| {
            state.enrol(request.addresses.clone(), enrolment, &view)
        });
        if next.await?.enrolment == enrolment {
            return Ok(enrolment);
        }
    }
    refuse("the pair has changed meanwhile: repeat the command")
}

async fn remove(site: &Arc<Site>, state: &SiteState, force: bool) -> Done<RoleReply> {
    let mut reply = say(format!("{} has no view service now.", state.name));
    if state.leads() {
        leave(site, state, force).await?;
        return Ok(reply);
    }
    let next = record::change(site, |state, _| {
        if state.follows() {
            state.drop_arbiter();
        }
    });
    let next = next.await?;
    if !next.follows() {
        return misplaced(&next, "the view service is removed at the standby or the primary");
    }
    if !hello::exchange(site).await.is_ok_and(|other| other.arbiter.is_empty()) {
        reply.lines.push(format!("{} keeps its lease until it hears of that.", state.other_name));
    }
    Ok(reply)
}

/// Frees a primary of its lease, once the standby or the service has ruled out a promotion.
pub(super) async fn leave(site: &Arc<Site>, state: &SiteState, force: bool) -> Done {
    if state.arbiter.is_empty() {
        return Ok(());
    }
    let is_released = release(site, state, false).await;
    let is_safe = is_released || lease::ask(site, state, Wish::Dissolve).await.is_ok();
    if !is_safe && !force && record::cached(site).leads() {
        return refuse(format!(
            "neither {0} nor the view service answers, so {0} may be the primary by now. \
             Stop it, or remove its view service first; then repeat the command with --force",
            state.other_name
        ));
    }
    let next = record::change(site, |present, _| {
        if present.leads() && (present.view, present.enrolment) == (state.view, state.enrolment) {
            if force && !is_released {
                present.answering = Answering::Alone;
            }
            present.drop_arbiter();
        }
    });
    let next = next.await?;
    if next.leads() && next.arbiter.is_empty() {
        Ok(())
    } else {
        misplaced(&next, "the pair has changed meanwhile")
    }
}

/// True if the other site has given up the view service, and with `detach` also the pair.
pub(super) async fn release(site: &Arc<Site>, state: &SiteState, detach: bool) -> bool {
    let other = hello::send(site, Kind::Release(RoleRelease { state: state.encode(), detach })).await;
    other.is_ok_and(|other| {
        (other.pair, other.enrolment) == (state.pair, state.enrolment)
            && other.arbiter.is_empty()
            && !other.leads()
    })
}

pub(super) async fn answer_release(site: &Arc<Site>, request: RoleRelease) -> Done<RoleReply> {
    let primary = hello::decode(&request.state)?;
    record::change(site, |state, _| {
        if state.release(&primary) && request.detach && state.follows() {
            state.detach();
        }
    })
    .await?;
    Ok(hello::reply(site))
}
