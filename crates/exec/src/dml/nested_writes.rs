//! Detects rows that a function or trigger changes after the calling statement has read them and before it writes them.
//!
//! The statement would overwrite that change and delete the wrong index entries. So it fails with 27000, as in
//! PostgreSQL. For a statement that calls no function, the only cost is one flag.
//!
//! Where one part of a statement meets a row that another part has written, it skips that row instead.

use std::collections::HashSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use meridian_datum::{Result, SqlError, SqlState};
use meridian_kv_api::KvWrite;
use meridian_types::Key;
use parking_lot::Mutex;

type Keys = Arc<Mutex<Written>>;

/// Keys that nested statements have written.
#[derive(Debug, Default)]
struct Written {
    keys: HashSet<Key>,
    /// The same keys in the order of their first writes, so that a rollback costs only what it undoes.
    order: Vec<Key>,
}

impl Written {
    /// Forgets all but the first `count` keys.
    fn truncate(&mut self, count: usize) {
        for key in self.order.drain(count.min(self.order.len())..) {
            self.keys.remove(&key);
        }
    }
}

/// The number of keys that each enclosing statement had noted at a savepoint.
pub(crate) struct NestedMark(Vec<(Keys, usize)>);

impl NestedMark {
    /// Forgets the writes since the savepoint, because their rows are again as the statements have read them.
    pub(crate) fn roll_back(&self) {
        self.0.iter().for_each(|(written, count)| written.lock().truncate(*count));
    }
}

/// The keys that nested statements have written while this statement holds rows to change.
#[derive(Debug, Default)]
pub(crate) struct NestedWrites {
    /// Set while the statement has read rows that it has yet to write.
    holds_rows: AtomicBool,
    /// Allocated when the first nested statement starts.
    written: OnceLock<Keys>,
    /// The `written` sets of the enclosing statements.
    outer: Vec<Keys>,
    /// The keys that the statement itself has written, if it has a write in WITH.
    own: OnceLock<Mutex<HashSet<Key>>>,
}

impl NestedWrites {
    /// The tracker for a statement nested in this one.
    pub(crate) fn within(&self) -> NestedWrites {
        let mut outer = self.outer.clone();
        if self.holds_rows.load(Ordering::Relaxed) {
            outer.push(self.written.get_or_init(Keys::default).clone());
        }
        NestedWrites { outer, ..NestedWrites::default() }
    }

    /// Marks a savepoint of a function that this statement calls.
    pub(crate) fn mark(&self) -> NestedMark {
        NestedMark(self.within().outer.iter().map(|keys| (keys.clone(), keys.lock().order.len())).collect())
    }

    /// Starts tracking. Called before the statement reads the rows to change.
    pub(crate) fn hold_rows(&self) {
        self.holds_rows.store(true, Ordering::Relaxed);
    }

    /// Stops tracking, once the statement has written all rows that it has read.
    pub(crate) fn release_rows(&self) {
        if self.holds_rows.swap(false, Ordering::Relaxed)
            && let Some(written) = self.written.get()
        {
            *written.lock() = Written::default();
        }
    }

    /// Prepares for a statement with a write in WITH. Each part has read its rows as of the statement's start, so
    /// tracking starts there.
    pub(crate) fn begin_parts(&self) {
        self.hold_rows();
        self.own.get_or_init(Mutex::default);
    }

    pub(crate) fn has_parts(&self) -> bool {
        self.own.get().is_some()
    }

    /// `true` if another part has written the key. A statement changes a row once.
    pub(crate) fn is_taken(&self, key: &Key) -> bool {
        self.own.get().is_some_and(|own| own.lock().contains(key))
    }

    /// Reports this statement's writes to its other parts, and to the enclosing statements.
    pub(crate) fn record(&self, writes: &[KvWrite]) {
        let keys = || writes.iter().map(|write| write.key.clone());
        for written in &self.outer {
            let Written { keys: known, order } = &mut *written.lock();
            order.extend(keys().filter(|key| known.insert(key.clone())));
        }
        if let Some(own) = self.own.get() {
            own.lock().extend(keys());
        }
    }

    /// Fails with 27000 if a nested statement has written one of the keys. `verb` is `updated` or `deleted`.
    pub(crate) fn check(&self, verb: &str, keys: impl IntoIterator<Item = Result<Key>>) -> Result<()> {
        let Some(written) = self.written.get() else { return Ok(()) };
        let written = written.lock();
        if written.keys.is_empty() {
            return Ok(());
        }
        for key in keys {
            if written.keys.contains(&key?) {
                let message = format!(
                    "tuple to be {verb} was already modified by an operation triggered by the current command"
                );
                return Err(SqlError::new(SqlState::TRIGGERED_DATA_CHANGE_VIOLATION, message).with_hint(
                    "Consider using an AFTER trigger instead of a BEFORE trigger to propagate changes to other rows.",
                ));
            }
        }
        Ok(())
    }
}
