//! The command line of bug reports.

use std::path::PathBuf;

use clap::Subcommand;
use meridian_server::ServerError;

use super::HostArgs;

#[derive(Subcommand, Debug)]
pub(crate) enum DebugCommand {
    /// Collect what a bug report needs from all nodes, with no row and no secret.
    Zip {
        /// The archive, which must not exist.
        #[arg(default_value = "debug.zip")]
        file: PathBuf,
        #[command(flatten)]
        target: HostArgs,
    },
}

impl DebugCommand {
    pub(crate) async fn run(self) -> Result<(), ServerError> {
        let DebugCommand::Zip { file, target } = self;
        meridian_server::debug_zip(&target.into(), &file).await
    }
}
