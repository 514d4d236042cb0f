//! The logs of other nodes, for `node decommission`, `standby switch` and `standby rejoin`.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use meridian_keys::local;
use meridian_kv_api::{CopyHost, KvError, LogRecord};
use meridian_rpc::{CopyMessage, ShardClient};
use meridian_storage::{Engine, Family, WriteBatch};
use meridian_tuning::tunable;
use meridian_types::NodeId;
use parking_lot::Mutex;
use tokio::sync::oneshot;

use super::{Copies, unavailable};

tunable! {
    const PAGE_BYTES: usize = 1 << 20, small = 64;
}
const ATTEMPTS: usize = 5;
const PATIENCE: Duration = Duration::from_secs(2);
const LOOK_EVERY: Duration = Duration::from_millis(100);

type Page = Vec<(Bytes, Bytes)>;

/// The questions about logs that have no answer yet, by their ids.
#[derive(Default)]
pub(super) struct Questions(Mutex<BTreeMap<u64, oneshot::Sender<Page>>>);

impl Questions {
    fn ask(&self, id: u64) -> oneshot::Receiver<Page> {
        let (sender, answer) = oneshot::channel();
        let mut open = self.0.lock();
        open.retain(|_, sender| !sender.is_closed());
        open.insert(id, sender);
        answer
    }

    pub(super) fn answer(&self, id: u64, page: Page) {
        if let Some(sender) = self.0.lock().remove(&id) {
            drop(sender.send(page));
        }
    }
}

pub(super) fn record_of((key, value): (Bytes, Bytes)) -> Result<LogRecord, KvError> {
    let malformed = |_| KvError::Internal { detail: "the key of a tentative write is malformed".into() };
    let (database, key) = local::decode_tentative(&key).map_err(malformed)?;
    Ok(LogRecord { database, key, value })
}

/// An object of JSON for each tentative write in a node's log engine. Some may have been committed by other copies.
///
/// # Errors
/// The engine fails, or a record is malformed.
pub fn describe_logs(log: &dyn Engine) -> Result<Vec<String>, KvError> {
    let (mut cursor, mut lines) = (log.cursor(Family::Node, &local::all_tentative()), Vec::new());
    let mut has_more = cursor.first().map_err(unavailable)?;
    while has_more {
        let record =
            record_of((Bytes::copy_from_slice(cursor.key()), Bytes::copy_from_slice(cursor.value())))?;
        let malformed = || KvError::Internal { detail: "a tentative write is malformed".into() };
        lines.push(meridian_session::describe_write(&record).ok_or_else(malformed)?);
        has_more = cursor.next().map_err(unavailable)?;
    }
    Ok(lines)
}

impl Copies {
    /// A line for each database of which the node is a copy, if it is away. It cannot hand its logs off then.
    pub fn losses_without(&self, node: NodeId) -> Vec<String> {
        if node == self.node() || self.node.is_live(node) {
            return Vec::new();
        }
        let catalog = self.catalog.latest();
        let line = |id: u64| {
            let database = catalog.databases().find(|database| u64::from(database.id.0) == id);
            let name = database.map_or_else(|| id.to_string(), |database| database.name.to_string());
            format!(
                "node {node} is a copy of database {name}, and is away: tentative writes that only it has are lost"
            )
        };
        self.databases()
            .iter()
            .filter(|set| set.nodes.contains(&node))
            .map(|set| line(set.database))
            .collect()
    }

    /// A page of this node's logs. A copy gives none: its log may grow behind the asker's back, and must not be erased.
    pub(super) async fn own_page(&self, after: &[u8], erase: bool) -> Result<Page, KvError> {
        if self.databases().iter().any(|set| erase || set.base.is_some()) {
            return Err(unavailable("this node still takes tentative writes"));
        }
        let mut batch = WriteBatch::new();
        if erase {
            batch.delete_span(Family::Node, local::all_tentative());
        }
        // Even an empty batch waits for the records that are queued before it.
        self.store.write_log(batch).await.map_err(unavailable)?;
        let page = self.store.read_log(after, PAGE_BYTES.get()).map_err(unavailable)?;
        PAGE_BYTES.is_reached_by(page.iter().map(|(key, record)| key.len() + record.len()).sum());
        Ok(page)
    }

    async fn page(&self, node: NodeId, after: &Bytes, erase: bool) -> Result<Page, KvError> {
        if node == self.node() {
            return self.own_page(after, erase).await;
        }
        for _ in 0..ATTEMPTS {
            let id = self.token();
            let answer = self.questions.ask(id);
            self.store.send(node, CopyMessage::AskLog { id, after: after.clone(), erase });
            if let Ok(Ok(page)) = tokio::time::timeout(PATIENCE, answer).await {
                return Ok(page);
            }
        }
        Err(unavailable(format!("node {node} does not show its tentative writes: start or decommission it")))
    }

    /// True once a leaving node is no copy, and has handed its logs off. A dead node takes them along.
    pub(crate) async fn has_handed_off(&self, node: NodeId) -> Result<bool, KvError> {
        if self.databases().is_empty() {
            return Ok(true);
        }
        if self.lists().await?.values().any(|nodes| nodes.contains(&node)) {
            return Ok(false);
        }
        if node != self.node() && !self.node.is_live(node) {
            return Ok(true);
        }
        let start = Bytes::new();
        let page = tokio::time::timeout(PATIENCE, self.page(node, &start, false)).await;
        Ok(matches!(page, Ok(Ok(page)) if page.is_empty()))
    }

    /// The nodes that may have tentative writes: all copies, and the others as far as they live.
    async fn holders(&self) -> Result<Vec<NodeId>, KvError> {
        let lists = self.lists().await?;
        if lists.is_empty() {
            return Ok(Vec::new());
        }
        let peers = self.peers().into_iter();
        let peers =
            peers.filter(|peer| peer.is_live || lists.values().any(|nodes| nodes.contains(&peer.node)));
        Ok(peers.map(|peer| peer.node).chain([self.node()]).collect())
    }

    /// Returns once no node has a base or a tentative write.
    pub(crate) async fn await_empty_logs(&self) -> Result<(), KvError> {
        let start = Bytes::new();
        while self.newest_base().is_some() {
            tokio::time::sleep(LOOK_EVERY).await;
        }
        for node in self.holders().await? {
            while !self.page(node, &start, false).await?.is_empty() {
                tokio::time::sleep(LOOK_EVERY).await;
            }
        }
        Ok(())
    }

    /// The records of all logs of a site that is no primary any more, each once.
    pub(crate) async fn gather_logs(&self) -> Result<Vec<LogRecord>, KvError> {
        let mut all = BTreeMap::new();
        for node in self.holders().await? {
            let mut after = Bytes::new();
            loop {
                let page = self.page(node, &after, false).await?;
                let Some((last, _)) = page.last() else { break };
                after = last.clone();
                all.extend(page);
            }
        }
        all.into_iter().map(record_of).collect()
    }

    /// Erases these logs, or their writes would be committed when the site is the primary again.
    pub(crate) async fn erase_logs(&self) -> Result<(), KvError> {
        for node in self.holders().await? {
            self.page(node, &Bytes::new(), true).await?;
        }
        Ok(())
    }
}
