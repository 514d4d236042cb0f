//! Counts the conflicts of a node: those that clients have seen, and the retries that hide the others.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use meridian_datum::Datum;
use parking_lot::Mutex;

/// Beyond this number of entries, the one that occurred longest ago is forgotten.
const ENTRIES_MAX: usize = 256;

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Source {
    pub application: Arc<str>,
    pub database: Arc<str>,
    pub statement: Option<String>,
}

pub struct Entry {
    pub failures: i64,
    pub last: i64,
    pub example: Option<String>,
    pub cause: String,
    pub advice: Option<String>,
}

/// The failures of a node's clients, by application and statement.
#[derive(Default)]
pub struct Conflicts(Mutex<BTreeMap<Source, Entry>>);

impl Conflicts {
    pub fn note(&self, source: Source, mut entry: Entry) {
        let mut entries = self.0.lock();
        entry.failures += entries.get(&source).map_or(0, |earlier| earlier.failures);
        entries.insert(source, entry);
        if entries.len() > ENTRIES_MAX
            && let Some(oldest) = entries.iter().min_by_key(|(_, e)| e.last).map(|(source, _)| source.clone())
        {
            entries.remove(&oldest);
        }
    }

    /// The rows of `meridian.aborts`.
    pub(crate) fn rows(&self) -> Vec<Vec<Datum>> {
        let text = |text: &Option<String>| text.as_deref().map_or(Datum::Null, Datum::from);
        let row = |(source, entry): (&Source, &Entry)| {
            vec![
                Datum::from(&*source.application),
                Datum::from(&*source.database),
                Datum::Int(entry.failures),
                Datum::TimestampTz(entry.last),
                text(&source.statement),
                text(&entry.example),
                Datum::from(&*entry.cause),
                text(&entry.advice),
            ]
        };
        self.0.lock().iter().map(row).collect()
    }
}

/// Counts hidden retries. Shared by the sessions of a node.
#[derive(Debug, Default)]
pub struct RetryCounters {
    pub statements: AtomicU64,
    pub blocks: AtomicU64,
    pub blocks_changed: AtomicU64,
    shown: AtomicU64,
}

pub fn count(counter: &AtomicU64) {
    counter.fetch_add(1, Ordering::Relaxed);
}

impl RetryCounters {
    /// A client is told 40001.
    pub fn note_shown(&self) {
        count(&self.shown);
    }

    /// All of them by name.
    pub(crate) fn list(&self) -> Vec<(String, u64)> {
        [
            ("retried_statements", &self.statements),
            ("retried_blocks", &self.blocks),
            ("retried_blocks_changed", &self.blocks_changed),
            ("serialization_failures", &self.shown),
        ]
        .map(|(name, counter)| (name.to_owned(), counter.load(Ordering::Relaxed)))
        .into()
    }
}
