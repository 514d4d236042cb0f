//! Connection strings, completed as libpq does it: from `PG*` variables and from the password file.

use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;

use meridian_publisher::Target;

use crate::error::{ImportError, Result};

/// The database that every new cluster has.
pub(crate) const DEFAULT_DATABASE: &str = "defaultdb";

/// Variables, and the parameters that they stand for. A later one wins.
const VARIABLES: [(&str, &str); 15] = [
    ("PGHOST", "host"),
    ("PGHOSTADDR", "hostaddr"),
    ("PGPORT", "port"),
    ("PGDATABASE", "dbname"),
    ("PGUSER", "user"),
    ("PGPASSWORD", "password"),
    ("PGOPTIONS", "options"),
    ("PGSSLMODE", "sslmode"),
    ("PGSSLROOTCERT", "sslrootcert"),
    ("PGSSLCERT", "sslcert"),
    ("PGSSLKEY", "sslkey"),
    ("PGCHANNELBINDING", "channel_binding"),
    ("PGGSSENCMODE", "gssencmode"),
    ("PGCONNECT_TIMEOUT", "connect_timeout"),
    ("PGTARGETSESSIONATTRS", "target_session_attrs"),
];

pub(crate) fn of_source(text: &str) -> Result<Target> {
    let user = variable("USER").map(|user| ("user".to_owned(), user));
    let source = parse("--from", text, user.into_iter().chain(environment()).collect())?;
    Ok(with_stored_password(source))
}

pub(crate) fn of_cluster(flag: &'static str, text: &str) -> Result<Target> {
    let own = [("user", "root"), ("dbname", DEFAULT_DATABASE)];
    let own = own.into_iter().map(|(name, value)| (name.to_owned(), value.to_owned()));
    Ok(with_stored_password(parse(flag, text, own.chain(environment()).collect())?))
}

pub(crate) fn of_target(text: &str, source_database: &str) -> Result<Target> {
    let mut target = of_cluster("--to", text)?;
    if target.database == DEFAULT_DATABASE {
        source_database.clone_into(&mut target.database);
    }
    Ok(with_stored_password(target))
}

/// Adds settings to those that a session starts with.
pub(crate) fn with_settings(mut target: Target, settings: &[&str]) -> Target {
    let added = settings.iter().map(|setting| format!("-c {setting}"));
    target.options = Some(target.options.take().into_iter().chain(added).collect::<Vec<_>>().join(" "));
    target
}

pub(crate) fn parse(flag: &'static str, text: &str, defaults: Vec<(String, String)>) -> Result<Target> {
    // As for psql, a word by itself names a database.
    let is_name = !text.is_empty() && !text.contains(['=', ':', '@', ' ', '\'', '\\']);
    let text = if is_name { format!("dbname={text}") } else { text.to_owned() };
    Target::with_defaults(&text, defaults).map_err(|error| {
        let mut detail = error.to_string().replace("\"=\"", "=");
        // The part that the parser quotes may belong to a password with a wrong quote or an unescaped slash.
        if (text.contains("password") || text.contains('@'))
            && let Some(quote) = detail.find('"')
        {
            detail.replace_range(quote.., "(not shown, since the string may have a password)");
        }
        ImportError::Usage { flag, detail }
    })
}

fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}

fn environment() -> Vec<(String, String)> {
    VARIABLES
        .iter()
        .filter_map(|(name, parameter)| Some(((*parameter).to_owned(), variable(name)?)))
        .collect()
}

fn with_stored_password(mut target: Target) -> Target {
    if target.password.is_none() {
        target.password = password_file().and_then(|lines| stored_password(&lines, &target));
    }
    target
}

/// The text of `~/.pgpass`. Like libpq, this ignores a file that others can read.
fn password_file() -> Option<String> {
    let path = match variable("PGPASSFILE") {
        Some(path) => PathBuf::from(path),
        None => PathBuf::from(variable("HOME")?).join(".pgpass"),
    };
    if std::fs::metadata(&path).ok()?.permissions().mode() & 0o077 != 0 {
        eprintln!("meridian: {} is ignored, because others have access to it", path.display());
        return None;
    }
    std::fs::read_to_string(path).ok()
}

/// The password of the first line `host:port:database:user:password` that fits.
fn stored_password(lines: &str, target: &Target) -> Option<String> {
    lines.lines().filter(|line| !line.starts_with('#')).find_map(|line| {
        let fields = fields(line);
        let [host, port, database, user, password, ..] = fields.as_slice() else { return None };
        let fits = |field: &str, value: &str| field == "*" || field == value;
        let is_there = target.hosts.iter().any(|(name, at)| fits(host, name) && fits(port, &at.to_string()));
        (is_there && fits(database, &target.database) && fits(user, &target.user)).then(|| password.clone())
    })
}

fn fields(line: &str) -> Vec<String> {
    let (mut fields, mut field) = (Vec::new(), String::new());
    let mut chars = line.chars();
    while let Some(c) = chars.next() {
        match c {
            '\\' => field.extend(chars.next()),
            ':' => fields.push(std::mem::take(&mut field)),
            c => field.push(c),
        }
    }
    fields.push(field);
    fields
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_fitting_line_has_the_password() {
        let target = parse("--from", "host=old user=ann dbname=shop", Vec::new()).unwrap();
        let lines = "#old:*:*:*:a\nold:1:*:*:b\nold:5432:shop:bob:c\n*:5432:*:ann:d\\:e\\\\\n*:*:*:*:f";
        assert_eq!(stored_password(lines, &target).as_deref(), Some("d:e\\"));
        assert_eq!(stored_password("new:*:*:*:a\nold:*:*:*", &target), None);
    }

    #[test]
    fn a_mistake_shows_no_part_of_a_password() {
        for text in [
            "password=top secret",
            "password=top secret=1",
            "postgresql://ann:secret%@old/shop",
            "postgresql://ann:secret/x@old/shop",
            "postgres://ann:x?secret@old",
            "postgre://ann:secret@old",
        ] {
            let message = parse("--from", text, Vec::new()).unwrap_err().to_string();
            assert!(!message.contains("secret"), "{message}");
        }
    }
}
