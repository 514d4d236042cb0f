//! The primary's view lease E, and its leave U to answer commits without the standby.

use std::sync::Arc;

use meridian_kv::SITE_LEASE;
use meridian_kv_api::Kv;
use meridian_rpc::site::proto::ViewReply;
use meridian_standby::view::{LEASE, RENEWAL, View, Wish};
use meridian_standby::{Answering, SiteState, Step};
use meridian_types::{Duration, Timestamp};

use super::driver::{TICK, Warnings};
use super::{Done, RoleHost, gateways, hello, now, record, refuse};
use crate::{Site, arbiter};

/// A commit that has waited so long for the standby makes the primary go on alone.
const WAIT_FOR_STANDBY: Duration = Duration::from_secs(5);

/// Commits begin to wait for a standby whose lag is below this.
const CAUGHT_UP: Duration = Duration::from_secs(2);

/// The row in a reply, if the service has one.
pub(super) fn opened(reply: ViewReply) -> Done<Option<View>> {
    if !reply.refusal.is_empty() {
        return refuse(reply.refusal);
    }
    Ok(View::decode(&reply.view).filter(|view| view.number > 0))
}

/// Asks the view service, and heeds its answer.
pub(super) async fn ask(site: &Arc<Site>, state: &SiteState, wish: Wish) -> Done<View> {
    let reply = hello::first_answer(site, &state.arbiter, arbiter::message(state, wish)).await?;
    let Some(view) = opened(reply)? else { return refuse("the view service does not know this pair") };
    record::hear(site, |present, frontier| {
        if (present.pair, present.enrolment) == (state.pair, state.enrolment) {
            present.hear_service(&view, frontier);
        }
    })
    .await?;
    Ok(view)
}

/// Takes a lease on the conditions of the record's term. Without a view service it has no end.
pub(super) async fn renew(site: &Arc<Site>, state: &SiteState) -> Done {
    if !state.leads() {
        return Ok(());
    }
    if state.arbiter.is_empty() {
        record::advance(site, state, |state, _| state.take_lease(Timestamp::MAX)).await?;
    } else if ask(site, state, Wish::Renew(state.renewal())).await?.is_ending {
        return refuse("an operator has commanded the promotion of the standby");
    }
    Ok(())
}

/// Renews the lease if it is due, or if its conditions have changed.
pub(super) async fn keep(site: &Arc<Site>) -> Done {
    let state = record::cached(site);
    let has_news = match state.answering {
        Answering::Alone => state.alone_until != state.lease_end,
        Answering::Lowered => true,
        Answering::Lowering | Answering::WithStandby => false,
    };
    let is_due = state.lease_end + RENEWAL <= now(site)? + LEASE;
    if has_news || is_due { renew(site, &state).await } else { Ok(()) }
}

/// Takes an open primary one step towards its settings.
pub(super) async fn adjust(site: &Arc<Site>, host: &dyn RoleHost, state: SiteState) -> Done {
    let began = now(site)?;
    let is_caught_up = site.gateway.site().lag(began).is_some_and(|lag| lag < CAUGHT_UP);
    if let Some(mode) = host.mode().filter(|mode| *mode != (state.synchronous, state.max_lag)) {
        let next = record::advance(site, &state, |state, _| {
            (state.synchronous, state.max_lag) = mode;
            if !state.synchronous {
                state.answering = Answering::Alone;
            }
        });
        renew(site, &next.await?).await?;
    } else if !state.arbiter.is_empty() && !state.is_bound && began + SITE_LEASE < state.lease_end {
        gateways::refresh(site).await?;
        // Writes that were admitted without the lease take effect before `began + SITE_LEASE`, and so within it.
        record::advance(site, &state, |state, _| state.is_bound = true).await?;
    } else if state.answering == Answering::Lowering {
        let drained = gateways::drain(site).await?;
        renew(site, &record::advance(site, &state, |state, _| state.lowered(drained)).await?).await?;
    } else if state.synchronous && state.answering == Answering::Alone && is_caught_up {
        record::advance(site, &state, |state, _| state.lower(began)).await?;
    }
    Ok(())
}

/// Runs on every node, because each knows only its own commits.
pub(super) async fn relieve_commits(site: Arc<Site>) {
    let (mut warnings, mut seen) = (Warnings::default(), Timestamp::ZERO);
    loop {
        if site.gateway.waiting_since().is_none() {
            // The timeout covers a commit that begins to wait after a later one has stopped.
            let newer = tokio::time::timeout(WAIT_FOR_STANDBY.into(), site.gateway.commit_waits_above(seen));
            seen = newer.await.unwrap_or(seen);
        }
        tokio::time::sleep(TICK).await;
        warnings.note("go on without the standby", relieve(&site).await);
    }
}

async fn relieve(site: &Arc<Site>) -> Done {
    let Some(since) = site.gateway.waiting_since() else { return Ok(()) };
    let (state, is_overdue) = (record::cached(site), since + WAIT_FOR_STANDBY <= now(site)?);
    // Without a service, the standby could not learn that it is no longer lossless.
    let may_go_on = !state.arbiter.is_empty() && state.answering != Answering::Alone;
    if is_overdue && may_go_on && state.step == Step::Primary {
        tracing::warn!("the standby does not confirm commits: asking the view service to go on without it");
        renew(site, &record::advance(site, &state, |state, _| state.answering = Answering::Alone).await?)
            .await?;
    }
    Ok(())
}
