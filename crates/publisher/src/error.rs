//! What goes wrong with a publisher.

use std::io;

/// Why a server can't be followed.
#[derive(Debug, thiserror::Error)]
pub enum PublisherError {
    /// The connection string makes no sense.
    #[error("{0}")]
    Target(String),
    /// The connection is gone, or never was.
    #[error("{0}")]
    Io(#[from] io::Error),
    /// The connection is there, and nothing comes of it.
    #[error("the publisher has sent nothing for too long")]
    Silent,
    /// The server refuses.
    #[error("{message}")]
    Server {
        /// SQLSTATE.
        state: String,
        /// In its words.
        message: String,
    },
    /// The server says what nobody expects.
    #[error("the server has sent {0}")]
    Protocol(String),
}
