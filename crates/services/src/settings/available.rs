//! The settings of available transactions.

use std::time::Duration;

use meridian_catalog::WriteQuorum;

use super::Settings;

/// The value with which a quorum is left to the tables.
pub(super) const BY_TABLE: &str = "table";

#[derive(Clone, Copy, Debug, Default)]
pub struct AvailableSettings {
    /// `consistency` is `available`.
    pub is_wanted: bool,
    pub write_quorum: Option<WriteQuorum>,
    pub(crate) read_quorum: Option<u32>,
    /// `sloppy_quorum`
    pub is_sloppy: bool,
    /// `receipt_timeout`, which also limits the wait for a quorum.
    pub timeout: Duration,
}

/// The normal form of a quorum; `None` if the value is invalid.
pub(super) fn normal_quorum(value: &str, is_for_writes: bool) -> Option<String> {
    if value.trim().eq_ignore_ascii_case(BY_TABLE) {
        return Some(BY_TABLE.to_owned());
    }
    let quorum = WriteQuorum::parse(value.trim())?;
    (is_for_writes || quorum != WriteQuorum::Committed).then(|| quorum.to_string())
}

impl Settings {
    pub(super) fn wants_available(&self) -> bool {
        self.lookup("consistency").is_some_and(|value| &**value == "available")
    }

    pub(super) fn available(&self) -> AvailableSettings {
        AvailableSettings {
            is_wanted: self.wants_available(),
            write_quorum: self.lookup("write_quorum").and_then(|value| WriteQuorum::parse(value)),
            read_quorum: self.lookup("read_quorum").and_then(|value| value.parse().ok()),
            is_sloppy: self.lookup("sloppy_quorum").is_none_or(|value| &**value == "on"),
            timeout: self.receipts().timeout.unwrap_or(Duration::MAX),
        }
    }
}
