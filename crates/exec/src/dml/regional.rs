//! The checks of an UPDATE in regional indexes (docs/decisions/0133).

use std::collections::HashSet;

use futures::future::try_join;
use meridian_catalog::TableDesc;
use meridian_datum::Result;
use meridian_types::Key;

use super::{TableRow, WRITE_ROWS, duplicate_key};
use crate::context::Statement;
use crate::table::{TableWriter, Wanted, holders, lock_moves};

/// Checks the regions of changed rows, and locks and checks the unique values that they take. All indexes share the
/// round trips. An entry that keeps its key touches no claim.
pub(crate) async fn check_regional(
    stmt: &Statement,
    (table, writer): (&TableDesc, &TableWriter),
    old: &[TableRow],
    new: &[TableRow],
    changed: &[usize],
) -> Result<()> {
    writer.check_regions(stmt, old, new)?;
    let (mut vacated, mut seen) = (HashSet::<Key>::new(), HashSet::<Key>::new());
    let (mut taken, mut moved): (Vec<(usize, Wanted<'_>)>, Vec<Wanted<'_>>) = (Vec::new(), Vec::new());
    for index in
        writer.unique_indexes().filter(|index| index.is_regional() && index.is_constrained_by(changed))
    {
        for (at, (old, new)) in old.iter().zip(new).enumerate() {
            let before = index.existing_constrained_key(old);
            vacated.extend(before.clone());
            let Some(entry) = index.constrained_key(new)? else { continue };
            let value = index.identity(&entry)?;
            let stays =
                before.as_ref().map(|before| index.identity(before)).transpose()?.as_ref() == Some(&value);
            if !seen.insert(value) {
                return Err(duplicate_key(stmt, table, index, new));
            }
            if !stays {
                taken.push((at, (index, entry)));
            } else if before.as_ref() != Some(&entry) {
                moved.push((index, entry));
            }
        }
    }
    let (rows, taken): (Vec<usize>, Vec<Wanted<'_>>) =
        taken.into_iter().filter(|(_, (_, entry))| !vacated.contains(entry)).unzip();
    let (mut found, mut done) = (Vec::with_capacity(taken.len()), 0);
    while done < taken.len().max(moved.len()) {
        let part = |all: usize| all.min(done)..all.min(done + WRITE_ROWS.get());
        let (values, moves) = (&taken[part(taken.len())], &moved[part(moved.len())]);
        found.extend(try_join(holders(stmt, values), lock_moves(stmt, moves)).await?.0);
        done += WRITE_ROWS.get();
    }
    // A row may take the value that another row of the statement gives up.
    match found.iter().position(|holder| holder.as_ref().is_some_and(|holder| !vacated.contains(holder))) {
        Some(at) => Err(duplicate_key(stmt, table, taken[at].0, &new[rows[at]])),
        None => Ok(()),
    }
}
