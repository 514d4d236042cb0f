//! `meridian debug zip`: what a bug report needs, from all nodes.
//!
//! **The archive has no row and no secret.** It is built from lists of what is safe, never by removing what is not.
//! Keys of shards, errors, statements, defaults and URLs all can hold rows or secrets. Names of objects, roles and
//! machines are in it.

mod archive;
mod log;
mod process;
mod queries;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Value;

pub use archive::debug_zip;
pub(crate) use log::recent_lines;
pub use log::remember_event;
pub(crate) use process::{describe_process, note_demo, note_start};
pub(crate) use queries::ask_tables;

/// The parts that a node reports. Each is asked for by itself, so that one that hangs does not hold up the others.
/// This one comes from memory alone.
pub(crate) const PROCESS: &str = "process";
/// It may wait for the disk.
pub(crate) const METRICS: &str = "metrics";
/// It is the same at every node, and most of it needs a quorum.
pub(crate) const CLUSTER: &str = "cluster";

/// Files for the archive, by name.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Report {
    pub(crate) files: BTreeMap<String, String>,
    /// The files that could not be made, each with the reason.
    pub(crate) missing: BTreeMap<String, String>,
}

impl Report {
    pub(crate) fn add_json(&mut self, name: &str, value: &Value) {
        self.files.insert(name.to_owned(), format!("{value:#}\n"));
    }
}
