//! Detects rows that a function or trigger changes after the calling statement has read them and before it writes them.
//!
//! The statement would overwrite that change and delete the wrong index entries. So it fails with 27000, as in
//! PostgreSQL. For a statement that calls no function, the only cost is one flag.

use std::collections::HashSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use meridian_datum::{Result, SqlError, SqlState};
use meridian_kv_api::KvWrite;
use meridian_types::Key;
use parking_lot::Mutex;

type Keys = Arc<Mutex<HashSet<Key>>>;

/// The keys that nested statements have written while this statement holds rows to change.
#[derive(Debug, Default)]
pub(crate) struct NestedWrites {
    /// Set while the statement has read rows that it has yet to write.
    holds_rows: AtomicBool,
    /// Allocated when the first nested statement starts.
    written: OnceLock<Keys>,
    /// The `written` sets of the enclosing statements.
    outer: Vec<Keys>,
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

    /// Starts tracking. Called before the statement reads the rows to change.
    pub(crate) fn hold_rows(&self) {
        self.holds_rows.store(true, Ordering::Relaxed);
    }

    /// Stops tracking, once the statement has written all rows that it has read.
    pub(crate) fn release_rows(&self) {
        if self.holds_rows.swap(false, Ordering::Relaxed)
            && let Some(written) = self.written.get()
        {
            written.lock().clear();
        }
    }

    /// Reports this statement's writes to the enclosing statements.
    pub(crate) fn record(&self, writes: &[KvWrite]) {
        for keys in &self.outer {
            keys.lock().extend(writes.iter().map(|write| write.key.clone()));
        }
    }

    /// Fails with 27000 if a nested statement has written one of the keys. `verb` is `updated` or `deleted`.
    pub(crate) fn check(&self, verb: &str, keys: impl IntoIterator<Item = Result<Key>>) -> Result<()> {
        let Some(written) = self.written.get() else { return Ok(()) };
        let written = written.lock();
        if written.is_empty() {
            return Ok(());
        }
        for key in keys {
            if written.contains(&key?) {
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
