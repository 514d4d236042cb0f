//! One line of `pg_ident.conf`: a name in a certificate or a token, and the roles that it may log in as.
//!
//! ```text
//! # MAP    SYSTEM NAME              ROLE
//! people   /^(.*)@example\.com$     \1
//! people   boss@example.com         +managers
//! ```

use regex::Regex;

use crate::client::Client;
use crate::file::{Field, single};
use crate::name::{Name, pattern};

/// In a role's name, the first group of the system name's regular expression.
const GROUP: &str = "\\1";

/// A row of `pg_ident_file_mappings`.
#[derive(Clone, Debug)]
pub struct ListedMapping {
    /// The map's name.
    pub map: String,
    /// The name that a client proves.
    pub system_name: String,
    /// The role that it may then take.
    pub role: String,
}

pub(crate) struct Mapping {
    pub(crate) listed: ListedMapping,
    /// `None` if the system name is no regular expression.
    pattern: Option<Regex>,
    role: Name,
}

impl Mapping {
    pub(crate) fn parse(fields: &[Field]) -> Result<Mapping, String> {
        let map = single(fields.first(), "map")?.text.clone();
        let system_name = single(fields.get(1), "system name")?.text.clone();
        let word = single(fields.get(2), "role")?;
        if fields.len() > 3 {
            return Err("a line has a map, a system name and a role; quote a name with blanks".to_owned());
        }
        let pattern = system_name.strip_prefix('/').map(pattern).transpose()?;
        let role = Name::of_role(word)?;
        if matches!(&role, Name::Exact(name) if name.contains(GROUP))
            && pattern.as_ref().is_some_and(|pattern| pattern.captures_len() < 2)
        {
            return Err(format!("the regular expression has no group for {GROUP}"));
        }
        Ok(Mapping { listed: ListedMapping { map, system_name, role: word.text.clone() }, pattern, role })
    }

    fn allows(&self, proven: &str, client: &Client<'_>) -> bool {
        let Some(pattern) = &self.pattern else {
            return self.listed.system_name == proven && self.role.covers(client.user, client);
        };
        let Some(groups) = pattern.captures(proven) else { return false };
        match &self.role {
            // The result is compared as a plain name, so a system name cannot turn itself into `all` or `+role`.
            Name::Exact(name) if name.contains(GROUP) => {
                groups.get(1).is_some_and(|group| name.replacen(GROUP, group.as_str(), 1) == client.user)
            }
            role => role.covers(client.user, client),
        }
    }
}

/// Checks that a client who has proven a name may take its role. Without a map the two must be equal.
pub(crate) fn check(
    all: &[Mapping],
    map: Option<&str>,
    proven: &str,
    client: &Client<'_>,
) -> Result<(), String> {
    match map {
        None if proven == client.user => Ok(()),
        None => Err(format!("the proven name \"{proven}\" is not the role's, and the rule has no map")),
        Some(map) if all.iter().any(|line| line.listed.map == map && line.allows(proven, client)) => Ok(()),
        Some(map) => Err(format!("map \"{map}\" does not give the role to \"{proven}\"")),
    }
}
