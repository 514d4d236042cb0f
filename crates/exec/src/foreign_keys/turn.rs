//! Foreign keys at the turn of an available write.
//!
//! The write has the effects of its actions already, for the rows that it saw. It may also give a key that one parent
//! has lost to another. The rows that it has put under such a key belong to the new parent, and all others to the old one.

use meridian_catalog::{KeyAction, Timing, TriggerEvent};
use meridian_datum::{Datum, Result, SqlError, SqlState};

use super::follow::{Cause, KeyChange, KeyEvent, violation};
use super::link::{Link, Side};
use crate::available::OwnRows;
use crate::context::Statement;
use crate::dml::TableRow;

impl KeyEvent {
    /// Settles the keys that have a parent again, unless rows are to follow. Returns those that are left, in order.
    /// An older write has no `own` rows, and all rows under such keys stay.
    pub(super) async fn at_turn(
        &mut self,
        stmt: &Statement,
        own: Option<&OwnRows>,
    ) -> Result<Vec<Vec<Datum>>> {
        let link = self.link.clone();
        // A strict transaction can hand children over too: in one statement, or while the constraint is deferred.
        let may_hand_over = link.key().has_period
            || link.key().timing != Timing::Immediate
            || own.is_none_or(|own| own.hands_over(link.key().oid));
        if self.action() == KeyAction::NoAction && may_hand_over {
            return Ok(Vec::new());
        }
        // A row that has left ahead of its parent is out of this action's reach, and may be under another parent.
        if let Some(key) = own.and_then(|own| strayed_from(stmt, own, &link, &self.keys)) {
            return Err(violation(stmt, &link, self.cause, key));
        }
        let keys = self.keys.iter().map(|change| change.key.clone()).collect();
        let mut gone = link.without_parent(stmt, Side::Parent, keys).await?;
        gone.sort_unstable();
        let has_parent = |change: &KeyChange| gone.binary_search(&change.key).is_err();
        if own.is_some() && self.writes() {
            let reused = self.keys.iter().filter(|change| has_parent(change));
            let mut reused: Vec<Vec<Datum>> = reused.map(|change| change.key.clone()).collect();
            reused.sort_unstable();
            return Ok(reused);
        }
        let (reused, rest): (Vec<_>, Vec<_>) =
            std::mem::take(&mut self.keys).into_iter().partition(has_parent);
        self.keys = rest;
        if let Some(own) = own.filter(|_| !reused.is_empty()) {
            let (finder, mut memory) = (link.finder(stmt)?, stmt.memory.reservation());
            let found = finder.rows(stmt, &reused, &mut memory).await?;
            for (change, rows) in reused.iter().zip(found) {
                if !rows.iter().all(|row| own.has_assigned(link.child(), row, link.from())) {
                    return Err(violation(stmt, &link, self.cause, &change.key));
                }
            }
        }
        Ok(Vec::new())
    }
}

/// An old key from which another action has taken a row elsewhere than its parent has gone.
fn strayed_from<'k>(
    stmt: &Statement,
    own: &OwnRows,
    link: &Link,
    keys: &'k [KeyChange],
) -> Option<&'k [Datum]> {
    let departures = own.departures(link.key().oid, |values| compared(link, values));
    if departures.is_empty() {
        return None;
    }
    // The rows have the child's types, which can't be compared with the parent's.
    let of_child = |values: &[Datum]| link.of_child(stmt, values).map(|values| compared(link, &values));
    for change in keys {
        let Some(key) = of_child(change.key.as_slice()) else { continue };
        let Some(taken_to) = departures.get(&key) else { continue };
        let next = change.next.as_ref().and_then(|next| of_child(next.as_slice()));
        if taken_to.iter().any(|to| Some(to) != next.as_ref()) {
            return Some(change.key.as_slice());
        }
    }
    None
}

/// A child's values in a form in which those of one parent are equal.
fn compared(link: &Link, values: &[Datum]) -> Vec<Datum> {
    let (key, mut forms) = (link.key(), Vec::with_capacity(values.len()));
    for (at, (column, value)) in key.columns.iter().zip(values).enumerate() {
        let padded = if link.ignores_blanks(at) { value.expect_str() } else { None };
        let trimmed = padded.map(|text| Datum::from(text.trim_end_matches(' ')));
        let form = trimmed.or_else(|| link.spelling(at, value)).unwrap_or_else(|| value.clone());
        forms.push(match key.equality(*column) {
            Some(collator) => collator.key(&form),
            None => form,
        });
    }
    forms
}

/// Leaves in `found` the rows that follow their parents. It has a list for each of the `keys`.
///
/// # Errors
/// 23503 for a row whose parent is in doubt, and 55000 if the action would need triggers.
pub(super) fn select_followers(
    stmt: &Statement,
    own: Option<&OwnRows>,
    (link, cause, event): (&Link, Cause, TriggerEvent),
    keys: &[KeyChange],
    reused: &[Vec<Datum>],
    found: &mut [Vec<TableRow>],
) -> Result<()> {
    let child = link.child();
    if let Some(own) = own {
        for (change, rows) in keys.iter().zip(found.iter_mut()) {
            let is_own = |row: &TableRow| own.has_assigned(child, row, link.from());
            let is_mixed = |row: &TableRow| own.is_mixed(child, row, link.from());
            let is_in_doubt = if reused.binary_search(&change.key).is_ok() {
                rows.retain(|row| !is_own(row));
                // A child of the new parent has merged into one of the old.
                rows.iter().any(|row| own.has_met(child, row) || is_mixed(row))
            } else {
                // The row was meant for a parent that has not got the key.
                cause == Cause::Changed && rows.iter().any(|row| is_own(row) || is_mixed(row))
            };
            // Another key's action has put the row under this key, so it need not belong to the old parent.
            let has_followed =
                |row: &TableRow| own.has_followed_other(child, row, link.key().oid, link.from());
            if is_in_doubt || rows.iter().any(has_followed) {
                return Err(violation(stmt, link, cause, &change.key));
            }
        }
    }
    let mut triggers = child.notes.triggers.iter().filter(|t| t.is_of_rows && t.enabled.holds_for(false));
    // The writes of a trigger are only rehearsed.
    let writes_rows = stmt.trigger_depth == 0 && found.iter().any(|rows| !rows.is_empty());
    if writes_rows && triggers.any(|trigger| trigger.is_about(event)) {
        let message = format!(
            "the action of \"{}\" reaches a row that the write has not seen, and table \"{}\" has triggers",
            link.key().name,
            child.name
        );
        return Err(SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message));
    }
    Ok(())
}
