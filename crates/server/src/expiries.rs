//! Gauges of the certificates and keys that must be renewed in time.

use std::sync::atomic::Ordering;

use chrono::{DateTime, Utc};
use meridian_node::machine_time;
use meridian_rpc::Security;

use crate::identity::Folder;

/// Times are in seconds. A missing certificate or list never ends, and one that has ended has 0 left.
pub(crate) fn gauges(security: &Security, folder: &Folder) -> Vec<(String, u64)> {
    let now = Utc::now();
    let left = |end: Option<DateTime<Utc>>| {
        end.map_or(u64::MAX, |end| (end - now).num_seconds().max(0).unsigned_abs())
    };
    let key_age = folder.keys().map_or(0, |keys| machine_time().since(keys.active().1).as_millis() / 1_000);
    let gauges = [
        ("certificate_seconds", left(security.valid_until())),
        ("ca_certificate_seconds", left(security.authorities_valid_until())),
        ("revocation_list_seconds", left(security.revocations_valid_until())),
        ("encryption_key_age_seconds", key_age),
        ("encryption_master_key_fails", folder.master_fault().is_some().into()),
        ("certificates_stale", crate::certificates::IS_STALE.load(Ordering::Relaxed).into()),
    ];
    gauges.into_iter().map(|(name, value)| (name.to_owned(), value)).collect()
}
