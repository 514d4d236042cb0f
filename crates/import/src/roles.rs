//! Roles, their memberships, and the settings of roles and of the database.
//!
//! A role that the target has already keeps its attributes and its password. It may be `root`, or serve another database.

use std::collections::BTreeMap;

use crate::error::Result;
use crate::findings::Findings;
use crate::server::Server;
use crate::sides::{Sides, has_rules_of_18};
use crate::sql::{ident, literal};

const ATTRIBUTES: &str =
    "concat_ws(' ', CASE WHEN rolsuper THEN 'SUPERUSER' END, CASE WHEN NOT rolinherit THEN 'NOINHERIT' END,
    CASE WHEN rolcreaterole THEN 'CREATEROLE' END, CASE WHEN rolcreatedb THEN 'CREATEDB' END,
    CASE WHEN rolcanlogin THEN 'LOGIN' END, CASE WHEN rolreplication THEN 'REPLICATION' END,
    CASE WHEN rolbypassrls THEN 'BYPASSRLS' END, 'CONNECTION LIMIT ' || rolconnlimit,
    'VALID UNTIL ' || quote_literal((rolvaliduntil AT TIME ZONE 'UTC')::text
                                    || CASE WHEN isfinite(rolvaliduntil) THEN '+00' ELSE '' END))";

/// Settings whose stored value is a list of quoted names.
const LISTS: [&str; 4] =
    ["search_path", "temp_tablespaces", "local_preload_libraries", "session_preload_libraries"];

/// Operators set this on the source to stop its writers.
const READ_ONLY: &str = "default_transaction_read_only";

struct Role {
    attributes: String,
    /// The stored hash; empty if there is none, or if it can't be read.
    password: String,
    comment: String,
}

impl Role {
    fn verifier(&self) -> Option<&str> {
        Some(self.password.as_str()).filter(|hash| hash.starts_with("SCRAM-SHA-256$"))
    }

    /// False if the target's role is not a copy of this one.
    fn is_copied_as(&self, other: &Role) -> bool {
        self.attributes == other.attributes && self.verifier().is_none_or(|hash| hash == other.password)
    }
}

/// A setting of a role, of the database, or of a role in the database.
struct Setting {
    /// Empty for all roles.
    role: String,
    is_of_database: bool,
    name: String,
    value: String,
}

async fn sees_passwords(server: &mut Server) -> Result<bool> {
    server.is_true("has_table_privilege('pg_authid', 'SELECT')").await
}

async fn list(server: &mut Server) -> Result<BTreeMap<String, Role>> {
    let (password, table) =
        if sees_passwords(server).await? { ("rolpassword", "pg_authid") } else { ("''", "pg_roles") };
    let sql = format!(
        "SELECT rolname, {ATTRIBUTES}, {password}, shobj_description(oid, 'pg_authid') FROM {table} WHERE rolname !~ '^pg_'"
    );
    let role =
        |[name, attributes, password, comment]: [String; 4]| (name, Role { attributes, password, comment });
    Ok(server.rows::<4>(&sql).await?.into_iter().map(role).collect())
}

async fn settings(source: &mut Server) -> Result<Vec<Setting>> {
    // The server's time zone comes first, so that the database's own replaces it.
    let sql = "SELECT '', true, name || '=' || setting FROM pg_settings
               WHERE name = 'TimeZone' AND source IN ('configuration file', 'command line') AND setting !~ '^(Etc/)?UTC$'
               UNION ALL
               SELECT r.rolname, s.setdatabase <> 0, unnest(s.setconfig)
               FROM pg_db_role_setting s LEFT JOIN pg_roles r ON r.oid = s.setrole
               WHERE s.setdatabase IN (0, (SELECT oid FROM pg_database WHERE datname = current_database()))";
    let setting = |[role, is_of_database, pair]: [String; 3]| {
        let (name, value) = pair.split_once('=')?;
        let is_of_database = is_of_database == "t" || role.is_empty();
        let setting = Setting { role, is_of_database, name: name.to_owned(), value: value.to_owned() };
        (name != READ_ONLY || !setting.role.is_empty()).then_some(setting)
    };
    Ok(source.rows::<3>(sql).await?.into_iter().filter_map(setting).collect())
}

impl Setting {
    fn label(&self) -> String {
        match self.role.as_str() {
            "" => format!("setting {} of the database", self.name),
            role => format!("setting {} of role {role}", self.name),
        }
    }

    fn statement(&self, database: &str) -> String {
        let subject = match (self.role.as_str(), self.is_of_database) {
            ("", _) => format!("DATABASE {}", ident(database)),
            (role, true) => format!("ROLE {} IN DATABASE {}", ident(role), ident(database)),
            (role, false) => format!("ROLE {}", ident(role)),
        };
        let values = if LISTS.contains(&self.name.as_str()) {
            names_in(&self.value)
        } else {
            vec![self.value.clone()]
        };
        let values: Vec<String> = values.iter().map(|value| literal(value)).collect();
        let name: Vec<String> = self.name.split('.').map(ident).collect();
        format!("ALTER {subject} SET {} = {}", name.join("."), values.join(", "))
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

pub(crate) async fn check(sides: &mut Sides, findings: &mut Findings) -> Result<()> {
    if !sees_passwords(&mut sides.source).await? {
        findings
            .note("roles arrive without passwords, which only a superuser of the source can read".to_owned());
    }
    let existing = list(&mut sides.target).await?;
    for (name, role) in list(&mut sides.source).await? {
        match existing.get(&name) {
            Some(other) if !role.is_copied_as(other) => findings.note(format!(
                "role {name} exists in the target with other attributes or another password, and keeps them"
            )),
            Some(other) if !other.password.is_empty() => {}
            _ if role.password.starts_with("md5") => findings.note(format!(
                "role {name} has an MD5 password, and arrives without one: set it again with psql's \\password"
            )),
            _ => {}
        }
    }
    let known = sides.target.column("SELECT lower(name) FROM pg_settings").await?;
    for setting in settings(&mut sides.source).await? {
        let name = setting.name.to_lowercase();
        if !name.contains('.') && name != "role" && !known.contains(&name) {
            findings.omission(format!("{} is not supported", setting.label()));
        }
    }
    Ok(())
}

/// Creates the missing roles, and grants the memberships.
pub(crate) async fn copy(sides: &mut Sides, findings: &mut Findings) -> Result<()> {
    let Sides { source, target, .. } = sides;
    let existing = list(target).await?;
    let mut roles = list(source).await?;
    roles.retain(|name, _| !existing.contains_key(name));
    for (name, role) in &roles {
        let password =
            role.verifier().map_or_else(String::new, |hash| format!(" PASSWORD {}", literal(hash)));
        let mut sql = format!("CREATE ROLE {} {}{password}", ident(name), role.attributes);
        if !role.comment.is_empty() {
            sql += &format!("; COMMENT ON ROLE {} IS {}", ident(name), literal(&role.comment));
        }
        if let Some(why) = target.refusal(&sql).await? {
            findings.omission(format!("role {name}: {why}"));
        }
    }
    let options = if has_rules_of_18(source) {
        "concat(' WITH ADMIN ', bool_or(admin_option)::text, ', INHERIT ', bool_or(inherit_option)::text,
                ', SET ', bool_or(set_option)::text)"
    } else {
        "CASE WHEN bool_or(admin_option) THEN ' WITH ADMIN OPTION' END"
    };
    let sql = format!(
        "SELECT r.rolname, m.rolname, {options}
         FROM pg_auth_members a JOIN pg_roles r ON r.oid = a.roleid JOIN pg_roles m ON m.oid = a.member
         WHERE m.rolname !~ '^pg_' GROUP BY 1, 2"
    );
    for [role, member, options] in source.rows::<3>(&sql).await? {
        if let Some(why) =
            target.refusal(&format!("GRANT {} TO {}{options}", ident(&role), ident(&member))).await?
        {
            findings.omission(format!("the membership of {member} in {role}: {why}"));
        }
    }
    println!("roles created: {}", roles.len());
    Ok(())
}

pub(crate) async fn copy_settings(sides: &mut Sides, findings: &mut Findings) -> Result<()> {
    let (roles, copies) = (list(&mut sides.source).await?, list(&mut sides.target).await?);
    for setting in settings(&mut sides.source).await? {
        let pair = roles.get(&setting.role).zip(copies.get(&setting.role));
        let is_copy =
            setting.role != sides.target.address.user && pair.is_some_and(|(a, b)| a.is_copied_as(b));
        if !setting.is_of_database && !is_copy {
            findings.note(format!("{} is not copied, because the target has that role", setting.label()));
        } else if let Some(why) = sides.target.refusal(&setting.statement(&sides.database)).await? {
            findings.omission(format!("{}: {why}", setting.label()));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stored_list_becomes_strings() {
        let value = r#""$user", Public,"a"", b",x';y"#.to_owned();
        let setting = Setting { role: "ann".into(), is_of_database: true, name: "search_path".into(), value };
        let statement =
            r#"ALTER ROLE "ann" IN DATABASE "shop" SET "search_path" = '$user', 'public', 'a", b', 'x'';y'"#;
        assert_eq!(setting.statement("shop"), statement);
    }
}
