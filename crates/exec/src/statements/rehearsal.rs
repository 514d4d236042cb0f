//! `meridian.broken_statements`: plans the last day's statements against the catalog that the session sees.
//!
//! Nothing is executed. A statement with parameters for its literals may fail to plan although the original does not.
//! So its error counts only if no parameter can have caused it, or if the statement plans on the committed catalog of
//! its own database.

use std::collections::BTreeSet;
use std::sync::Arc;

use meridian_catalog::{Authority, CatalogSnapshot, IndexId, IndexState, Object, TableDesc};
use meridian_datum::{DataType, Datum, Result, SqlError, SqlState};
use meridian_plan::{Accesses, EnabledMethods, PlanContext, PlanMethod, PlannedStatement, plan_statement};

use super::sample::{Sample, UsedIndex, definition};
use super::{StatementRecord, StatementSource, count, of_cluster};
use crate::context::Statement;
use crate::run_context::{RunClock, RunContext, RunProfile};

/// Statements that have not run for so many microseconds are left out.
const LAST_DAY: i64 = 24 * 3600 * 1_000_000;

/// Errors about names, types and privileges, which a literal would meet as its parameter does.
const OF_THE_SCHEMA: [SqlState; 11] = [
    SqlState::UNDEFINED_TABLE,
    SqlState::UNDEFINED_COLUMN,
    SqlState::UNDEFINED_FUNCTION,
    SqlState::UNDEFINED_OBJECT,
    SqlState::INVALID_SCHEMA_NAME,
    SqlState::AMBIGUOUS_COLUMN,
    SqlState::WRONG_OBJECT_TYPE,
    SqlState::DATATYPE_MISMATCH,
    SqlState::GENERATED_ALWAYS,
    SqlState::NOT_NULL_VIOLATION,
    SqlState::INSUFFICIENT_PRIVILEGE,
];

enum Verdict {
    Works,
    /// It can be planned, but the bodies of its triggers and functions are not.
    RunsCode,
    /// The error of the statement, or a warning about its index.
    Broken(SqlError),
    /// The statement is too long, or cannot be planned without its literals.
    Unknown,
}

/// The rows of `meridian.broken_statements(database)`, the most executed statement first.
pub(crate) async fn broken_rows(stmt: &Statement, database: Option<&Datum>) -> Result<Vec<Vec<Datum>>> {
    let name = match database {
        None => stmt.session.database(),
        Some(name) => {
            name.expect_str().ok_or_else(|| SqlError::invalid_parameter("a database's name is needed"))?
        }
    };
    let Some(database) = stmt.catalog.database(name) else {
        return Err(SqlError::new(
            SqlState::INVALID_CATALOG_NAME,
            format!("database \"{name}\" does not exist"),
        ));
    };
    let mut records = of_cluster(stmt).await?;
    records.retain(|r| r.last_seen >= stmt.eval.statement_timestamp - LAST_DAY && has_worked(r));
    records.sort_by(|a, b| (b.executions(), &a.statement).cmp(&(a.executions(), &b.statement)));
    let committed = stmt.session.committed_catalog().unwrap_or_else(|| stmt.catalog.clone());
    let (mut rows, mut unknown, mut with_code) = (Vec::new(), Vec::new(), Vec::new());
    for record in &records {
        let source = record.source.as_ref().filter(|source| source.database_id == database.id.0);
        let Some((source, sample)) = source.zip(record.sample.as_ref()) else { continue };
        let rehearsal = Rehearsal { source, sample, clock: RunClock::of(&stmt.eval) };
        let verdict = rehearsal.judge((&stmt.catalog, stmt.session.database()), (&committed, name));
        // A cancelled planning must not pass for a broken statement.
        stmt.cancel.check()?;
        stmt.checkpoint().await?;
        match verdict {
            Verdict::Works => {}
            Verdict::RunsCode => with_code.push(record.statement.as_str()),
            Verdict::Unknown => unknown.push(record.statement.as_str()),
            Verdict::Broken(error) => rows.push(vec![
                Datum::from(&*record.statement),
                Datum::from(&*source.application),
                count(record.executions()),
                Datum::from(error.state.code()),
                Datum::from(&*error.message),
            ]),
        }
    }
    let kept = unplanned_names((&stmt.catalog, stmt.session.database()));
    let known = unplanned_names((&committed, name));
    for (texts, what) in [
        (unknown, "of the statements could not be planned without their literals"),
        (with_code, "of the statements run triggers or functions, whose bodies were not judged"),
        (
            known.difference(&kept).map(String::as_str).collect(),
            "sequences or routines are gone, whose users were not all judged",
        ),
    ] {
        if !texts.is_empty() {
            let warning = SqlError::new(SqlState::WARNING, format!("{} {what}", texts.len()));
            stmt.session.warn(warning.with_detail(texts[..texts.len().min(10)].join("\n")));
        }
    }
    Ok(rows)
}

/// A statement that has never worked is not broken by a migration.
fn has_worked(record: &StatementRecord) -> bool {
    record.executions() > record.failures()
}

/// Plans the known statements of the session's database whose texts `is_wanted` picks, and shows each text to `visit`,
/// with its plan if it has one. Of a statement without a sample, only the start is known. Warns the client of those
/// that are too long for one.
pub(crate) async fn plan_known_statements(
    stmt: &Statement,
    is_wanted: fn(&str) -> bool,
    visit: &mut (dyn FnMut(&str, Option<&PlannedStatement>) + Send),
) -> Result<()> {
    let name = stmt.session.database();
    let Some(database) = stmt.catalog.database(name) else { return Ok(()) };
    let mut too_long = 0;
    for record in &of_cluster(stmt).await? {
        let source = record.source.as_ref().filter(|source| source.database_id == database.id.0);
        let Some(source) = source.filter(|_| has_worked(record)) else { continue };
        let sample = record.sample.as_ref().filter(|sample| !sample.text.is_empty());
        too_long += usize::from(record.sample.is_some() && sample.is_none());
        let text = sample.map_or(record.statement.as_str(), |sample| sample.text.as_str());
        if !is_wanted(text) {
            continue;
        }
        let rehearsal = sample.map(|sample| Rehearsal { source, sample, clock: RunClock::of(&stmt.eval) });
        visit(text, rehearsal.and_then(|own| own.plan((&stmt.catalog, name)).ok()).as_ref());
        // A cancelled planning must not pass for a statement that cannot be planned.
        stmt.cancel.check()?;
        stmt.checkpoint().await?;
    }
    if too_long > 0 {
        let message = format!("{too_long} of the statements are too long to be judged beyond their start");
        let hint = "They have no sample in meridian.statements.";
        stmt.session.warn(SqlError::new(SqlState::WARNING, message).with_hint(hint));
    }
    Ok(())
}

/// The objects that statements name in literals or in CALL, neither of which a sample has.
fn unplanned_names((catalog, database): Target<'_>) -> BTreeSet<String> {
    let database = catalog.database(database).map(|database| database.id);
    let name = |object: &Object| {
        let schema =
            catalog.schema_by_id(object.head().schema).filter(|schema| Some(schema.database) == database)?;
        let name = format!("{}.{}", schema.name, object.head().name);
        match object {
            Object::Sequence(_) => Some(name),
            Object::Routine(routine) => {
                let types: Vec<String> = routine.inputs().map(|parameter| parameter.ty.to_string()).collect();
                Some(format!("{name}({})", types.join(", ")))
            }
            _ => None,
        }
    };
    catalog.objects().filter_map(name).collect()
}

fn runs_code(planned: &PlannedStatement, catalog: &CatalogSnapshot) -> bool {
    let reached =
        if planned.is_read_only { Default::default() } else { catalog.reach_of_work(&planned.uses, "") };
    planned
        .uses
        .iter()
        .chain(&reached.definitions)
        .any(|id| matches!(catalog.object(*id), Some(Object::Routine(_))))
}

/// A catalog, and the name of a database in it.
type Target<'a> = (&'a CatalogSnapshot, &'a str);

struct Rehearsal<'a> {
    source: &'a StatementSource,
    sample: &'a Sample,
    clock: RunClock,
}

impl Rehearsal<'_> {
    fn judge(&self, new: Target<'_>, committed: Target<'_>) -> Verdict {
        if self.sample.text.is_empty() {
            return Verdict::Unknown;
        }
        match self.plan(new) {
            Ok(planned) => match self.lost_index(&planned, new.0) {
                Some(loss) => Verdict::Broken(loss),
                None if runs_code(&planned, new.0) => Verdict::RunsCode,
                None => Verdict::Works,
            },
            Err(error)
                if !self.sample.had_literals
                    || OF_THE_SCHEMA.contains(&error.state)
                    || self.plan(committed).is_ok() =>
            {
                Verdict::Broken(error)
            }
            Err(_) => Verdict::Unknown,
        }
    }

    /// Plans the statement as its own sessions would, and makes the checks that precede its execution.
    fn plan(&self, (catalog, database): Target<'_>) -> Result<PlannedStatement> {
        let StatementSource { role, is_unlisted, search_path, .. } = self.source;
        if !is_unlisted && catalog.roles().named(role).is_none() {
            return Err(SqlError::new(SqlState::UNDEFINED_OBJECT, format!("role \"{role}\" does not exist")));
        }
        let profile = RunProfile {
            session_user: role.as_str().into(),
            role: role.as_str().into(),
            is_unlisted: *is_unlisted,
            search_path: search_path.as_slice().into(),
            // Any usable index is chosen, whatever the statistics of a copy say.
            plan_methods: EnabledMethods::all_except([PlanMethod::SeqScan]),
            ..RunProfile::default()
        };
        let parsed = meridian_plan::parse(&self.sample.text)?.pop();
        let parsed = parsed.ok_or_else(|| SqlError::internal("a sample has no statement"))?;
        let types =
            self.sample.declared.iter().map(|oid| DataType::from_oid(*oid, -1).unwrap_or(DataType::Unknown));
        let types: Vec<DataType> = types.collect();
        let context = RunContext { profile: Arc::new(profile), clock: self.clock.clone() };
        let planned = context.plan(catalog, database, |ctx| {
            plan_statement(&PlanContext { param_types: &types, ..ctx }, parsed.unprepared())
        })?;
        planned.needs.check(&Authority::of(catalog, role, database, *is_unlisted), 1, catalog, database)?;
        if let Some((table, column)) = Accesses::of(&planned).missing_value() {
            let message = format!(
                "null value in column \"{}\" of relation \"{}\" violates not-null constraint",
                table.columns[column].name, table.name
            );
            return Err(SqlError::new(SqlState::NOT_NULL_VIOLATION, message));
        }
        Ok(planned)
    }

    /// Finds an index that the statement has used and that is gone, if the plan reads all of its table instead. An index
    /// that is still there counts as usable, since a partial one may be chosen only for particular literals.
    fn lost_index(&self, planned: &PlannedStatement, catalog: &CatalogSnapshot) -> Option<SqlError> {
        let reads = Accesses::of(planned).reads;
        let is_gone = |used: &UsedIndex, table: &TableDesc| {
            let mut indexes = table.all_indexes().filter(|index| index.state == IndexState::Public);
            !indexes.any(|index| definition(table, index, catalog) == used.definition)
        };
        let lost = self.sample.indexes.iter().find(|used| {
            reads.iter().any(|read| {
                let is_whole = !read.is_narrowed && (used.is_narrowed || read.index == IndexId::PRIMARY);
                is_whole
                    && read.table.name == used.table
                    && catalog.schema_name(read.table) == used.schema
                    && is_gone(used, read.table)
            })
        })?;
        let message = format!("loses index \"{}\", and reads all of table \"{}\"", lost.name, lost.table);
        Some(SqlError::new(SqlState::WARNING, message))
    }
}
