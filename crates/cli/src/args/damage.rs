//! The arguments of `meridian upgrade damage`.

use std::fmt;

use clap::Args;

#[derive(Args)]
pub(crate) struct DamageArgs {
    /// The cluster, as a superuser. All databases are read. `PG*` variables and ~/.pgpass count as for psql.
    #[arg(long, env = "MERIDIAN_URL", value_name = "CONNINFO", hide_env_values = true)]
    pub(crate) url: String,
}

/// Leaves out the connection string, which may have a password.
impl fmt::Debug for DamageArgs {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("DamageArgs")
    }
}
