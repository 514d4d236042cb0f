//! A database's schema as pg_dump gives it: read, restored and compared.

use std::collections::{BTreeMap, BTreeSet};

use crate::conninfo::with_settings;
use crate::error::Result;
use crate::findings::{Findings, Ids, Weight, id_of};
use crate::renames::Renames;
use crate::script::{self, Entry};
use crate::server::Server;
use crate::{long_keys, programs};

/// The answers to a statement whose object an earlier attempt has made.
const REPEATED: [&str; 3] = ["already exists", "is already ", "multiple primary keys"];

/// So many differing lines of an entry are printed for each side.
const LINES_SHOWN: usize = 12;

#[derive(PartialEq, Eq)]
pub(crate) struct Schema(Vec<Entry>);

/// A statement that the cluster has refused.
pub(crate) struct Refusal {
    subject: String,
    /// The rest of a statement may have a password, as a user mapping does.
    beginning: String,
    pub(crate) why: String,
}

impl Refusal {
    pub(crate) fn report(&self, weight: Weight, findings: &mut Findings) {
        let Refusal { subject, beginning, why } = self;
        findings.add(weight, &format!("{subject}: {beginning}"), format!("{subject} is refused: {why}"));
    }
}

impl Schema {
    /// The source's schema, in the snapshot of the session's open transaction.
    pub(crate) async fn of_source(source: &mut Server, renames: &Renames) -> Result<Schema> {
        let snapshot = format!("--snapshot={}", source.value("SELECT pg_export_snapshot()").await?);
        let mut entries = script::entries(&programs::dump_schema(&source.address, &[&snapshot]).await?);
        // No dump has the rights that `public` begins with, and they changed with release 15.
        let sql = "SELECT format(CASE WHEN has_schema_privilege('public', oid, kind) THEN 'GRANT %s ON SCHEMA public TO PUBLIC'
                                      ELSE 'REVOKE %s ON SCHEMA public FROM PUBLIC' END, kind)
                   FROM pg_namespace, unnest(ARRAY['USAGE', 'CREATE']) kind WHERE nspname = 'public'";
        entries.push(Entry {
            subject: "the privileges on SCHEMA public".into(),
            statements: source.column(sql).await?,
        });
        Ok(Schema(entries).with_roles(&|role| renames.given(role)))
    }

    /// The source's schema for a cluster that lacks its roles. Policies are for `role`.
    pub(crate) async fn without_roles(source: &Server, role: &str) -> Result<Schema> {
        let dump = programs::dump_schema(&source.address, &["--no-owner", "--no-privileges"]).await?;
        Ok(Schema(script::entries(&dump)).with_roles(&|_| Some(role.to_owned())))
    }

    /// The schema of a database in the cluster.
    pub(crate) async fn of_copy(copy: &Server) -> Result<Schema> {
        // pg_dump refuses a server that reports a later release than its own.
        let version = if programs::dump_major().await >= Some(copy.major()) { copy.major() } else { 15 };
        let address = with_settings(copy.address.clone(), &[&format!("postgres_version={version}")]);
        Ok(Schema(script::entries(&programs::dump_schema(&address, &[]).await?)))
    }

    fn with_roles(mut self, renamed: &dyn Fn(&str) -> Option<String>) -> Schema {
        for statement in self.0.iter_mut().flat_map(|entry| &mut entry.statements) {
            *statement = script::with_roles(statement, renamed);
        }
        self
    }

    /// Creates what a database lacks, except for the indexes that are `listed` for their long keys.
    pub(crate) async fn restore(
        &self,
        source: &Server,
        database: &Server,
        listed: &Ids,
    ) -> Result<Vec<Refusal>> {
        let mut session = database.open_for_schema(source).await?;
        session.run("SET check_function_bodies = off").await?;
        let mut refusals = Vec::new();
        for Entry { subject, statements } in &self.0 {
            if statements.is_empty() || listed.contains(&id_of(&long_keys::key(subject))) {
                continue;
            }
            // In one transaction, a function never belongs to the importer.
            if statements.len() > 1 && session.refusal(&statements.join(";\n")).await?.is_none() {
                continue;
            }
            for statement in statements {
                let refusal = session.refusal(statement).await?;
                if let Some(why) = refusal.filter(|why| !REPEATED.iter().any(|words| why.contains(words))) {
                    let beginning = statement.split(['\n', '\'', '(']).next().unwrap_or_default().to_owned();
                    refusals.push(Refusal { subject: subject.clone(), beginning, why });
                    if statement.starts_with("CREATE ") {
                        break;
                    }
                }
            }
        }
        Ok(refusals)
    }

    /// The statements by their subjects, in an order that does not depend on the order of the grants.
    fn by_subject(&self) -> BTreeMap<&str, String> {
        let mut all = BTreeMap::<&str, BTreeSet<&str>>::new();
        for entry in &self.0 {
            all.entry(&entry.subject).or_default().extend(entry.statements.iter().map(String::as_str));
        }
        all.into_iter().map(|(subject, all)| (subject, Vec::from_iter(all).join("\n"))).collect()
    }

    /// Reports each entry in which the target's schema differs from this one.
    pub(crate) fn compare(&self, target: &Schema, findings: &mut Findings) {
        let sides = [self.by_subject(), target.by_subject()];
        for subject in sides.iter().flat_map(BTreeMap::keys).collect::<BTreeSet<_>>() {
            let [wanted, found] = sides.each_ref().map(|side| side.get(subject).map_or("", String::as_str));
            if wanted == found {
                continue;
            }
            let mut lines = [own_lines("source", wanted, found), own_lines("target", found, wanted)].concat();
            if lines.is_empty() {
                lines.push_str(": its parts have another order");
            }
            findings.add(
                Weight::Difference,
                &format!("{subject}\0{wanted}\0{found}"),
                format!("{subject}{lines}"),
            );
        }
    }
}

/// The lines that only one side's text has.
fn own_lines(side: &str, own: &str, other: &str) -> String {
    let other: BTreeSet<&str> = other.lines().map(|line| line.trim_end_matches(',')).collect();
    let own = own.lines().filter(|line| !other.contains(line.trim_end_matches(','))).take(LINES_SHOWN);
    own.map(|line| format!("\n    {side}: {}", line.trim())).collect::<Vec<_>>().concat()
}
