//! Turns the transactions of this node into writes. All that wait share one fsync, and none is shown before it.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use meridian_available::{Author, Gossip, WRITE_BYTES_MAX, Write};
use meridian_datum::{Result, SqlError, SqlState};
use meridian_exec::{outdated_plan, sql_error};
use meridian_kv_api::KvError;
use meridian_tuning::tunable;
use meridian_types::{Key, Timestamp};
use tokio::sync::{mpsc, oneshot};

use super::LocalCopy;
use super::state::{Applier, State};
use crate::node::Services;

tunable! {
    /// So many transactions share an fsync at most.
    const BATCH_MAX: usize = 256, small = 1;
}

/// A transaction that asks to commit.
pub struct Proposal {
    pub snapshot: Arc<State>,
    /// The rows and index entries that it has written.
    pub keys: Vec<Key>,
    pub payload: Bytes,
    /// The greatest stamp in the rows that it replaces.
    pub seen: Timestamp,
    pub reply: oneshot::Sender<Result<Verdict>>,
}

#[derive(Clone)]
pub enum Verdict {
    Logged(Arc<Write>),
    /// This key has changed since the snapshot.
    Conflict(Key),
}

struct Writer {
    shared: Arc<Services>,
    copy: Arc<LocalCopy>,
    applier: Applier,
    author: Author,
}

fn new_author(copy: &LocalCopy) -> Author {
    Author::new(copy.host.node().get(), copy.host.token())
}

pub(super) async fn run(
    shared: Arc<Services>,
    copy: Arc<LocalCopy>,
    mut proposed: mpsc::UnboundedReceiver<Proposal>,
) {
    let applier = Applier::new(shared.clone(), copy.database);
    let mut writer = Writer { shared, author: new_author(&copy), copy, applier };
    let mut batch = Vec::new();
    while proposed.recv_many(&mut batch, BATCH_MAX.get()).await > 0 {
        if batch.len() == BATCH_MAX.get() {
            BATCH_MAX.note_crossing();
        }
        let verdicts = writer.log_all(&batch).await;
        for (at, proposal) in batch.drain(..).enumerate() {
            let verdict = verdicts.as_ref().map_err(Clone::clone).and_then(|verdicts| verdicts[at].clone());
            let _unless_ended = proposal.reply.send(verdict);
        }
    }
}

impl Writer {
    async fn log_all(&mut self, batch: &[Proposal]) -> Result<Vec<Result<Verdict>>> {
        let copy = self.copy.clone();
        let _replacing = copy.replacing.lock().await;
        // On a node that is no copy any more, the retries are strict.
        let mut state = State::clone(&*copy.current().ok_or_else(outdated_plan)?);
        self.check_room()?;
        let (mut verdicts, mut writes) = (Vec::new(), Vec::new());
        for proposal in batch {
            let verdict = self.apply(&mut state, proposal).await;
            if let Ok(Verdict::Logged(write)) = &verdict {
                writes.push(write.clone());
            }
            verdicts.push(verdict);
        }
        if writes.is_empty() {
            return Ok(verdicts);
        }
        // A decommission may have found the log empty as soon as the base was gone.
        if !copy.host.databases().iter().any(|set| set.database == copy.id() && set.base.is_some()) {
            self.author = new_author(&copy);
            return Err(outdated_plan());
        }
        if let Err(error) = copy.persist(&writes).await {
            // The records may yet be found after a restart, so their dots are spent.
            self.author = new_author(&copy);
            return Err(sql_error(if error == KvError::DiskFull { error } else { KvError::Ambiguous }));
        }
        copy.counters.written.fetch_add(writes.len() as u64, Ordering::Relaxed);
        let bytes: usize = writes.iter().map(|write| write.bytes()).sum();
        // The size of a message is limited.
        let per_message = if bytes > WRITE_BYTES_MAX { 1 } else { writes.len() };
        let (pushes, copies) = {
            let mut core = copy.core.lock();
            core.log.insert(&writes);
            let pushes: Vec<_> =
                writes.chunks(per_message).map(|some| Gossip::push(&core.log, some.to_vec())).collect();
            (pushes, core.copies.clone())
        };
        copy.state.send_replace(Some(Arc::new(state)));
        pushes.iter().for_each(|push| copy.send(copies.iter().copied(), push));
        Ok(verdicts)
    }

    fn check_room(&self) -> Result<()> {
        let limit = self.shared.server.cluster.available_log_bytes_max();
        let status = self.copy.core.lock().log.status();
        if status.bytes < limit {
            return Ok(());
        }
        Err(SqlError::new(SqlState::CONFIGURATION_LIMIT_EXCEEDED, "the log of tentative writes is full")
            .with_detail(format!("{} writes of {} bytes wait for their commit.", status.writes, status.bytes))
            .with_hint("It empties once a copy reaches a majority. Its limit is available.log_bytes_max."))
    }

    /// Changes the state and uses a dot only if the transaction becomes a write.
    async fn apply(&mut self, state: &mut State, proposal: &Proposal) -> Result<Verdict> {
        for key in &proposal.keys {
            // A rewrite or a TRUNCATE gives a table other keys, under which a rival would go unnoticed.
            let is_outdated = !state.base.schema.has(key);
            if is_outdated || state.differs(&proposal.snapshot, key).await.map_err(sql_error)? {
                return Ok(Verdict::Conflict(key.clone()));
            }
        }
        let (mut author, mut next) = (self.author, state.clone());
        let (now, newest) = (self.copy.host.time().stamp, state.newest().max(proposal.seen));
        let write = Arc::new(author.write(now, newest, state.context(), proposal.payload.clone()));
        if let Some(rejection) = self.applier.append(&mut next, write.clone()).await? {
            return Err(rejection);
        }
        (self.author, *state) = (author, next);
        Ok(Verdict::Logged(write))
    }
}
