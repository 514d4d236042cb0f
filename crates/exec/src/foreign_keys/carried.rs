//! Foreign keys of the rows that an open transaction carries over a schema change.

use meridian_catalog::{KeyAction, ObjectId};
use meridian_datum::{Datum, Result};

use super::follow::{Cause, broken_by, violation};
use super::{Link, Side, Watch, pick};
use crate::carry::RowChange;
use crate::context::Statement;

impl Watch {
    /// `true` if `concerns` selects one of the links.
    pub(crate) fn has_link(&self, concerns: impl Fn(&Link) -> bool) -> bool {
        self.own.iter().chain(&self.pointing).any(|link| concerns(link))
    }

    /// Checks and locks both ends of the links that `concerns` selects. No action runs: the statements have answered.
    ///
    /// # Errors
    /// 23503 if the changes leave a row without its parent, and the constraint is not deferred.
    pub(crate) async fn check_carried(
        &self,
        stmt: &Statement,
        changes: &[RowChange],
        concerns: &(dyn Fn(&Link) -> bool + Sync),
    ) -> Result<()> {
        for link in self.own.iter().filter(|link| concerns(link) && link.keeps_flags()) {
            let rows = changes.iter().filter_map(|change| change.after.as_deref());
            let all = rows.map(|row| link.children_of(row, pick(row, link.from())));
            let children = all.filter(|children| !children.key.iter().any(Datum::is_null)).collect();
            Box::pin(link.adopt(stmt, Side::Child, children)).await?;
        }
        for link in self.pointing.iter().filter(|link| concerns(link) && link.keeps_flags()) {
            // A row that keeps its region and its key needs no flag that the committed one does not.
            let place = |row: &Vec<Datum>| {
                (pick(row, link.to()), link.parent().region_ordinal().map(|at| row[at].clone()))
            };
            let places = changes
                .iter()
                .map(|change| [&change.before, &change.after].map(|row| row.as_ref().map(place)));
            let keys = places
                .filter(|[before, after]| before != after)
                .flatten()
                .flatten()
                .map(|(key, _)| key)
                .collect();
            Box::pin(link.flag_referred(stmt, keys)).await?;
        }
        if stmt.session.is_replica() {
            return Ok(());
        }
        for link in self.own.iter().filter(|link| concerns(link) && self.checks(link)) {
            let mut keys = Vec::new();
            for RowChange { before, after, .. } in changes {
                let Some(after) = after else { continue };
                if before.as_ref().is_none_or(|before| {
                    !link.is_same_key(&pick(before, link.from()), &pick(after, link.from()))
                }) {
                    keys.extend(link.reference(stmt, after)?);
                }
            }
            check_keys(stmt, link, Cause::Referring, keys).await?;
        }
        for link in self.pointing.iter().filter(|link| concerns(link) && self.checks(link)) {
            let (mut removed, mut changed) = (Vec::new(), Vec::new());
            for RowChange { before, after, .. } in changes {
                let key = before.as_ref().map(|before| pick(before, link.to()));
                let Some(key) = key.filter(|key| !key.iter().any(Datum::is_null)) else { continue };
                match after {
                    None => removed.push(key),
                    Some(after) if pick(after, link.to()) != key => changed.push(key),
                    Some(_) => {}
                }
            }
            check_keys(stmt, link, Cause::Removed, removed).await?;
            check_keys(stmt, link, Cause::Changed, changed).await?;
        }
        Ok(())
    }
}

async fn check_keys(stmt: &Statement, link: &Link, cause: Cause, mut keys: Vec<Vec<Datum>>) -> Result<()> {
    if keys.is_empty() {
        return Ok(());
    }
    // No plan of the transaction may have named the parent, whose rows it locks now.
    let parents = stmt.catalog.partition_tree(link.key().parent).into_iter().map(|table| table.id);
    let parents: Vec<ObjectId> = parents.chain([link.key().parent]).map(ObjectId::from).collect();
    stmt.deferred.note_used(&parents);
    keys.sort_unstable();
    keys.dedup_by(|a, b| link.is_same_key(a, b));
    let (key, broken) = (link.key(), broken_by(stmt, link, cause, keys).await?);
    let action = match cause {
        Cause::Referring => KeyAction::NoAction,
        Cause::Removed => key.on_delete,
        Cause::Changed => key.on_update,
    };
    match broken.first() {
        None => Ok(()),
        Some(_) if action == KeyAction::NoAction && stmt.deferred.waits((key.oid, key.timing)) => {
            stmt.deferred.add(link, cause, broken);
            Ok(())
        }
        Some(values) => Err(violation(stmt, link, cause, values)),
    }
}
