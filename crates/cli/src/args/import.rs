//! The command line of an import from PostgreSQL.

use std::fmt;

use clap::{Args, Subcommand};
use meridian_import::{Ends, Step};

#[derive(Args)]
pub(crate) struct EndsArgs {
    /// The PostgreSQL database, as a connection string or a URL. `PG*` variables and ~/.pgpass count as for psql.
    #[arg(long, env = "MERIDIAN_FROM", value_name = "CONNINFO", hide_env_values = true)]
    from: String,
    /// The cluster, as a superuser. The database gets the source's name, unless `dbname` is another one than `defaultdb`.
    #[arg(long, env = "MERIDIAN_TO", value_name = "CONNINFO", hide_env_values = true)]
    to: String,
    /// The name that a role of the source has in the cluster. May be repeated, and is given to each step.
    #[arg(long, value_name = "OLD=NEW")]
    role: Vec<String>,
}

#[derive(Subcommand)]
pub(crate) enum ImportArgs {
    /// List what would fail or stay behind: status 0 if the import can start. Only reads the source.
    Check {
        #[command(flatten)]
        ends: EndsArgs,
        /// Accept the objects that stay behind.
        #[arg(long)]
        leave_behind: bool,
    },
    /// Copy roles, schema and rows, and let the cluster follow the source's changes.
    Start {
        #[command(flatten)]
        ends: EndsArgs,
        /// Go on without the objects that stay behind.
        #[arg(long)]
        leave_behind: bool,
        /// Parameters that replace those of --from on the nodes, such as `host` or `sslrootcert`.
        #[arg(long, env = "MERIDIAN_NODES_USE", value_name = "CONNINFO", hide_env_values = true)]
        nodes_use: Option<String>,
    },
    /// Show the copied tables and rows, and the lag.
    Status(EndsArgs),
    /// Copy the rest, compare, and end the import: status 0 only if both sides are equal. Stop the application first.
    Finish {
        #[command(flatten)]
        ends: EndsArgs,
        /// Finish without the objects that `start` has left behind.
        #[arg(long)]
        leave_behind: bool,
        /// Replace the rows of this table by a new copy. May be repeated.
        #[arg(long, value_name = "SCHEMA.TABLE")]
        copy: Vec<String>,
        /// Let the difference with this id remain. May be repeated. Rows must be equal nevertheless.
        #[arg(long, value_name = "ID", value_delimiter = ',')]
        accept: Vec<String>,
    },
    /// Give up: remove the import's slot and publication from the source, and its subscription.
    Abandon(EndsArgs),
}

/// Leaves out the connection strings, which may have passwords.
impl fmt::Debug for ImportArgs {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("ImportArgs")
    }
}

impl ImportArgs {
    pub(crate) fn step(self) -> (Ends, Step) {
        let (EndsArgs { from, to, role }, step) = match self {
            ImportArgs::Check { ends, leave_behind } => (ends, Step::Check { leaves_behind: leave_behind }),
            ImportArgs::Start { ends, leave_behind, nodes_use } => {
                (ends, Step::Start { leaves_behind: leave_behind, nodes_use })
            }
            ImportArgs::Status(ends) => (ends, Step::Status),
            ImportArgs::Finish { ends, leave_behind, copy, accept } => {
                (ends, Step::Finish { leaves_behind: leave_behind, copies: copy, accepted: accept })
            }
            ImportArgs::Abandon(ends) => (ends, Step::Abandon),
        };
        (Ends { from, to, roles: role }, step)
    }
}
