//! Existing sequences that the defaults of restored tables use.
//!
//! Other tables may use them too, so a restore does not move them.

use meridian_backup::Manifest;
use meridian_catalog::{Carried, CatalogSnapshot, Counter, Landing, ObjectId, SequenceDesc};
use meridian_datum::{Result, SqlError, SqlState};

use super::names::full_name;
use super::write::counters;
use crate::DdlServices;

/// The existing sequences that may be behind, each with the last value that the backup's had given.
fn borrowed<'c>(
    manifest: &Manifest,
    carried: &Carried,
    landing: &Landing,
    now: &'c CatalogSnapshot,
) -> Vec<(&'c SequenceDesc, i64)> {
    let mut found = Vec::new();
    for (old, new) in landing.borrowed() {
        let (Some(old), Some(new)) =
            (carried.snapshot().sequence(ObjectId(*old)), now.sequence(ObjectId(*new)))
        else {
            continue;
        };
        // The very same counter may seem to go back, because nodes return the values that they have not given.
        if new.cycle || (carried.is_own && old.counter_id() == new.counter_id()) {
            continue;
        }
        let stored = manifest.counters.iter().find(|counter| counter.sequence == old.counter_id().0);
        let then = stored.and_then(|counter| Counter::decode(&counter.bytes));
        found.extend(then.filter(|then| then.is_called).map(|then| (&**new, then.last)));
    }
    found
}

/// Warns of each existing sequence that would give values which the restored rows may have.
pub(super) async fn warn_if_behind(
    services: &DdlServices,
    manifest: &Manifest,
    carried: &Carried,
    landing: &Landing,
    now: &CatalogSnapshot,
) -> Result<()> {
    for (sequence, given) in borrowed(manifest, carried, landing, now) {
        let at = services.present_moment().await?;
        let stored = counters(services, &[sequence], at).await?.into_values().flatten().next();
        let present = stored.and_then(|counter| Counter::decode(&counter.bytes));
        let Some((_, next)) = sequence.take(&present.unwrap_or_else(|| sequence.untouched()), 1) else {
            continue;
        };
        let is_behind = if sequence.increment > 0 { next <= given } else { next >= given };
        if is_behind {
            let message = format!("sequence \"{}\" is behind that of the backup", sequence.head.name);
            let name = full_name(now, sequence.head.schema, &sequence.head.name).replace('\'', "''");
            services.session.warn(
                SqlError::new(SqlState::WARNING, message)
                    .with_detail("The restored defaults use it, and may repeat values of the restored rows.")
                    .with_hint(format!("To skip those values, run SELECT setval('{name}', {given}).")),
            );
        }
    }
    Ok(())
}
