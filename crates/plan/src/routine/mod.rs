//! Routines: functions and procedures that users write.
//!
//! The planner reads a body ([`parse_body`]) and finds out what a call means ([`Routine`]). What runs it is the executor's
//! matter, which has SQL of the body planned with the routine's variables among the names ([`Variables`]).

mod check;
mod fields;
mod kept;
mod names;
pub mod program;
pub mod syntax;

pub(crate) use check::check_body;
pub use fields::Fields;
pub use names::BodyNames;

use std::borrow::Cow;
use std::sync::Arc;

use meridian_catalog::{Language, Mode, Parameter, Returns, RoutineDesc};
use meridian_datum::{DataType, Result, SqlError, SqlState};

pub use crate::parse::plpgsql::{body as parse_body, condition_matches};

/// The settings under which the text of a body is read and checked.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct BodyRules {
    /// `standard_conforming_strings` is off, so a backslash in a plain string begins an escape.
    pub has_escapes: bool,
    /// The level at which `plpgsql.extra_warnings` or `plpgsql.extra_errors` reports `shadowed_variables`.
    pub shadowing: Option<syntax::Level>,
}

impl BodyRules {
    /// `true` if this text means something else than with standard strings.
    pub fn may_change(self, text: &str) -> bool {
        self.has_escapes && text.contains('\\')
    }

    /// A text in the standard syntax of strings.
    ///
    /// # Errors
    /// Lexical errors.
    pub fn conforming(self, text: &str) -> Result<Cow<'_, str>> {
        if !self.may_change(text) {
            return Ok(Cow::Borrowed(text));
        }
        let (text, _) = crate::parse::with_escape_strings(text).map_err(SqlError::without_position)?;
        Ok(Cow::Owned(text))
    }

    /// The text that a call runs, in the standard syntax of strings. A body without quotes is stored in that syntax.
    ///
    /// # Errors
    /// Lexical errors.
    pub fn code(self, desc: &RoutineDesc) -> Result<Cow<'_, str>> {
        if desc.atomic.is_some() { Ok(desc.code()) } else { self.conforming(&desc.body) }
    }

    /// The rules for a routine's own body, whose SET clauses come before those of the session.
    pub(crate) fn within(self, desc: &RoutineDesc) -> BodyRules {
        let own = desc.settings.iter().rfind(|(name, _)| name == "standard_conforming_strings");
        let is_off = |value: &str| {
            // A truth value may be abbreviated, but `o` could also be `on`.
            let value = value.to_ascii_lowercase();
            value != "o" && ["off", "false", "no", "0"].iter().any(|word| word.starts_with(value.as_str()))
        };
        BodyRules { has_escapes: own.map_or(self.has_escapes, |(_, value)| is_off(value)), ..self }
    }
}

/// The variables that SQL of a routine may name. They are the parameters of its statements, in this order.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Variables(pub Vec<VariableRow>, pub Conflict);

/// What a name means that is both a variable and a column (`#variable_conflict`).
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Conflict {
    /// The column, as in functions in SQL.
    #[default]
    Column,
    /// The variable.
    Variable,
    /// Nothing: 42702.
    Error,
}

impl Conflict {
    /// By its word in a body, or in the setting.
    pub fn named(word: &str) -> Option<Conflict> {
        match word {
            "use_column" => Some(Conflict::Column),
            "use_variable" => Some(Conflict::Variable),
            "error" => Some(Conflict::Error),
            _ => None,
        }
    }
}

/// Variables that share a qualifier: those of a block, or the fields of a record.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct VariableRow {
    /// The block's label, the function's name, or the record's.
    pub name: Arc<str>,
    /// Them.
    pub values: Vec<Variable>,
    /// A record that is NULL as a whole while all its fields are: `OLD` of an INSERT, `NEW` of a DELETE.
    pub is_absent: bool,
    /// `Some` if the variables are the fields of a record.
    pub record: Option<RecordVariable>,
    /// The positions of the values that can be named, but are no part of the whole row.
    pub hidden: Vec<usize>,
}

/// A variable that holds a row.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RecordVariable {
    /// The label of the block that declares it.
    pub block: Arc<str>,
    /// The type of its row, if that has a name. Plain `record` stands for a record that is not assigned yet.
    pub ty: Option<DataType>,
}

/// 55000 for a field of a record that has no row yet.
pub fn unassigned(record: &str) -> SqlError {
    SqlError::new(
        SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE,
        format!("record \"{record}\" is not assigned yet"),
    )
    .with_detail("The tuple structure of a not-yet-assigned record is indeterminate.")
}

/// The row of variables that has the system columns of a trigger's NEW or OLD.
pub fn system_row(record: &str) -> String {
    format!("\0\0\0{record}")
}

/// A variable.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Variable {
    /// Its name.
    pub name: Arc<str>,
    /// Its type.
    pub ty: DataType,
    /// It can be named without the qualifier.
    pub is_bare: bool,
    /// Its collation, unless that is its type's.
    pub collation: Option<u32>,
}

/// The row of variables behind a table that exists for one call: the rows that a trigger's statement has written. Its first
/// variable is an array of them, the others have the names and types of its columns. No client can send the name.
pub fn given_table(name: &str) -> String {
    format!("\0{name}")
}

/// The row of variables that is a record which an inner one hides, as `label.record` names it.
pub fn labelled_row(label: &str, record: &str) -> String {
    format!("\0{label}\0{record}")
}

/// The names of a cursor's columns that are the key of its row's table begin with it.
pub const KEY_COLUMN: &str = "\0key";

impl Variables {
    /// The parameters that are variables of a body, in the order of `$1`, `$2` and so on. A body in SQL has only those
    /// that go in. Called, inlined and indexed bodies all use this list.
    pub fn parameters_of(desc: &RoutineDesc) -> impl Iterator<Item = &Parameter> {
        desc.parameters.iter().filter(|p| p.mode.is_input() || desc.language == Language::PlPgSql)
    }

    /// The types of the parameters.
    pub fn types(&self) -> Vec<DataType> {
        self.0.iter().flat_map(|row| &row.values).map(|v| v.ty.clone()).collect()
    }
}

/// A routine that is called.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Routine {
    /// The routine.
    pub desc: Arc<RoutineDesc>,
    /// The type of its result: of one of them, where it gives a set.
    pub result: DataType,
    /// The columns of its rows, where it gives rows.
    pub columns: Vec<(Arc<str>, DataType)>,
    /// Its body, where it is called without a statement.
    pub program: Option<Arc<program::Program>>,
    /// The collation of the call's arguments, unless that is the default.
    pub collation: Option<u32>,
    /// A definition of release 0.3 makes the call, so the program has Unicode's cases under the collation `"C"`.
    pub has_unicode_cases: bool,
    /// Its set has one more column, which is NULL for a row that is NULL as a whole.
    pub has_witness: bool,
    /// The types of the call's rows for parameters of type `record`, by name. A NULL does not tell its fields.
    pub record_types: Vec<(String, DataType)>,
}

impl Routine {
    /// A routine, with the row type of the relation whose rows it gives.
    pub fn new(desc: Arc<RoutineDesc>, row: Option<DataType>) -> Self {
        let column = |(p, number): (&Parameter, u32)| {
            let name = if p.name.is_empty() { format!("column{number}") } else { p.name.clone() };
            (Arc::from(name), p.ty.clone())
        };
        let outputs: Vec<_> = desc.outputs().zip(1..).map(column).collect();
        // A function's only output parameter is its result, and no column of it.
        let is_result = !desc.is_procedure && matches!(outputs[..], [(_, DataType::Record)]);
        let result = match &desc.returns {
            Returns::RowOf(_) => row.expect("the caller knows the relation"),
            Returns::Value(DataType::Record) if !outputs.is_empty() && !is_result => {
                return Routine {
                    desc,
                    result: crate::bind::row_of_columns(&outputs),
                    columns: outputs,
                    program: None,
                    collation: None,
                    has_unicode_cases: false,
                    has_witness: false,
                    record_types: Vec::new(),
                };
            }
            Returns::Value(ty) => ty.clone(),
            Returns::Trigger | Returns::EventTrigger => DataType::Void,
        };
        // A single value is checked against its domain as a whole. The binder has the rows of a set checked.
        let row = if desc.returns_set { result.base() } else { result.clone() };
        let columns = row.fields().iter().map(|f| (Arc::from(f.name.as_str()), f.ty.clone())).collect();
        Routine {
            desc,
            result,
            columns,
            program: None,
            collation: None,
            has_unicode_cases: false,
            has_witness: false,
            record_types: Vec::new(),
        }
    }

    /// The name of its only parameter that goes out, which names its column in FROM.
    pub(crate) fn output_name(&self) -> Option<&str> {
        let name = self.desc.outputs().next().filter(|_| !self.gives_rows())?.name.as_str();
        (!name.is_empty()).then_some(name)
    }

    /// Whether its rows have fields.
    pub fn gives_rows(&self) -> bool {
        !self.columns.is_empty() || self.result == DataType::Record
    }

    /// The function of a trigger.
    pub fn of_trigger(desc: Arc<RoutineDesc>) -> Self {
        Self::new(desc, None)
    }

    /// The place of the region among its columns, if a statement with `given` columns omits it. A dump shows the hidden
    /// region as a column of its table, and not in the functions that return the table's rows.
    pub fn omitted_region(&self, given: usize) -> Option<usize> {
        let columns = (self.columns.len() == given + 1).then_some(&self.columns)?;
        columns.iter().position(|(name, _)| &**name == meridian_catalog::ROW_REGION)
    }

    /// The types of its columns in FROM.
    pub fn output_types(&self) -> Vec<DataType> {
        match self.columns.as_slice() {
            [] => vec![self.result.clone()],
            columns => columns.iter().map(|(_, ty)| ty.clone()).collect(),
        }
    }

    /// Whether RETURN takes no value: the parameters that go out are the result.
    pub fn has_outputs(&self) -> bool {
        self.desc.parameters.iter().any(|p| matches!(p.mode, Mode::Out | Mode::InOut | Mode::Table))
    }
}

/// The condition with a name or five letters.
pub fn state_named(condition: &syntax::Condition) -> Result<SqlState> {
    use syntax::Condition;
    Ok(match condition {
        Condition::Others => SqlState::RAISE_EXCEPTION,
        Condition::State(code) => SqlState::of_user(code),
        Condition::Named(name) => SqlState::named(name).unwrap_or(SqlState::RAISE_EXCEPTION),
    })
}
