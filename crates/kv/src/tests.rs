//! Traces of what the gateway says to the shards, and properties of what it answers.

mod admin;
mod batching;
mod changes;
mod commit;
mod expiry;
mod fake;
mod fill;
mod load;
mod member_reads;
mod merges;
mod moved_locks;
mod moves;
mod one_round;
mod overlay;
mod plain;
mod replicas;
mod rounds;
mod routing;
mod sights;
mod site;
mod snapshot;
mod stamped;
mod unserved;
mod versions;
mod wait_limits;
