//! The failures of a site's drivers.

use meridian_kv_api::KvError;

/// Why a step did not succeed. The text is meant for operators.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum SiteError {
    /// This site's store failed.
    #[error(transparent)]
    Kv(#[from] KvError),
    /// No reply came. The request may have been carried out.
    #[error("{0}")]
    Unreachable(String),
    /// A node could not or would not do it.
    #[error("{0}")]
    Refused(String),
}
