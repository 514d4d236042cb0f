//! `meridian node recover --give-up`: goes on without the rows that only lost nodes had
//! (docs/decisions/0057).
//!
//! ```text
//!   bar the nodes -> derive claims, entries and counters -> new shards with those -> the map -> stray entries, flags, orphans
//! ```
//! Invariant (W-2): a new shard has its claims before any writer can reach it. Each step bears being done twice.

use std::error::Error;

use meridian_kv_api::{Kv, KvWrite};
use meridian_session::SessionFactory;
use meridian_shard::Write;
use meridian_types::{NodeId, Span};

use crate::Member;
use crate::keepers::TIME_RECOVERED;

impl Member {
    /// Returns a line for each loss. With `is_confirmed` it gives the rows up, and returns the foreign keys with orphans.
    /// If most keepers are lost too, the time comes back first.
    ///
    /// # Errors
    /// One of `lost` answers, another node does not, or keys without a voter still have a replica.
    pub async fn give_up(
        &self,
        sessions: &SessionFactory,
        lost: &[NodeId],
        is_confirmed: bool,
    ) -> Result<Vec<String>, Box<dyn Error + Send + Sync>> {
        let schema = sessions.services().job_services()?;
        let (mut lines, gone) = self.cluster.losses_without(lost).await?;
        let absent = self.time_lost_with(lost);
        if !is_confirmed {
            lines.extend(absent.is_some().then(|| TIME_RECOVERED.to_owned()));
            lines.extend(
                schema
                    .names_in(&gone)
                    .iter()
                    .map(|name| format!("table {name}: its rows on the lost nodes are given up")),
            );
            if !gone.is_empty() {
                lines.push("sequences that counted on the lost nodes skip far ahead".to_owned());
            }
            return Ok(lines);
        }
        if let Some(absent) = absent {
            self.recover_time(&absent).await?;
        }
        self.cluster.go_on_without(lost).await?;
        let shards = self.cluster.replacements(lost).await?;
        let spans: Vec<Span> = shards.iter().map(|shard| shard.span.clone()).collect();
        let mut derived = schema.derive_lost(&spans).await?;
        for shard in shards {
            let own = derived.extract_if(.., |write| shard.span.contains(write.key.as_bytes()));
            let rows: Vec<Write> = own.map(|KvWrite { key, value }| Write { key, value }).collect();
            let (node, at) = (self.node.clone(), Kv::now(&self.gateway)?.earliest());
            tokio::task::spawn_blocking(move || node.replace_group(&shard, at, &rows)).await??;
        }
        self.cluster.go_on_without(lost).await?;
        Ok(schema.mend_after_loss().await?)
    }
}
