//! Real processes under kill -9, and bad input: nothing acknowledged is lost, nothing else is harmed.

#![allow(clippy::unwrap_used)]

#[path = "faults/advisory.rs"]
mod advisory;
#[path = "faults/available_drill.rs"]
mod available_drill;
#[path = "faults/backup.rs"]
mod backup;
#[path = "faults/bank.rs"]
mod bank;
#[path = "faults/clocks.rs"]
mod clocks;
#[path = "faults/connections.rs"]
mod connections;
#[path = "faults/copy_away.rs"]
mod copy_away;
#[path = "faults/disks.rs"]
mod disks;
#[path = "faults/following.rs"]
mod following;
#[path = "faults/fragments.rs"]
mod fragments;
#[path = "faults/freshness.rs"]
mod freshness;
#[path = "faults/future.rs"]
mod future;
#[path = "faults/growth.rs"]
mod growth;
#[path = "faults/hanging.rs"]
mod hanging;
#[path = "faults/input.rs"]
mod input;
#[path = "faults/links.rs"]
mod links;
#[path = "faults/members.rs"]
mod members;
#[path = "faults/memory.rs"]
mod memory;
#[path = "faults/mending.rs"]
mod mending;
#[path = "faults/operators.rs"]
mod operators;
#[path = "faults/outages.rs"]
mod outages;
#[path = "faults/prepared.rs"]
mod prepared;
#[path = "faults/roads.rs"]
mod roads;
#[path = "faults/schema.rs"]
mod schema;
#[path = "faults/sick_links.rs"]
mod sick_links;
#[path = "faults/standby.rs"]
mod standby;
#[path = "faults/standby_commands.rs"]
mod standby_commands;
#[path = "faults/standby_sql.rs"]
mod standby_sql;
#[path = "faults/streams.rs"]
mod streams;
#[path = "faults/time.rs"]
mod time;
#[path = "faults/watching.rs"]
mod watching;
#[path = "faults/workloads.rs"]
mod workloads;
