//! The settings of the database and of the roles, and those of the source's server that change what a statement means.

use std::collections::BTreeMap;

use crate::error::Result;
use crate::findings::{Findings, Weight};
use crate::record;
use crate::record::Record;
use crate::server::Server;
use crate::sides::Sides;
use crate::sql::{THIS_DATABASE, ident, literal};

/// Settings whose stored value is a list of quoted names.
const LISTS: [&str; 4] =
    ["search_path", "temp_tablespaces", "local_preload_libraries", "session_preload_libraries"];

/// Operators set this on the source to stop its writers.
const READ_ONLY: &str = "default_transaction_read_only";

/// The server's settings of these categories become settings of the database.
const CATEGORIES: [&str; 3] = [
    "Client Connection Defaults / Statement",
    "Client Connection Defaults / Locale",
    "Version and Platform Compatibility",
];

/// So do those of these extensions, and those that no module knows.
const EXTENSIONS: [&str; 4] = ["plpgsql.", "pg_trgm.", "hnsw.", "ivfflat."];

/// Parts of the names of those in [`CATEGORIES`] that concern only storage, messages or one connection.
const OF_NO_MEANING: [&str; 7] = [
    "vacuum_",
    "tablespace",
    "gin_pending",
    "toast_compression",
    "lc_messages",
    "client_encoding",
    "seqscans",
];

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Key {
    /// Empty for all roles.
    role: String,
    is_of_database: bool,
    /// In lower case.
    name: String,
}

type Settings = BTreeMap<Key, String>;

impl Key {
    fn of_database(name: &str) -> Key {
        Key { role: String::new(), is_of_database: true, name: name.to_lowercase() }
    }

    fn label(&self) -> String {
        match (self.role.as_str(), self.is_of_database) {
            ("", _) => format!("setting {} of the database", self.name),
            (role, true) => format!("setting {} of role {role} in the database", self.name),
            (role, false) => format!("setting {} of role {role}", self.name),
        }
    }

    fn values(&self, stored: &str) -> Vec<String> {
        if LISTS.contains(&self.name.as_str()) { names_in(stored) } else { vec![stored.to_owned()] }
    }

    fn statement(&self, database: &str, value: Option<&str>) -> String {
        let subject = match (self.role.as_str(), self.is_of_database) {
            ("", _) => format!("DATABASE {}", ident(database)),
            (role, true) => format!("ROLE {} IN DATABASE {}", ident(role), ident(database)),
            (role, false) => format!("ROLE {}", ident(role)),
        };
        let name = self.name.split('.').map(ident).collect::<Vec<_>>().join(".");
        let Some(value) = value else { return format!("ALTER {subject} RESET {name}") };
        let values: Vec<String> = self.values(value).iter().map(|value| literal(value)).collect();
        format!("ALTER {subject} SET {name} = {}", values.join(", "))
    }

    /// Reports a refused value. initdb sets the locale's formats on most servers, and few databases use them.
    async fn report(&self, why: &str, source: &mut Server, findings: &mut Findings) -> Result<()> {
        let has_money =
            "EXISTS (SELECT FROM pg_attribute WHERE atttypid IN ('money'::regtype, 'money[]'::regtype))
                         OR EXISTS (SELECT FROM pg_type WHERE typbasetype = 'money'::regtype)";
        let label = self.label();
        if !self.name.starts_with("lc_") || self.name == "lc_monetary" && source.is_true(has_money).await? {
            findings.add(Weight::Omission, &label, format!("{label}: {why}"));
        } else {
            findings
                .note(format!("{label} is not copied, so to_char has the formats of the locale C: {why}"));
        }
        Ok(())
    }
}

/// The stored settings that hold in the session's database.
async fn stored(server: &mut Server) -> Result<Settings> {
    // Those of ALTER ROLE ALL come first, so that the database's own replace them.
    let sql = format!(
        "SELECT r.rolname, s.setdatabase <> 0, unnest(s.setconfig)
         FROM pg_db_role_setting s LEFT JOIN pg_roles r ON r.oid = s.setrole
         WHERE s.setdatabase IN (0, {THIS_DATABASE}) ORDER BY 2"
    );
    let setting = |[role, is_of_database, pair]: [String; 3]| {
        let (name, value) = pair.split_once('=')?;
        let key =
            Key { is_of_database: is_of_database == "t" || role.is_empty(), role, name: name.to_lowercase() };
        (!key.name.starts_with(record::PREFIX)).then(|| (key, value.to_owned()))
    };
    Ok(server.rows::<3>(&sql).await?.into_iter().filter_map(setting).collect())
}

/// The values that the source's clients get from its server, where the cluster's defaults differ.
async fn of_server(sides: &mut Sides, findings: &mut Findings) -> Result<Settings> {
    let mut in_files = BTreeMap::new();
    let sees_files = sides.source.refusal("SELECT FROM pg_file_settings").await?.is_none();
    if sees_files {
        in_files =
            sides.source.pairs("SELECT lower(name), setting FROM pg_file_settings WHERE applied").await?;
    }
    // This session has the database's search path, so the query calls no function and no operator.
    let sql = "SELECT name, setting, source, category FROM pg_catalog.pg_settings";
    let mut values = BTreeMap::new();
    for [name, value, origin, category] in sides.source.open_as_client().await?.rows::<4>(sql).await? {
        let name = name.to_lowercase();
        let in_file = in_files.remove(&name);
        let counts = CATEGORIES.iter().any(|start| category.starts_with(start))
            || EXTENSIONS.iter().any(|start| name.starts_with(start));
        match origin.as_str() {
            _ if !counts || OF_NO_MEANING.iter().any(|part| name.contains(part)) => {}
            "default" | "override" | "session" => {}
            "user" | "database user" | "client" if sees_files => {
                values.extend(in_file.map(|value| (name, value)))
            }
            "user" | "database user" | "client" => findings.note(format!(
                "the server's {name} is not copied, because the importer's own setting hides it"
            )),
            // A DateStyle of the database may take its order of day and month from the server.
            "database" | "global" if name != "datestyle" => {}
            _ => drop(values.insert(name, value)),
        }
    }
    values.extend(in_files);
    let defaults = sides.target.pairs("SELECT lower(name), boot_val FROM pg_settings").await?;
    values.retain(|name, value| {
        let usual = match value.as_str() {
            "Etc/UTC" => "UTC",
            "POSIX" | "C.UTF-8" | "C.utf8" => "C",
            value => value,
        };
        // The cluster's default level is one of its settings.
        name == "default_transaction_isolation"
            || defaults.get(name).is_none_or(|own| !own.eq_ignore_ascii_case(usual))
    });
    Ok(values.into_iter().map(|(name, value)| (Key::of_database(&name), value)).collect())
}

/// The settings that the target should have.
async fn wanted(sides: &mut Sides, findings: &mut Findings) -> Result<Settings> {
    let mut wanted = of_server(sides, findings).await?;
    for (key, value) in stored(&mut sides.source).await? {
        let value = match wanted.get(&key) {
            Some(server) if key.name == "datestyle" => complete_date_style(&value, server),
            _ if key.name == "role" => sides.renames.of(&value),
            _ => value,
        };
        wanted.insert(Key { role: sides.renames.of(&key.role), ..key }, value);
    }
    wanted.remove(&Key::of_database(READ_ONLY));
    Ok(wanted)
}

/// A DateStyle of one word takes its other half from the server's.
fn complete_date_style(own: &str, server: &str) -> String {
    let Some((style, order)) = server.split_once(',').filter(|_| !own.contains(',')) else {
        return own.to_owned();
    };
    match own.to_lowercase().as_str() {
        "german" => own.to_owned(),
        "iso" | "sql" | "postgres" => format!("{own},{order}"),
        _ => format!("{style}, {own}"),
    }
}

/// Splits `"$user", Public` into `$user` and `public`.
fn names_in(list: &str) -> Vec<String> {
    let (mut names, mut name, mut is_quoted) = (Vec::new(), String::new(), false);
    let mut chars = list.chars().peekable();
    while let Some(c) = chars.next() {
        match c {
            '"' if is_quoted && chars.peek() == Some(&'"') => name.extend(chars.next()),
            '"' => is_quoted = !is_quoted,
            c if is_quoted => name.push(c),
            ',' => names.push(std::mem::take(&mut name)),
            c if c.is_ascii_whitespace() => {}
            c => name.push(c.to_ascii_lowercase()),
        }
    }
    names.push(name);
    names
}

/// Finds the values that the cluster refuses, without changing anything.
pub(crate) async fn try_on(sides: &mut Sides, scratch: &mut Server, findings: &mut Findings) -> Result<()> {
    for (key, value) in wanted(sides, findings).await?.iter().filter(|(key, _)| key.name != "role") {
        let statement = Key::of_database(&key.name).statement(&scratch.address.database, Some(value));
        if let Some(why) = scratch.would_refuse(&statement).await? {
            key.report(&why, &mut sides.source, findings).await?;
        }
    }
    Ok(())
}

/// Sets the source's values. A role that the import has not made gets only those for this database.
pub(crate) async fn copy(sides: &mut Sides, record: &Record, new_roles: &[String]) -> Result<()> {
    let found = stored(&mut sides.target).await?;
    for (key, value) in wanted(sides, &mut Findings::default()).await? {
        let is_late_lock = key.name == READ_ONLY && record.listed.is_some() && !new_roles.contains(&key.role);
        if !is_late_lock
            && found.get(&key) != Some(&value)
            && (key.is_of_database || record.has_made(&key.role))
        {
            // The comparison reports a refusal.
            sides.target.refusal(&key.statement(&sides.database, Some(&value))).await?;
        }
    }
    Ok(())
}

pub(crate) async fn compare(sides: &mut Sides, record: &Record, findings: &mut Findings) -> Result<()> {
    let (wanted, mut found) = (wanted(sides, findings).await?, stored(&mut sides.target).await?);
    for (key, value) in &wanted {
        let own = found.remove(key);
        if own.as_ref().is_some_and(|own| key.values(own) == key.values(value)) {
            continue;
        }
        let (label, statement) = (key.label(), key.statement(&sides.database, Some(value)));
        if let Some(why) = sides.target.would_refuse(&statement).await? {
            key.report(&why, &mut sides.source, findings).await?;
        } else if key.name == READ_ONLY && own.is_none() {
            findings.note(format!(
                "{label} is not copied, because it may only be meant to stop the source's writers"
            ));
        } else {
            let is_its_own = own.is_some() || sides.is_administrator(&key.role);
            let may_keep = is_its_own && !key.is_of_database && !record.has_made(&key.role);
            let weight = if may_keep { Weight::Kept } else { Weight::Difference };
            // An application's own setting may be a secret.
            let shown = if key.name.contains('.') { String::new() } else { format!("\n    {statement};") };
            findings.add(
                weight,
                &format!("{statement} {own:?}"),
                format!("the target lacks the source's {label}{shown}"),
            );
        }
    }
    let roles = sides
        .source
        .column(&format!("SELECT {} FROM pg_roles UNION SELECT ''", sides.renames.sql("rolname")))
        .await?;
    let known = sides.source.column("SELECT lower(name) FROM pg_settings UNION SELECT 'role'").await?;
    for key in found.keys().filter(|key| roles.contains(&key.role)) {
        // The isolation level and the cluster's own settings are the operator's to choose.
        let is_custom = key.name.contains('.') && !key.name.starts_with("meridian.");
        if key.name != "default_transaction_isolation" && (is_custom || known.contains(&key.name)) {
            let reset = key.statement(&sides.database, None);
            findings.tell(Weight::Kept, format!("only the target has {}\n    {reset};", key.label()));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stored_list_becomes_strings() {
        let key = Key { role: "ann".into(), is_of_database: true, name: "search_path".into() };
        let statement =
            r#"ALTER ROLE "ann" IN DATABASE "shop" SET "search_path" = '$user', 'public', 'a", b', 'x'';y'"#;
        assert_eq!(key.statement("shop", Some(r#""$user", Public,"a"", b",x';y"#)), statement);
    }

    #[test]
    fn half_a_date_style_is_completed() {
        let styles = ["sql", "ymd", "sql, mdy"].map(|own| complete_date_style(own, "ISO, DMY"));
        assert_eq!(styles, ["sql, DMY", "ISO, ymd", "sql, mdy"]);
    }
}
