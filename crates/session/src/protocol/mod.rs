//! Turns the client's messages into [requests](crate::run).

pub(crate) mod backslashes;
pub(crate) mod copy;
pub(crate) mod extended;
pub(crate) mod replication;
pub(crate) mod several;
pub(crate) mod simple;
pub(crate) mod statements;
