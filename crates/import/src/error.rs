//! Why a step of an import ends with status 1.

use meridian_publisher::PublisherError;

pub(crate) type Result<T> = std::result::Result<T, ImportError>;

/// Why a step has failed. No message has a password.
#[derive(Debug, thiserror::Error)]
pub enum ImportError {
    /// A flag can't be used.
    #[error("{flag}: {detail}")]
    Usage {
        /// The flag.
        flag: &'static str,
        /// What is wrong with it.
        detail: String,
    },
    /// A server can't be reached, or refuses a statement.
    #[error("the {side}: {error}")]
    Server {
        /// `source`, `target` or `cluster`
        side: &'static str,
        /// Its answer.
        error: PublisherError,
    },
    /// pg_dump or pg_restore can't run, or has failed.
    #[error("{program}: {detail}")]
    Program {
        /// Its name.
        program: &'static str,
        /// Its message.
        detail: String,
    },
    /// Obstacles were printed.
    #[error("the import can't go on: mend what fails, and run this command again")]
    Obstacles,
    /// Omissions were printed, and are not accepted.
    #[error("the target would lack what stays behind: mend that, or accept it with --leave-behind")]
    Omissions,
    /// The target has no import of this source.
    #[error("database {database} of the target has no import of this source under way")]
    NoImport {
        /// The target's database.
        database: String,
    },
    /// The subscription is disabled, or has no slot yet.
    #[error("the import is not running: run the interrupted step again")]
    NotRunning,
    /// The changes that the target lacks are gone from the source.
    #[error(
        "the import's slot is gone: run `meridian import abandon`, drop the target's database, and start anew"
    )]
    SlotGone,
    /// The subscription fails again and again.
    #[error("the target can't follow the source: {error}; it keeps trying until `meridian import abandon`")]
    Stalled {
        /// The subscription's error.
        error: String,
    },
    /// Writers of the source were printed.
    #[error("the source is still written: stop its writers, and run this command again")]
    StillWritten,
    /// Differences were printed.
    #[error("the target differs from the source, and nothing was removed")]
    Differences,
}

impl ImportError {
    /// The SQLSTATE, if a server has refused a statement or a login.
    pub(crate) fn state(&self) -> Option<&str> {
        match self {
            ImportError::Server { error: PublisherError::Server { state, .. }, .. } => Some(state.as_str()),
            _ => None,
        }
    }
}
