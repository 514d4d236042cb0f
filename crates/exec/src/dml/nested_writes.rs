//! Rows that a function changes between a statement's reading and its writing of them.
//!
//! The statement would undo the function's change, and remove index entries that the row no longer has. So it ends with 27000, as
//! in PostgreSQL. A statement that calls no function pays for one flag.

use std::collections::HashSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use meridian_datum::{Result, SqlError, SqlState};
use meridian_kv_api::KvWrite;
use meridian_types::Key;
use parking_lot::Mutex;

type Keys = Arc<Mutex<HashSet<Key>>>;

/// What functions write while statements around them hold rows.
#[derive(Debug, Default)]
pub(crate) struct NestedWrites {
    /// The statement reads rows in order to change them.
    holds_rows: AtomicBool,
    /// What its functions have written since.
    written: OnceLock<Keys>,
    /// The same of the statements that it runs within.
    outer: Vec<Keys>,
}

impl NestedWrites {
    /// For a statement within this one.
    pub(crate) fn within(&self) -> NestedWrites {
        let mut outer = self.outer.clone();
        if self.holds_rows.load(Ordering::Relaxed) {
            outer.push(self.written.get_or_init(Keys::default).clone());
        }
        NestedWrites { outer, ..NestedWrites::default() }
    }

    /// The statement is about to read rows that it changes.
    pub(crate) fn hold_rows(&self) {
        self.holds_rows.store(true, Ordering::Relaxed);
    }

    /// It has written all rows that it has read.
    pub(crate) fn release_rows(&self) {
        if self.holds_rows.swap(false, Ordering::Relaxed)
            && let Some(written) = self.written.get()
        {
            written.lock().clear();
        }
    }

    /// Tells the statements around this one of its writes.
    pub(crate) fn record(&self, writes: &[KvWrite]) {
        for keys in &self.outer {
            keys.lock().extend(writes.iter().map(|write| write.key.clone()));
        }
    }

    /// Refuses rows that are no longer as they were read. `verb` is `updated` or `deleted`.
    ///
    /// # Errors
    /// 27000.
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
