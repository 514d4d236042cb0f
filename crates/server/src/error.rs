//! Why a command ends with exit status 1. Each message is one line that says what to change.

use std::net::SocketAddr;
use std::path::PathBuf;

use meridian_member::Refused;
use meridian_storage::StorageError;
use meridian_types::{Spoken, Version};

/// An error that ends the process.
#[derive(Debug, thiserror::Error)]
pub enum ServerError {
    /// Flags that don't go together.
    #[error("{detail}")]
    Usage {
        /// What to change.
        detail: String,
    },
    /// A port is taken, or the address is not this machine's.
    #[error("cannot listen on {address} for {what}: {error}")]
    Listen {
        /// Which service.
        what: &'static str,
        /// Where.
        address: SocketAddr,
        /// What the system says.
        error: std::io::Error,
    },
    /// The folder can't be created or read.
    #[error("data directory {}: {error}", .path.display())]
    Folder {
        /// Which.
        path: PathBuf,
        /// What the system says.
        error: std::io::Error,
    },
    /// The storage engine does not open.
    #[error("data directory {}: {error}", .path.display())]
    Storage {
        /// Which.
        path: PathBuf,
        /// Why.
        error: StorageError,
    },
    /// The keys given do not fit the folder.
    #[error("data directory {} {refusal}", .path.display())]
    Key {
        /// Which.
        path: PathBuf,
        /// Why.
        refusal: Box<crate::KeyRefusal>,
    },
    /// The folder belongs to nodes of another version.
    #[error("data directory {} has version {found}, and this build speaks {spoken}: {advice}", .path.display())]
    Format {
        /// Which.
        path: PathBuf,
        /// The folder's.
        found: Version,
        /// This binary's.
        spoken: Spoken,
        /// What to do.
        advice: &'static str,
    },
    /// The folder's node has left the cluster for good.
    #[error(transparent)]
    Refused(#[from] Refused),
    /// The folder does not know (any more) what its node has promised.
    #[error(
        "data directory {}: {detail}; a node that does not know what it has promised must not vote as the node that it was: \
         move the directory away and start again, and it joins as a new node",
        .path.display()
    )]
    LogLost {
        /// Which.
        path: PathBuf,
        /// What was found.
        detail: String,
    },
    /// The data engine does not open, and no other node has its rows.
    #[error(
        "data directory {}: the data is damaged ({detail}), and this node has no peers to rebuild it from; its files stay in \
         place: try `meridian salvage`, or restore a backup into a new directory",
        .path.display()
    )]
    DataLost {
        /// Which.
        path: PathBuf,
        /// What was found.
        detail: String,
    },
    /// The other side refused or is not there.
    #[error("{0}")]
    Admin(#[from] meridian_rpc::admin::AdminError),
    /// A certificate or its key is of no use.
    #[error("{}: {detail}", .path.display())]
    Certificate {
        /// Which file.
        path: PathBuf,
        /// What is wrong.
        detail: String,
    },
    /// The rules for clients are of no use.
    #[error("{}: {detail}", .path.display())]
    Rules {
        /// Which file.
        path: PathBuf,
        /// What is wrong, and where.
        detail: String,
    },
    /// The binary makes other sort keys than indexes hold.
    #[error("{detail}")]
    SortKeys {
        /// How they differ, and what to do.
        detail: String,
    },
    /// A latency table can't be read.
    #[error("latency table {name}: {detail}")]
    Latency {
        /// Which.
        name: String,
        /// Why.
        detail: String,
    },
    /// What is on disk is not known any more, or can't be written.
    #[error("storage failed, as the log says: start the node again, and it goes on from what is there")]
    StorageFailed,
    /// The cluster could not be brought up.
    #[error("cluster did not come up: {detail}")]
    Bootstrap {
        /// Where it stopped.
        detail: String,
    },
}
