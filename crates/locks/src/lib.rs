//! The lock table of a shard leader: locks on points and spans under wound-wait.
//!
//! It is a pure data structure. It knows nothing of requests, time, replication or what a transaction is for: a caller
//! names a transaction by its id (whose order is its age), names a request by a [`Ticket`], and is told by [`Event`]s
//! which tickets were granted and which transactions were wounded.
//!
//! # Modes
//!
//! ```text
//!                  KS  P   S   NKX X   NKC C
//!  KeyShare        +   +   +   +   -   +   -    a row that another refers to
//!  Proof           +   +   +   +   +   -   -    a read that a commit validates
//!  Shared          +   +   +   -   -   -   -    a read
//!  NoKeyExclusive  +   +   -   -   -   -   -    a read that a new value may follow
//!  Exclusive       -   +   -   -   -   -   -    a read that any write may follow
//!  NoKeyCertify    +   -   -   -   -   -   -    a new value that takes effect
//!  Certify         -   -   -   -   -   -   -    any write that takes effect
//! ```
//! A writer first locks exclusively, and upgrades to `Certify` when it commits. Read validation (`Proof`) therefore
//! does not wait for idle holders of exclusive locks, and blocks only other commits. This is two-version two-phase
//! locking (Bernstein, Hadzilacos, Goodman 1987, section 5.4).
//!
//! # Rules (Rosenkrantz, Stearns, Lewis 1978; Spanner, section 4.2.1)
//!
//! ```text
//!  requester meets a conflicting ...      WoundWait        NoWait        Prepare
//!    pinned holder                        waits            WouldBlock    waits
//!    older unpinned holder                waits            WouldBlock    WouldDeadlock
//!    younger unpinned holder              wounds it        WouldBlock    wounds it
//!    older waiter                         waits behind     WouldBlock    waits behind a Prepare, else WouldDeadlock
//!    younger waiter                       passes it        passes it     passes it
//! ```
//! A *pinned* transaction is committing or prepared. It requests no more locks, so waiting for it cannot close a cycle.
//! All other waits are for older transactions, so there is no deadlock. Waiters are ordered by age, not by arrival.
//! Only the finitely many older transactions can pass an exclusive waiter, so a stream of shared locks cannot starve
//! it. A role's [priority](meridian_types::Priority::age) shifts the age of its transactions, and needs no rule here.
//!
//! [`Discipline::Patient`] is `WoundWait` without the wound. Its waits for younger holders can close a cycle, which the
//! requester finds through [`LockTable::waits_for`]. [`Discipline::Sparing`] is patient only with transactions below
//! SERIALIZABLE.
//!
//! A holder that asks for more on a key, by a stronger mode or by a span, passes the patient waiters for that key. They
//! may wait for it, so queuing behind them would be a deadlock.
//!
//! A younger holder is wounded only when nothing else stands in the way, since a wound that does not let the requester
//! proceed is wasted work.
//!
//! # Structures
//!
//! Points live in an ordered map by key. Spans live in a *segment map*: disjoint segments, each with its holders; a
//! span lock is cut along the existing borders. Whether a point is covered is thus one lookup, however many spans are
//! locked. Waiters for points are indexed by them, so that a release looks only at those it can help.
//!
//! Invariants (checked by [`LockTable::check_invariants`]):
//! - no two transactions hold conflicting locks on a common key;
//! - every waiter is blocked by a holder or by an older waiter;
//! - segments are disjoint, not empty, and have at least one holder.

#![cfg_attr(test, allow(clippy::unwrap_used))]

mod request;
mod segments;
mod table;

pub use request::{Acquired, Discipline, Event, LockView, Mode, Need, Target, Ticket, Tried};
pub use table::LockTable;
