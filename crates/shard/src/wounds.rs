//! The last wounds at a leader. A victim without a waiting request learns of its wound only with its next request.

use std::collections::VecDeque;

use meridian_types::TxnId;

use crate::AbortReason;

/// Wounds that are remembered. The victim of an older one hears only that its locks are lost.
const WOUNDS_MAX: usize = 256;

#[derive(Debug, Default)]
pub(crate) struct Wounds(VecDeque<(TxnId, AbortReason)>);

impl Wounds {
    /// Remembers why a transaction was aborted, if it was wounded.
    pub(crate) fn note(&mut self, txn: TxnId, reason: &AbortReason) {
        if matches!(reason, AbortReason::Wounded { .. }) {
            self.0.truncate(WOUNDS_MAX - 1);
            self.0.push_front((txn, reason.clone()));
        }
    }

    /// Why a transaction has no locks here any more.
    pub(crate) fn reason(&self, txn: TxnId) -> AbortReason {
        let wound = self.0.iter().find(|(victim, _)| *victim == txn);
        wound.map_or(AbortReason::LocksLost, |(_, reason)| reason.clone())
    }
}
