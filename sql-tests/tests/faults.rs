//! Real processes under kill -9, and bad input: nothing acknowledged is lost, nothing else is harmed.

#![allow(clippy::unwrap_used)]

mod advisory;
mod available_drill;
mod backup;
mod backup_work;
mod bank;
mod clocks;
mod connections;
mod copy_away;
mod disks;
mod drain;
mod following;
mod fragments;
mod freshness;
mod future;
mod growth;
mod hanging;
mod input;
mod keepers;
mod links;
mod members;
mod memory;
mod mending;
mod operators;
mod outages;
mod prepared;
mod roads;
mod samples;
mod schema;
mod sick_links;
mod standby;
mod standby_commands;
mod standby_sql;
mod streams;
mod time;
mod watching;
mod workloads;
