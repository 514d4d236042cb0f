//! The exchange of records between the two sites.

use std::sync::Arc;
use std::time::Duration;

use meridian_rpc::site::proto::role_request::Kind;
use meridian_rpc::site::proto::{RoleHello, RoleReply, RoleRequest};
use meridian_standby::{SiteState, Step};
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout};

use super::{ANSWER_WITHIN, Done, pair, record, refuse};
use crate::calls::Ask;
use crate::{Site, SiteError};

/// A node that has not answered by then is no longer the only one that is asked.
const HEDGE_AFTER: Duration = Duration::from_millis(300);

/// The first answer of any node. A lease has no time for one timeout after the other.
pub(super) async fn first_answer<A: Ask + 'static>(
    site: &Arc<Site>,
    addresses: &[String],
    request: A,
) -> Done<A::Reply> {
    let (sender, mut replies) = mpsc::channel(addresses.len().max(1));
    let mut outcome = Err(SiteError::Unreachable("no address is known".into()));
    for address in site.by_preference(addresses) {
        let (own, sender, request) = (Arc::clone(site), sender.clone(), request.clone());
        // The call runs to its end, so that a silent node is asked last the next time.
        site.spawn(async move {
            let reply = own.call(&address, request, ANSWER_WITHIN).await;
            _ = sender.try_send(reply);
        });
        if let Ok(Some(reply)) = timeout(HEDGE_AFTER, replies.recv()).await {
            outcome = reply;
        }
        if outcome.is_ok() {
            break;
        }
    }
    drop(sender);
    while outcome.is_err()
        && let Some(reply) = replies.recv().await
    {
        outcome = reply;
    }
    outcome
}

pub(super) fn own(site: &Site) -> RoleHello {
    let state = record::cached(site);
    let encoded = state.encode();
    let addresses =
        if state.advertised.is_empty() { site.nodes().into_values().collect() } else { state.advertised };
    RoleHello { state: encoded, addresses, is_confirmed: false, version: site.version.get().get() }
}

pub(super) fn reply(site: &Site) -> RoleReply {
    RoleReply { hello: Some(own(site)), ..RoleReply::default() }
}

pub(super) fn decode(state: &[u8]) -> Done<SiteState> {
    SiteState::decode(state).map_or_else(|| refuse("the other site's record is malformed"), Ok)
}

/// The record in a reply, or its refusal.
pub(super) fn opened(reply: RoleReply) -> Done<RoleHello> {
    reply.hello.ok_or(SiteError::Refused(reply.refusal))
}

/// Sends a message to the other site, and heeds the record with which it answers.
pub(super) async fn send(site: &Arc<Site>, kind: Kind) -> Done<SiteState> {
    let before = record::cached(site);
    let other = heed(site, &ask_at(site, &before.other, kind).await?).await?;
    let hear = |state: &mut SiteState, _| {
        if before.follows() && state.pair == before.pair {
            state.hear_reply(&other);
        }
    };
    record::hear(site, hear).await?;
    Ok(other)
}

/// Sends a message to the cluster at these addresses, and returns its record without heeding it.
pub(super) async fn ask_at(site: &Arc<Site>, addresses: &[String], kind: Kind) -> Done<RoleHello> {
    opened(first_answer(site, addresses, RoleRequest { kind: Some(kind) }).await?)
}

/// Returns the other site's record, after each site has heeded the other's.
pub(super) async fn exchange(site: &Arc<Site>) -> Done<SiteState> {
    send(site, Kind::Hello(own(site))).await
}

/// Repeats the exchange until the other site's record meets a condition. False if the time runs out.
pub(super) async fn await_other(
    site: &Arc<Site>,
    within: Duration,
    is_met: impl Fn(&SiteState) -> bool,
) -> bool {
    let waiting = async {
        while !exchange(site).await.is_ok_and(|other| is_met(&other)) {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    timeout(within, waiting).await.is_ok()
}

pub(super) async fn answer(site: &Arc<Site>, hello: RoleHello) -> Done<RoleReply> {
    // A node that is cut off from its site must not speak for it.
    record::fresh(site).await?;
    let other = heed(site, &hello).await?;
    if other.step == Step::Pairing {
        pair::accept(site, &other, &hello.addresses).await?;
    }
    Ok(reply(site))
}

async fn heed(site: &Arc<Site>, hello: &RoleHello) -> Done<SiteState> {
    let other = decode(&hello.state)?;
    if other.leads() && other.pair == record::cached(site).pair {
        *site.roles.heard.lock() = Some(Instant::now());
    }
    record::hear(site, |state, frontier| {
        state.hear_other(&other, frontier);
        // Nodes come and go. Addresses that the site does not know as its own are those of a proxy, and stay.
        let is_known = hello.is_confirmed && !hello.addresses.is_empty()
            || state.other.iter().any(|known| hello.addresses.contains(known));
        let is_paired = matches!(state.step, Step::Primary | Step::Standby) && !state.other.is_empty();
        if state.pair == other.pair && state.other_name == other.name && is_paired && is_known {
            state.other.clone_from(&hello.addresses);
        }
    })
    .await?;
    Ok(other)
}
