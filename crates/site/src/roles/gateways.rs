//! Brings a changed record to the gateways of this site.

use std::sync::Arc;

use meridian_kv::{SITE_LEASE, nodes};
use meridian_rpc::site::proto::role_request::Kind;
use meridian_rpc::site::proto::{RoleRefresh, RoleReply, RoleRequest};
use meridian_types::Timestamp;

use super::{ANSWER_WITHIN, Done, now};
use crate::Site;

fn request(drain: bool) -> RoleRequest {
    RoleRequest { kind: Some(Kind::Refresh(RoleRefresh { drain })) }
}

pub(super) async fn refresh_here(site: &Site, drain: bool) -> Done<RoleReply> {
    let mut reply = RoleReply::default();
    if drain {
        reply.drained = site.gateway.drain().await?.as_nanos();
    } else {
        site.gateway.refresh_site().await?;
    }
    Ok(reply)
}

/// Spares the other nodes the wait for their next reading.
pub(super) fn notify(site: &Arc<Site>) {
    let others = site.nodes().into_keys().filter(|node| *node != site.me).collect();
    let own = Arc::clone(site);
    site.spawn(async move { _ = own.call_nodes(others, request(false), ANSWER_WITHIN).await });
}

/// Returns once every gateway heeds the records that were committed before the call.
pub(super) async fn refresh(site: &Arc<Site>) -> Done {
    reach_all(site, false).await.map(|_| ())
}

/// Like [`refresh`]. No write that was admitted under an earlier record takes effect above the result, which has passed.
pub(super) async fn drain(site: &Arc<Site>) -> Done<Timestamp> {
    reach_all(site, true).await
}

async fn reach_all(site: &Arc<Site>, drain: bool) -> Done<Timestamp> {
    let began = now(site)?;
    // A node that is not listed yet reads the record before its first transaction.
    let planners = nodes::planners(&site.gateway).await?;
    let replies = site.call_nodes(planners, request(drain), SITE_LEASE.into()).await;
    let bounds = replies.into_iter().map(|reply| match reply {
        Ok(reply) if reply.refusal.is_empty() => Timestamp::from_nanos(reply.drained),
        _ => began + SITE_LEASE,
    });
    let end = bounds.fold(began, Timestamp::max);
    site.wait_past(end).await;
    Ok(end)
}
