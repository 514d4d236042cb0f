//! The names that roles of the source have in the cluster.

use std::collections::BTreeMap;

use crate::error::{ImportError, Result};
use crate::sql::literal;

/// The values of `--role`. A role that is named here may be merged with one that the cluster has.
#[derive(Clone)]
pub(crate) struct Renames(BTreeMap<String, String>);

impl Renames {
    pub(crate) fn parse(pairs: &[String]) -> Result<Renames> {
        let pair = |text: &String| match text.split_once('=') {
            Some((old, new)) if !old.is_empty() && !new.is_empty() => Ok((old.to_owned(), new.to_owned())),
            _ => Err(ImportError::Usage {
                flag: "--role",
                detail: format!("{text} is not of the form OLD=NEW"),
            }),
        };
        pairs.iter().map(pair).collect::<Result<_>>().map(Renames)
    }

    pub(crate) fn given(&self, role: &str) -> Option<String> {
        self.0.get(role).cloned()
    }

    pub(crate) fn of(&self, role: &str) -> String {
        self.given(role).unwrap_or_else(|| role.to_owned())
    }

    /// The same for a name that an expression gives.
    pub(crate) fn sql(&self, name: &str) -> String {
        let arms: Vec<String> =
            self.0.iter().map(|(old, new)| format!("WHEN {} THEN {}", literal(old), literal(new))).collect();
        match arms.is_empty() {
            true => format!("{name}::text"),
            false => format!("(CASE {name}::text {} ELSE {name}::text END)", arms.join(" ")),
        }
    }

    pub(crate) fn old_names(&self) -> impl Iterator<Item = &String> {
        self.0.keys()
    }
}
