//! Functions and procedures that users write.

use std::borrow::Cow;

use meridian_datum::DataType;
use prost::Message;

use super::aggregate::{AggregateDesc, AggregateRecord};
use super::callee::Callee;
use super::{Head, Sql, SqlRecord};
use crate::ids::ObjectId;
use crate::memo::Memo;
use crate::notes::Part;
use crate::references::{Bond, Reference, of_text};
use crate::store::{CodecError, data_type};

/// A function or a procedure.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RoutineDesc {
    /// Name, owner and so on.
    pub head: Head,
    /// It is a procedure, which CALL calls.
    pub is_procedure: bool,
    /// Its parameters, and the columns of `RETURNS TABLE`, in order.
    pub parameters: Vec<Parameter>,
    /// What it gives.
    pub returns: Returns,
    /// It gives any number of them.
    pub returns_set: bool,
    /// The language of its body.
    pub language: Language,
    /// The body as it was written. Calls run [`RoutineDesc::code`].
    pub body: String,
    /// Whether it gives the same for the same.
    pub volatility: RoutineVolatility,
    /// A NULL among its arguments makes the result NULL without a call.
    pub is_strict: bool,
    /// It runs with its owner's rights.
    pub is_definer: bool,
    /// Settings that hold while it runs.
    pub settings: Vec<(String, String)>,
    /// What it says of itself, which changes nothing here: `LEAKPROOF`, `PARALLEL`, `COST`, `ROWS`.
    pub planning: Planning,
    /// How it folds rows, if it is an aggregate. An aggregate has no body.
    pub aggregate: Option<Box<AggregateDesc>>,
    /// The body was written without quotes: `RETURN x`, or `BEGIN ATOMIC ... END`.
    pub atomic: Option<Atomic>,
    /// What was made of its body.
    pub memo: Memo,
}

/// The stored form of a body without quotes.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Atomic {
    /// The body from `RETURN` or `BEGIN ATOMIC` on. It names objects and columns by number, as a view does.
    Bound(Sql),
    /// [`RoutineDesc::body`] is run, and these are the objects that it names. This is the form before cluster version 4,
    /// and that of a statement that can't be printed.
    Text(Vec<ObjectId>),
}

/// A parameter.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Parameter {
    /// Its name; empty where it has none.
    pub name: String,
    /// Its type.
    pub ty: DataType,
    /// Which way it goes.
    pub mode: Mode,
    /// What it is where it is left out, as SQL text.
    pub default: Option<String>,
}

/// Which way a parameter goes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Mode {
    /// `IN`
    In = 1,
    /// `OUT`
    Out = 2,
    /// `INOUT`
    InOut = 3,
    /// `VARIADIC`
    Variadic = 4,
    /// A column of `RETURNS TABLE`.
    Table = 5,
}

/// What a routine gives.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Returns {
    /// Values of a type. Rows of its parameters that go out are `record`.
    Value(DataType),
    /// Rows of a table or a view.
    RowOf(ObjectId),
    /// The row that a trigger writes.
    Trigger,
    /// Nothing: only event triggers call it.
    EventTrigger,
}

/// The language of a body.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Language {
    /// `sql`
    Sql = 1,
    /// `plpgsql`
    PlPgSql = 2,
    /// `c`, for a [built-in symbol](crate::Symbol).
    C = 3,
}

/// `pg_proc.provolatile`
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RoutineVolatility {
    /// `IMMUTABLE`
    Immutable = 1,
    /// `STABLE`
    Stable = 2,
    /// `VOLATILE`
    Volatile = 3,
}

/// What PostgreSQL's planner is told of a function.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Planning {
    /// `LEAKPROOF`
    pub is_leakproof: bool,
    /// `u`, `r` or `s`
    pub parallel: char,
    /// `COST`, as it was written.
    pub cost: Option<String>,
    /// `ROWS`, as it was written.
    pub rows: Option<String>,
}

impl Default for Planning {
    fn default() -> Self {
        Planning { is_leakproof: false, parallel: 'u', cost: None, rows: None }
    }
}

impl Returns {
    /// The oid of the pseudo-type `event_trigger`.
    pub const EVENT_TRIGGER: u32 = 3838;

    /// Whether nothing tells what the rows consist of, but for parameters that go out.
    pub fn is_untyped_record(&self) -> bool {
        *self == Returns::Value(DataType::Record)
    }
}

impl Mode {
    /// Whether callers give a value for it.
    pub fn is_input(self) -> bool {
        matches!(self, Mode::In | Mode::InOut | Mode::Variadic)
    }

    /// Whether the result has it.
    pub fn is_output(self) -> bool {
        matches!(self, Mode::Out | Mode::InOut | Mode::Table)
    }

    /// `pg_proc.proargmodes`
    pub fn letter(self) -> &'static str {
        match self {
            Mode::In => "i",
            Mode::Out => "o",
            Mode::InOut => "b",
            Mode::Variadic => "v",
            Mode::Table => "t",
        }
    }
}

impl Language {
    /// The name.
    pub fn name(self) -> &'static str {
        match self {
            Language::Sql => "sql",
            Language::PlPgSql => "plpgsql",
            Language::C => "c",
        }
    }
}

impl RoutineDesc {
    /// The body, if it is stored by number.
    pub fn bound_body(&self) -> Option<&Sql> {
        if let Some(Atomic::Bound(sql)) = &self.atomic { Some(sql) } else { None }
    }

    /// The text that a call runs.
    pub fn code(&self) -> Cow<'_, str> {
        self.bound_body().map_or(Cow::Borrowed(self.body.as_str()), |sql| sql.statements().into())
    }

    /// `pg_proc.prosrc`. It is empty for a body by number, whose names may have changed since it was written.
    pub fn source(&self) -> &str {
        if self.bound_body().is_some() { "" } else { &self.body }
    }

    /// The objects that a body without quotes names, if it is stored as text.
    pub fn named_in_text(&self) -> &[ObjectId] {
        if let Some(Atomic::Text(named)) = &self.atomic { named } else { &[] }
    }

    /// The parameters that callers give values for.
    pub fn inputs(&self) -> impl Iterator<Item = &Parameter> + Clone {
        self.parameters.iter().filter(|p| p.mode.is_input())
    }

    /// Those that the result consists of.
    pub fn outputs(&self) -> impl Iterator<Item = &Parameter> + Clone {
        self.parameters.iter().filter(|p| p.mode.is_output())
    }

    /// The name together with what tells routines of one name apart: the types of what callers give.
    pub fn signature(&self) -> String {
        signature(&self.head.name, self.inputs().map(|p| &p.ty))
    }

    /// The types of its parameters, its result and its states.
    pub(super) fn types(&self) -> impl Iterator<Item = &DataType> {
        let result = match &self.returns {
            Returns::Value(ty) => Some(ty),
            _ => None,
        };
        let states = self.aggregate.iter().flat_map(|a| a.folds()).map(|fold| &fold.state);
        self.parameters.iter().map(|p| &p.ty).chain(result).chain(states)
    }

    /// The same, to be changed.
    pub fn types_mut(&mut self) -> Vec<&mut DataType> {
        let result = match &mut self.returns {
            Returns::Value(ty) => Some(ty),
            _ => None,
        };
        let states = self.aggregate.iter_mut().flat_map(|a| a.states_mut());
        self.parameters.iter_mut().map(|p| &mut p.ty).chain(result).chain(states).collect()
    }

    pub(crate) fn references(&self) -> Vec<Reference> {
        let rows = match self.returns {
            Returns::RowOf(id) => Some(id),
            _ => None,
        };
        let callees = self.aggregate.iter().flat_map(|a| a.callees()).filter_map(Callee::routine);
        let defaults = self.parameters.iter().filter_map(|p| p.default.as_deref());
        let defaults = defaults.flat_map(|text| of_text((self.head.id, Part::Whole), text)).map(|r| r.to.0);
        let others =
            rows.into_iter().chain(callees).chain(defaults).chain(self.named_in_text().iter().copied());
        let mut all = needing(self.head.id, self.types(), others);
        for reference in
            self.bound_body().into_iter().flat_map(|sql| sql.references((self.head.id, Part::Whole)))
        {
            if !all.contains(&reference) {
                all.push(reference);
            }
        }
        all
    }
}

/// The references of an object to the users' types among `types`, and to `others`.
pub(super) fn needing<'t>(
    user: ObjectId,
    types: impl IntoIterator<Item = &'t DataType>,
    others: impl IntoIterator<Item = ObjectId>,
) -> Vec<Reference> {
    let types = types.into_iter().filter(|ty| ty.polymorphic().is_none());
    let mut needed: Vec<ObjectId> =
        types.filter_map(|ty| ty.named_oid().map(ObjectId)).chain(others).collect();
    needed.sort_unstable();
    needed.dedup();
    let reference = |id| Reference { from: (user, Part::Whole), to: (id, Part::Whole), bond: Bond::Normal };
    needed.into_iter().map(reference).collect()
}

/// A name with the types of arguments: `f(23,25)`.
pub fn signature<'t>(name: &str, types: impl Iterator<Item = &'t DataType>) -> String {
    let types: Vec<String> = types.map(|ty| ty.without_modifier().oid().to_string()).collect();
    format!("{name}({})", types.join(","))
}

#[derive(Clone, PartialEq, Message)]
struct ParameterRecord {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(uint32, tag = "2")]
    type_oid: u32,
    #[prost(uint32, tag = "3")]
    mode: u32,
    #[prost(string, optional, tag = "4")]
    default: Option<String>,
}

#[derive(Clone, PartialEq, Message)]
struct SettingRecord {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(string, tag = "2")]
    value: String,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct RoutineRecord {
    #[prost(bool, tag = "1")]
    is_procedure: bool,
    #[prost(message, repeated, tag = "2")]
    parameters: Vec<ParameterRecord>,
    /// 0 where it gives no values of a type.
    #[prost(uint32, tag = "3")]
    result_oid: u32,
    /// 0 where it gives no rows of a relation.
    #[prost(uint32, tag = "4")]
    row_of: u32,
    #[prost(bool, tag = "5")]
    returns_set: bool,
    #[prost(uint32, tag = "6")]
    language: u32,
    #[prost(string, tag = "7")]
    body: String,
    #[prost(uint32, tag = "8")]
    volatility: u32,
    #[prost(bool, tag = "9")]
    is_strict: bool,
    #[prost(bool, tag = "10")]
    is_definer: bool,
    #[prost(message, repeated, tag = "11")]
    settings: Vec<SettingRecord>,
    #[prost(bool, tag = "12")]
    is_leakproof: bool,
    #[prost(string, tag = "13")]
    parallel: String,
    #[prost(string, optional, tag = "14")]
    cost: Option<String>,
    #[prost(string, optional, tag = "15")]
    rows: Option<String>,
    #[prost(message, optional, tag = "16")]
    aggregate: Option<AggregateRecord>,
    #[prost(bool, tag = "17")]
    is_atomic: bool,
    #[prost(uint32, repeated, tag = "18")]
    named: Vec<u32>,
    #[prost(message, optional, tag = "110")]
    bound_body: Option<SqlRecord>,
}

fn unknown(field: &'static str, value: u32) -> CodecError {
    CodecError::Unknown { field, value: u64::from(value) }
}

impl RoutineRecord {
    pub(super) fn of(r: &RoutineDesc) -> Self {
        let parameter = |p: &Parameter| ParameterRecord {
            name: p.name.clone(),
            type_oid: p.ty.oid(),
            mode: p.mode as u32,
            default: p.default.clone(),
        };
        let (result_oid, row_of) = match &r.returns {
            Returns::Value(ty) => (ty.oid(), 0),
            Returns::RowOf(id) => (0, id.0),
            Returns::EventTrigger => (Returns::EVENT_TRIGGER, 0),
            Returns::Trigger => (0, 0),
        };
        let setting =
            |(name, value): &(String, String)| SettingRecord { name: name.clone(), value: value.clone() };
        RoutineRecord {
            is_procedure: r.is_procedure,
            parameters: r.parameters.iter().map(parameter).collect(),
            result_oid,
            row_of,
            returns_set: r.returns_set,
            language: r.language as u32,
            body: r.body.clone(),
            volatility: r.volatility as u32,
            is_strict: r.is_strict,
            is_definer: r.is_definer,
            settings: r.settings.iter().map(setting).collect(),
            is_leakproof: r.planning.is_leakproof,
            parallel: r.planning.parallel.to_string(),
            cost: r.planning.cost.clone(),
            rows: r.planning.rows.clone(),
            aggregate: r.aggregate.as_deref().map(AggregateRecord::of),
            is_atomic: r.atomic.is_some(),
            named: r.named_in_text().iter().map(|id| id.0).collect(),
            bound_body: r.bound_body().map(SqlRecord::of),
        }
    }

    pub(super) fn desc(self, head: Head) -> Result<RoutineDesc, CodecError> {
        let parameter = |p: ParameterRecord| {
            let modes = [Mode::In, Mode::Out, Mode::InOut, Mode::Variadic, Mode::Table];
            let mode = modes.into_iter().find(|mode| *mode as u32 == p.mode);
            Ok::<_, CodecError>(Parameter {
                name: p.name,
                ty: data_type(p.type_oid, -1)?,
                mode: mode.ok_or_else(|| unknown("parameter's mode", p.mode))?,
                default: p.default,
            })
        };
        let returns = match (self.result_oid, self.row_of) {
            (Returns::EVENT_TRIGGER, _) => Returns::EventTrigger,
            (0, 0) => Returns::Trigger,
            (0, id) => Returns::RowOf(ObjectId(id)),
            (oid, _) => Returns::Value(data_type(oid, -1)?),
        };
        let language = match self.language {
            1 => Language::Sql,
            2 => Language::PlPgSql,
            3 => Language::C,
            other => return Err(unknown("language", other)),
        };
        let volatility = match self.volatility {
            1 => RoutineVolatility::Immutable,
            2 => RoutineVolatility::Stable,
            3 => RoutineVolatility::Volatile,
            other => return Err(unknown("volatility", other)),
        };
        Ok(RoutineDesc {
            head,
            is_procedure: self.is_procedure,
            parameters: self.parameters.into_iter().map(parameter).collect::<Result<_, _>>()?,
            returns,
            returns_set: self.returns_set,
            language,
            body: self.body,
            volatility,
            is_strict: self.is_strict,
            is_definer: self.is_definer,
            settings: self.settings.into_iter().map(|s| (s.name, s.value)).collect(),
            planning: Planning {
                is_leakproof: self.is_leakproof,
                parallel: self.parallel.chars().next().unwrap_or('u'),
                cost: self.cost,
                rows: self.rows,
            },
            aggregate: self.aggregate.map(AggregateRecord::desc).transpose()?.map(Box::new),
            atomic: match self.bound_body {
                Some(sql) => Some(Atomic::Bound(sql.sql()?)),
                None => self.is_atomic.then(|| Atomic::Text(self.named.into_iter().map(ObjectId).collect())),
            },
            memo: Memo::default(),
        })
    }
}
