//! Starts the node's vacuum, and tells it which tombstones a backfill may still need.

use std::sync::Arc;
use std::time::Duration;

use meridian_catalog::{CatalogError, Job, JobState, JobWork};
use meridian_kv::Gateway;
use meridian_kv_api::{Kv, ReadBound, ReadOnlyOptions, SiteRole};
use meridian_node::{FillBound, Node};
use meridian_types::Timestamp;

const INTERVAL: Duration = Duration::from_secs(5);

pub(crate) async fn run(gateway: Gateway, node: Arc<Node>) {
    loop {
        tokio::time::sleep(INTERVAL).await;
        if node.wants_vacuum() {
            node.vacuum(fill_bound(&gateway).await.unwrap_or_else(|error| {
                tracing::debug!(%error, "the vacuum could not read the jobs");
                FillBound::UNKNOWN
            }));
        }
    }
}

/// Only jobs backfill, and each from snapshots that it takes after its start was recorded.
async fn fill_bound(gateway: &Gateway) -> Result<FillBound, CatalogError> {
    // A standby gets versions above its frontier in any order. A replica has all those below by the present's safe time.
    let (site, now) = (gateway.site(), gateway.now()?);
    let (at, known_at) = match site.frontier.filter(|_| site.role == SiteRole::Standby) {
        Some(frontier) => (frontier, now.latest()),
        None => (now.earliest(), now.earliest()),
    };
    let txn = gateway.begin_read_only(ReadOnlyOptions { bound: ReadBound::At(at), single_operation: false });
    let jobs = Job::all(&*txn).await?;
    let floor = jobs.iter().filter(|job| may_fill(job)).map(|job| job.created).fold(at, Timestamp::min);
    Ok(FillBound { known_at, floor })
}

fn may_fill(job: &Job) -> bool {
    let has_begun = job.state != JobState::Queued || job.started.is_some();
    let never_fills = matches!(
        job.work,
        JobWork::Backup
            | JobWork::Schedule
            | JobWork::Clean { .. }
            | JobWork::PartitionedDml { .. }
            | JobWork::Flag
            | JobWork::Sweep
    );
    has_begun && !job.state.is_over() && !never_fills
}
