//! `meridian upgrade damage`. The status is 1 with findings, and otherwise 2 if something could not be checked.

use std::process::ExitCode;

use crate::proof::complain;

pub(crate) async fn find(url: String) -> ExitCode {
    match meridian_import::find_damage(url).await {
        Ok(damage) if damage.findings > 0 => ExitCode::from(1),
        Ok(damage) if damage.unchecked > 0 => ExitCode::from(2),
        Ok(_) => ExitCode::SUCCESS,
        Err(error) => complain(&error.to_string(), 2),
    }
}
