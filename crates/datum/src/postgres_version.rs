//! The release of PostgreSQL that a session behaves as.

/// The value of the setting `postgres_version`. Newer syntax works under each version; the version decides only where the
/// releases differ in something that 15 accepts. Stored values and definitions mean the same under each, and an
/// index records the version where it changes a computed value.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub enum PostgresVersion {
    /// PostgreSQL 15.
    #[default]
    V15,
    /// PostgreSQL 18.
    V18,
}

impl PostgresVersion {
    /// The versions, oldest first.
    pub const ALL: [PostgresVersion; 2] = [PostgresVersion::V15, PostgresVersion::V18];

    /// The name under which databases and roles store the setting. PostgreSQL accepts any name with a dot, so their
    /// dumps can be restored there.
    pub const STORED_SETTING: &'static str = "meridian.postgres_version";

    /// The version that the setting names so.
    pub fn named(name: &str) -> Option<PostgresVersion> {
        Self::ALL.into_iter().find(|version| version.name() == name)
    }

    /// The major version, as the setting has it.
    pub const fn name(self) -> &'static str {
        match self {
            Self::V15 => "15",
            Self::V18 => "18",
        }
    }

    /// `server_version`
    pub const fn release(self) -> &'static str {
        match self {
            Self::V15 => "15.0",
            Self::V18 => "18.0",
        }
    }

    /// `true` where the behaviour is that of PostgreSQL 18.
    pub const fn is_18(self) -> bool {
        matches!(self, Self::V18)
    }
}
