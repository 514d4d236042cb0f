//! The job that removes the claims and flags which no row needs (docs/decisions/0134).
//!
//! A claim's key is a digest, so it does not lead to its entry. But every writer of an entry writes its claim. So a
//! claim is unused if no entry at a snapshot has its digest, and it has not been written since. A flag names its entry,
//! and is removed under the locks that a DELETE of the parent would take.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;

use futures::future::BoxFuture;
use meridian_catalog::{CatalogSnapshot, IndexDesc, IndexId, IndexState, JobPhase, TableId, TableRef};
use meridian_datum::Result;
use meridian_exec::for_schema::needed_flags;
use meridian_exec::table::{IndexWriter, corrupted};
use meridian_exec::{Statement, sql_error};
use meridian_keys::regional::Claim;
use meridian_kv_api::{KvTxn, KvWrite, Locking, ReadWriteOptions, Reads, ScanPage, ScanRequest};
use meridian_tuning::{Tunable, tunable};
use meridian_types::{Key, Span};

use crate::jobs::{Directive, Running};
use crate::{DdlServices, backfill, claims, flags};

tunable! {
    /// Keys of one read.
    const PAGE_KEYS: usize = 2_048, small = 2;
    /// Flags of one transaction, which keeps their parents locked.
    const FLAGS_AT_ONCE: usize = 64, small = 2;
    /// Claims of one transaction. Each transaction reads all entries of the index.
    const CLAIMS_AT_ONCE: usize = 100_000, small = 4;
}
/// The size of the filter of entries: 16 MB, which mistakes 2 % of the claims for used ones at ten million rows.
const FILTER_WORDS: usize = 1 << 21;

/// An index with claims, in the storage that its table had when the job looked.
#[derive(Clone, Copy)]
struct Swept {
    table: TableId,
    storage: TableId,
    index: IndexId,
}

impl Swept {
    /// `None` if the table has lost the index or the storage.
    fn find(self, catalog: &CatalogSnapshot) -> Option<(&TableRef, &IndexDesc)> {
        let table = catalog.table(self.table).filter(|table| table.storage == self.storage)?;
        Some((table, table.index(self.index).filter(|index| table.has_claims(index))?))
    }
}

/// Runs the job.
pub(crate) async fn run(services: &DdlServices, running: &Running) -> Result<Directive> {
    running.begin_phase(JobPhase::Removal, None, Vec::new());
    let mut all = Vec::new();
    for table in services.catalog.latest().tables().filter(|table| table.partitioning.is_none()) {
        // W-2 is not known for an index that is being built.
        let indexes =
            table.all_indexes().filter(|index| index.state == IndexState::Public && table.has_claims(index));
        all.extend(indexes.map(|index| Swept { table: table.id, storage: table.storage, index: index.id }));
    }
    let mut outcome = Ok(());
    for swept in all {
        let [claims, flags] = claims::spans(swept.storage, swept.index);
        outcome = outcome.and(sweep_flags(services, running, swept, flags).await);
        outcome = outcome.and(sweep_claims(services, running, swept, claims).await);
    }
    flags::end(running, outcome).await
}

async fn page(txn: &dyn KvTxn, span: Span, keys: Tunable<usize>) -> Result<ScanPage> {
    let request = ScanRequest { span, reverse: false, limit: keys.get(), locking: Locking::PLAIN };
    let page = txn.scan(request).await.map_err(sql_error)?;
    if page.rows.len() >= keys.get() {
        keys.note_crossing();
    }
    Ok(page)
}

async fn sweep_flags(services: &DdlServices, running: &Running, swept: Swept, span: Span) -> Result<()> {
    let (planned, mut rest) = (Arc::new(crate::placeholder()), Some(span));
    while let Some(span) = rest.filter(|_| running.directive() == Directive::Go) {
        let statement = services.reading(&planned).await?;
        let found = page(&*statement.txn, span, FLAGS_AT_ONCE).await?;
        rest = found.resume;
        let flags: Vec<(Key, Key)> =
            found.rows.into_iter().map(|(flag, entry)| (flag, Key::new(entry))).collect();
        // Most flags are needed, and their parents' writers should not wait for that to be found out.
        let flags = needless(&statement, swept, flags, false).await?;
        if !flags.is_empty() {
            let remove = |statement: Statement| -> BoxFuture<'static, Result<()>> {
                let flags = flags.clone();
                Box::pin(async move {
                    let flags = needless(&statement, swept, flags, true).await?;
                    let removals = flags.into_iter().map(|(key, _)| KvWrite { key, value: None }).collect();
                    statement.wait(statement.txn.write(removals)).await
                })
            };
            flags::transact(services, Some(running), swept.table, &remove).await?;
        }
        running.progress(flags.len() as u64).await;
    }
    Ok(())
}

/// Those of the flags, each with its entry, that W-3 does not need.
async fn needless(
    statement: &Statement,
    swept: Swept,
    flags: Vec<(Key, Key)>,
    locks: bool,
) -> Result<Vec<(Key, Key)>> {
    let Some((table, _)) = swept.find(&statement.catalog).filter(|_| !flags.is_empty()) else {
        return Ok(Vec::new());
    };
    let entries: Vec<Key> = flags.iter().map(|(_, entry)| entry.clone()).collect();
    let needed = needed_flags(statement, table, swept.index, &entries, locks).await?;
    Ok(flags.into_iter().zip(needed).filter(|(_, is_needed)| !is_needed).map(|(flag, _)| flag).collect())
}

async fn sweep_claims(services: &DdlServices, running: &Running, swept: Swept, span: Span) -> Result<()> {
    let mut rest = Some(span);
    while let Some(span) = rest.filter(|_| running.directive() == Directive::Go) {
        let txn = services.kv.begin(ReadWriteOptions { reads: Reads::Snapshot, ..Default::default() });
        let outcome = remove_claims(services, running, &*txn, swept, span).await;
        if !matches!(outcome, Ok((_, true))) {
            txn.rollback().await;
        }
        rest = outcome?.0;
    }
    Ok(())
}

/// Removes the first unused claims of a span, and commits. Returns the rest of the span, and `true` if it has committed.
async fn remove_claims(
    services: &DdlServices,
    running: &Running,
    txn: &dyn KvTxn,
    swept: Swept,
    span: Span,
) -> Result<(Option<Span>, bool)> {
    let catalog = services.catalog.latest();
    let Some((table, index)) = swept.find(&catalog) else { return Ok((None, false)) };
    let writer = IndexWriter::new(&catalog, table, index)?;
    let mut used = Filter { seed: running.id().get(), words: vec![0; FILTER_WORDS] };
    let mut entries = Some(backfill::whole(&catalog, table, index)?);
    while let Some(span) = entries {
        if running.directive() != Directive::Go {
            return Ok((None, false));
        }
        let found = page(txn, span, PAGE_KEYS).await?;
        for (entry, _) in found.rows {
            writer.claim_of(&entry)?.iter().for_each(|claim| used.add(&claim.key));
        }
        entries = found.resume;
        services.pace.rest().await;
    }
    let (mut rest, mut unused) = (Some(span), Vec::new());
    while let Some(span) = rest.take_if(|_| !CLAIMS_AT_ONCE.is_reached_by(unused.len())) {
        let found = page(txn, span, PAGE_KEYS).await?;
        for (key, value) in found.rows {
            // A flagged claim stands for rows that have no parent.
            if !used.may_have(&key) && !Claim::decode(&value).map_err(corrupted)?.is_flagged {
                unused.push(key);
            }
        }
        rest = found.resume;
        services.pace.rest().await;
    }
    let mut removed = 0;
    for keys in unused.chunks(PAGE_KEYS.piece_of(unused.len())) {
        // A claim that is locked, or newer than the snapshot, reads as absent here.
        let locked = txn.lock_free(keys.to_vec(), Locking::EXCLUSIVE, keys.len()).await.map_err(sql_error)?;
        let unchanged = keys.iter().zip(locked).filter(|(_, value)| value.is_some());
        let removals: Vec<KvWrite> =
            unchanged.map(|(key, _)| KvWrite { key: key.clone(), value: None }).collect();
        removed += removals.len() as u64;
        txn.write(removals).await.map_err(sql_error)?;
    }
    if removed > 0 {
        let guard = services.catalog.acquire().await.map_err(sql_error)?;
        if swept.find(guard.snapshot()).is_none() {
            return Ok((None, false));
        }
        flags::commit(services, Some(running), txn, &guard, swept.table).await?;
        running.count(removed);
    }
    Ok((rest, removed > 0))
}

/// A Bloom filter of claims. Each job has another seed, so a claim that one mistakes for used goes with a later one.
struct Filter {
    seed: u64,
    words: Vec<u64>,
}

impl Filter {
    /// The words and the bits that stand for a key.
    fn bits(&self, key: &Key) -> [(usize, u64); 2] {
        let mut hasher = DefaultHasher::new();
        (self.seed, key.as_bytes()).hash(&mut hasher);
        let hash = hasher.finish();
        [hash, hash >> 32].map(|half| ((half >> 6) as usize % self.words.len(), 1 << (half & 63)))
    }

    fn add(&mut self, key: &Key) {
        for (word, bit) in self.bits(key) {
            self.words[word] |= bit;
        }
    }

    fn may_have(&self, key: &Key) -> bool {
        self.bits(key).iter().all(|(word, bit)| self.words[*word] & bit != 0)
    }
}
