//! The options of EXPLAIN.

use meridian_datum::{Result, SqlError, SqlState};

use crate::PlanContext;
use crate::parse::ExplainOption;
use crate::steering::EnabledMethods;

/// `FORMAT`
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Format {
    /// One row for each line.
    #[default]
    Text,
    /// One document of JSON.
    Json,
    /// One document of YAML.
    Yaml,
    /// One document of XML.
    Xml,
}

/// `SERIALIZE`: the form into which the result's rows are converted.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Serialize {
    /// The protocol's text format.
    Text,
    /// The protocol's binary format.
    Binary,
}

/// The options of one EXPLAIN. The default has all of them off.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Form {
    /// `FORMAT`
    pub format: Format,
    /// `NATIVE`: the text has Meridian's names of operators, and every format has Meridian's own summary.
    pub native: bool,
    /// `ANALYZE`: the statement runs.
    pub analyze: bool,
    /// `VERBOSE`: output columns and schemas.
    pub verbose: bool,
    /// `COSTS`: the expected costs and rows.
    pub costs: bool,
    /// `BUFFERS`: how much scans have read.
    pub buffers: bool,
    /// `TIMING`: the time of each operator.
    pub timing: bool,
    /// `SUMMARY`: the times of planning and execution.
    pub summary: bool,
    /// `SETTINGS`: the planner's settings that differ from their defaults.
    pub settings: bool,
    /// `WAL`: how much the statement has given its transaction to write.
    pub wal: bool,
    /// `MEMORY`: the memory of the plan.
    pub memory: bool,
    /// `GENERIC_PLAN`: parameters need no values.
    pub generic: bool,
    /// `SERIALIZE`
    pub serialize: Option<Serialize>,
    /// PostgreSQL 18 shows fractions of rows, and marks operators that a setting disables.
    pub is_18: bool,
    /// The methods that the settings have left to the planner.
    pub enabled: EnabledMethods,
}

impl Form {
    /// Checks the options of a statement.
    pub(crate) fn of(options: &[ExplainOption], ctx: &PlanContext<'_>) -> Result<Form> {
        let is_18 = ctx.postgres_version().is_18();
        let mut form =
            Form { costs: true, native: !is_18, is_18, enabled: ctx.steering.enabled, ..Form::default() };
        let (mut timing, mut summary, mut buffers) = (None, None, None);
        for option in options {
            match option.name.as_str() {
                "format" => form.format = format_of(option)?,
                "serialize" => form.serialize = serialize_of(option)?,
                "native" => form.native = is_on(option)?,
                "analyze" | "analyse" => form.analyze = is_on(option)?,
                "verbose" => form.verbose = is_on(option)?,
                "costs" => form.costs = is_on(option)?,
                "settings" => form.settings = is_on(option)?,
                "wal" => form.wal = is_on(option)?,
                "memory" => form.memory = is_on(option)?,
                "generic_plan" => form.generic = is_on(option)?,
                "timing" => timing = Some(is_on(option)?),
                "summary" => summary = Some(is_on(option)?),
                "buffers" => buffers = Some(is_on(option)?),
                name => {
                    let message = format!("unrecognized EXPLAIN option \"{name}\"");
                    return Err(SqlError::new(SqlState::SYNTAX_ERROR, message));
                }
            }
        }
        // Released programs, which run under 15, may say TIMING without ANALYZE.
        let measures = [
            ("WAL", form.wal),
            ("TIMING", timing == Some(true) && is_18),
            ("SERIALIZE", form.serialize.is_some()),
        ];
        if let Some((name, _)) = measures.iter().find(|(_, is_on)| *is_on && !form.analyze) {
            return Err(SqlError::invalid_parameter(format!("EXPLAIN option {name} requires ANALYZE")));
        }
        if form.generic && form.analyze {
            return Err(SqlError::invalid_parameter(
                "EXPLAIN options ANALYZE and GENERIC_PLAN cannot be used together",
            ));
        }
        form.timing = timing.unwrap_or(true);
        form.summary = summary.unwrap_or(form.analyze);
        // Since PostgreSQL 18, ANALYZE includes BUFFERS.
        form.buffers = buffers.unwrap_or(form.analyze && is_18);
        Ok(form)
    }

    /// `true` if operators and columns have Meridian's names. The other formats always have PostgreSQL's.
    pub(super) fn has_native_names(self) -> bool {
        self.native && self.format == Format::Text
    }
}

fn is_on(option: &ExplainOption) -> Result<bool> {
    match option.value.as_deref() {
        None | Some("true" | "on" | "1") => Ok(true),
        Some("false" | "off" | "0") => Ok(false),
        Some(_) => {
            Err(SqlError::new(SqlState::SYNTAX_ERROR, format!("{} requires a Boolean value", option.name)))
        }
    }
}

fn format_of(option: &ExplainOption) -> Result<Format> {
    match option.value.as_deref() {
        Some("text") => Ok(Format::Text),
        Some("json") => Ok(Format::Json),
        Some("yaml") => Ok(Format::Yaml),
        Some("xml") => Ok(Format::Xml),
        Some(other) => Err(unrecognized(option, other)),
        None => Err(SqlError::new(SqlState::SYNTAX_ERROR, "format requires a parameter")),
    }
}

fn serialize_of(option: &ExplainOption) -> Result<Option<Serialize>> {
    match option.value.as_deref() {
        None | Some("text") => Ok(Some(Serialize::Text)),
        Some("binary") => Ok(Some(Serialize::Binary)),
        Some("off" | "none") => Ok(None),
        Some(other) => Err(unrecognized(option, other)),
    }
}

fn unrecognized(option: &ExplainOption, value: &str) -> SqlError {
    SqlError::invalid_parameter(format!(
        "unrecognized value for EXPLAIN option \"{}\": \"{value}\"",
        option.name
    ))
}
