//! The replicas of a node: their cells, their steps and the outputs of those.

pub(crate) mod cell;
pub(crate) mod cells;
pub(crate) mod core_lock;
pub(crate) mod driver;
pub(crate) mod early;
pub(crate) mod giving_way;
pub(crate) mod merges;
pub(crate) mod removal;
pub(crate) mod resting;
