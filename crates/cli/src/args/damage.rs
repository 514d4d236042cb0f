//! `meridian upgrade damage`.

use std::fmt;
use std::process::ExitCode;

use clap::Args;

use crate::proof::complain;

#[derive(Args)]
pub(crate) struct DamageArgs {
    /// The cluster, as a superuser. All databases are read. `PG*` variables and ~/.pgpass count as for psql.
    #[arg(long, env = "MERIDIAN_URL", value_name = "CONNINFO", hide_env_values = true)]
    url: String,
}

/// Leaves out the connection string, which may have a password.
impl fmt::Debug for DamageArgs {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("DamageArgs")
    }
}

impl DamageArgs {
    pub(crate) async fn run(self) -> ExitCode {
        match meridian_import::find_damage(self.url).await {
            Ok(damage) if damage.findings > 0 => ExitCode::from(1),
            Ok(damage) if damage.unchecked > 0 => ExitCode::from(2),
            Ok(_) => ExitCode::SUCCESS,
            Err(error) => complain(&error.to_string(), 2),
        }
    }
}
