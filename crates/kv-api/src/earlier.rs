//! Reads whose results are used again at later timestamps (docs/decisions/0087).

use std::sync::Arc;

use meridian_types::{Span, Timestamp};

/// The keys behind a result, and a timestamp at which the result holds.
#[derive(Clone, Debug)]
pub struct EarlierRead {
    /// They also cover the keys that were looked for in vain.
    pub spans: Arc<[Span]>,
    /// Versions above this timestamp are changes.
    pub since: Timestamp,
}
