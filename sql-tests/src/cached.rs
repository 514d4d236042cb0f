//! Runs a sqllogictest file with the result cache on, and repeats each query whose result was kept.
//!
//! Only the cache knows that a query has no effects. So its node's metrics are read around each one.

use std::path::Path;

use sqllogictest::{Record, Runner};

use crate::records::run_record;
use crate::{Cluster, SltClient};

/// Returns the number of hits. The node must have no other clients.
///
/// # Errors
/// The first record that fails.
pub async fn run_file_cached(cluster: &Cluster, node: usize, path: &Path) -> Result<usize, String> {
    let url = format!("{} options='-c result_cache=on'", cluster.url(node));
    let url = crate::client::in_version_of(path, &url);
    let counted = |name: &str| cluster.metric(node, &format!("meridian_result_cache_{name}_total")).unwrap();
    let mut runner = Runner::new(|| SltClient::connect(&url));
    let hits = counted("hits");
    for record in crate::client::read_file(path)?
        .into_iter()
        .take_while(|record| !matches!(record, Record::Halt { .. }))
    {
        let is_one_query =
            matches!(&record, Record::Query { sql, .. } if !sql.trim_end_matches(';').contains(';'));
        let kept = is_one_query.then(|| counted("kept"));
        run_record(&mut runner, record.clone()).await?;
        if kept.is_some_and(|kept| counted("kept") > kept) {
            run_record(&mut runner, record).await.map_err(|error| format!("from the cache: {error}"))?;
        }
    }
    Ok(counted("hits") - hits)
}
