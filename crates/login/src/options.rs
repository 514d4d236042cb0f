//! The `name=value` options behind a rule's method.

use crate::file::Field;

/// Why a rule cannot be obeyed as written.
pub(crate) enum Flaw {
    /// A mistake, which makes the file invalid.
    Invalid(String),
    /// PostgreSQL knows it and Meridian does not. The rule rejects its clients, or a laxer one would admit them.
    Unsupported(String),
}

impl From<String> for Flaw {
    fn from(detail: String) -> Flaw {
        Flaw::Invalid(detail)
    }
}

impl From<&str> for Flaw {
    fn from(detail: &str) -> Flaw {
        Flaw::Invalid(detail.to_owned())
    }
}

/// The options of one rule. A method takes out those that it knows.
pub(crate) struct Options {
    left: Vec<(String, String)>,
    /// A password that lacks its quotes falls into several options, so messages then name none.
    has_secret: bool,
}

fn is_secret(name: &str) -> bool {
    name.contains("passw") || name.contains("secret")
}

impl Options {
    pub(crate) fn parse(fields: &[Field]) -> Result<Options, String> {
        let mut left = Vec::new();
        for (at, word) in fields.iter().flatten().enumerate() {
            let Some((name, value)) = word.text.split_once('=') else {
                let number = at + 1;
                return Err(format!(
                    "option {number} is not name=value; quote a value with blanks or commas"
                ));
            };
            left.push((name.to_owned(), value.to_owned()));
        }
        Ok(Options { has_secret: left.iter().any(|(name, _)| is_secret(name)), left })
    }

    /// The options for `pg_hba_file_rules`, with asterisks for passwords.
    pub(crate) fn listed(&self) -> Vec<String> {
        let listed = |(name, value): &(String, String)| {
            // A URL with credentials is invalid, but the options of a skipped line are not parsed.
            let host = value.split_once("://").and_then(|(_, rest)| rest.split('/').next());
            let is_hidden =
                is_secret(name) || value.contains("bindpw") || host.is_some_and(|h| h.contains('@'));
            format!("{name}={}", if is_hidden { "********" } else { value.as_str() })
        };
        self.left.iter().map(listed).collect()
    }

    /// The last value of an option.
    pub(crate) fn take(&mut self, name: &str) -> Option<String> {
        let value = self.left.iter().rfind(|(own, _)| own == name).map(|(_, value)| value.clone());
        self.left.retain(|(own, _)| own != name);
        value
    }

    /// The value of an option that is 0 or 1.
    pub(crate) fn take_flag(&mut self, name: &str) -> Result<bool, String> {
        match self.take(name).as_deref() {
            None | Some("0") => Ok(false),
            Some("1") => Ok(true),
            Some(_) => Err(format!("option \"{name}\" is 0 or 1")),
        }
    }

    /// Refuses the options that are left.
    pub(crate) fn finish(&self, method: &str) -> Result<(), String> {
        match self.left.first() {
            None => Ok(()),
            Some(_) if self.has_secret => Err(format!(
                "an option is not valid for method \"{method}\"; quote a value with blanks or commas"
            )),
            Some((name, _)) => Err(format!("option \"{name}\" is not valid for method \"{method}\"")),
        }
    }
}
