//! Applies the flags with which tests vary a node's thresholds.

use std::fs::File;
use std::io::Write;

use meridian_tuning::Tuning;

use crate::args::Cli;

pub(crate) fn install(cli: &Cli) -> Result<(), String> {
    if cli.variants.is_none() && cli.crossings.is_none() {
        return Ok(());
    }
    let open = |path| File::options().create(true).append(true).open(path);
    let file = cli.crossings.as_ref().map(open).transpose();
    let file = file.map_err(|error| format!("cannot open the file of crossings: {error}"))?;
    let report = move |name: &str, count| {
        // One write for a line, since the nodes of a cluster share the file.
        if let Some(mut file) = file.as_ref()
            && let Err(error) = file.write_all(format!("{name} {count}\n").as_bytes())
        {
            tracing::error!(%error, name, "cannot note a crossing");
        }
    };
    Tuning { choice: cli.variants.clone().unwrap_or_default(), report: Box::new(report) }.install()?;
    if let Some(choice) = &cli.variants {
        tracing::warn!(?choice, "this process runs under variants, which are for tests");
    }
    Ok(())
}
