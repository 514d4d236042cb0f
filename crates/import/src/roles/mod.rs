//! Roles and their memberships.
//!
//! A role that the import has not made keeps its attributes and its password. It may be `root`, or serve another database.

mod drift;
mod namesakes;

use std::collections::{BTreeMap, BTreeSet};

pub(crate) use drift::{compare, copy};

use crate::error::{ImportError, Result};
use crate::findings::Findings;
use crate::record::Record;
use crate::server::Server;
use crate::sides::{Sides, has_rules_of_18};

struct Role {
    /// The attributes that it has, such as `LOGIN`.
    flags: BTreeSet<String>,
    limit: String,
    valid_until: String,
    is_expired: bool,
    /// The stored hash; empty if there is none, and `None` if it can't be read.
    password: Option<String>,
    comment: String,
    /// The roles that it is a member of, each with the options of the grant.
    groups: BTreeMap<String, String>,
}

type Roles = BTreeMap<String, Role>;

impl Role {
    fn has(&self, flag: &str) -> bool {
        self.flags.contains(flag)
    }

    fn verifier(&self) -> Option<&str> {
        self.password.as_deref().filter(|hash| hash.starts_with("SCRAM-SHA-256$"))
    }
}

async fn list(server: &mut Server, has_options: bool) -> Result<Roles> {
    let sees_passwords = server.is_true("has_table_privilege('pg_authid', 'SELECT')").await?;
    let sql = format!(
        "SELECT rolname,
                concat_ws(' ', CASE WHEN rolsuper THEN 'SUPERUSER' END, CASE WHEN rolinherit THEN 'INHERIT' END,
                    CASE WHEN rolcreaterole THEN 'CREATEROLE' END, CASE WHEN rolcreatedb THEN 'CREATEDB' END,
                    CASE WHEN rolcanlogin THEN 'LOGIN' END, CASE WHEN rolreplication THEN 'REPLICATION' END,
                    CASE WHEN rolbypassrls THEN 'BYPASSRLS' END),
                rolconnlimit,
                coalesce((rolvaliduntil AT TIME ZONE 'UTC')::text || CASE WHEN isfinite(rolvaliduntil) THEN '+00' ELSE '' END,
                         'infinity'),
                rolvaliduntil < now(), rolpassword, shobj_description(oid, 'pg_authid')
         FROM {} WHERE rolname !~ '^pg_'",
        if sees_passwords { "pg_authid" } else { "pg_roles" }
    );
    let mut roles = Roles::new();
    for [name, flags, limit, valid_until, is_expired, password, comment] in server.rows::<7>(&sql).await? {
        let flags = flags.split_whitespace().map(str::to_owned).collect();
        let (is_expired, password) = (is_expired == "t", sees_passwords.then_some(password));
        roles.insert(
            name,
            Role { flags, limit, valid_until, is_expired, password, comment, groups: BTreeMap::new() },
        );
    }
    let options = if has_options {
        "concat(' WITH ADMIN ', bool_or(admin_option)::text, ', INHERIT ', bool_or(inherit_option)::text,
                ', SET ', bool_or(set_option)::text)"
    } else {
        "CASE WHEN bool_or(admin_option) THEN ' WITH ADMIN OPTION' END"
    };
    let sql = format!(
        "SELECT r.rolname, m.rolname, {options}
         FROM pg_auth_members a JOIN pg_roles r ON r.oid = a.roleid JOIN pg_roles m ON m.oid = a.member GROUP BY 1, 2"
    );
    for [group, member, options] in server.rows::<3>(&sql).await? {
        if let Some(member) = roles.get_mut(&member) {
            member.groups.insert(group, options);
        }
    }
    Ok(roles)
}

/// The source's roles as the cluster should have them, and the cluster's.
async fn wanted_and_found(sides: &mut Sides, findings: &mut Findings) -> Result<(Roles, Roles)> {
    let Sides { source, target, renames, .. } = sides;
    let is_new = has_rules_of_18(source);
    let (originals, found) = (list(source, is_new).await?, list(target, is_new).await?);
    let misuse = |detail| ImportError::Usage { flag: "--role", detail };
    if let Some(name) = renames.old_names().find(|name| !originals.contains_key(*name)) {
        return Err(misuse(format!("the source has no role {name}")));
    }
    // Each client chooses its version, so only the cluster's default limits rights.
    let widens = is_new && target.value("SHOW CLUSTER SETTING postgres_version.default").await? == "15";
    let mut wanted = Roles::new();
    for (name, mut role) in originals {
        let name = renames.of(&name);
        role.groups = role.groups.into_iter().map(|(group, options)| (renames.of(&group), options)).collect();
        let has_reach = role.has("SUPERUSER") || found.get(&name).is_some_and(|own| own.has("CREATEROLE"));
        if widens && !has_reach && role.flags.remove("CREATEROLE") {
            findings.omission(format!(
                "CREATEROLE of role {name}, which would reach all roles as in PostgreSQL 15. To keep it, run in the \
                 cluster:\n    SET CLUSTER SETTING postgres_version.default = 18;"
            ));
        }
        if wanted.insert(name.clone(), role).is_some() {
            return Err(misuse(format!("two roles of the source would be called {name}")));
        }
    }
    Ok((wanted, found))
}

pub(crate) async fn check(sides: &mut Sides, findings: &mut Findings) -> Result<()> {
    let (wanted, found) = wanted_and_found(sides, findings).await?;
    for (name, role) in
        wanted.iter().filter(|(name, _)| found.get(*name).is_none_or(|own| own.verifier().is_none()))
    {
        match &role.password {
            None => findings
                .note("roles arrive without passwords, which only a superuser of the source can read".to_owned()),
            Some(hash) if hash.starts_with("md5") => findings.note(format!(
                "role {name} has an MD5 password, and arrives without one: set it again with psql's \\password"
            )),
            Some(_) => {}
        }
    }
    let record = Record::read(sides).await?;
    namesakes::check(sides, &record, (&wanted, &found), findings).await
}
