//! `standby rejoin`: a deposed primary gives up its commits above the cut, and becomes the standby.

use std::sync::Arc;

use meridian_kv::Rewind;
use meridian_kv_api::{Kv, KvError};
use meridian_rpc::site::proto::RoleReply;
use meridian_standby::view::Wish;
use meridian_standby::{SiteState, Step};
use meridian_types::{Duration, Span, Timestamp};
use tokio::time::sleep;

use super::{
    Done, PATIENCE, date, eventually, gateways, hello, lease, misplaced, now, pair, promote, record, refuse,
    say,
};
use crate::{Site, SiteError, follow};

/// How far ahead the deadline of rewinds is kept. It is waited out once.
const REWIND_LEASE: Duration = Duration::from_secs(3);

const EXTEND_EVERY: std::time::Duration = std::time::Duration::from_secs(1);

pub(super) async fn command(site: &Arc<Site>, lost_into: String) -> Done<RoleReply> {
    let mut state = record::fresh(site).await?;
    if state.leads() {
        // A site that has just come back may not have heard of its successor yet.
        if hello::exchange(site).await.is_err() && !state.arbiter.is_empty() {
            lease::ask(site, &state, Wish::Look).await?;
        }
        state = record::cached(site);
    }
    let SiteState { name, other_name, .. } = &state;
    let mut reply = match state.step {
        Step::Deposed => give_up_changes(site, &state, &lost_into).await?,
        Step::Rejoining => say("An earlier command has written the lost changes out."),
        Step::Standby if state.flaw().is_some() || site.gateway.site().state == "lost" => {
            return give_up_copy(site, &state, &lost_into).await;
        }
        Step::Standby => return Ok(say(format!("{name} is the standby of {other_name} already."))),
        _ => return misplaced(&state, "only a deposed primary or a lost standby rejoins"),
    };
    // The rewind scans all rows, so only the loss of the primary ends this wait.
    while !eventually(PATIENCE, || record::cached(site).step != Step::Rejoining).await {
        successor(site, &state)
            .await
            .or_else(|error| refuse(format!("{name} keeps trying to rejoin: {error}")))?;
    }
    if !record::cached(site).follows() {
        return misplaced(&record::cached(site), "the pair has changed meanwhile");
    }
    reply.lines.push(match site.gateway.site().frontier {
        Some(_) => format!("{name} is the standby of {other_name}, and follows from the cut."),
        None => format!(
            "{name} is the standby of {other_name}. It could not return to the cut, so it copies anew."
        ),
    });
    Ok(reply)
}

/// A standby that cannot follow writes out the commits that only it may have, and copies anew. The primary must answer
/// first, or this may be the only copy.
async fn give_up_copy(site: &Arc<Site>, state: &SiteState, url: &str) -> Done<RoleReply> {
    let SiteState { name, other_name, .. } = state;
    let other = hello::exchange(site).await?;
    if other.pair != state.pair || !other.is_followed() {
        return refuse(format!("{other_name} is not the primary of {name}, so there is nothing to copy"));
    }
    let mut reply = RoleReply::default();
    if let Some(fork) = state.forked_at {
        if url.is_empty() {
            return refuse(format!(
                "{name} has commits that {other_name} has lost: it needs --lost-into for them"
            ));
        }
        let since = fork.max(site.gateway.site().first_copy);
        let lost = follow::write_lost(site, state, since, url).await?;
        let (changes, date) = (lost.changes, date(since));
        reply =
            say(format!("Changes after {date}, which {other_name} may lack: {changes}. They are in {url}:"));
        reply.lines.extend(lost.files.iter().map(|file| format!("  {file}")));
        if !lost.is_complete || since > fork {
            reply
                .lines
                .push(format!("Some may be missing, because the past of {name} does not reach the fork."));
        }
    }
    follow::copy_anew(site).await?;
    reply.lines.push(format!("{name} copies {other_name} anew."));
    Ok(reply)
}

/// The record of the primary that has replaced this site.
async fn successor(site: &Arc<Site>, state: &SiteState) -> Done<SiteState> {
    let other = hello::exchange(site).await?;
    if other.pair != state.pair || other.other.is_empty() {
        return refuse(format!(
            "{} has ended the pair: only an empty cluster can be its standby",
            state.other_name
        ));
    }
    if !other.is_followed() || other.view <= state.view {
        return misplaced(&other, "it must be promoted first");
    }
    Ok(other)
}

async fn give_up_changes(site: &Arc<Site>, state: &SiteState, url: &str) -> Done<RoleReply> {
    if url.is_empty() {
        return refuse("a deposed primary needs --lost-into, for the changes that it gives up");
    }
    let cut = successor(site, state).await?.cut;
    gateways::drain(site).await?;
    let lost = follow::write_lost(site, state, cut, url).await?;
    let tentative = follow::give_up_tentative(site, state, url).await?;
    let next = record::change(site, |present, _| {
        if (present.step, present.view) == (Step::Deposed, state.view) {
            (present.step, present.cut, present.deadline) = (Step::Rejoining, cut, Timestamp::ZERO);
        }
    });
    next.await?;
    let cut = date(cut);
    let mut reply = say(match lost.changes {
        0 => format!("Found no lost changes above the cut, {cut}."),
        changes => format!("Lost changes above the cut, {cut}: {changes}. They are in {url}:"),
    });
    if lost.changes > 0 {
        reply.lines.extend(lost.files.iter().map(|file| format!("  {file}")));
    }
    if tentative.changes > 0 {
        reply.lines.push(format!("Lost tentative writes: {}. They are in {url}:", tentative.changes));
        reply.lines.extend(tentative.files.iter().map(|file| format!("  {file}")));
    }
    if !lost.is_complete {
        reply.lines.push("Some changes may be missing, because the cut is older than gc.ttl.".into());
    }
    Ok(reply)
}

fn is_same_rejoin(present: &SiteState, state: &SiteState) -> bool {
    (present.step, present.view) == (Step::Rejoining, state.view)
}

pub(super) async fn finish(site: &Arc<Site>, state: SiteState) -> Done {
    // Asked first, so that an absent primary does not cause one scan after the other.
    let primary = successor(site, &state).await?;
    let safe = rewind(site, &state).await?;
    let is_equal = safe.is_some() && follow::is_equal_at(site, &state, state.cut).await?;
    // A rewind that is still under way would erase ingested versions.
    let past = record::fresh(site).await?.deadline.max(safe.unwrap_or_default()).next();
    site.wait_past(past).await;
    let next = record::change(site, |present, beside| {
        if is_same_rejoin(present, &state) && present.deadline < past {
            present.follow(&primary);
            beside.follow_from(is_equal.then_some(state.cut), past);
            // The digests have shown that the histories agree, so this site adopts the runs that it meets.
            beside.runs = None;
        }
    });
    next.await.map(|_| ())
}

/// Opens a rejoining site at its cut, as a cluster of its own. A rewind that has begun cannot be undone, so it is finished.
pub(super) async fn abandon(site: &Arc<Site>, state: &SiteState) -> Done<RoleReply> {
    let Some(safe) = rewind(site, state).await? else {
        return refuse(format!(
            "{} no longer has all versions of the cut, so it has no whole state to open: restore a backup",
            state.name
        ));
    };
    let past = record::fresh(site).await?.deadline.max(safe).next();
    site.wait_past(past).await;
    let lineage = pair::new_id(site, now(site)?);
    let next = record::change(site, |present, beside| {
        if is_same_rejoin(present, state) && present.deadline < past {
            // Receipts of the views that this site has missed must not pass here.
            pair::branch_off(site, present, lineage);
            present.abandon_rejoin(past);
            beside.follow_from(Some(state.cut), past);
        }
    });
    let next = next.await?;
    if next.lineage != lineage {
        return misplaced(&next, "the pair has changed meanwhile");
    }
    let mut reply = promote::opened(site).await?;
    reply.lines.push(format!("It has its commits up to the cut, {}.", date(state.cut)));
    reply.lines.push(pair::inheritance(site).into());
    Ok(reply)
}

/// Returns the safe time of the rewound rows, or `None` if their versions at the cut were collected.
async fn rewind(site: &Arc<Site>, state: &SiteState) -> Done<Option<Timestamp>> {
    extend(site, state).await?;
    let deadline = || {
        let present = record::cached(site);
        if is_same_rejoin(&present, state) { present.deadline } else { Timestamp::ZERO }
    };
    let extending = async {
        loop {
            sleep(EXTEND_EVERY).await;
            if let Err(error) = extend(site, state).await {
                break error;
            }
        }
    };
    let rewind = Rewind { span: Span::ALL, cut: state.cut, upto: Timestamp::MAX, is_full: true };
    tokio::select! {
        biased;
        outcome = site.gateway.rewind(rewind, &deadline) => match outcome {
            Err(KvError::SnapshotTooOld { .. }) => Ok(None),
            outcome => outcome.map(Some).map_err(SiteError::from),
        },
        error = extending => Err(error),
    }
}

async fn extend(site: &Arc<Site>, state: &SiteState) -> Done {
    let deadline = now(site)? + REWIND_LEASE;
    let next = record::change(site, |present, _| {
        if is_same_rejoin(present, state) {
            present.deadline = present.deadline.max(deadline);
        }
    });
    next.await.map(|_| ())
}
