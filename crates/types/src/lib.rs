//! The vocabulary that every layer of Meridian shares: identifiers, timestamps, ballots, keys and spans, and the
//! limits that bound queues and messages.
//!
//! The crate knows nothing of I/O, of clocks or of encodings of SQL values. Every quantity is a newtype, so that a
//! slot can't be passed for a timestamp. All of them are ordered, since sorted iteration is how the cores stay
//! deterministic.
//!
//! Sources: Spanner (OSDI 2012) section 3 for [`TtInterval`], section 4.1 for timestamps; Paxos Made Simple for
//! [`Ballot`] and [`Slot`].

mod by_member;
mod changes;
mod cores;
mod derived;
mod family;
mod ids;
mod kernel_clock;
mod key;
mod key_values;
mod key_versions;
mod labels;
pub mod limits;
mod priority;
mod quick_hash;
mod rng;
mod span;
mod span_entries;
mod spans;
mod stripes;
mod time;
pub mod version;

pub use by_member::ByMember;
pub use changes::{Change, ChangePosition, ChangesPage, ChangesRequest, FirstChanges};
pub use cores::{cores, set_cores};
pub use derived::{Derived, HeldBytes};
pub use family::{FamilyKey, FamilyMember};
pub use ids::{Ballot, ClusterId, FolderId, GroupId, NodeId, Slot, TxnId};
pub use kernel_clock::{KernelReading, Leap};
pub use key::Key;
pub use key_values::{KeyValues, SortedKeyValues};
pub use key_versions::{KeyVersion, VersionsPage, VersionsRequest, VersionsResume};
pub use labels::Labels;
pub use priority::Priority;
pub use quick_hash::{QuickHasher, QuickMap};
pub use rng::SeededRng;
pub use span::Span;
pub use span_entries::SpanEntries;
pub use spans::SpanSet;
pub use stripes::{ReadGuard, ReadMostly, Striped, WriteGuard};
pub use time::{Duration, Timestamp, TtInterval};
pub use version::{ClusterVersion, Gate, NotSpoken, Spoken, Version};
