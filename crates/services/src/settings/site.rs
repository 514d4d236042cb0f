//! The setting that shows the role of the session's site.

use std::sync::Arc;

use super::Settings;

const IN_HOT_STANDBY: &str = "in_hot_standby";

impl Settings {
    /// Updates `in_hot_standby`. The client hears of a change with its next answer.
    pub fn note_standby(&mut self, is_standby: bool) {
        if self.defaults.contains_key(IN_HOT_STANDBY) == is_standby {
            return;
        }
        let defaults = Arc::make_mut(&mut self.defaults);
        match is_standby {
            true => defaults.insert(IN_HOT_STANDBY.to_owned(), "on".into()),
            false => defaults.remove(IN_HOT_STANDBY),
        };
        self.recompute();
    }
}
