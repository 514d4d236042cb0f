//! Tests of real processes, and of the workspace's structure.

mod faults;
mod features;
mod gates;
mod layers;
mod sql_files;
