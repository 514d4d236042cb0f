//! The fate of each part of a session when its work runs again, or on another node.
//!
//! Each struct of a session's state lists its fields in [`declare_parts!`](crate::declare_parts). A new field does not
//! compile until it is listed there.

/// A part's fate in a retry.
pub enum OnRedo {
    /// It returns to its state from before the work.
    Restored,
    /// The work gets the recorded outcomes again.
    Repeated,
    /// Work that has changed it does not run again, so the client gets 40001.
    Forbids,
    /// No work that can run again changes it.
    Unchanged,
    /// It is a cache, a statistic, or the bookkeeping of retries.
    Unobservable,
    /// Its own parts are declared.
    ByParts,
}

/// A part's fate in a request that is sent to another node.
pub enum OnVisit {
    /// It travels with the request, and its changes come back.
    Carried,
    /// A session that has such state sends nothing. A visit that needs it ends, and the sender runs the request.
    EndsVisit,
    /// A visit has its own, and the client cannot tell.
    Unobservable,
    /// Its own parts are declared.
    ByParts,
}

/// Lists all fields of a struct, each with its [`OnRedo`] and its [`OnVisit`].
#[macro_export]
macro_rules! declare_parts {
    ($name:ident { $($field:ident: ($redo:ident, $visit:ident),)* }) => {
        const _: fn(&$name) = |$name { $($field: _),* }| {
            $(let _ = ($crate::parts::OnRedo::$redo, $crate::parts::OnVisit::$visit);)*
        };
    };
}
