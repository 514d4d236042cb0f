//! Conversion between domain types and their form on the wire.
//!
//! Every conversion to the wire is total. Every conversion from it is total too, into a typed error: a frame of a
//! confused or hostile peer is refused, never a panic.

mod admin;
mod copy;
mod paxos;
mod peer;
mod probes;
mod repair;
mod shard;
#[cfg(test)]
mod tests;
mod tie;
mod time;
mod types;

/// The generated code.
#[allow(clippy::all, clippy::unwrap_used, unreachable_pub, missing_docs)]
pub(crate) mod proto {
    include!(concat!(env!("OUT_DIR"), "/meridian.v1.rs"));
}

pub(crate) use peer::frame_of;

/// Why bytes from the wire are not a message of ours.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum WireError {
    /// A field that every sender sets is absent, or holds a variant that this version does not know.
    #[error("field {field} is missing")]
    Missing {
        /// Which.
        field: &'static str,
    },
    /// A field holds what no sender means.
    #[error("field {field} is out of range")]
    OutOfRange {
        /// Which.
        field: &'static str,
    },
}

/// The content of a field that must be there.
fn need<T>(value: Option<T>, field: &'static str) -> Result<T, WireError> {
    value.ok_or(WireError::Missing { field })
}

/// Converts every element, or fails with the first one that does not convert.
fn all<A, B: TryFrom<A, Error = WireError>>(items: Vec<A>) -> Result<Vec<B>, WireError> {
    items.into_iter().map(B::try_from).collect()
}

/// Converts every element.
fn each<A, B: From<A>>(items: Vec<A>) -> Vec<B> {
    items.into_iter().map(B::from).collect()
}

/// Converts what is there.
fn maybe<A, B: TryFrom<A, Error = WireError>>(item: Option<A>) -> Result<Option<B>, WireError> {
    item.map(B::try_from).transpose()
}
