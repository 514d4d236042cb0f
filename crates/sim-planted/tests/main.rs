//! Proof that the simulation finds bugs: these tests run it on cores that misbehave on purpose.
//!
//! The feature `planted-bugs` compiles the bugs in, switched off, and only a test can switch one on. A release does not
//! have the feature.

mod cluster;
mod failover;
mod nodes;
mod paxos;
mod placement;
