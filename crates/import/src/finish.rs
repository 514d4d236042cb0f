//! Copies the remainder, compares both sides, and ends the import.
//!
//! The source is read in one snapshot, which is taken first. The target then catches up, and is compared with that
//! snapshot. At the end the source must still be as in the snapshot, and no open transaction may have written to it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::check::wrong_server;
use crate::compare::{Digest, Seen, Sequences};
use crate::error::{ImportError, Result};
use crate::findings::{Findings, Weight};
use crate::link::Link;
use crate::record::Record;
use crate::renames::Renames;
use crate::schema::Schema;
use crate::server::{BEGIN, Server};
use crate::sides::Sides;
use crate::sql::{LABEL, THIS_DATABASE, user_relations};
use crate::tables::{Name, Tables};
use crate::witness::Witness;
use crate::{
    compare, database, long_keys, objects, progress, rehearsal, remainder, roles, settings, tables, views,
};

/// The source is watched for writers at least so long. Asynchronous commits reach its log within this time, too.
const QUIET: Duration = Duration::from_secs(2);

/// The source in one snapshot.
struct Original {
    /// Its transaction holds the snapshot.
    session: Server,
    /// The snapshot's text, which changes with each commit on the server.
    snapshot: String,
    tables: Tables,
    sequences: Sequences,
    large_objects: Digest,
    /// The tables that a [`Witness`] watches, so that they need not be read again.
    published: BTreeSet<Name>,
    /// The tables that were compared so far.
    seen: BTreeMap<Name, Seen>,
}

pub(crate) async fn finish(
    sides: &mut Sides,
    leaves_behind: bool,
    copies: &[String],
    accepted: &[String],
) -> Result<()> {
    if let Some(detail) = wrong_server(sides).await? {
        return Err(ImportError::Usage { flag: "--from, --to", detail });
    }
    if !sides.has_database() {
        return Err(ImportError::NoImport { database: sides.database.clone() });
    }
    sides.lock().await?;
    let link = Link::find(sides).await?;
    let running = link.as_ref().filter(|link| !link.is_ending);
    if running.is_none() && !copies.is_empty() {
        return Err(ImportError::NoImport { database: sides.database.clone() });
    }
    let witness = match running {
        Some(link) => Some(watch(sides, link).await?),
        None => None,
    };
    let mut original = Original::open(&sides.source).await?;
    if let Some(odd) =
        copies.iter().find(|label| original.tables.values().all(|table| table.label != **label))
    {
        let detail = format!("the source has no table {odd}; name it with its schema");
        return Err(ImportError::Usage { flag: "--copy", detail });
    }
    let (schema, ()) =
        tokio::join!(Schema::of_source(&mut original.session, &sides.renames), tokio::time::sleep(QUIET));
    let (schema, record) = (schema?, Record::read(sides).await?);
    let mut findings = Findings::default();

    let mut target = match running {
        Some(link) => complete(sides, link, &mut original, copies, &mut findings).await?,
        // The target may be in use by now, so it is only read.
        None => {
            println!("no import is running, so the two sides are only compared");
            sides.target.open_for_rows().await?
        }
    };
    let snapshot = original.session.value("SELECT pg_export_snapshot()").await?;
    // Neither is cancelled by the other's error, so that the scratch database is dropped.
    let (differences, of_schema) =
        tokio::join!(original.compare(&mut target), compare_schema(sides, (&schema, &snapshot), &record));
    let differences = differences?;
    findings.append(of_schema?);
    compare_surroundings(sides, &record, &mut findings).await?;
    let (tables, rows) =
        (original.seen.len(), original.seen.values().map(|seen| seen.digest.count).sum::<u64>());
    let mut written = original.written_since(&schema, &sides.renames).await?;
    if let Some(witness) = witness {
        written.extend(witness.written().await?);
    }
    if !written.is_empty() {
        written.iter().for_each(|subject| println!("still written: {subject}"));
        return Err(ImportError::StillWritten);
    }
    if !differences.is_empty() {
        differences.iter().for_each(|difference| println!("differs: {difference}"));
        return Err(ImportError::Differences);
    }
    if let Some(listed) = &record.listed {
        findings.limit_to(listed, &[Weight::Kept, Weight::Omission]);
    }
    let but = match findings.judge_finally(leaves_behind, accepted)? {
        0 => String::new(),
        exceptions => format!(", accepted exceptions: {exceptions}"),
    };
    if let Some(link) = &link {
        link.remove(sides).await?;
    }
    println!("both sides are equal; tables: {tables}, rows: {rows}{but}");
    Ok(())
}

/// Begins to watch the tables that the stream carries.
async fn watch(sides: &mut Sides, link: &Link) -> Result<Witness> {
    if !link.has_slot(&mut sides.source).await? {
        let has_begun = !link.subscribed(&mut sides.target).await?.is_empty();
        return Err(if has_begun { ImportError::SlotGone } else { ImportError::NotRunning });
    }
    Witness::open(&sides.source, link).await
}

/// Brings the target up to the snapshot. Returns a session on the target.
async fn complete(
    sides: &mut Sides,
    link: &Link,
    original: &mut Original,
    copies: &[String],
    findings: &mut Findings,
) -> Result<Server> {
    original.published = link.published(&mut original.session).await?;
    // The stream would stop at such a table, and the wait for it would not say which.
    let existing = tables::list(&mut sides.target).await?;
    let odd = odd_tables(&original.tables, &existing);
    if !odd.is_empty() {
        odd.values().for_each(|difference| println!("differs: {difference}"));
        println!("alter the target's tables likewise; `meridian import start` brings new ones");
        return Err(ImportError::Differences);
    }
    link.follow(sides).await?;
    progress::catch_up(sides, link).await?;
    let mut target = sides.target.open_for_rows().await?;
    for (name, table) in &original.tables {
        if !original.published.contains(name) || copies.contains(&table.label) {
            remainder::copy_table(&mut original.session, &mut target, name, table).await?;
        }
    }
    remainder::copy_sequences(&original.sequences, &mut target).await?;
    remainder::copy_large_objects(&mut original.session, &mut target, &sides.renames).await?;
    views::refresh(&mut original.session, &target, findings).await?;
    Ok(target)
}

/// Describes the tables that only one side has, or whose columns differ.
fn odd_tables(originals: &Tables, copies: &Tables) -> BTreeMap<Name, String> {
    let mut odd = BTreeMap::new();
    for (name, table) in originals.iter().chain(copies) {
        let difference = match (originals.get(name), copies.get(name)) {
            (Some(original), Some(copy)) => compare::odd_column(original, copy),
            (Some(_), None) => Some("only the source has it".to_owned()),
            (None, _) => Some("only the target has it".to_owned()),
        };
        odd.extend(
            difference.map(|difference| (name.clone(), format!("table {}: {difference}", table.label))),
        );
    }
    odd
}

/// Compares what no dump of a schema has: the roles, the settings and the database itself.
pub(crate) async fn compare_surroundings(
    sides: &mut Sides,
    record: &Record,
    findings: &mut Findings,
) -> Result<()> {
    roles::compare(sides, record, findings).await?;
    settings::compare(sides, record, findings).await?;
    database::compare(sides, findings).await
}

/// Finds what the cluster can't have of a schema, and in what else the target differs from it.
async fn compare_schema(
    sides: &mut Sides,
    (schema, snapshot): (&Schema, &str),
    record: &Record,
) -> Result<Findings> {
    let mut findings = Findings::default();
    let mut source = sides.source.open_snapshot().await?;
    source.run(&format!("SET TRANSACTION SNAPSHOT '{snapshot}'")).await?;
    objects::check(sides, &mut findings).await?;
    if record.listed.is_none() {
        long_keys::check(&mut source, &mut findings).await?;
    }
    let listed = record.listed.clone().unwrap_or_else(|| findings.ids(Weight::Omission));
    rehearsal::compare(sides, (schema, &mut source), &listed, &mut findings).await?;
    Ok(findings)
}

impl Original {
    async fn open(source: &Server) -> Result<Original> {
        let mut session = source.open_snapshot().await?;
        let snapshot = session.value("SELECT pg_current_snapshot()").await?;
        let tables = tables::list(&mut session).await?;
        let sequences = compare::sequences(&mut session).await?;
        let large_objects = compare::of_large_objects(&mut session).await?;
        let (published, seen) = (BTreeSet::new(), BTreeMap::new());
        Ok(Original { session, snapshot, tables, sequences, large_objects, published, seen })
    }

    /// Describes each difference of the target's contents.
    async fn compare(&mut self, target: &mut Server) -> Result<Vec<String>> {
        let odd = odd_tables(&self.tables, &tables::list(target).await?);
        let mut differences: Vec<String> = odd.values().cloned().collect();
        for (at, (name, table)) in self.tables.iter().enumerate() {
            if odd.contains_key(name) {
                continue;
            }
            println!("comparing table {} of {}: {}", at + 1, self.tables.len(), table.label);
            let (seen, copy) = tokio::try_join!(
                compare::of_original(&mut self.session, name, table),
                compare::of_copy(target, name, table)
            )?;
            let difference = seen.digest.difference(&copy);
            differences.extend(difference.map(|how| format!("rows of table {}: {how}", table.label)));
            self.seen.insert(name.clone(), seen);
        }
        let difference = self.large_objects.difference(&compare::of_large_objects(target).await?);
        differences.extend(difference.map(|how| format!("large objects: {how}")));
        let odd = compare::odd_sequences(&self.sequences, &compare::sequences(target).await?);
        differences.extend(odd.iter().map(|label| format!("sequence {label}")));
        Ok(differences)
    }

    /// Names what has changed since the snapshot, or is being changed.
    async fn written_since(mut self, schema: &Schema, renames: &Renames) -> Result<BTreeSet<String>> {
        let session = &mut self.session;
        session.run("COMMIT").await?;
        // The locks are read first. A writer that has released its lock by then is in the new snapshot.
        let locked = format!(
            "SELECT 'table ' || {LABEL} FROM {} AND o.relkind = 'r'
             AND o.oid IN (SELECT relation FROM pg_locks WHERE database = {THIS_DATABASE} AND mode = 'RowExclusiveLock')",
            user_relations()
        );
        let mut written: BTreeSet<String> = session.column(&locked).await?.into_iter().collect();
        session.run(BEGIN).await?;
        if session.value("SELECT pg_current_snapshot()").await? != self.snapshot {
            let tables = tables::list(session).await?;
            let odd = odd_tables(&tables, &self.tables);
            for (name, table) in self.tables.iter().chain(&tables).filter(|(name, _)| odd.contains_key(*name))
            {
                self.seen.remove(name);
                written.insert(format!("table {}", table.label));
            }
            for (name, table) in &tables {
                if let Some(seen) = self.seen.get(name)
                    && !self.published.contains(name)
                    && *seen != compare::of_original(session, name, table).await?
                {
                    written.insert(format!("table {}", table.label));
                }
            }
            if Schema::of_source(session, renames).await? != *schema {
                written.insert("the schema".to_owned());
            }
            if compare::of_large_objects(session).await? != self.large_objects {
                written.insert("large objects".to_owned());
            }
        }
        let advanced = compare::odd_sequences(&compare::sequences(session).await?, &self.sequences);
        written.extend(advanced.iter().map(|label| format!("sequence {label}")));
        session.run("COMMIT").await?;
        Ok(written)
    }
}
