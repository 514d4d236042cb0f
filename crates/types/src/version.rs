//! What nodes of different builds may say to each other and write down.
//!
//! During a rolling upgrade old and new nodes share a cluster. What an old one does not understand waits behind a gate, and
//! a gate opens for the whole cluster at once:
//!
//! ```text
//!   each node is renewed --> every node speaks 3 --> each folder is raised to 3 --> the setting `version` becomes 3
//!   (and can go back)                               (older builds refuse it now)    (`has` is true, node after node)
//! ```
//! Code that would write or send something new asks [`ClusterVersion::has`], and does it the old way until then. A node that
//! learns of the new version late does things the old way, which all understand. What is *read* asks nothing: a node
//! understands all that its build speaks.

use std::fmt;
use std::sync::atomic::{AtomicU32, Ordering};

/// A version of everything that nodes exchange and store. The cluster's is that of its newest open gate.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Version(u32);

impl Version {
    /// The first one. Its nodes say nothing of versions, and share a cluster with no later build: all of them stop before
    /// the first node of a later build starts.
    pub const FIRST: Version = Version(1);

    /// Version `n`.
    pub const fn new(n: u32) -> Self {
        Version(n)
    }

    /// As a number.
    pub const fn get(self) -> u32 {
        self.0
    }
}

impl fmt::Display for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// Something that earlier releases do not understand. The gates of one release share its version.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Gate {
    /// Nodes tell each other their versions. All that came with it needs no gate of its own.
    Versions,
    /// Transactions on published tables write the change log, and streams read it.
    ChangeLog,
    /// The additions of version 3 to locks and transactions. docs/internals/version-gates.md lists them.
    Transactions3,
    /// The additions of version 3 to the catalog: kinds of objects, types, and fields of descriptors.
    Catalog3,
    /// A second site: its keys and messages, and the log entries that ingest and rewind versions.
    Standby,
    /// The additions of version 3 to reads: validation of cached results, tied requests, and fragments that join.
    Reads3,
    /// The additions of version 3 to links between nodes, to commits over several shards, and to beats.
    Replication3,
    /// The additions of version 4 to the catalog: fields of descriptors, and the stored form of definitions.
    Catalog4,
    /// The runs of a cluster's history, and what standbys, backups, slots and subscriptions record of them.
    History,
    /// The additions of version 4 to jobs and backups: files and rows that belong to one claim.
    Jobs4,
    /// The additions of version 4 to tentative writes: their intent, their author and their types.
    Available4,
    /// The additions of version 4 to migrations: scaffolds, carried transactions, jobs over rows, and stored statistics.
    Migrations4,
    /// The additions of version 4 between nodes: a log link for each turn, the delays of disks, and extensions of votes.
    Replication4,
    /// The additions of version 4 for faults of machines: repairs of spans, clocks in beats, and relayed calls.
    Machines4,
    /// The additions of version 4 for regions: indexes by region, claims, regional counters, and statements sent abroad.
    Regions4,
    /// The additions of version 4 to the language: the SQL of PostgreSQL 16 to 18, `xml`, and the types of more extensions.
    Sql4,
    /// The additions of version 4 for security and operations: new classes of the audit log, encrypted backups, limits of
    /// roles, and stored charts.
    Operations4,
    /// The additions of version 5 to the language: kinds of objects, fields of descriptors, and marks of rows.
    Sql5,
    /// The additions of version 5 to schema changes and jobs.
    Migrations5,
    /// The additions of version 5 for keys, logins and imports.
    Operations5,
    /// The additions of version 5 between nodes: one request for several shards, and lookups that bring any table's rows.
    Replication5,
    /// Families of tables: their keys, spans of one member, and the log entry that removes one. GLOBAL tables on every node.
    Families,
    /// The additions of version 6 to the shards' records, and to the messages between nodes.
    Replication6,
    /// The additions of version 6 to the language: fields of descriptors, and corrected results that indexes may hold.
    Sql6,
    /// Cluster settings are stored with a mark before their value. Only simulated nodes know it: they try out what happens
    /// to nodes that do not, with each step of an upgrade in any order.
    Rehearsal,
}

impl Gate {
    /// All gates.
    pub const ALL: [Gate; 25] = [
        Gate::Versions,
        Gate::ChangeLog,
        Gate::Transactions3,
        Gate::Catalog3,
        Gate::Standby,
        Gate::Reads3,
        Gate::Replication3,
        Gate::Catalog4,
        Gate::History,
        Gate::Jobs4,
        Gate::Available4,
        Gate::Migrations4,
        Gate::Replication4,
        Gate::Machines4,
        Gate::Regions4,
        Gate::Sql4,
        Gate::Operations4,
        Gate::Sql5,
        Gate::Migrations5,
        Gate::Operations5,
        Gate::Replication5,
        Gate::Families,
        Gate::Replication6,
        Gate::Sql6,
        Gate::Rehearsal,
    ];

    /// The version that opens it. The numbers are stored and sent: they never change.
    pub const fn version(self) -> Version {
        Version(match self {
            Gate::Versions => 2,
            Gate::ChangeLog
            | Gate::Transactions3
            | Gate::Catalog3
            | Gate::Standby
            | Gate::Reads3
            | Gate::Replication3 => 3,
            Gate::Catalog4
            | Gate::History
            | Gate::Jobs4
            | Gate::Available4
            | Gate::Migrations4
            | Gate::Replication4
            | Gate::Machines4
            | Gate::Regions4
            | Gate::Sql4
            | Gate::Operations4 => 4,
            Gate::Sql5 | Gate::Migrations5 | Gate::Operations5 | Gate::Replication5 | Gate::Families => 5,
            Gate::Replication6 | Gate::Sql6 => 6,
            Gate::Rehearsal => 1_000_000,
        })
    }
}

impl Default for Version {
    fn default() -> Self {
        Version::FIRST
    }
}

/// The versions that a build speaks. A node takes part in clusters of these versions alone.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Spoken {
    /// The oldest. Its gates are open wherever the build runs, and no code asks for them any more.
    pub oldest: Version,
    /// The newest.
    pub newest: Version,
}

impl Spoken {
    /// The versions of this build. Version 2 stays, because the folders of every release must open. Versions up to 5
    /// are released, so a new gate gets version 6.
    pub const BUILD: Spoken = Spoken { oldest: Gate::Versions.version(), newest: Version(6) };

    /// What simulated nodes of a build after this one speak.
    pub const REHEARSAL: Spoken = Spoken { newest: Gate::Rehearsal.version(), ..Spoken::BUILD };

    /// True for a version that the build speaks.
    pub fn includes(self, version: Version) -> bool {
        self.oldest <= version && version <= self.newest
    }
}

impl fmt::Display for Spoken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.oldest == self.newest {
            write!(f, "version {}", self.oldest)
        } else {
            write!(f, "versions {} to {}", self.oldest, self.newest)
        }
    }
}

/// The cluster's version, as far as a node has heard of it.
///
/// Invariant: it never falls, and the node speaks it.
#[derive(Debug)]
pub struct ClusterVersion {
    spoken: Spoken,
    known: AtomicU32,
    /// The bug that the simulation must find. It is behind no feature: one of this crate would have all of SQL compiled once
    /// more for the planted bugs.
    #[doc(hidden)]
    pub opens_early: bool,
}

impl Default for ClusterVersion {
    fn default() -> Self {
        ClusterVersion::new(Spoken::BUILD)
    }
}

impl ClusterVersion {
    /// A node that speaks these versions, and has heard nothing yet.
    pub const fn new(spoken: Spoken) -> Self {
        ClusterVersion { spoken, known: AtomicU32::new(spoken.oldest.0), opens_early: false }
    }

    /// What the node speaks.
    pub fn spoken(&self) -> Spoken {
        self.spoken
    }

    /// The cluster's version.
    pub fn get(&self) -> Version {
        Version(self.known.load(Ordering::Acquire))
    }

    /// True once every node understands what is behind the gate, and no older build can open a folder of the cluster.
    pub fn has(&self, gate: Gate) -> bool {
        if self.opens_early {
            return gate.version() <= self.spoken.newest;
        }
        gate.version() <= self.get()
    }

    /// The cluster has this version, or had it: a late word changes nothing.
    ///
    /// # Errors
    /// The node does not speak it.
    pub fn learn(&self, version: Version) -> Result<(), NotSpoken> {
        if version > self.spoken.newest {
            return Err(NotSpoken { version, spoken: self.spoken });
        }
        self.known.fetch_max(version.0, Ordering::AcqRel);
        Ok(())
    }
}

/// A node can't take part in a cluster of this version.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct NotSpoken {
    /// The cluster's.
    pub version: Version,
    /// The node's.
    pub spoken: Spoken,
}

impl fmt::Display for NotSpoken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let NotSpoken { version, spoken } = self;
        write!(f, "the cluster has version {version}, and this build speaks {spoken}: start a newer build")
    }
}

impl std::error::Error for NotSpoken {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_frozen() {
        assert_eq!(
            Gate::ALL.map(|gate| gate.version().get()),
            [2, 3, 3, 3, 3, 3, 3, 4, 4, 4, 4, 4, 4, 4, 4, 4, 4, 5, 5, 5, 5, 5, 6, 6, 1_000_000]
        );
        assert!(Gate::ALL.is_sorted_by_key(|gate| gate.version()), "a new gate comes before the rehearsal");
        assert!(Spoken::BUILD.newest < Gate::Rehearsal.version(), "no real node knows the rehearsal");
    }

    #[test]
    fn a_gate_opens_with_the_cluster_s_version_and_stays_open() {
        let cluster = ClusterVersion::new(Spoken::REHEARSAL);
        assert!(cluster.has(Gate::Versions) && !cluster.has(Gate::Rehearsal));
        cluster.learn(Gate::Rehearsal.version()).unwrap();
        cluster.learn(Gate::Versions.version()).unwrap();
        assert!(cluster.has(Gate::Rehearsal));
        let old = ClusterVersion::default();
        assert!(old.learn(Gate::Rehearsal.version()).is_err());
        assert_eq!(old.get(), Spoken::BUILD.oldest);
    }
}
