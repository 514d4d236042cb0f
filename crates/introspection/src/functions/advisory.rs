//! What the functions on advisory locks do.

use crate::functions::CatalogFunction;

/// What is done with an advisory lock.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum AdvisoryAction {
    /// It is waited for.
    Lock,
    /// It is taken where nobody is in the way.
    TryLock,
    /// It is given up.
    Unlock,
    /// All of the session are.
    UnlockAll,
}

/// A call of one of the functions on advisory locks.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct AdvisoryCall {
    /// What is done.
    pub action: AdvisoryAction,
    /// Others may have the lock, too.
    pub is_shared: bool,
    /// The transaction's end gives it up.
    pub is_of_transaction: bool,
}

impl AdvisoryCall {
    /// What a function does, if it is one of them.
    pub fn of(function: CatalogFunction) -> Option<Self> {
        use AdvisoryAction::{Lock, TryLock, Unlock, UnlockAll};
        use CatalogFunction as F;
        let (action, is_shared, is_of_transaction) = match function {
            F::AdvisoryLock => (Lock, false, false),
            F::AdvisoryLockShared => (Lock, true, false),
            F::AdvisoryXactLock => (Lock, false, true),
            F::AdvisoryXactLockShared => (Lock, true, true),
            F::TryAdvisoryLock => (TryLock, false, false),
            F::TryAdvisoryLockShared => (TryLock, true, false),
            F::TryAdvisoryXactLock => (TryLock, false, true),
            F::TryAdvisoryXactLockShared => (TryLock, true, true),
            F::AdvisoryUnlock => (Unlock, false, false),
            F::AdvisoryUnlockShared => (Unlock, true, false),
            F::AdvisoryUnlockAll => (UnlockAll, false, false),
            _ => return None,
        };
        Some(AdvisoryCall { action, is_shared, is_of_transaction })
    }
}
