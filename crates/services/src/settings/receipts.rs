//! The settings of receipts.

use std::sync::Arc;
use std::time::Duration;

use super::Settings;
use super::value::{self, Unit};

/// Applications change this setting with each request, so it is not decoded with the others, and outdates no plan.
pub(super) const AFTER_RECEIPT: &str = "after_receipt";

/// The other settings of receipts, decoded.
#[derive(Clone, Copy, Debug, Default)]
pub struct ReceiptSettings {
    /// `false` while `after_receipt` has never had a value, which spares statements its look-up.
    pub may_wait: bool,
    /// `report_receipt`
    pub is_reported: bool,
    /// `monotonic_reads`. An available session has this guarantee also on a node that runs it strictly.
    pub is_monotonic: bool,
    /// `receipt_timeout`; `None` when 0.
    pub timeout: Option<Duration>,
}

impl Settings {
    /// `after_receipt`, unless it is empty.
    pub fn after_receipt(&self) -> Option<Arc<str>> {
        self.lookup(AFTER_RECEIPT).filter(|text| !text.is_empty()).cloned()
    }

    pub(super) fn receipts(&self) -> ReceiptSettings {
        let millis = value::parse_int(&self.value("receipt_timeout"), Unit::Milliseconds);
        ReceiptSettings {
            may_wait: self.effective.receipts.may_wait
                || [&self.defaults, &*self.session, &*self.local]
                    .iter()
                    .any(|layer| layer.contains_key(AFTER_RECEIPT)),
            is_reported: &*self.value("report_receipt") == "on",
            is_monotonic: &*self.value("monotonic_reads") == "on" || self.wants_available(),
            timeout: millis
                .and_then(|ms| u64::try_from(ms).ok())
                .filter(|ms| *ms > 0)
                .map(Duration::from_millis),
        }
    }
}
