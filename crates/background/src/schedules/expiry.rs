//! Row TTL: a schedule of a partitioned DELETE, as the table's owner.

use meridian_catalog::{CatalogSnapshot, Job, JobWork, TableDesc, TableId, quote_ident, settings_in};
use meridian_datum::{Result, SqlError};
use meridian_schema::{Declaration, ScheduleSource};
use meridian_session::{Flow, LoginBehind, OnBehalf, Origin, ResultSink, SearchPath, Session};
use meridian_types::Timestamp;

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
    let (seconds, micros) = (trusted.as_nanos() / 1_000_000_000, trusted.as_nanos() / 1_000 % 1_000_000);
    let bound = format!("pg_catalog.to_timestamp({seconds}.{micros:06}::pg_catalog.float8)");
    Some(declaration_until(catalog, catalog.table(table)?, &bound)?.statement)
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
