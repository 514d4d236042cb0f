//! Row TTL: a schedule of a partitioned DELETE, as the table's owner.

use meridian_catalog::{
    Authority, CatalogSnapshot, Job, JobWork, TableDesc, TableId, TableRef, Ttl, quote_ident, settings_in,
};
use meridian_datum::{Result, SqlError, SqlState};
use meridian_schema::{Declaration, ScheduleSource};
use meridian_session::{
    Flow, LoginBehind, OnBehalf, Origin, ResultSink, SearchPath, Session, SessionFactory,
};
use meridian_types::Timestamp;

use crate::sink::NoSink;

/// These override the database's settings. The expression must mean what it meant when it was checked.
const SETTINGS: [(&str, &str); 7] = [
    ("application_name", "row ttl"),
    ("autocommit_dml_mode", "partitioned_non_atomic"),
    ("datestyle", "ISO, MDY"),
    ("role", "none"),
    ("standard_conforming_strings", "on"),
    ("statement_timeout", "0"),
    ("timezone", "UTC"),
];

/// The schedule that a table declares, if its rows expire.
pub(super) fn declaration(catalog: &CatalogSnapshot, table: &TableDesc) -> Option<Declaration> {
    declaration_until(catalog, table, "pg_catalog.now()")
}

/// The statement of one run. Its bound is a constant, so a run that is resumed after a leap of the clock keeps it.
pub(super) fn statement(
    catalog: &CatalogSnapshot,
    source: ScheduleSource,
    trusted: Timestamp,
) -> Option<String> {
    let ScheduleSource::Expiry(table) = source else { return None };
    Some(declaration_until(catalog, catalog.table(table)?, &bound(trusted))?.statement)
}

fn bound(trusted: Timestamp) -> String {
    let (seconds, micros) = (trusted.as_nanos() / 1_000_000_000, trusted.as_nanos() / 1_000 % 1_000_000);
    format!("pg_catalog.to_timestamp({seconds}.{micros:06}::pg_catalog.float8)")
}

/// The schedule that deletes the rows which expire up to the expression `bound`.
fn declaration_until(catalog: &CatalogSnapshot, table: &TableDesc, bound: &str) -> Option<Declaration> {
    let ttl = table.ttl().filter(|_| table.dropped_at.is_none())?;
    let schema = catalog.schema_by_id(table.schema)?;
    let database = catalog.database_by_id(schema.database)?.name.clone();
    let name = format!("{}.{}", quote_ident(&schema.name), quote_ident(&table.name));
    // A partition's rows are its parent's, but a child table has its own rule.
    let only = if table.partitioning.is_some() { "" } else { "ONLY " };
    let end_of_comment = if ttl.expression.contains("--") { "\n" } else { "" };
    Some(Declaration {
        source: ScheduleSource::Expiry(table.id),
        name: format!("ttl {}.{name}", quote_ident(&database)),
        times: ttl.times.to_owned(),
        statement: format!("DELETE FROM {only}{name} WHERE ({}{end_of_comment}) <= {bound}", ttl.expression),
        user: table.owner.clone(),
        database,
    })
}

/// A run is the work of the table's owner, who need not be able to log in.
pub(super) fn on_behalf(catalog: &CatalogSnapshot, declaration: &Declaration, origin: Origin) -> OnBehalf {
    let (user, database) = (declaration.user.clone(), declaration.database.clone());
    let mut settings = catalog.database(&database).map(|d| settings_in(&d.notes.hints)).unwrap_or_default();
    settings.extend(SETTINGS.map(|(name, value)| (name.to_owned(), value.to_owned())));
    OnBehalf {
        login: LoginBehind::of_owner(catalog, &user),
        role: user,
        database,
        search_path: SearchPath::OfSettings,
        settings,
        origin,
    }
}

/// Runs the [`statement`] of a run. Its condition ignores the session's search path, which its triggers keep.
pub(super) async fn run(session: &mut Session, statement: &str, sink: &mut dyn ResultSink) -> Result<Flow> {
    let parsed =
        meridian_plan::parse(statement)?.pop().ok_or_else(|| SqlError::internal("a run has no statement"))?;
    session.run_parsed(parsed.as_expiry(), sink).await
}

/// Fails if a run has left expired rows in a table whose policies apply to its owner.
pub(super) async fn check_hidden_rows(
    sessions: &SessionFactory,
    catalog: &CatalogSnapshot,
    ran: &Declaration,
    trusted: Timestamp,
) -> Result<()> {
    let ScheduleSource::Expiry(id) = ran.source else { return Ok(()) };
    let is_policed = |table: &&TableRef| {
        let is_same_rule = declaration(catalog, table)
            .is_some_and(|now| (&now.statement, &now.user) == (&ran.statement, &ran.user));
        is_same_rule
            && table.notes.security.enabled
            && table.ttl().is_some_and(|ttl| !ttl.bypasses_policies)
            && Authority::of(catalog, &ran.user, &ran.database, true).is_policed_in(table)
    };
    let Some((table, delete)) =
        catalog.table(id).filter(is_policed).zip(statement(catalog, ran.source, trusted))
    else {
        return Ok(());
    };
    let query = format!("{} LIMIT 1", delete.replacen("DELETE", "SELECT 1", 1));
    let parsed =
        meridian_plan::parse(&query)?.pop().ok_or_else(|| SqlError::internal("a run has no statement"))?;
    let mut behalf = OnBehalf { search_path: SearchPath::Catalog, ..on_behalf(catalog, ran, Origin::Node) };
    // Neither an old snapshot nor another session's result may answer it, and no other session may get its result.
    let own = [("result_cache", "off"), ("read_staleness", "strong")];
    behalf.settings.extend(own.map(|(name, value)| (name.to_owned(), value.to_owned())));
    let (mut session, mut sink) = (sessions.open_on_behalf(behalf).await?, NoSink::default());
    let asked = session.run_parsed(parsed.past_policies(), &mut sink).await;
    session.terminate().await;
    if asked.map(|_| sink.rows)? == 0 {
        return Ok(());
    }
    let message = format!("row-level security keeps expired rows in table \"{}\"", table.name);
    Err(SqlError::new(SqlState::INSUFFICIENT_PRIVILEGE, message).with_hint(format!(
        "Let a policy show them to the owner, or ALTER TABLE ... SET ({} = true).",
        Ttl::BYPASS
    )))
}

/// The TTL from which a job was derived.
pub(crate) struct Rule {
    table: TableId,
    owner: String,
    statement: String,
}

impl Rule {
    /// `None` for a job that is no expiry.
    pub(crate) fn of(job: &Job) -> Option<Rule> {
        let table = job.table.filter(|_| job.work == JobWork::PartitionedDml { is_expiry: true })?;
        Some(Rule { table, owner: job.session.user.clone(), statement: job.statement.clone() })
    }

    /// `true` if a run that began now would have the same role and, but for its bound, the same statement.
    pub(crate) fn is_in_force(&self, catalog: &CatalogSnapshot) -> bool {
        let present = catalog.table(self.table).and_then(|table| declaration_until(catalog, table, ""));
        present.is_some_and(|run| run.user == self.owner && self.statement.starts_with(&run.statement))
    }
}
