//! The settings that are part of a cached result's key.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::{Settings, table};

/// Clients vary these, and they shape no result. The role is in the key by itself.
const NEUTRAL: [&str; 9] = [
    "after_receipt",
    "application_name",
    "idle_in_transaction_session_timeout",
    "lock_timeout",
    "read_staleness",
    "result_cache",
    "role",
    "statement_timeout",
    "transaction_timeout",
];

impl Settings {
    /// All built-in settings that were given a value, as one text. A new setting is thus covered without being named.
    /// Custom and neutral ones join the key only of those statements that read them.
    pub fn for_results(&mut self) -> Arc<str> {
        if let Some((_, known)) =
            self.results.as_ref().filter(|(generation, _)| *generation == self.generation)
        {
            return known.clone();
        }
        let mut given = BTreeMap::new();
        for (name, value) in self.defaults.iter().chain(&*self.session).chain(&*self.local) {
            if (table::find(name).is_some() || name.starts_with("plpgsql."))
                && !NEUTRAL.contains(&name.as_str())
            {
                given.insert(name.as_str(), &**value);
            }
        }
        given.retain(|name, value| self.find(name).is_none_or(|setting| setting.default != *value));
        // No value has a NUL in it.
        let text: Arc<str> =
            given.into_iter().flat_map(|(name, value)| [name, "\0", value, "\0"]).collect::<String>().into();
        self.results = Some((self.generation, text.clone()));
        text
    }
}
