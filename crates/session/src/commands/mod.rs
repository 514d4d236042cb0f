//! The statements that are neither queries nor writes: SET, cursors, schema changes, routines and the like.

pub(crate) mod backups;
pub(crate) mod constraints;
pub(crate) mod control;
pub(crate) mod cursor;
pub(crate) mod databases;
pub(crate) mod ddl;
pub(crate) mod event_triggers;
pub(crate) mod extensions;
pub(crate) mod in_use;
pub(crate) mod large_objects;
mod lost_order;
mod reindex;
pub(crate) mod routines;
