//! What can go wrong with a backup's files.

/// An error about files. A variant exists where SQL has another SQLSTATE or another hint.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum BackupError {
    /// Not the address of a folder.
    #[error("invalid address of a folder for backups: \"{url}\"")]
    Address {
        /// As it was given, without what may be secret.
        url: String,
        /// What is wrong with it.
        why: &'static str,
    },
    /// A kind of store that this build does not speak to.
    #[error("backups at {scheme}:// are not supported")]
    Scheme {
        /// Its scheme.
        scheme: String,
    },
    /// The address contains credentials.
    #[error("the address of a folder for backups must not contain credentials")]
    Secret,
    /// The node's environment lacks what the store needs.
    #[error("the node has no credentials for {scheme}://")]
    NoCredentials {
        /// The store's scheme.
        scheme: &'static str,
        /// The variables that are missing.
        missing: String,
    },
    /// The store does not accept the node's credentials, or gives them no right.
    #[error("access to \"{name}\" is denied: {detail}")]
    Denied {
        /// Its full name.
        name: String,
        /// What the store says.
        detail: String,
    },
    /// The store keeps a file in a class from which it cannot be read at once.
    #[error("\"{name}\" is archived")]
    Archived {
        /// Its full name.
        name: String,
    },
    /// A folder or a file is not there.
    #[error("\"{name}\" does not exist")]
    Missing {
        /// Its full name.
        name: String,
    },
    /// There is no room, or no right to write.
    #[error("could not write \"{name}\": {detail}")]
    Write {
        /// Its full name.
        name: String,
        /// What the store says.
        detail: String,
        /// The disk is full.
        is_full: bool,
    },
    /// The store does not give a file.
    #[error("could not read \"{name}\": {detail}")]
    Read {
        /// Its full name.
        name: String,
        /// What the store says.
        detail: String,
    },
    /// The store does not answer, or says that it can't at the moment. The same request may succeed later.
    #[error("the store of \"{name}\" is not available: {detail}")]
    Away {
        /// The full name of the file or the folder.
        name: String,
        /// How the last attempt has ended.
        detail: String,
    },
    /// A file is not what was written.
    #[error("\"{name}\" is damaged")]
    Damaged {
        /// Its full name.
        name: String,
        /// What does not fit.
        what: String,
    },
    /// A format that a later release has written.
    #[error("\"{name}\" has format {found}, and this release reads formats up to {known}")]
    Format {
        /// Its full name.
        name: String,
        /// Its format.
        found: String,
        /// The newest known one.
        known: u32,
    },
}
