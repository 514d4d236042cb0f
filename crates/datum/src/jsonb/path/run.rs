//! Runs a path over a document.
//!
//! Errors of a path are about the document, and end as NULL or nothing where the caller is silent. Within a condition they make
//! it unknown.

use std::borrow::Cow;
use std::cmp::Ordering;

use super::moment::Moment;
use super::{Arithmetic, Comparison, Expr, Method, Path, Step, convert};
use crate::context::EvalContext;
use crate::datum::Datum;
use crate::decimal::Decimal;
use crate::error::{Result, SqlError};
use crate::func::regex_with;
use crate::jsonb::{Jsonb, Kind, Node, Value};
use crate::state::SqlState;

/// A value that a step has reached: a part of the document, or one that was computed.
#[derive(Clone)]
pub(crate) enum Item<'a> {
    Part(Node<'a>),
    Made(Jsonb),
    /// A date or a time, with the string that a result shows for it.
    Time(Jsonb, Moment),
}

impl Item<'_> {
    pub(crate) fn node(&self) -> Node<'_> {
        match self {
            Item::Part(node) => *node,
            Item::Made(made) | Item::Time(made, _) => made.root(),
        }
    }

    fn moment(&self) -> Option<Moment> {
        if let Item::Time(_, moment) = self { Some(*moment) } else { None }
    }

    /// The string that it is. A time is none.
    pub(super) fn string(&self) -> Option<&str> {
        self.node().string().filter(|_| self.moment().is_none())
    }

    fn made(value: Value<'_>) -> Result<Item<'static>> {
        value.finish().map(Item::Made)
    }

    fn time(moment: Moment) -> Result<Item<'static>> {
        Ok(Item::Time(Value::String(moment.text().into()).finish()?, moment))
    }

    /// The item of a variable whose value is NULL, a `jsonb`, a date or a time.
    pub(crate) fn of(value: &Datum) -> Result<Item<'static>> {
        match value {
            Datum::Null => Item::made(Value::Null),
            Datum::Jsonb(document) => Ok(Item::Made(document.clone())),
            time => Item::time(Moment::of(time)?),
        }
    }

    /// The text that SQL has for it, if it is a date or a time.
    pub(crate) fn sql_text(&self, ctx: &EvalContext) -> Result<Option<String>> {
        self.moment().map(|moment| moment.sql_text(ctx)).transpose()
    }
}

/// What a path is run with.
#[derive(Clone, Copy)]
pub(crate) struct Run<'a> {
    path: &'a Path,
    document: Node<'a>,
    variables: Option<Node<'a>>,
    /// The variables of a PASSING clause.
    passed: &'a [(&'a str, Item<'a>)],
    /// The session, for the functions that may use its time zone.
    session: Option<&'a EvalContext>,
    /// The context of the `jsonb_path_*` function or operator that runs it. `None` in SQL/JSON.
    caller: Option<&'a EvalContext>,
}

/// Where a path has got to.
#[derive(Clone, Copy)]
struct Place<'p> {
    /// `@`
    current: Node<'p>,
    /// The time that it is, if it is one.
    moment: Option<Moment>,
    /// The length of the innermost array whose subscripts are computed.
    length: usize,
    /// What is not there is no error.
    ignores_missing: bool,
}

impl<'a> Run<'a> {
    /// # Errors
    /// 22023 where `variables` is no object.
    pub(crate) fn new(path: &'a Path, document: &'a Jsonb, variables: Option<&'a Jsonb>) -> Result<Self> {
        let variables = variables.map(Jsonb::root);
        if variables.is_some_and(|v| v.kind() != Kind::Object) {
            return Err(SqlError::invalid_parameter("\"vars\" argument is not an object").with_detail(
                "Jsonpath parameters should be encoded as key-value pairs of \"vars\" object.",
            ));
        }
        Ok(Run { path, document: document.root(), variables, passed: &[], session: None, caller: None })
    }

    /// The same with a session whose time zone it may use.
    pub(crate) fn in_session(self, session: Option<&'a EvalContext>) -> Self {
        Run { session, ..self }
    }

    /// The same in a function that PostgreSQL 15 has, too.
    pub(crate) fn called_in(self, ctx: &'a EvalContext) -> Self {
        Run { caller: Some(ctx), ..self }
    }

    /// The same with the variables of a PASSING clause.
    pub(crate) fn passing(self, passed: &'a [(&'a str, Item<'a>)]) -> Self {
        Run { passed, ..self }
    }

    /// The items that the path reaches, as far as it gets, and the error that has stopped it.
    pub(crate) fn found(&self) -> (Vec<Item<'_>>, Result<()>) {
        let place =
            Place { current: self.document, moment: None, length: 0, ignores_missing: self.path.is_lax };
        let mut items = Vec::new();
        let ended = self.gather(&self.path.root, place, &mut items);
        (items, ended)
    }

    /// The same items as documents.
    pub(crate) fn items(&self) -> (Vec<Jsonb>, Result<()>) {
        let (items, ended) = self.found();
        (items.into_iter().map(|item| item.node().to_jsonb()).collect(), ended)
    }

    /// Whether the path is lax, so that a test for existence ends with the first item.
    pub(crate) fn is_lax(&self) -> bool {
        self.path.is_lax
    }

    /// Adds the items of an expression one by one, so that those before an error are kept.
    fn gather<'p>(&'p self, e: &'p Expr, place: Place<'p>, out: &mut Vec<Item<'p>>) -> Result<()> {
        match e {
            // A sign may fail behind some items, which still take the steps.
            Expr::Steps(from, steps) if matches!(**from, Expr::Sign(..)) && !self.path.is_earlier => {
                let mut signed = Vec::new();
                let ended = self.gather(from, place, &mut signed);
                for item in signed {
                    self.walk(steps, item, place, out)?;
                }
                ended?;
            }
            Expr::Steps(from, steps) => {
                for item in self.eval(from, place)? {
                    self.walk(steps, item, place, out)?;
                }
            }
            Expr::Sign(sign, e) => {
                for item in self.opened(self.eval(e, place)?) {
                    let number = item.node().number().ok_or_else(|| {
                        let symbol = sign.symbol();
                        let message =
                            format!("operand of unary jsonpath operator {symbol} is not a numeric value");
                        SqlError::new(SqlState::SQL_JSON_NUMBER_NOT_FOUND, message)
                    })?;
                    let number = if *sign == Arithmetic::Subtract { number.neg() } else { number };
                    out.push(Item::made(Value::Number(number))?);
                }
            }
            other => out.extend(self.eval(other, place)?),
        }
        Ok(())
    }

    fn eval<'p>(&'p self, e: &'p Expr, place: Place<'p>) -> Result<Vec<Item<'p>>> {
        meridian_budget::tick(64);
        if e.is_predicate() {
            let value = self.holds(e, place)?.map_or(Value::Null, Value::Bool);
            return Ok(vec![Item::made(value)?]);
        }
        Ok(match e {
            Expr::Null => vec![Item::made(Value::Null)?],
            Expr::Bool(v) => vec![Item::made(Value::Bool(*v))?],
            Expr::Number(v) => vec![Item::made(Value::Number(v.clone()))?],
            Expr::String(s) => vec![Item::made(Value::String(Cow::Borrowed(s)))?],
            Expr::Variable(name) => {
                let passed =
                    self.passed.iter().find(|(own, _)| *own == name.as_str()).map(|(_, item)| item.clone());
                let found = passed.or_else(|| self.variables?.member(name).map(Item::Part));
                vec![found.ok_or_else(|| {
                    let message = format!("could not find jsonpath variable \"{name}\"");
                    SqlError::new(SqlState::UNDEFINED_OBJECT, message)
                })?]
            }
            Expr::Root => vec![Item::Part(self.document)],
            Expr::Current => vec![
                place.moment.map_or(Item::Part(place.current), |m| Item::Time(place.current.to_jsonb(), m)),
            ],
            Expr::Last => vec![Item::made(Value::Number((place.length as i64 - 1).into()))?],
            Expr::Steps(..) | Expr::Sign(..) => {
                let mut out = Vec::new();
                self.gather(e, place, &mut out)?;
                out
            }
            Expr::Arithmetic(op, a, b) => {
                let (a, b) = (self.operand(*op, "left", a, place)?, self.operand(*op, "right", b, place)?);
                let value = match op {
                    Arithmetic::Add => a.add(&b),
                    Arithmetic::Subtract => a.sub(&b),
                    Arithmetic::Multiply => a.mul(&b),
                    Arithmetic::Divide => a.div(&b),
                    Arithmetic::Remainder => a.rem(&b),
                };
                vec![Item::made(Value::Number(value?))?]
            }
            _ => panic!("conditions were evaluated first"),
        })
    }

    fn operand(&self, op: Arithmetic, side: &str, e: &Expr, place: Place<'_>) -> Result<Decimal> {
        let items = self.eval(e, place)?;
        let items = self.opened(items);
        let number = if let [only] = items.as_slice() { only.node().number() } else { None };
        number.ok_or_else(|| {
            let message =
                format!("{side} operand of jsonpath operator {} is not a single numeric value", op.symbol());
            SqlError::new(SqlState::SINGLETON_SQL_JSON_ITEM_REQUIRED, message)
        })
    }

    /// The elements of arrays in their place, where the path is lax.
    fn opened<'p>(&self, items: Vec<Item<'p>>) -> Vec<Item<'p>> {
        if !self.path.is_lax || items.iter().all(|item| item.node().kind() != Kind::Array) {
            return items;
        }
        let mut out = Vec::new();
        for item in items {
            match elements(&item) {
                Some(elements) => out.extend(elements),
                None => out.push(item),
            }
        }
        out
    }

    /// Takes the steps from an item, and adds what they reach.
    fn walk<'p>(
        &'p self,
        steps: &'p [Step],
        item: Item<'p>,
        place: Place<'p>,
        out: &mut Vec<Item<'p>>,
    ) -> Result<()> {
        meridian_budget::tick(64);
        let Some((step, rest)) = steps.split_first() else {
            out.push(item);
            return Ok(());
        };
        // A lax path opens an array, once, for a step that is not about arrays.
        let opens = self.path.is_lax
            && match step {
                Step::Key(_) | Step::AnyKey | Step::Filter(_) => true,
                Step::DateTime(_) | Step::Moment(..) | Step::Decimal(_) => true,
                Step::Method(method) => !matches!(method, Method::Type | Method::Size),
                _ => false,
            };
        if opens && let Some(elements) = elements(&item) {
            for element in elements {
                self.take(step, rest, element, place, out)?;
            }
            return Ok(());
        }
        self.take(step, rest, item, place, out)
    }

    fn take<'p>(
        &'p self,
        step: &'p Step,
        rest: &'p [Step],
        item: Item<'p>,
        place: Place<'p>,
        out: &mut Vec<Item<'p>>,
    ) -> Result<()> {
        let missing = |state, message: String| {
            if place.ignores_missing { Ok(()) } else { Err(SqlError::new(state, message)) }
        };
        let kind = item.node().kind();
        match step {
            Step::Key(key) if kind == Kind::Object => match member(&item, key) {
                Some(found) => self.walk(rest, found, place, out),
                None => missing(
                    SqlState::SQL_JSON_MEMBER_NOT_FOUND,
                    format!("JSON object does not contain key \"{key}\""),
                ),
            },
            Step::Key(_) => missing(
                SqlState::SQL_JSON_MEMBER_NOT_FOUND,
                "jsonpath member accessor can only be applied to an object".to_owned(),
            ),
            Step::AnyKey if kind == Kind::Object => {
                values(&item).into_iter().try_for_each(|value| self.walk(rest, value, place, out))
            }
            Step::AnyKey => missing(
                SqlState::SQL_JSON_OBJECT_NOT_FOUND,
                "jsonpath wildcard member accessor can only be applied to an object".to_owned(),
            ),
            Step::AnyElement => match elements(&item) {
                Some(elements) => {
                    elements.into_iter().try_for_each(|element| self.walk(rest, element, place, out))
                }
                None if self.path.is_lax => self.walk(rest, item, place, out),
                None => missing(
                    SqlState::SQL_JSON_ARRAY_NOT_FOUND,
                    "jsonpath wildcard array accessor can only be applied to an array".to_owned(),
                ),
            },
            Step::Elements(subscripts) => {
                let elements = match elements(&item) {
                    Some(elements) => elements,
                    None if self.path.is_lax => vec![item],
                    None => {
                        let message = "jsonpath array accessor can only be applied to an array".to_owned();
                        return missing(SqlState::SQL_JSON_ARRAY_NOT_FOUND, message);
                    }
                };
                let within = Place { length: elements.len(), ..place };
                for (from, to) in subscripts {
                    let from = self.subscript(from, within)?;
                    let to = to.as_ref().map_or(Ok(from), |to| self.subscript(to, within))?;
                    let length = elements.len() as i64;
                    if !place.ignores_missing && (from < 0 || from > to || to >= length) {
                        let message = "jsonpath array subscript is out of bounds";
                        return Err(SqlError::new(SqlState::INVALID_SQL_JSON_SUBSCRIPT, message));
                    }
                    for at in from.max(0)..=to.min(length - 1) {
                        self.walk(rest, elements[at as usize].clone(), place, out)?;
                    }
                }
                Ok(())
            }
            Step::Levels(from, to) => {
                // What lies on the way may be anything.
                let place = Place { ignores_missing: true, ..place };
                let (from, to) = (from.unwrap_or(u32::MAX), to.unwrap_or(u32::MAX));
                self.descend(item, 0, (from, to), rest, place, out)
            }
            Step::Filter(condition) => {
                let node = item.node();
                let holds = self.holds(condition, Place { current: node, moment: item.moment(), ..place })?
                    == Some(true);
                if holds { self.walk(rest, item, place, out) } else { Ok(()) }
            }
            Step::DateTime(template) => {
                // Since PostgreSQL 17, abbreviations of zones such as `Z` are read.
                let reads_zone_names = self.caller.is_none_or(|ctx| ctx.postgres_version().is_18());
                let moment =
                    Moment::read(time_text(&item, "datetime")?, template.as_deref(), reads_zone_names)?;
                self.walk(rest, Item::time(moment)?, place, out)
            }
            Step::Moment(to, precision) => {
                let moment = Moment::read_as(
                    time_text(&item, to.method())?,
                    *to,
                    precision.as_ref(),
                    self.session,
                    self.caller,
                    self.path.is_earlier,
                )?;
                self.walk(rest, Item::time(moment)?, place, out)
            }
            Step::Decimal(modifiers) => {
                let number = convert::decimal(&item, "decimal", modifiers)?;
                self.walk(rest, Item::made(Value::Number(number))?, place, out)
            }
            Step::Method(method) => {
                let made = self.call(*method, &item, place)?;
                made.into_iter().try_for_each(|item| self.walk(rest, item, place, out))
            }
        }
    }

    fn descend<'p>(
        &'p self,
        item: Item<'p>,
        level: u32,
        (from, to): (u32, u32),
        rest: &'p [Step],
        place: Place<'p>,
        out: &mut Vec<Item<'p>>,
    ) -> Result<()> {
        let parts = elements(&item).unwrap_or_else(|| values(&item));
        // `last` means the scalars below the first item.
        let is_last = match self.path.is_earlier {
            true => parts.is_empty(),
            false => level > 0 && to == u32::MAX && item.node().kind().is_scalar(),
        };
        let is_wanted = level >= from || (from == u32::MAX && is_last);
        if is_wanted && level <= to {
            self.walk(rest, item, place, out)?;
        }
        if level < to {
            for part in parts {
                self.descend(part, level + 1, (from, to), rest, place, out)?;
            }
        }
        Ok(())
    }

    fn subscript(&self, e: &Expr, place: Place<'_>) -> Result<i64> {
        let invalid = |message| SqlError::new(SqlState::INVALID_SQL_JSON_SUBSCRIPT, message);
        let items = self.eval(e, place)?;
        let number = if let [only] = items.as_slice() { only.node().number() } else { None };
        let number =
            number.ok_or_else(|| invalid("jsonpath array subscript is not a single numeric value"))?;
        let whole = number.trunc(0).to_i64().filter(|v| i32::try_from(*v).is_ok());
        whole.ok_or_else(|| invalid("jsonpath array subscript is out of integer range"))
    }

    fn call(&self, method: Method, item: &Item<'_>, place: Place<'_>) -> Result<Vec<Item<'static>>> {
        let node = item.node();
        let name = method.name();
        let value = match method {
            Method::Type => {
                Value::String(Cow::Borrowed(item.moment().map_or(node.kind().name(), |m| m.type_names().0)))
            }
            Method::Size => match node.kind() {
                Kind::Array => Value::Number((node.len() as i64).into()),
                _ if self.path.is_lax => Value::Number(1.into()),
                _ if place.ignores_missing => return Ok(Vec::new()),
                _ => {
                    let message = "jsonpath item method .size() can only be applied to an array";
                    return Err(SqlError::new(SqlState::SQL_JSON_ARRAY_NOT_FOUND, message));
                }
            },
            Method::Abs | Method::Floor | Method::Ceiling => {
                let number = node.number().ok_or_else(|| {
                    let message =
                        format!("jsonpath item method .{name}() can only be applied to a numeric value");
                    SqlError::new(SqlState::NON_NUMERIC_SQL_JSON_ITEM, message)
                })?;
                Value::Number(match method {
                    Method::Abs => number.abs(),
                    Method::Floor => number.floor(),
                    _ => number.ceil(),
                })
            }
            Method::Double => Value::Number(convert::double(item)?),
            Method::Bigint | Method::Integer => Value::Number(convert::integer(item, method)?),
            Method::Number => Value::Number(convert::decimal(item, name, &[])?),
            Method::Boolean => Value::Bool(convert::boolean(item)?),
            Method::String => convert::string(item)?,
            Method::KeyValue => {
                if node.kind() != Kind::Object {
                    let message = "jsonpath item method .keyvalue() can only be applied to an object";
                    return Err(SqlError::new(SqlState::SQL_JSON_OBJECT_NOT_FOUND, message));
                }
                // A number that tells objects of one document apart: where they lie in it.
                let id = match item {
                    Item::Part(node) => node.offset_in(self.document).unwrap_or_default(),
                    _ => 0,
                };
                let pair = |(key, value): (&str, Node<'_>)| {
                    let members = vec![
                        (Cow::Borrowed("id"), Value::Number((id as i64).into())),
                        (Cow::Borrowed("key"), Value::String(Cow::Borrowed(key))),
                        (Cow::Borrowed("value"), Value::Node(value)),
                    ];
                    Item::made(Value::Object(members))
                };
                return node.members().map(pair).collect();
            }
        };
        Ok(vec![Item::made(value)?])
    }

    /// Whether a condition is true, false or (`None`) unknown.
    fn holds(&self, e: &Expr, place: Place<'_>) -> Result<Option<bool>> {
        Ok(match e {
            Expr::And(a, b) => match self.holds(a, place)? {
                Some(false) => Some(false),
                a => match self.holds(b, place)? {
                    Some(true) => a,
                    b => b,
                },
            },
            Expr::Or(a, b) => match self.holds(a, place)? {
                Some(true) => Some(true),
                a => match self.holds(b, place)? {
                    Some(false) => a,
                    b => b,
                },
            },
            Expr::Not(e) => self.holds(e, place)?.map(|holds| !holds),
            Expr::IsUnknown(e) => Some(self.holds(e, place)?.is_none()),
            Expr::Exists(e) => {
                let mut items = Vec::new();
                let ended = self.gather(e, place, &mut items);
                // A lax test ends with the first item, so a later error about the document does not count.
                let has_answer = self.path.is_lax && !items.is_empty() && !self.path.is_earlier;
                match ended {
                    Err(error) if !has_answer || !is_about_document(&error) => return unknown(error),
                    _ => Some(!items.is_empty()),
                }
            }
            Expr::Compare(comparison, a, b) => {
                return self.any_pair(a, Some(b), place, &|a, b| {
                    compare(*comparison, a, b.expect("it has two sides"), self.session)
                });
            }
            Expr::StartsWith(a, b) => {
                // An array of beginnings is not opened, so it is no string.
                if !self.path.is_earlier && self.is_array(b, place) {
                    return self.any_pair(a, None, place, &|_, _| Ok(None));
                }
                return self.any_pair(a, Some(b), place, &|a, b| {
                    let both = a.string().zip(b.and_then(Item::string));
                    Ok(both.map(|(text, initial)| text.starts_with(initial)))
                });
            }
            Expr::LikeRegex { text, pattern, flags } => {
                let regex = regex_with(pattern, &flags.options())?;
                return self
                    .any_pair(text, None, place, &|a, _| a.string().map(|s| regex.is_match(s)).transpose());
            }
            _ => panic!("only conditions hold"),
        })
    }

    /// `true` for a variable whose value is an array.
    fn is_array(&self, e: &Expr, place: Place<'_>) -> bool {
        matches!(e, Expr::Variable(_))
            && self
                .eval(e, place)
                .is_ok_and(|items| items.iter().any(|item| item.node().kind() == Kind::Array))
    }

    /// Whether a relation holds between some item of one side and some of the other. A strict path looks at all of them, since
    /// one that can't be compared makes the whole unknown.
    fn any_pair(
        &self,
        a: &Expr,
        b: Option<&Expr>,
        place: Place<'_>,
        holds: &dyn Fn(&Item<'_>, Option<&Item<'_>>) -> Result<Option<bool>>,
    ) -> Result<Option<bool>> {
        let left = match self.eval(a, place) {
            Ok(items) => self.opened(items),
            Err(error) => return unknown(error),
        };
        let right = match b.map(|b| self.eval(b, place)).transpose() {
            Ok(items) => items.map(|items| self.opened(items)),
            Err(error) => return unknown(error),
        };
        let (mut found, mut is_unknown) = (false, false);
        for a in &left {
            let others: Vec<Option<&Item<'_>>> =
                right.as_ref().map_or_else(|| vec![None], |r| r.iter().map(Some).collect());
            for b in others {
                match holds(a, b)? {
                    Some(true) if self.path.is_lax => return Ok(Some(true)),
                    Some(true) => found = true,
                    Some(false) => {}
                    None if !self.path.is_lax => return Ok(None),
                    None => is_unknown = true,
                }
            }
        }
        Ok(match (found, is_unknown) {
            (true, _) => Some(true),
            (_, true) => None,
            _ => Some(false),
        })
    }
}

/// An error about the document makes a condition unknown; others stay errors.
fn unknown(error: SqlError) -> Result<Option<bool>> {
    if is_about_document(&error) { Ok(None) } else { Err(error) }
}

/// Whether a silent caller hears nothing of an error.
pub(crate) fn is_about_document(error: &SqlError) -> bool {
    error.state.code().starts_with("22")
}

fn compare(
    comparison: Comparison,
    a: &Item<'_>,
    b: &Item<'_>,
    session: Option<&EvalContext>,
) -> Result<Option<bool>> {
    meridian_budget::tick(64);
    let order = match (a.node().kind(), b.node().kind()) {
        (Kind::Null, Kind::Null) => Some(Ordering::Equal),
        // Null is unequal to all else, and neither less nor greater.
        (Kind::Null, _) | (_, Kind::Null) => return Ok(Some(comparison == Comparison::Unequal)),
        (Kind::Bool(a), Kind::Bool(b)) => Some(a.cmp(&b)),
        (Kind::Number, Kind::Number) => Some(a.node().number().cmp(&b.node().number())),
        _ => match a.moment().zip(b.moment()) {
            Some((a, b)) => a.compare(b, session)?,
            None => a.string().zip(b.string()).map(|(a, b)| a.cmp(b)),
        },
    };
    Ok(order.map(|order| match comparison {
        Comparison::Equal => order.is_eq(),
        Comparison::Unequal => order.is_ne(),
        Comparison::Less => order.is_lt(),
        Comparison::Greater => order.is_gt(),
        Comparison::LessOrEqual => order.is_le(),
        Comparison::GreaterOrEqual => order.is_ge(),
    }))
}

/// The string that a method reads a date or a time from.
fn time_text<'i>(item: &'i Item<'_>, method: &str) -> Result<&'i str> {
    item.string().ok_or_else(|| {
        let message = format!("jsonpath item method .{method}() can only be applied to a string");
        SqlError::new(SqlState::INVALID_ARGUMENT_FOR_SQL_JSON_DATETIME_FUNCTION, message)
    })
}

/// The elements of an array; `None` for anything else.
fn elements<'p>(item: &Item<'p>) -> Option<Vec<Item<'p>>> {
    (item.node().kind() == Kind::Array).then(|| parts(item))
}

/// The values of an object's members; none for anything else.
fn values<'p>(item: &Item<'p>) -> Vec<Item<'p>> {
    if item.node().kind() == Kind::Object { parts(item) } else { Vec::new() }
}

fn parts<'p>(item: &Item<'p>) -> Vec<Item<'p>> {
    match item {
        Item::Part(node) => node.items().map(Item::Part).collect(),
        made => made.node().items().map(|part| Item::Made(part.to_jsonb())).collect(),
    }
}

fn member<'p>(item: &Item<'p>, key: &str) -> Option<Item<'p>> {
    match item {
        Item::Part(node) => node.member(key).map(Item::Part),
        made => made.node().member(key).map(|part| Item::Made(part.to_jsonb())),
    }
}
