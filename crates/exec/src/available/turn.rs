//! One write at its place in an order of writes, and the unseen rows that its cascades change.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};

use meridian_available::Stamp;
use meridian_catalog::{KeyAction, TableDesc};
use meridian_datum::{Datum, Result, SqlError, SqlState};
use meridian_plan::same_value;
use parking_lot::Mutex;
use prost::Message;

use super::children::OwnRows;
use super::conflicts::{Conflict, DELETED, OVERWRITTEN};
use super::legend::{row_json, value_json};
use super::stamping::Stamping;
use crate::changes::Written;

/// The conflicts of one write's cascades must fit into the committer's transaction.
const CASCADED_BYTES_MAX: usize = 8 << 20;

/// The place of a write in an order of writes.
#[derive(Debug)]
pub struct Turn {
    pub(super) stamp: Stamp,
    /// The order is a copy's, and not the committed one.
    pub(crate) is_tentative: bool,
    /// `Some` while the foreign keys' actions run: their conflicts, and the size of these.
    cascaded: Mutex<Option<(Vec<Conflict>, usize)>>,
    /// Set when the actions of a guarded write begin.
    own_rows: OnceLock<OwnRows>,
    /// See [`WriteRecord::keeps_roles`](super::record::WriteRecord::keeps_roles).
    keeps_roles: AtomicBool,
}

impl Turn {
    /// A turn in the committed order.
    pub fn committed(stamp: Stamp) -> Turn {
        Turn {
            stamp,
            is_tentative: false,
            cascaded: Mutex::default(),
            own_rows: OnceLock::new(),
            keeps_roles: AtomicBool::new(true),
        }
    }

    /// A turn in a copy's order.
    pub fn tentative(stamp: Stamp) -> Turn {
        Turn { is_tentative: true, ..Turn::committed(stamp) }
    }

    pub(super) fn set_keeps_roles(&self, keeps_roles: bool) {
        self.keeps_roles.store(keeps_roles, Ordering::Relaxed);
    }

    pub(crate) fn keeps_roles(&self) -> bool {
        self.keeps_roles.load(Ordering::Relaxed)
    }

    /// The write has its own cascades already, so every row that is written from now on is one that it has not seen.
    pub(super) fn begin_cascades(&self, own_rows: Option<OwnRows>) {
        if let Some(own_rows) = own_rows {
            assert!(self.own_rows.set(own_rows).is_ok(), "a turn is taken once");
        }
        *self.cascaded.lock() = (!self.is_tentative).then(Default::default);
    }

    pub(crate) fn own_rows(&self) -> Option<&OwnRows> {
        self.own_rows.get()
    }

    pub(super) fn end_cascades(&self) -> Vec<Conflict> {
        self.cascaded.lock().take().unwrap_or_default().0
    }

    /// Lists the rows that a cascade deletes, and the values that SET NULL and SET DEFAULT replace.
    ///
    /// # Errors
    /// 54000 if they are too many to list.
    pub(crate) fn note_rows(&self, table: &TableDesc, layout: &Stamping, rows: Written<'_>) -> Result<()> {
        let mut cascaded = self.cascaded.lock();
        let Some((conflicts, bytes)) = cascaded.as_mut() else { return Ok(()) };
        let mut list = |conflict: Conflict| {
            *bytes += conflict.encoded_len();
            conflicts.push(conflict);
            let message = "the write's cascades would change too many rows that it has not seen";
            (*bytes <= CASCADED_BYTES_MAX)
                .then_some(())
                .ok_or_else(|| SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message))
        };
        match rows {
            Written::Inserted(_) => {}
            Written::Deleted(rows) => {
                for row in rows {
                    list(Conflict::new(DELETED, table, &layout.key_values(row), row_json(table, row)))?;
                }
            }
            Written::Updated(old, new) => {
                for (old, new) in old.iter().zip(new) {
                    for at in (0..table.columns.len()).filter(|at| is_reset(table, *at, &old[*at], &new[*at]))
                    {
                        let column = &table.columns[at];
                        let lost = value_json(&column.ty, &old[at]);
                        list(Conflict {
                            column: column.name.clone(),
                            kept: value_json(&column.ty, &new[at]),
                            ..Conflict::new(OVERWRITTEN, table, &layout.key_values(new), lost)
                        })?;
                    }
                }
            }
        }
        Ok(())
    }
}

/// `true` if a referring column has lost its parent, instead of following it to another key.
fn is_reset(table: &TableDesc, ordinal: usize, old: &Datum, new: &Datum) -> bool {
    let mut keys = table.enforced_keys().filter(|key| key.columns.contains(&table.columns[ordinal].id));
    !same_value(old, new)
        && keys.any(|key| new.is_null() || [key.on_delete, key.on_update].contains(&KeyAction::SetDefault))
}
