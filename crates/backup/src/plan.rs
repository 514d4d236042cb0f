//! What the jobs of backups and restores have to know, for whichever node runs them. Tags are frozen.

use std::collections::BTreeMap;

use prost::Message;

use crate::Provenance;
use crate::manifest::Scope;

/// A backup that is to be written.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct BackupPlan {
    /// The address of the folder.
    #[prost(string, tag = "1")]
    pub place: String,
    /// The backup's name.
    #[prost(string, tag = "2")]
    pub name: String,
    /// The name of its chain.
    #[prost(string, tag = "3")]
    pub chain: String,
    /// The backup that it continues; empty for none.
    #[prost(string, tag = "4")]
    pub previous: String,
    /// The moment of the rows.
    #[prost(fixed64, tag = "5")]
    pub until: u64,
    /// The moment of the backup that it continues.
    #[prost(fixed64, tag = "6")]
    pub since: u64,
    /// The moment of the first backup of the chain.
    #[prost(fixed64, tag = "7")]
    pub base: u64,
    /// The random number of the cluster.
    #[prost(string, tag = "8")]
    pub origin: String,
    /// The history of the rows; absent below cluster version 4.
    #[prost(message, optional, tag = "120")]
    pub provenance: Option<Provenance>,
    /// What it is of.
    #[prost(message, optional, tag = "9")]
    pub scope: Option<Scope>,
    /// The numbers of the databases whose descriptors it has.
    #[prost(uint32, repeated, tag = "10")]
    pub databases: Vec<u32>,
    /// The numbers of the tables whose rows it has; none for all tables of the databases.
    #[prost(uint32, repeated, tag = "11")]
    pub tables: Vec<u32>,
    /// Only a runner of release 0.4 reads these. See [`Attempt::without_files`].
    #[prost(message, repeated, tag = "135")]
    pub attempts: Vec<Attempt>,
    /// An upload of the manifest has begun. It may arrive at any time, so no file may be removed any more.
    #[prost(bool, tag = "136")]
    pub is_sealed: bool,
    /// The URL of the master key; empty for a plain backup.
    #[prost(string, tag = "360")]
    pub key: String,
    /// The wrapped key of the chain that the job is about to begin, because it can't continue its own. It is recorded
    /// before it is used, so that a late runner writes the same key as its successor.
    #[prost(bytes = "vec", tag = "361")]
    pub drawn_key: Vec<u8>,
    /// A master key of the location does not open the chain, because it was out of reach when the chain began.
    #[prost(bool, tag = "362")]
    pub lacks_keys: bool,
    /// The statement has named no moment, so a full backup that steps in may take a later one.
    #[prost(bool, tag = "80")]
    pub may_move: bool,
}

/// The files that a runner of release 0.4 continues. It expects each to begin where the one before it ends.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Attempt {
    /// The start of its files' names.
    #[prost(string, tag = "1")]
    pub prefix: String,
    /// The number of its first file of rows. Earlier attempts' files from this number on do not count.
    #[prost(uint64, tag = "2")]
    pub first: u64,
}

impl Attempt {
    /// Makes such a runner find no files, and begin again. No claim has the number 0.
    pub fn without_files() -> Attempt {
        Attempt { prefix: "0-".to_owned(), first: 1 }
    }
}

impl BackupPlan {
    /// The backup's folder.
    pub fn folder(&self) -> String {
        format!("{}/{}", self.chain, self.name)
    }
}

/// A restore.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct RestorePlan {
    /// The address of the folder; empty for the cluster's own past.
    #[prost(string, tag = "1")]
    pub place: String,
    /// The backup within it: chain and name.
    #[prost(string, tag = "2")]
    pub backup: String,
    /// 1 the whole cluster, 2 a database, 3 tables.
    #[prost(uint32, tag = "3")]
    pub kind: u32,
    /// The numbers of the database or of the tables in the backup.
    #[prost(uint32, repeated, tag = "4")]
    pub objects: Vec<u32>,
    /// The database that tables go into.
    #[prost(uint32, tag = "5")]
    pub into: u32,
    /// Another schema, for a single table.
    #[prost(string, optional, tag = "6")]
    pub schema: Option<String>,
    /// The name of the database to be, or another name for a single table.
    #[prost(string, optional, tag = "7")]
    pub name: Option<String>,
    /// The role that gets what has no owner.
    #[prost(string, tag = "8")]
    pub owner: String,
    /// The storages that rows were written to and that no table has yet.
    #[prost(uint32, repeated, tag = "9")]
    pub storages: Vec<u32>,
    /// The new family of each of those storages that has one.
    #[prost(btree_map = "uint32, uint32", tag = "240")]
    pub families: BTreeMap<u32, u32>,
    /// The moment that is restored: the backup's own, one that its history covers, or one in the cluster's own past.
    #[prost(fixed64, tag = "10")]
    pub moment: u64,
    /// For a copy of a template, the values of the hints that are its own. Empty for RESTORE.
    #[prost(string, repeated, tag = "115")]
    pub of_copy: Vec<String>,
    /// The large-object storages of existing databases that were written to. They also hold objects of others.
    #[prost(uint32, repeated, tag = "135")]
    pub shared_storages: Vec<u32>,
    /// For UNDROP TABLE, the parts that other tables get back afterwards.
    #[prost(message, repeated, tag = "170")]
    pub parts: Vec<LostPart>,
    /// The id of the job that adds them; 0 for none. The restore's last transaction creates it.
    #[prost(uint64, tag = "171")]
    pub parts_job: u64,
    /// The URL of the master key; empty for a plain backup.
    #[prost(string, tag = "360")]
    pub key: String,
    /// Absent below cluster version 5, and once the storages are given up.
    #[prost(message, optional, tag = "80")]
    pub checkpoint: Option<Checkpoint>,
}

/// How far a restore has come. Invariant: none of its storages was ever abandoned.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Checkpoint {
    /// The new ids, as pairs of the first and the last one of a run.
    #[prost(uint32, repeated, tag = "1")]
    pub id_runs: Vec<u32>,
    /// A checksum of the objects' old and new ids. They differ if the cluster has gained or lost one that they use.
    #[prost(fixed32, tag = "2")]
    pub digest: u32,
    /// The lineage, and the beginning of the view or the last recovery, after which the rows were written.
    #[prost(bytes = "vec", tag = "3")]
    pub site: Vec<u8>,
    /// Rows and index entries are durable for the backup's storages below this one, and in it for the keys below `key`.
    #[prost(uint32, tag = "4")]
    pub storage: u32,
    #[prost(bytes = "bytes", tag = "5")]
    pub key: bytes::Bytes,
    /// The number of those rows.
    #[prost(uint64, tag = "6")]
    pub rows: u64,
    /// The storages that still lack the entries that need large values.
    #[prost(uint32, repeated, tag = "7")]
    pub partial: Vec<u32>,
}

impl Checkpoint {
    /// The start of a restore with these ids.
    pub fn new(ids: &[u32], digest: u32, site: Vec<u8>) -> Checkpoint {
        let runs = ids.chunk_by(|a, b| a + 1 == *b).flat_map(|run| [run[0], run[run.len() - 1]]);
        Checkpoint { id_runs: runs.collect(), digest, site, ..Checkpoint::default() }
    }

    pub fn ids(&self) -> Vec<u32> {
        self.id_runs.as_chunks().0.iter().flat_map(|[first, last]| *first..=*last).collect()
    }

    /// The value of [`Checkpoint::digest`] for pairs of an old and a new id.
    pub fn digest_of(pairs: impl Iterator<Item = [u32; 2]>) -> u32 {
        pairs.flatten().fold(0, |digest, id| crc32c::crc32c_append(digest, &id.to_le_bytes()))
    }
}

/// A part of another table that went with a dropped table.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct LostPart {
    /// Its kind and name, for notices.
    #[prost(string, tag = "1")]
    pub description: String,
    /// The statement that adds it again.
    #[prost(string, tag = "2")]
    pub statement: String,
    /// For a foreign key: the statement that adds it without validating the rows.
    #[prost(string, optional, tag = "3")]
    pub unvalidated: Option<String>,
    /// The table that gets it.
    #[prost(uint32, tag = "4")]
    pub table: u32,
}

/// A statement that runs again and again: a backup, an expiry or a job of pg_cron.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct SchedulePlan {
    /// The address of the folder.
    #[prost(string, tag = "1")]
    pub place: String,
    /// Nanoseconds from one backup to the next.
    #[prost(uint64, tag = "2")]
    pub every: u64,
    /// Nanoseconds for which one can go back; 0 for ever.
    #[prost(uint64, tag = "3")]
    pub keep: u64,
    /// The lineage under which the schedule may run; empty if it was made below cluster version 4.
    #[prost(bytes = "vec", tag = "120")]
    pub lineage: Vec<u8>,
    /// A time at which a backup was due, so that one that is made up for does not shift the later ones; 0 before the first.
    #[prost(fixed64, tag = "4")]
    pub due: u64,
    /// The times of a row TTL or of a job of pg_cron, whose `every` is 0.
    #[prost(string, tag = "85")]
    pub times: String,
    /// The table `cron.job` that declares the schedule; 0 for none.
    #[prost(uint32, tag = "86")]
    pub cron_table: u32,
    /// The `jobid` of its row there.
    #[prost(int64, tag = "87")]
    pub cron_job: i64,
    /// A run has begun, and its end is not recorded. `false` below cluster version 4.
    #[prost(bool, tag = "88")]
    pub is_running: bool,
    /// The end of the last successful run; 0 before the first, and below cluster version 4.
    #[prost(fixed64, tag = "89")]
    pub succeeded: u64,
    /// The end of the last failed run; 0 before the first, and below cluster version 4.
    #[prost(fixed64, tag = "400")]
    pub failed: u64,
}

/// Why the record of a job can't be understood.
pub type PlanError = prost::DecodeError;

macro_rules! bytes {
    ($($plan:ty),*) => {$(
        impl $plan {
            /// The record's bytes.
            pub fn to_bytes(&self) -> bytes::Bytes {
                self.encode_to_vec().into()
            }

            /// Reads a record.
            ///
            /// # Errors
            /// The bytes are none.
            pub fn from_bytes(bytes: &[u8]) -> Result<Self, PlanError> {
                Self::decode(bytes)
            }
        }
    )*};
}

bytes!(BackupPlan, RestorePlan, SchedulePlan, crate::Pins);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_checkpoint_keeps_its_ids_as_runs() {
        let ids = [7, 8, 9, 20, 3, 4];
        let checkpoint = Checkpoint::new(&ids, 0, Vec::new());
        assert_eq!((checkpoint.ids(), checkpoint.id_runs), (ids.to_vec(), vec![7, 9, 20, 20, 3, 4]));
    }
}
