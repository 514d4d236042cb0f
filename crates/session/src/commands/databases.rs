//! DROP DATABASE waits for the sessions of the database.

use std::sync::Arc;
use std::time::Duration;

use meridian_catalog::{CatalogSnapshot, DatabaseId};
use meridian_datum::{SqlError, SqlState};
use meridian_exec::{SessionView, check_may_signal};
use meridian_kv_api::Signal;

use crate::client::Client;

/// A client that has just left may still be counted. PostgreSQL is as patient.
const PATIENCE: Duration = Duration::from_secs(5);
const LOOK: Duration = Duration::from_millis(50);

impl Client {
    /// Waits until no node has a session in a database. With `force` they are ended.
    ///
    /// # Errors
    /// 55006 where they stay; 42501 where one is not the caller's to end.
    pub(crate) async fn wait_until_unused(
        &mut self,
        catalog: &Arc<CatalogSnapshot>,
        database: DatabaseId,
        force: bool,
    ) -> Result<(), SqlError> {
        let (role, view) = (self.role(), self.view.clone());
        let Some(database) = catalog.database_by_id(database) else { return Ok(()) };
        let mut left = PATIENCE;
        loop {
            let mut others = self.cancel.guard(view.sessions()).await??;
            others.retain(|session| session.database == database.name);
            if others.is_empty() {
                return Ok(());
            }
            if left.is_zero() {
                return Err(in_use(&database.name, others.len()));
            }
            if force {
                let caller = &self.identity.authority(&role, catalog, &self.database).authority;
                others
                    .iter()
                    .try_for_each(|other| check_may_signal(caller, catalog, other, Signal::Terminate))?;
                for other in &others {
                    self.cancel.guard(view.signal(other, Signal::Terminate)).await??;
                }
            }
            self.cancel.guard(tokio::time::sleep(LOOK)).await?;
            left = left.saturating_sub(LOOK);
        }
    }
}

#[cold]
fn in_use(database: &str, others: usize) -> SqlError {
    let message = format!("database \"{database}\" is being accessed by other users");
    let detail = match others {
        1 => "There is 1 other session using the database.".to_owned(),
        _ => format!("There are {others} other sessions using the database."),
    };
    SqlError::new(SqlState::OBJECT_IN_USE, message).with_detail(detail)
}
