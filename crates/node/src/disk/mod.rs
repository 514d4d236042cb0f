//! The engines of a node, and what is kept on them.

pub(crate) mod damage;
pub(crate) mod log_store;
pub(crate) mod room;
pub(crate) mod row_cache;
