//! `meridian clock accept` says that the nodes' time sources are right, and `meridian clock source` chooses them.

use std::time::Duration;

use chrono::{DateTime, SecondsFormat};
use futures::future::BoxFuture;
use meridian_rpc::admin::{AdminError, ClockStatus, NO_REPLICAS};
use meridian_truetime::{Offset, Source};
use meridian_types::{NodeId, Timestamp};

use crate::commands::ask_all;
use crate::{ServerError, Target};

const ACCEPT_TIMEOUT: Duration = Duration::from_secs(30);

/// Longer than a node waits for a change of the source.
const SOURCE_TIMEOUT: Duration = Duration::from_secs(90);

const WARNING: &str =
    "Compare these times with a clock that you trust: commits in the future are hard to undo.";

/// Shows each node's time, asks unless `is_confirmed`, and lets all nodes follow the jumps that they have refused. It
/// needs no sure clock.
///
/// # Errors
/// The answer is not yes, or some node was not reached. The others have accepted then.
pub fn clock_accept(target: &Target, is_confirmed: bool) -> BoxFuture<'_, Result<(), ServerError>> {
    Box::pin(async move {
        let nodes = ask_all(target).await?;
        for seen in &nodes {
            let time =
                seen.status.as_ref().map_or("does not answer".to_owned(), |status| describe(&status.clock));
            println!("n{}: {time}", seen.address.node);
        }
        println!("{WARNING}");
        if !is_confirmed && !crate::recover::ask() {
            return Err(AdminError::Failed { detail: "nothing was changed".into() }.into());
        }
        let all = &nodes;
        let accepting = nodes.iter().map(|seen| async move {
            let node = seen.address.node;
            // The operator has not seen this node's time, and another node may have its address by now.
            if seen.status.is_none() {
                return Some(format!("node {node} does not answer"));
            }
            accept_at(target.member(all, &seen.address))
                .await
                .err()
                .map(|error| format!("node {node}: {error}"))
        });
        let missed: Vec<String> = futures::future::join_all(accepting).await.into_iter().flatten().collect();
        println!("accepted at {} of {} nodes", nodes.len() - missed.len(), nodes.len());
        if missed.is_empty() { Ok(()) } else { Err(AdminError::Failed { detail: missed.join("; ") }.into()) }
    })
}

/// Changes the cluster's source of time if `is_utc` names one, and shows it.
///
/// # Errors
/// The cluster refuses the change, or the node was not reached or is still starting.
pub fn clock_source(target: &Target, is_utc: Option<bool>) -> BoxFuture<'_, Result<(), ServerError>> {
    Box::pin(async move {
        let client = target.client(SOURCE_TIMEOUT)?;
        if let Some(is_utc) = is_utc {
            client.set_time_source(is_utc).await?;
        }
        let status = client.node_status(NO_REPLICAS).await?;
        if status.cluster.is_none() {
            return Err(AdminError::NotInitialised.into());
        }
        if !knows_source(&status.clock) {
            let detail = "this node is still starting: try again when it is ready".to_owned();
            return Err(AdminError::Failed { detail }.into());
        }
        let name = |keepers: Vec<NodeId>| match keepers.is_empty() {
            true => "utc".to_owned(),
            false => format!("cluster, by {}", Source::Keepers(keepers)),
        };
        let keeping = status.clock.keeping.unwrap_or_default();
        println!("source: {}", name(keeping.keepers));
        if let Some(next) = keeping.next {
            println!("changing to: {}", name(next));
        }
        Ok(())
    })
}

/// A node also names no keepers before it has read its folder, or has heard of them. It has never had a time then.
fn knows_source(clock: &ClockStatus) -> bool {
    clock.keeping.is_some() || clock.interval.is_some() || clock.past > Timestamp::ZERO
}

async fn accept_at(node: Target) -> Result<(), ServerError> {
    Ok(node.client(ACCEPT_TIMEOUT)?.accept_clock().await?)
}

/// A time for operators, in whole seconds.
pub(crate) fn date(time: Timestamp) -> String {
    let time = DateTime::from_timestamp_nanos(i64::try_from(time.as_nanos()).unwrap_or(i64::MAX));
    time.to_rfc3339_opts(SecondsFormat::Secs, true)
}

fn describe(clock: &ClockStatus) -> String {
    let time = clock.source.map_or("no steady time yet".to_owned(), date);
    match clock.jump_ns {
        Some(jump) => format!("{time}, {} the node's own count", Offset(jump)),
        None if clock.unsure.is_empty() => time,
        None => format!("{time}; {}", clock.unsure),
    }
}

#[cfg(test)]
mod tests {
    use meridian_rpc::admin::KeepingStatus;

    use super::*;

    #[test]
    fn a_node_that_starts_is_not_taken_to_be_on_utc() {
        let (starting, time) = (ClockStatus::default, Timestamp::from_nanos(1));
        assert!(!knows_source(&starting()));
        assert!(knows_source(&ClockStatus { keeping: Some(KeepingStatus::default()), ..starting() }));
        assert!(knows_source(&ClockStatus { interval: Some((time, time)), ..starting() }));
        assert!(knows_source(&ClockStatus { past: time, ..starting() }), "an unsure clock on UTC");
    }
}
