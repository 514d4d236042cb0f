//! Questions of the node itself, whose answers are JSON: what its console shows.
//!
//! They run as `root` in sessions that nobody sees: neither these nor their statements are counted. Who may ask is decided
//! before.

use std::sync::Arc;
use std::time::Duration;

use async_trait::{async_trait, boxed};
use meridian_catalog::{Authority, RoleDesc};
use meridian_datum::{Batch, Datum, EvalContext, SqlError, lookup_function};

use crate::api::{CommandTag, CopyHeader, ResultSink, RowDescription, Severity, SinkClosed};
use crate::factory::SessionFactory;
use crate::on_behalf::OnBehalf;

/// Any database has the tables that are asked.
const DATABASE: &str = "defaultdb";

/// A role's row that takes longer is not waited for.
const ROLE_WITHIN: Duration = Duration::from_secs(1);

/// The role whose members may see what all sessions do, as PostgreSQL has it.
const WATCHERS: &str = "pg_monitor";

impl SessionFactory {
    /// The answer to a query: an object with the names of its `columns`, its `rows` as objects, and any
    /// `warnings`.
    ///
    /// # Errors
    /// Those of the query.
    #[boxed]
    pub async fn ask(&self, query: &str) -> Result<String, SqlError> {
        // Of the databases that there are, should this one be gone.
        let catalog = self.shared.catalog.latest();
        let database = match catalog.database(DATABASE) {
            Some(_) => DATABASE.to_owned(),
            None => catalog.databases().next().map_or_else(String::new, |d| d.name.to_string()),
        };
        self.ask_in(database, Vec::new(), query).await
    }

    /// As [`SessionFactory::ask`], for a query of system tables, which may be those of one database.
    ///
    /// # Errors
    /// Those of the query.
    #[boxed]
    pub async fn ask_catalog(&self, database: Option<String>, query: &str) -> Result<String, SqlError> {
        let Some(database) = database else { return self.ask(query).await };
        self.ask_in(database, Vec::new(), query).await
    }

    /// As [`SessionFactory::ask`], but without need of a majority. `None` on a node that is no copy of any database.
    #[boxed]
    pub async fn ask_copy(&self, query: &str) -> Option<Result<String, SqlError>> {
        let database = self.shared.any_copied_database()?;
        Some(self.ask_in(database, vec![("consistency".to_owned(), "available".to_owned())], query).await)
    }

    async fn ask_in(
        &self,
        database: String,
        settings: Vec<(String, String)>,
        query: &str,
    ) -> Result<String, SqlError> {
        let mut session = self.open_on_behalf(OnBehalf::of_node(database, settings)).await?;
        let mut sink = JsonSink::default();
        let asked = session.simple_query(query, &mut sink).await;
        session.terminate().await;
        asked.map(|_| sink.finish())
    }

    /// Whether a user that has shown who it is may see what all sessions do. Asks nobody: the last catalog that is known counts.
    pub fn may_watch(&self, user: &str) -> bool {
        Authority::of(&self.shared.known_catalog(), user, DATABASE, false).is(WATCHERS)
    }

    /// `true` if a user may also see the values of all rows. The last known catalog counts.
    pub fn is_superuser(&self, user: &str) -> bool {
        self.shared.known_catalog().roles().named(user).is_some_and(|role| role.attributes.superuser)
    }

    /// What the password of a role that may log in is checked against. Where its row can't be read, for want of a quorum, the last
    /// catalog that is known counts: an operator has to get in just then.
    #[boxed]
    pub async fn verifier(&self, user: &str) -> Option<String> {
        let role = match tokio::time::timeout(ROLE_WITHIN, self.role(user)).await {
            Ok(Ok(role)) => role?,
            Ok(Err(_)) | Err(_) => RoleDesc::clone(self.shared.catalog.latest().roles().named(user)?),
        };
        let is_valid = role.valid_until.is_none_or(|until| until > self.shared.clock.now());
        role.verifier.filter(|_| role.attributes.login && is_valid).map(|verifier| verifier.to_string())
    }
}

/// Collects rows as JSON.
#[derive(Default)]
struct JsonSink {
    columns: Option<Arc<str>>,
    rows: String,
    /// As strings of JSON.
    warnings: Vec<String>,
}

fn to_json(context: &EvalContext, value: &Datum, field: &crate::Field) -> Result<String, SqlError> {
    if value.is_null() {
        return Ok("null".to_owned());
    }
    let function = lookup_function("to_json", &[field.data_type.base()])?;
    let json = function.call(context, std::slice::from_ref(value))?;
    Ok(json.expect_str().unwrap_or("null").to_owned())
}

fn quoted(context: &EvalContext, text: &str) -> Result<String, SqlError> {
    let field = crate::Field {
        name: "".into(),
        table_oid: 0,
        column_number: 0,
        time_modifier: None,
        data_type: meridian_datum::DataType::Text,
        format: crate::Format::Text,
    };
    to_json(context, &Datum::from(text), &field)
}

impl JsonSink {
    fn finish(self) -> String {
        let columns = self.columns.as_deref().unwrap_or("");
        let warnings = match self.warnings.join(",") {
            none if none.is_empty() => none,
            some => format!(",\"warnings\":[{some}]"),
        };
        let json = format!("{{\"columns\":[{columns}],\"rows\":[{}]{warnings}}}", self.rows);
        // Only strings have it. What users write can begin no element, wherever the answer is put.
        json.replace('<', "\\u003c")
    }
}

#[async_trait]
impl ResultSink for JsonSink {
    fn describe(&mut self, rows: &RowDescription) {
        let context = EvalContext::default();
        let names: Vec<String> = rows.fields.iter().filter_map(|f| quoted(&context, &f.name).ok()).collect();
        self.columns = Some(names.join(",").into());
    }

    fn batch(&mut self, rows: &RowDescription, batch: &Batch, context: &EvalContext) -> Result<(), SqlError> {
        let names: Vec<String> =
            rows.fields.iter().map(|f| quoted(context, &f.name)).collect::<Result<_, _>>()?;
        for row in 0..batch.len() {
            self.rows.push_str(if self.rows.is_empty() { "{" } else { ",\n{" });
            for (column, (field, name)) in rows.fields.iter().zip(&names).enumerate() {
                self.rows.push_str(if column == 0 { "" } else { "," });
                self.rows.push_str(name);
                self.rows.push(':');
                self.rows.push_str(&to_json(context, &batch.get(column, row), field)?);
            }
            self.rows.push('}');
        }
        Ok(())
    }

    fn complete(&mut self, _tag: CommandTag) {}

    fn empty_query(&mut self) {}

    fn suspended(&mut self) {}

    fn notice(&mut self, severity: Severity, notice: &SqlError) {
        if matches!(severity, Severity::Warning) {
            self.warnings.extend(quoted(&EvalContext::default(), &notice.message).ok());
        }
    }

    fn parameter_status(&mut self, _name: &str, _value: &str) {}

    fn copy_in(&mut self, _header: CopyHeader) {}

    fn copy_out(&mut self, _header: CopyHeader) {}

    fn copy_both(&mut self) {}

    fn copy_data(&mut self, _data: &[u8]) {}

    fn copy_out_done(&mut self) {}

    fn position(&self) -> u64 {
        self.rows.len() as u64
    }

    fn rewind(&mut self, position: u64) -> bool {
        self.rows.truncate(position as usize);
        true
    }

    fn appended(&self, position: u64) -> Option<&[u8]> {
        self.rows.as_bytes().get(position as usize..)
    }

    fn is_full(&self) -> bool {
        false
    }

    async fn flush(&mut self) -> Result<(), SinkClosed> {
        Ok(())
    }
}
