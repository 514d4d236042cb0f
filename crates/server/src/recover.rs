//! `meridian node recover`: says what it costs to go on without lost nodes, asks, and has a node do it.

use std::io::Write;
use std::time::Duration;

use futures::future::BoxFuture;
use meridian_rpc::admin::{AdminError, RecoverOptions};
use meridian_types::NodeId;

use crate::{ServerError, Target};

/// Each shard takes a few changes of its members, and there may be thousands.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(3_600);

const WARNING: &str = "A transaction that wrote to several shards may be left in part: check tables and indexes afterwards.\n\
                       The lost nodes must never be started again with their old directories.";

/// Brings back the shards that have no majority without the `lost` nodes. Asks on the terminal unless `is_confirmed`.
///
/// # Errors
/// A lost node answers, another one does not, no shard needs it, or the answer is not yes.
pub fn node_recover<'a>(
    target: &'a Target,
    lost: &'a [u32],
    is_confirmed: bool,
    gives_up: bool,
) -> BoxFuture<'a, Result<(), ServerError>> {
    Box::pin(async move {
        let client = target.steady_client(RECOVERY_TIMEOUT).await?;
        let lost: Vec<NodeId> = lost.iter().copied().map(NodeId::new).collect();
        for line in client.recover(&lost, RecoverOptions { is_confirmed: false, gives_up }).await? {
            println!("{line}");
        }
        println!("{WARNING}");
        if !is_confirmed && !ask() {
            return Err(AdminError::Failed { detail: "nothing was changed".into() }.into());
        }
        let findings = client.recover(&lost, RecoverOptions { is_confirmed: true, gives_up }).await?;
        if gives_up {
            findings.iter().for_each(|line| println!("{line}"));
        }
        println!("recovered: start new nodes, and each shard gets three voters again");
        Ok(())
    })
}

/// True if the operator types yes.
pub(crate) fn ask() -> bool {
    print!("Type yes to go on: ");
    let mut answer = String::new();
    std::io::stdout().flush().and_then(|()| std::io::stdin().read_line(&mut answer)).is_ok()
        && answer.trim() == "yes"
}
