//! The settings under which the entries of an index are computed (docs/decisions/0171).

use std::collections::BTreeMap;

use meridian_datum::{EvalContext, Result, SqlError, ValueSetting};

/// Values by the names of their settings. A setting that is absent has its built-in default.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct IndexSettings(pub(crate) BTreeMap<String, String>);

impl IndexSettings {
    /// Records these settings of a session. A value that would not read back is left at its default.
    pub fn of(settings: impl Iterator<Item = ValueSetting>, session: &EvalContext) -> IndexSettings {
        let mut defaults = EvalContext::default();
        let values = settings.map(|setting| (setting, setting.get(session)));
        let own =
            values.filter(|(s, value)| *value != s.get(&defaults) && s.set(&mut defaults, value).is_some());
        IndexSettings(own.map(|(setting, value)| (setting.name().to_owned(), value)).collect())
    }

    /// `true` if all settings have their defaults.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// `true` if nodes below cluster version 6 could not compute the entries.
    pub(crate) fn needs_version_6(&self) -> bool {
        ValueSetting::ALL.iter().any(|s| s.needs_version_6() && self.0.contains_key(s.name()))
    }

    /// The value of a setting, as [`ValueSetting::get`] spells it.
    pub fn get(&self, setting: ValueSetting) -> String {
        self.0.get(setting.name()).cloned().unwrap_or_else(|| setting.get(&EvalContext::default()))
    }

    /// The context of the index's expressions. Its clock stands still.
    ///
    /// # Errors
    /// 22023 if this node does not know a recorded value, such as a time zone.
    pub fn context(&self) -> Result<EvalContext> {
        let mut eval = EvalContext::default();
        for (name, value) in &self.0 {
            let setting = ValueSetting::ALL.into_iter().find(|setting| setting.name() == name);
            setting.and_then(|setting| setting.set(&mut eval, value)).ok_or_else(|| {
                SqlError::invalid_parameter(format!("an index has the unknown value \"{value}\" for {name}"))
                    .with_hint("Drop the index, and create it again.")
            })?;
        }
        Ok(eval)
    }
}
