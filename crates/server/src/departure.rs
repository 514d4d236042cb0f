//! The tentative writes that a node takes along when it is decommissioned while it is away.

use std::io::Write;

use crate::identity::Folder;

/// The file in the data folder.
const FILE: &str = "tentative-writes.jsonl";

/// Writes the node's logs out as JSON, so that an operator can enter the lost writes again. The logs stay as they are.
pub(crate) fn write_out_logs(folder: &Folder) {
    let path = folder.path().join(FILE);
    let write = || {
        let lines = meridian_member::describe_logs(&*folder.log).map_err(std::io::Error::other)?;
        if !lines.is_empty() {
            let mut file = std::fs::File::create(&path)?;
            lines.iter().try_for_each(|line| writeln!(file, "{line}"))?;
            file.sync_all()?;
            meridian_kernel::sync_with_parents(folder.path())?;
        }
        Ok::<usize, std::io::Error>(lines.len())
    };
    match write() {
        Ok(0) => {}
        Ok(writes) => {
            tracing::error!(writes, file = %path.display(), "tentative writes of this node may be lost")
        }
        Err(error) => tracing::error!(%error, "the tentative writes of this node could not be written out"),
    }
}
