//! Keeps a node's rules for clients, and the keys of their issuers, up to date.

use std::sync::Arc;

use meridian_login::{AccessRules, RuleError, RuleFiles};

use crate::certificates::WATCH_EVERY;
use crate::{ServerError, StartOptions};

/// The rules of the files that the options name, if any.
pub(crate) fn read(options: &StartOptions) -> Result<AccessRules, ServerError> {
    let Some(hba) = options.hba.clone() else { return Ok(AccessRules::default()) };
    let (has_certificates, runtime) = (options.certs.is_some(), tokio::runtime::Handle::current());
    let files = RuleFiles { hba, ident: options.ident.clone(), has_certificates, runtime };
    AccessRules::open(files).map_err(invalid_rules)
}

fn invalid_rules(error: RuleError) -> ServerError {
    ServerError::Rules { path: error.file, detail: error.detail }
}

/// Reads the files and fetches the signing keys again, as SIGHUP asks.
pub(crate) fn reload(rules: &AccessRules) -> Result<(), ServerError> {
    rules.reload().map(|()| rules.fetch_keys_ahead()).map_err(invalid_rules)
}

/// Follows the files until the runtime ends. Kubernetes changes a ConfigMap's files and sends no signal.
pub(crate) async fn watch(rules: Arc<AccessRules>) {
    while rules.files().is_some() {
        rules.fetch_keys_ahead();
        tokio::time::sleep(WATCH_EVERY).await;
        let rules = rules.clone();
        if let Ok(Err(error)) = tokio::task::spawn_blocking(move || rules.reload_if_changed()).await {
            tracing::error!(%error, "the rules for clients have changed; those from before stay in force");
        }
    }
}
