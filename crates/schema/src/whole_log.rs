//! Changes the list of slots for which a database logs all of its tables.

use async_trait::boxed;
use meridian_catalog::{CatalogChange, DatabaseId, LoggedSlot};
use meridian_datum::Result;
use meridian_exec::{is_retry, sql_error};

use crate::{ATTEMPTS_MAX, DdlServices};

impl DdlServices {
    /// Adds and removes entries, and waits until all nodes write accordingly. A dropped database needs neither.
    ///
    /// # Errors
    /// As for any schema change.
    #[boxed]
    pub async fn list_slots(
        &self,
        database: DatabaseId,
        added: &[LoggedSlot],
        removed: &[LoggedSlot],
    ) -> Result<()> {
        let mut attempts = 0;
        loop {
            let catalog = self.catalog.acquire().await.map_err(sql_error)?.snapshot().clone();
            let Some(old) = catalog.database_by_id(database) else { return Ok(()) };
            let mut slots = old.logged_slots();
            slots.retain(|slot| !removed.contains(slot) && !added.contains(slot));
            slots.extend_from_slice(added);
            if slots == old.logged_slots() {
                return Ok(());
            }
            let planned = DdlServices { planned_on: Some(catalog.version()), ..self.clone() };
            attempts += 1;
            match planned.change(vec![CatalogChange::ReplaceDatabase(old.with_logged_slots(&slots))]).await {
                Err(error) if is_retry(&error) && attempts < ATTEMPTS_MAX => {}
                changed => return changed.map(drop),
            }
        }
    }
}
