//! State that follows the settings at once, however they change: by SET, `set_config`, a SET clause or a rollback.

use std::fmt;
use std::sync::{Arc, Weak};

use meridian_kv_api::KvTxn;

use super::Settings;

type IsSuperuser = Arc<dyn Fn(&str) -> bool + Send + Sync>;

#[derive(Clone, Default)]
pub(super) struct Followers {
    /// Asks the catalog about a role. `None` until the settings belong to a session.
    is_superuser: Option<IsSuperuser>,
    /// The read-write transaction whose waits `lock_timeout` limits.
    txn: Option<Weak<dyn KvTxn>>,
}

impl fmt::Debug for Followers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Followers").finish_non_exhaustive()
    }
}

impl Settings {
    /// Derives `is_superuser` from the role from now on.
    pub(crate) fn follow_role(&mut self, is_superuser: impl Fn(&str) -> bool + Send + Sync + 'static) {
        self.followers.is_superuser = Some(Arc::new(is_superuser));
        self.derive_superuser();
    }

    /// As in PostgreSQL, the setting describes the session's own role, also within a SECURITY DEFINER routine.
    pub fn derive_superuser(&mut self) {
        let Some(is_superuser) = &self.followers.is_superuser else { return };
        let role = self.lookup("role").filter(|role| &***role != "none");
        let role = role.or_else(|| self.lookup("session_authorization"));
        let value = if role.is_some_and(|role| is_superuser(role)) { "on" } else { "off" };
        if &*self.value("is_superuser") != value {
            Arc::make_mut(&mut self.defaults).insert("is_superuser".to_owned(), value.into());
            self.generation += 1;
        }
    }

    /// Tells `txn` of each change of `lock_timeout`, so that one in the middle of a statement holds for its next wait.
    #[inline]
    pub fn limit_waits_of(&mut self, txn: &Arc<dyn KvTxn>) {
        self.followers.txn = Some(Arc::downgrade(txn));
    }

    pub(super) fn pass_on_lock_timeout(&self) {
        if let Some(txn) = self.followers.txn.as_ref().and_then(Weak::upgrade) {
            txn.set_lock_timeout(self.effective.lock_timeout);
        }
    }
}
