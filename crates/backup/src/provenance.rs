//! The history that a backup was taken from (docs/decisions/0108). Tags are frozen.

use prost::Message;

/// Names a history, as far as a backup has seen it.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Provenance {
    /// The cluster's lineage: 16 bytes, the most significant first.
    #[prost(bytes = "vec", tag = "1")]
    pub lineage: Vec<u8>,
    /// The run in which the cluster has vouched for the backup's moment.
    #[prost(fixed64, tag = "2")]
    pub run: u64,
    /// The newest backup of the same objects belonged to another history, so this one began a chain.
    #[prost(bool, tag = "3")]
    pub follows_fork: bool,
}
