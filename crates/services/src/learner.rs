//! Starts the jobs in which indexes of vectors learn new lists. The node that has analyzed a table does so.

use std::collections::BTreeSet;
use std::time::Duration;

use meridian_catalog::{CatalogSnapshot, TableId};
use meridian_schema::{DdlServices, outgrown_indexes};
use parking_lot::Mutex;
use tokio::sync::Notify;

/// The pause before a table is tried again, as after its job has given way to a migration.
const RETRY: Duration = Duration::from_secs(60);

/// The tables whose indexes wait for new lists. A restart forgets them, and the next ANALYZE finds them again.
#[derive(Default)]
pub struct Learner {
    due: Mutex<BTreeSet<TableId>>,
    wake: Notify,
}

impl Learner {
    /// Takes note of tables that were analyzed.
    pub fn note(&self, catalog: &CatalogSnapshot, tables: impl IntoIterator<Item = TableId>) {
        for table in tables.into_iter().filter_map(|id| catalog.table(id)) {
            if outgrown_indexes(catalog, table).next().is_some() {
                self.due.lock().insert(table.id);
                self.wake.notify_one();
            }
        }
    }

    /// Runs one job at a time. Never returns.
    pub(crate) async fn run(&self, services: &DdlServices) {
        loop {
            let (due, mut failed) = (std::mem::take(&mut *self.due.lock()), Vec::new());
            for id in due {
                let own = services.clone();
                let learning = services.pace.threads().spawn(async move { own.learn_lists(id).await });
                if let Ok(Err(error)) = learning.await {
                    tracing::info!(%error, table = id.0, "an index of vectors learns its lists later");
                    failed.push(id);
                }
            }
            if failed.is_empty() {
                self.wake.notified().await;
            } else {
                tokio::time::sleep(RETRY).await;
                self.due.lock().extend(failed);
            }
        }
    }
}
