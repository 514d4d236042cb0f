//! A standby becomes the primary: by itself, on command, or at the end of a switch-over.

use std::sync::Arc;
use std::time::Duration;

use futures::future::try_join;
use meridian_keys::SystemKey;
use meridian_kv::Rewind;
use meridian_kv_api::{Kv, KvWrite};
use meridian_rpc::site::proto::RoleReply;
use meridian_standby::planted::{Bug, is_planted};
use meridian_standby::view::{RENEWAL, View, Wish};
use meridian_standby::{FrontierRecord, History, SiteState, Step};
use meridian_types::{Span, Timestamp};
use tokio::time::{Instant, sleep, timeout};

use super::driver::{TICK, Warnings};
use super::{Done, PATIENCE, date, eventually, hello, lease, misplaced, now, pair, record, refuse, say};
use crate::{Site, follow};

/// A primary that was not heard for so long is replaced as soon as its lease ends.
const SILENCE: Duration = Duration::from_secs(5);

/// A primary that is still heard has this time to renew an ended lease, because the service may just have come back.
const GRACE: Duration = Duration::from_secs(4);

/// Watches the primary's lease from the standby.
pub(super) async fn watch(site: &Arc<Site>) {
    *site.roles.heard.lock() = Some(Instant::now());
    let (mut warnings, mut ended) = (Warnings::default(), None);
    loop {
        let outcome = look(site, &mut ended).await;
        if outcome.is_err() {
            sleep(TICK).await;
        }
        warnings.note("take over from the primary by itself", outcome);
    }
}

/// Asks the service once, and sleeps until that is worth doing again. `ended` is since when it has shown an ended lease.
async fn look(site: &Arc<Site>, ended: &mut Option<Instant>) -> Done {
    let (state, since) = (record::cached(site), ended.take());
    let may_take_over = state.follows() && !state.arbiter.is_empty() && state.flaw().is_none();
    let Some(frontier) = site.gateway.site().frontier.filter(|_| may_take_over) else {
        sleep(TICK).await;
        return Ok(());
    };
    let is_silent = site.roles.heard.lock().is_none_or(|heard| heard.elapsed() >= SILENCE);
    let is_due = is_silent || since.is_some_and(|since| since.elapsed() >= GRACE);
    let wish = if is_due { Wish::Promote { frontier, is_commanded: false } } else { Wish::Look };
    let view = lease::ask(site, &state, wish).await?;
    let clock = site.gateway.now()?;
    if clock.after(view.lease_end) {
        *ended = Some(since.unwrap_or_else(Instant::now));
        if is_due && !view.is_ending && !view.accepts(frontier) {
            sleep(RENEWAL.into()).await;
            return refuse(
                "its lease has ended, but this site may lack answered commits: see `standby promote`",
            );
        }
    }
    await_end(site, &view).await;
    Ok(())
}

/// Sleeps until the lease has ended, but not for long.
async fn await_end(site: &Site, view: &View) {
    let _lasts = timeout(RENEWAL.into(), site.wait_past(view.lease_end)).await;
    // The service's clock must be past it too.
    sleep(TICK / 4).await;
}

pub(super) async fn command(site: &Arc<Site>, dry_run: bool) -> Done<RoleReply> {
    let other = if record::fresh(site).await?.follows() { hello::exchange(site).await.ok() } else { None };
    let state = record::fresh(site).await?;
    if state.leads() {
        if dry_run {
            return Ok(say(format!("{} is promoted already.", state.name)));
        }
        return opened(site).await;
    }
    if !matches!(state.step, Step::Standby | Step::Detached) {
        return misplaced(&state, "only a standby can be promoted");
    }
    let Some(frontier) = site.gateway.site().frontier else {
        return refuse(format!("{} has no whole copy of the primary, so it cannot be promoted", state.name));
    };
    let is_running = other
        .is_some_and(|other| other.lineage == state.lineage && (other.leads() || other.step == Step::Alone));
    let forecast = forecast(site, &state, frontier, is_running).await?;
    if dry_run {
        return Ok(forecast);
    }
    if state.arbiter.is_empty() {
        let lineage = pair::new_id(site, now(site)?);
        let next = record::advance(site, &state, |state, beside| {
            if let Some(cut) = beside.frontier() {
                if !state.follows() {
                    pair::branch_off(site, state, lineage);
                }
                state.promote(state.view + 1, cut, Timestamp::ZERO);
            }
        });
        next.await?;
    } else {
        end_view(site, &state, frontier).await?;
    }
    Ok(RoleReply { may_lose: forecast.may_lose, ..opened(site).await? })
}

/// Says what a promotion may lose, or refuses it.
async fn forecast(
    site: &Arc<Site>,
    state: &SiteState,
    frontier: Timestamp,
    is_running: bool,
) -> Done<RoleReply> {
    let SiteState { name, other_name: old, .. } = state;
    let seconds = |until: Timestamp| Duration::from(until.since(frontier)).as_secs_f64();
    let age = seconds(now(site)?);
    let mut reply =
        say(format!("{name} has all commits of {old} up to {}, which is {age:.1} s ago.", date(frontier)));
    let loss = if state.step == Step::Detached {
        reply.may_lose = true;
        format!(
            "It becomes a cluster of its own, without later commits. Clients must not name both it and {old}.\n{}",
            pair::inheritance(site)
        )
    } else if state.arbiter.is_empty() {
        if is_running {
            return refuse(format!(
                "{old} is running, and no view service can stop it: use `standby switch`, or stop it"
            ));
        }
        reply.lines.push(format!(
            "There is no view service. Make sure that {old} is stopped, or both sites will write."
        ));
        reply.may_lose = !state.is_lossless(frontier);
        if reply.may_lose {
            "All later commits will be lost.".to_owned()
        } else {
            "No answered commit will be lost, unless an operator has let it go on alone since.".to_owned()
        }
    } else {
        let view = lease::ask(site, state, Wish::Look).await.or_else(|error| {
            refuse(format!("the view service must agree ({error}). If {old} is stopped, use `standby arbiter --none` first"))
        })?;
        if is_running {
            reply.lines.push(format!(
                "{old} is running, and stops at the end of its lease. `standby switch` is quicker."
            ));
        }
        reply.may_lose = frontier < view.alone_until;
        if reply.may_lose {
            format!(
                "Commits that {old} answered in the {:.1} s after that may be lost.",
                seconds(view.alone_until)
            )
        } else {
            "No commit that was answered so far will be lost.".to_owned()
        }
    };
    reply.may_lose |= state.flaw().is_some();
    reply.lines.push(match state.flaw() {
        Some(flaw) if state.follows() => {
            format!(
                "But {name} is {flaw}. It keeps its own rows, and all in which {old} differs will be lost."
            )
        }
        _ => loss,
    });
    Ok(reply)
}

/// Ends the primary's renewals, and asks until the service has written the next view.
async fn end_view(site: &Arc<Site>, state: &SiteState, frontier: Timestamp) -> Done {
    let began = Instant::now();
    loop {
        match lease::ask(site, state, Wish::Promote { frontier, is_commanded: true }).await {
            Ok(view) if view.number > state.view || view.is_dissolved => return Ok(()),
            Ok(view) => await_end(site, &view).await,
            Err(error) if began.elapsed() >= PATIENCE => return Err(error),
            Err(_) => sleep(TICK).await,
        }
    }
}

pub(super) async fn opened(site: &Site) -> Done<RoleReply> {
    let is_over = || !matches!(record::cached(site).step, Step::Promoting | Step::Beginning);
    if !eventually(PATIENCE, is_over).await {
        return refuse("the promotion is not done yet, and goes on by itself: see `standby status`");
    }
    let state = record::cached(site);
    let SiteState { name, view, .. } = &state;
    match state.step {
        Step::Alone => Ok(say(format!("{name} is a cluster of its own."))),
        Step::Primary | Step::Switching => Ok(say(format!("{name} is the primary of view {view}."))),
        _ => misplaced(&state, "the pair has changed meanwhile"),
    }
}

/// The steps from the cut to the beginning of the view.
pub(super) async fn finish(site: &Arc<Site>, mut state: SiteState) -> Done {
    if state.step == Step::Promoting && state.deadline == Timestamp::ZERO {
        let lease = record::read(site, SystemKey::IngestLease).await?;
        let deadline = follow::lease_end(lease.as_deref()).max(now(site)?);
        state = record::advance(site, &state, |state, _| state.deadline = deadline).await?;
    }
    if state.step == Step::Promoting && state.deadline > Timestamp::ZERO {
        site.wait_past(state.deadline).await;
        let mut safe = state.deadline;
        if !is_planted(Bug::NoRewind) {
            let rewind = Rewind { span: Span::ALL, cut: state.cut, upto: state.deadline, is_full: false };
            safe = safe.max(site.gateway.rewind(rewind, &|| Timestamp::MAX).await?);
        }
        state =
            record::advance(site, &state, |state, _| (state.step, state.deadline) = (Step::Beginning, safe))
                .await?;
    }
    if state.step == Step::Beginning { begin(site, &state).await } else { Ok(()) }
}

async fn begin(site: &Arc<Site>, state: &SiteState) -> Done {
    let copy =
        record::read(site, SystemKey::Frontier).await?.and_then(|bytes| FrontierRecord::decode(&bytes));
    let bounds = [state.cut, state.previous_end, state.deadline, copy.unwrap_or_default().safe];
    let beginning = bounds.into_iter().fold(now(site)?, Timestamp::max).next();
    site.wait_past(beginning).await;
    let holds = async { Done::Ok(site.gateway.restore_holds().await?) };
    try_join(holds, lease::renew(site, state)).await?;
    // A view of which nothing has reached this site gets the same cut, so that the history has no gap.
    let mut first = state.view;
    while first > 2 && record::read(site, SystemKey::History(first - 1)).await?.is_none() {
        first -= 1;
    }
    let next = record::change(site, |present, beside| {
        if (present.step, present.view) == (Step::Beginning, state.view) && present.lease_end > beginning {
            present.begin(beginning);
            let run = site.gateway.new_run_id();
            beside.runs = beside.runs.take().map(|runs| runs.cut(present.cut, beginning, run));
            beside.writes.extend((first..=state.view).map(|view| KvWrite {
                key: SystemKey::History(view).encode(),
                value: Some(History { view, ..present.history() }.encode()),
            }));
        }
    });
    next.await.map(|_| ())
}
