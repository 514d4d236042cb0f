//! `standard_conforming_strings = off`. The text is respelled on arrival, so that caches and stored SQL know one syntax.

use std::sync::Arc;

use meridian_datum::{SqlError, SqlState, interruptible};
use meridian_exec::SessionView;
use meridian_introspection::SessionInfo;
use meridian_plan::routine::syntax::Level;

use crate::client::Client;

/// Warnings for one query string, which may have millions of literals.
const WARNINGS_MAX: usize = 100;

impl Client {
    /// A client's query string in the standard syntax of strings.
    pub(crate) fn conforming(&self, text: Arc<str>) -> Result<Arc<str>, SqlError> {
        let is_on = |name| self.view.setting(name).is_none_or(|value| value == "on");
        if !text.contains('\\') || is_on("standard_conforming_strings") {
            return Ok(text);
        }
        let (text, escaped) = interruptible(usize::MAX, || meridian_plan::with_escape_strings(&text))?;
        let warnings = if is_on("escape_string_warning") { WARNINGS_MAX } else { 0 };
        for character in escaped.into_iter().take(warnings) {
            let what = match character {
                '\'' => r"\'",
                '\\' => r"\\",
                _ => "escape",
            };
            let warning = SqlError::new(
                SqlState::NONSTANDARD_ESCAPE,
                format!("nonstandard use of {what} in a string literal"),
            );
            self.view.tell(Level::Warning, warning.with_hint("Use the escape string syntax (E'...')."));
        }
        Ok(text.into())
    }
}
