//! Notes the inputs and the rows of an execution, as they happen.

mod reads;

use std::sync::{Arc, OnceLock, Weak};

use meridian_catalog::CatalogSnapshot;
use meridian_datum::{Input, Observer, SqlError};
use meridian_exec::{Holding, Statement, sql_error};
use meridian_kv_api::KvTxn;
use meridian_tuning::tunable;
use parking_lot::Mutex;

use super::store::{Entry, Lease};
use super::{Habits, Reason};
use reads::Noting;

tunable! {
    /// A larger result is not cached.
    const RESULT_BYTES_MAX: usize = 1 << 20, small = 256;

    /// The settings that statements of one shape read. Their names may be computed from rows.
    const SETTINGS_MAX: usize = 32, small = 1;
}
const NAME_BYTES_MAX: usize = 256;

/// The inputs of an execution besides stored rows.
#[derive(Default)]
pub struct Inputs {
    settings: Mutex<Vec<String>>,
    pub unfit: OnceLock<Reason>,
    lease: Mutex<Option<Lease>>,
}

impl std::fmt::Debug for Inputs {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Inputs").field("unfit", &self.unfit).finish_non_exhaustive()
    }
}

impl Inputs {
    /// Ends the lease at once: the execution may be about to sleep, or to wait for a lock of one who waits for it.
    fn refuse(&self, reason: Reason) {
        if self.unfit.set(reason).is_ok()
            && let Some(lease) = self.lease.lock().take()
        {
            lease.give_up(reason);
        }
    }
}

impl Observer for Inputs {
    fn note(&self, input: Input<'_>) {
        self.refuse(match input {
            Input::Setting(name) if add_name(&mut self.settings.lock(), name) => return,
            Input::Setting(_) | Input::Session => Reason::Session,
            Input::Clock => Reason::Clock,
            Input::Random => Reason::Random,
            Input::VirtualTable => Reason::VirtualTable,
        });
    }
}

/// Returns `false` if the list lacks the name and has no room for it.
fn add_name(names: &mut Vec<String>, name: &str) -> bool {
    if names.iter().any(|known| known == name) {
        return true;
    }
    let fits = !SETTINGS_MAX.is_reached_by(names.len()) && name.len() <= NAME_BYTES_MAX;
    names.extend(fits.then(|| name.to_owned()));
    fits
}

/// An execution under a lease.
pub struct Fill {
    inputs: Arc<Inputs>,
    reads: Arc<Noting>,
    rows: Vec<u8>,
    room: Holding,
    /// The key has the values of so many of the shape's settings.
    settings: usize,
    catalog: Weak<CatalogSnapshot>,
    epoch: u64,
}

impl Fill {
    pub fn new(lease: Lease, settings: usize, statement: &Statement) -> Result<Self, SqlError> {
        // A timestamp that a leader picks may be too old to serve other readers.
        statement.txn.expect_several_reads().map_err(sql_error)?;
        Ok(Fill {
            reads: Arc::new(Noting::new(statement.txn.clone(), lease.cache.clone())),
            room: lease.cache.memory.holding(),
            inputs: Arc::new(Inputs { lease: Mutex::new(Some(lease)), ..Inputs::default() }),
            rows: Vec::new(),
            settings,
            catalog: Arc::downgrade(&statement.catalog),
            epoch: statement.kv.site_epoch(),
        })
    }

    pub fn observe(&self, statement: Statement) -> Statement {
        statement.observed(self.reads.clone(), Some(self.inputs.clone()))
    }

    /// Takes encoded rows. While it returns `true`, others may be waiting, so the caller must not wait for its client.
    pub fn collect(&mut self, rows: Option<&[u8]>) -> bool {
        match rows.filter(|rows| !RESULT_BYTES_MAX.is_exceeded_by(self.rows.len() + rows.len())) {
            Some(rows) if self.inputs.unfit.get().is_none() => self.rows.extend_from_slice(rows),
            _ => {
                self.refuse(Reason::Large);
                self.rows = Vec::new();
            }
        }
        // The connection's buffer has the rows too.
        self.room.set(2 * self.rows.len());
        self.inputs.unfit.get().is_none()
    }

    pub fn refuse(&self, reason: Reason) {
        self.inputs.refuse(reason);
    }

    /// Offers the result of `count` rows to the cache.
    pub fn finish(mut self, habits: &Habits, count: u64, is_costly: bool) -> Result<(), Reason> {
        let mut read = std::mem::take(&mut *self.inputs.settings.lock());
        read.retain(|name| !habits.settings.read()[..self.settings].contains(name));
        if !read.iter().all(|name| add_name(&mut habits.settings.write(), name)) {
            self.refuse(Reason::Session);
        }
        let (spans, from) = (self.reads.spans(), self.reads.read_timestamp());
        if spans.is_empty() || from.is_none() {
            self.refuse(Reason::NoTable);
        }
        let lease = self.inputs.lease.lock().take();
        // A key that lacks a setting must get no result. The next key will have it.
        let (Some(lease), Some(from), true) = (lease, from, read.is_empty()) else {
            return Err(self.inputs.unfit.get().copied().unwrap_or(Reason::New));
        };
        let entry = Entry {
            rows: std::mem::take(&mut self.rows).into(),
            count,
            spans,
            catalog: self.catalog.clone(),
            epoch: self.epoch,
            from,
            through: from.as_nanos().into(),
            is_used: false.into(),
            demand: Default::default(),
        };
        lease.fulfil(entry, is_costly)
    }
}

impl Drop for Fill {
    /// Tasks of a failed execution may hold the inputs for a while yet.
    fn drop(&mut self) {
        *self.inputs.lease.lock() = None;
    }
}
