//! Compares the roles of both sides, and brings those that the import has made up to date.

use super::{Role, Roles, wanted_and_found};
use crate::error::Result;
use crate::findings::{Findings, Weight};
use crate::record::Record;
use crate::sides::Sides;
use crate::sql::{ident, literal};

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Change,
    /// A membership that the target lacks.
    Grant,
    /// A right that only the target's role has.
    Excess,
    /// The source's role can't log in. That may be meant for good, or only to stop the source's writers.
    Lock,
}

/// The statements that make the target's role like the source's.
fn mends(name: &str, (role, own): (&Role, &Role), wanted: &Roles) -> Vec<(Kind, String)> {
    let (name, mut mends) = (ident(name), Vec::new());
    let mut alter = |kind, clause: String| mends.push((kind, format!("ALTER ROLE {name} {clause}")));
    let lock_if = |is_lock| if is_lock { Kind::Lock } else { Kind::Change };
    for flag in role.flags.difference(&own.flags) {
        alter(Kind::Change, flag.clone());
    }
    for flag in own.flags.difference(&role.flags) {
        alter(if flag == "LOGIN" { Kind::Lock } else { Kind::Excess }, format!("NO{flag}"));
    }
    if role.limit != own.limit {
        alter(lock_if(role.limit == "0"), format!("CONNECTION LIMIT {}", role.limit));
    }
    if role.valid_until != own.valid_until {
        alter(lock_if(role.is_expired), format!("VALID UNTIL {}", literal(&role.valid_until)));
    }
    if role.comment != own.comment {
        mends.push((Kind::Change, format!("COMMENT ON ROLE {name} IS {}", literal(&role.comment))));
    }
    for (group, options) in &role.groups {
        let grant = format!("GRANT {} TO {name}{options}", ident(group));
        match own.groups.get(group) {
            None => mends.push((Kind::Grant, grant)),
            Some(own) if own == options => {}
            Some(_) => mends.push((Kind::Excess, format!("REVOKE {} FROM {name}; {grant}", ident(group)))),
        }
    }
    for group in own.groups.keys().filter(|group| !role.groups.contains_key(*group)) {
        let kind =
            if wanted.contains_key(group) || group.starts_with("pg_") { Kind::Excess } else { Kind::Change };
        mends.push((kind, format!("REVOKE {} FROM {name}", ident(group))));
    }
    mends
}

fn creation(name: &str, role: &Role) -> String {
    let mut clauses = Vec::from_iter(role.flags.iter().cloned());
    clauses.extend((!role.has("INHERIT")).then(|| "NOINHERIT".to_owned()));
    clauses.extend(
        (role.valid_until != "infinity").then(|| format!("VALID UNTIL {}", literal(&role.valid_until))),
    );
    clauses.extend(role.verifier().map(|hash| format!("PASSWORD {}", literal(hash))));
    format!("CREATE ROLE {} {} CONNECTION LIMIT {}", ident(name), clauses.join(" "), role.limit)
}

/// Creates the missing roles, and returns their names. Locks no role that exists, and drops none.
pub(crate) async fn copy(sides: &mut Sides, record: &mut Record) -> Result<Vec<String>> {
    let (wanted, found) = wanted_and_found(sides, &mut Findings::default()).await?;
    let missing: Vec<&String> = wanted.keys().filter(|name| !found.contains_key(*name)).collect();
    record.claim(sides, &missing).await?;
    for name in &missing {
        // The objects of a missing owner would belong to the importer, so a refusal ends the step.
        sides.target.run(&creation(name, &wanted[*name])).await?;
    }
    println!("roles created: {}", missing.len());
    let (_, found) = wanted_and_found(sides, &mut Findings::default()).await?;
    for (name, role) in &wanted {
        let Some(own) = found.get(name) else { continue };
        let is_made = record.has_made(name);
        for (kind, statement) in mends(name, (role, own), &wanted) {
            if kind == Kind::Grant || is_made && kind != Kind::Lock {
                // The comparison reports a refusal.
                sides.target.refusal(&statement).await?;
            }
        }
        if let Some(hash) = role.verifier().filter(|hash| is_made && own.verifier() != Some(*hash)) {
            sides.target.run(&format!("ALTER ROLE {} PASSWORD {}", ident(name), literal(hash))).await?;
        }
    }
    Ok(missing.into_iter().cloned().collect())
}

pub(crate) async fn compare(sides: &mut Sides, record: &Record, findings: &mut Findings) -> Result<()> {
    let (wanted, found) = wanted_and_found(sides, findings).await?;
    for (name, role) in &wanted {
        let Some(own) = found.get(name) else {
            findings.tell(Weight::Difference, format!("only the source has role {name}"));
            continue;
        };
        let least = if record.has_made(name) { Weight::Difference } else { Weight::Kept };
        // An earlier trial may have made the role, so only an administrator of the cluster keeps more rights unasked.
        let keeps_rights = sides.is_administrator(name);
        for (kind, statement) in mends(name, (role, own), &wanted) {
            if kind == Kind::Grant
                && let Some(why) = sides.target.would_refuse(&statement).await?
            {
                findings.omission(format!("{statement}: {why}"));
                continue;
            }
            let weight = if kind == Kind::Change || keeps_rights && kind != Kind::Grant {
                least
            } else {
                Weight::Difference
            };
            let text = match kind {
                _ if keeps_rights && weight == Weight::Kept => {
                    format!("role {name} keeps its attributes in the cluster")
                }
                Kind::Lock => format!(
                    "role {name} is locked only on the source. If that is for good, run:\n    {statement};"
                ),
                _ => format!("role {name} is not as on the source, where it has:\n    {statement};"),
            };
            findings.tell(weight, text);
        }
        // An MD5 password can't be copied, and so is set anew.
        if let Some(hash) = role.password.as_ref().filter(|hash| !hash.starts_with("md5"))
            && role.verifier() != own.verifier()
        {
            findings.add(
                least,
                &format!("{name} {hash}"),
                format!("role {name} has another password in the cluster"),
            );
        }
    }
    for name in found.keys().filter(|name| record.has_made(name) && !wanted.contains_key(*name)) {
        findings.tell(
            Weight::Difference,
            format!("only the target has role {name}\n    DROP ROLE {};", ident(name)),
        );
    }
    Ok(())
}
