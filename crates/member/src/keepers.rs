//! Who keeps the cluster's time (docs/decisions/0201): the keepers follow the system shard's voters, an operator changes
//! the source, and a recovery replaces lost keepers.
//!
//! The system shard decides each set in one row. Nodes learn it from each other, since they need it to have a time.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use meridian_keys::SystemKey;
use meridian_kv::Gateway;
use meridian_kv_api::{Kv, KvError, KvWrite, SiteRole};
use meridian_node::{Node, Source, SourceSet};
use meridian_rpc::ShardClient;
use meridian_rpc::admin::{BootstrapRequest, UtcUse};
use meridian_shard::ShardDescriptor;
use meridian_types::{Gate, NodeId};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use crate::{Member, SYSTEM_GROUP};

/// The pause between two looks at a change, and that while there is none.
const LOOK_EVERY: Duration = Duration::from_millis(200);
const IDLE_LOOK_EVERY: Duration = Duration::from_secs(1);

/// A change of the source is given up if the next one does not answer in this time.
const PREPARED_WITHIN: Duration = Duration::from_secs(20);

/// A command waits this long for the end of a change, or for the time after a recovery.
const DONE_WITHIN: Duration = Duration::from_secs(60);

/// The line for the time in the plan of a recovery.
pub(crate) const TIME_RECOVERED: &str = "the time: goes on from the surviving keepers, after about 10 s";

fn refuse<T>(detail: impl Into<String>) -> Result<T, KvError> {
    Err(KvError::Unavailable { detail: detail.into() })
}

fn voters(shard: &ShardDescriptor) -> impl Iterator<Item = NodeId> {
    shard.replicas.iter().filter(|(_, kind)| kind.votes()).map(|(node, _)| *node)
}

fn list(nodes: &[NodeId]) -> String {
    nodes.iter().map(|node| format!("n{node}")).collect::<Vec<_>>().join(", ")
}

/// The first keepers, if the request is for one of them. A new cluster uses UTC only if all its nodes insist on it.
pub(crate) fn first(request: &BootstrapRequest) -> Option<impl Iterator<Item = NodeId>> {
    let system = request.shards.iter().find(|shard| shard.group == SYSTEM_GROUP)?;
    request.nodes.iter().any(|node| node.utc != UtcUse::Always).then(|| voters(system))
}

/// Has the system shard decide the set of this number, and adopts what it holds then.
async fn decide(gateway: &Gateway, node: &Node, proposed: SourceSet) -> Result<(), KvError> {
    let key = SystemKey::Placement(format!("time/{SYSTEM_GROUP}")).encode();
    let decided = Mutex::new(proposed.clone());
    let change = |stored: Vec<Option<Bytes>>| {
        // Rows of placement are JSON.
        let parse = |row: &Bytes| SourceSet::decode(&serde_json::from_slice::<Vec<u8>>(row).ok()?);
        let malformed = || KvError::Internal { detail: "the row of the time's source is malformed".into() };
        let stored = stored.first().and_then(Option::as_ref).map(|row| parse(row).ok_or_else(malformed));
        let set = stored.transpose()?.filter(|set| set.number >= proposed.number).unwrap_or(proposed.clone());
        let value = Bytes::from(serde_json::Value::from(set.encode()).to_string());
        *decided.lock() = set;
        Ok(vec![KvWrite { key: key.clone(), value: Some(value) }])
    };
    gateway.update(vec![key.clone()], change).await?;
    node.clock().adopt(decided.into_inner());
    Ok(())
}

/// While this node leads the system shard, it carries each change to its end, and keeps the keepers equal to the voters.
pub(crate) async fn lead(gateway: Gateway, node: Arc<Node>) {
    // The number of the set at the last look, and when it was first seen.
    let mut seen = (0, Instant::now());
    loop {
        let set = node.clock().sources();
        let is_leading = set.has_keepers() && node.leads(SYSTEM_GROUP);
        if set.number != seen.0 || !is_leading {
            seen = (set.number, Instant::now());
        }
        if let Some(system) = is_leading.then(|| node.replica_status(SYSTEM_GROUP)).flatten() {
            let next = set.next().filter(|_| seen.1.elapsed() < PREPARED_WITHIN);
            let wanted = match next.unwrap_or(&set.current) {
                Source::Utc => Source::Utc,
                Source::Keepers(_) => Source::keepers_of(voters(&system.descriptor)),
            };
            if let Some(next) = set.aimed_at(wanted).or_else(|| node.clock().successor(&node.known_nodes()))
                && let Err(error) = decide(&gateway, &node, next).await
            {
                tracing::debug!(%error, "the next source of time could not be decided");
            }
        }
        sleep(if is_leading { LOOK_EVERY } else { IDLE_LOOK_EVERY }).await;
    }
}

impl Member {
    /// True if the cluster is known to refuse a node that has no source of UTC.
    pub fn needs_utc(&self) -> bool {
        self.has_joined() && self.node.clock().sources().needs_utc()
    }

    /// Changes the cluster's source of time while it serves, and returns when that is done.
    ///
    /// # Errors
    /// The cluster needs its present source, or a node is not ready for the next one. The source stays then.
    pub fn set_time_source(&self, is_utc: bool) -> BoxFuture<'_, Result<(), KvError>> {
        Box::pin(async move {
            let (clock, begun) = (self.node.clock(), Instant::now());
            let is_wanted = |source: &Source| (*source == Source::Utc) == is_utc;
            let (mut awaited, mut has_begun) = (Vec::new(), false);
            while begun.elapsed() < DONE_WITHIN {
                let set = clock.sources();
                if is_wanted(&set.current) && set.next().is_none_or(is_wanted) {
                    return Ok(());
                }
                if set.next().is_some_and(is_wanted) {
                    // The system shard's leader completes the change, or gives it up.
                    (awaited, has_begun) = (clock.awaited(&self.node.known_nodes()), true);
                } else if has_begun {
                    return refuse(not_ready(is_utc, &awaited));
                } else {
                    let wanted = if is_utc { Source::Utc } else { self.own_time().await? };
                    if let Some(next) = set.aimed_at(wanted) {
                        decide(&self.gateway, &self.node, next).await?;
                    }
                }
                sleep(LOOK_EVERY).await;
            }
            refuse(format!("the change goes on by itself, and waits for {}", list(&awaited)))
        })
    }

    /// The keepers that the cluster would have, unless it cannot do without UTC.
    async fn own_time(&self) -> Result<Source, KvError> {
        // A node that starts knows neither the version, nor the site's role, nor the catalog.
        if !self.has_joined() {
            return refuse("this node is still starting: try again when it is ready");
        }
        if !self.has_gate(Gate::Replication6) {
            return refuse("a cluster can keep its own time from version 6 on: finish the upgrade first");
        }
        if self.gateway.site_role() != SiteRole::Alone {
            return refuse("a primary and its standby need UTC: end the pair with `meridian standby detach`");
        }
        if self.catalog.latest().autonomous().next().is_some() {
            return refuse("regional autonomy needs UTC: turn it off for every database first");
        }
        if let Some(site) = &self.site
            && site.is_arbiter().await?
        {
            return refuse(
                "the arbiter of a pair of sites needs UTC: run `meridian standby arbiter --none` there, and wait five minutes",
            );
        }
        let shards = self.cluster.descriptors().await?;
        match shards.iter().find(|shard| shard.group == SYSTEM_GROUP) {
            Some(system) => Ok(Source::keepers_of(voters(system))),
            None => refuse("the system shard is not in the shard map"),
        }
    }

    /// Like [`meridian_kv::ClusterAdmin::recover_from`]. If most keepers are lost too, the time comes back first.
    ///
    /// # Errors
    /// As there.
    pub fn recover<'a>(
        &'a self,
        lost: &'a [NodeId],
        is_confirmed: bool,
    ) -> BoxFuture<'a, Result<Vec<String>, KvError>> {
        Box::pin(async move {
            let Some(absent) = self.time_lost_with(lost) else {
                return self.cluster.recover_from(lost, is_confirmed).await;
            };
            let has_shards = self.cluster.needs_recovery(lost).await?;
            if is_confirmed {
                self.recover_time(&absent).await?;
            }
            let mut lines = vec![TIME_RECOVERED.to_owned()];
            if has_shards {
                lines.extend(self.cluster.recover_from(lost, is_confirmed).await?);
            }
            Ok(lines)
        })
    }

    /// The nodes that [`Member::recover_time`] has to do without, if the cluster has no time without `lost`.
    pub(crate) fn time_lost_with(&self, lost: &[NodeId]) -> Option<Vec<NodeId>> {
        // A keeper may have left the cluster before its successor took over.
        let (set, known) = (self.node.clock().sources(), self.node.known_nodes());
        let departed = set.keepers().filter(|keeper| !known.contains(keeper));
        let absent: Vec<NodeId> = lost.iter().copied().chain(departed).collect();
        set.depends_on(&absent).then_some(absent)
    }

    /// Needs neither a time nor a shard. Returns when every survivor has stored the new set, and this node has a time.
    pub(crate) async fn recover_time(&self, lost: &[NodeId]) -> Result<(), KvError> {
        let (clock, begun) = (self.node.clock(), Instant::now());
        let mut survivors = self.node.known_nodes();
        survivors.retain(|node| !lost.contains(node));
        while begun.elapsed() < DONE_WITHIN {
            // Answers carry their sets, so this one is the latest that any survivor knows.
            let answers: Option<Vec<_>> = clock.survey(&survivors).into_iter().collect();
            let set = clock.sources();
            match answers {
                Some(answers) if set.depends_on(lost) => {
                    let past = answers.iter().map(|answer| answer.past).max().unwrap_or_default();
                    let mut keepers: Vec<NodeId> =
                        set.keepers().filter(|node| survivors.contains(node)).collect();
                    if keepers.is_empty() {
                        keepers.extend(survivors.first());
                    }
                    clock.adopt(set.recovered(keepers, past));
                }
                Some(answers)
                    if answers.iter().all(|a| a.stored >= set.number) && clock.now().tt.is_some() =>
                {
                    return Ok(());
                }
                _ => {}
            }
            sleep(LOOK_EVERY).await;
        }
        refuse(format!("the time has not come back: {}", clock.status().unsure))
    }
}

fn not_ready(is_utc: bool, awaited: &[NodeId]) -> String {
    match awaited {
        [] => {
            "the source stays: another command has ended the change, or the keepers' time is too far from UTC"
                .to_owned()
        }
        _ if is_utc => format!(
            "the source stays, because of {}: each node must run with --time-masters or --clock system, and have a \
             bound on UTC within 250 ms of the cluster's time",
            list(awaited)
        ),
        _ => format!("the source stays, because of {}: each node must run, and answer", list(awaited)),
    }
}
