//! Assignments to parts of columns: elements and slices of arrays, members of documents, fields of rows.
//!
//! ```text
//!   SET a[1] = 5, a[2] = 6      a = with_element(with_element(a, 5, [1]), 6, [2])
//! ```

use std::borrow::Cow;
use std::sync::Arc;

use meridian_catalog::{ROW_REGION, TableRef};
use meridian_datum::func::parts;
use meridian_datum::{
    ArrayValue, CastContext, DataType, Datum, FunctionDef, ResolvedFunction, Result, SqlError, SqlState,
};
use meridian_introspection::CatalogFunction;
use sqlparser::ast;

use super::expr::{Clause, Cx, position};
use super::hstore::is_hstore;
use super::scope::Scope;
use super::{At, Binder, name_of, position_of};
use crate::expr::Expr;
use crate::parse::ExtraClauses;

/// What a value is assigned to.
#[derive(Clone, Debug)]
pub(super) struct Place {
    /// The column.
    pub(super) ordinal: usize,
    pub(super) at: u32,
    /// The way to the part; none for the whole column.
    steps: Vec<Step>,
    /// What is assigned has this type.
    pub(super) ty: DataType,
}

/// A step into a value.
#[derive(Clone, Debug)]
enum Step {
    /// A field by number, and its name.
    Field(usize, String),
    /// An element, by subscripts.
    Element(Expr),
    /// A slice, by pairs of bounds.
    Slice(Expr),
    /// A member of a document, by a path. The first step is a number: a document that is NULL becomes an array.
    Member(Expr, bool),
    /// The text of a key.
    Pair(Expr),
    /// A coordinate of a point: 0 or 1.
    Coordinate(i64),
}

impl Place {
    /// A whole column.
    pub(super) fn column(ordinal: usize, ty: DataType, at: u32) -> Self {
        Place { ordinal, at, steps: Vec::new(), ty }
    }

    pub(super) fn is_whole(&self) -> bool {
        self.steps.is_empty()
    }

    /// The error for the word DEFAULT.
    pub(super) fn refuse_default(&self) -> Result<()> {
        match self.steps.last() {
            None => Ok(()),
            Some(Step::Field(..)) => {
                Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, "cannot set a subfield to DEFAULT")
                    .at(self.at))
            }
            Some(_) => {
                Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, "cannot set an array element to DEFAULT")
                    .at(self.at))
            }
        }
    }
}

/// The column that a target of a write names, and the way to the part of it that is assigned.
pub(super) fn assigned_part<'t>(
    clauses: &'t ExtraClauses,
    name: &'t ast::ObjectName,
) -> Result<(&'t ast::Ident, Cow<'t, [ast::AccessExpr]>)> {
    let unsupported = || SqlError::unsupported("this assignment target").at(position_of(name));
    let first = name.0.first().and_then(|p| p.as_ident()).ok_or_else(unsupported)?;
    match clauses.column_part(first) {
        Some(ast::Expr::CompoundFieldAccess { root, access_chain }) => match &**root {
            ast::Expr::Identifier(column) => Ok((column, Cow::Borrowed(access_chain.as_slice()))),
            _ => Err(unsupported()),
        },
        Some(_) => Err(unsupported()),
        None => {
            let fields = name.0[1..].iter().filter_map(|p| p.as_ident()).cloned();
            Ok((first, fields.map(|f| ast::AccessExpr::Dot(ast::Expr::Identifier(f))).collect()))
        }
    }
}

fn call(def: &'static FunctionDef, args: Vec<Expr>, result_type: DataType) -> Expr {
    let arg_types = args.iter().map(Expr::ty).collect();
    Expr::Call { function: Arc::new(ResolvedFunction { def, arg_types, result_type }), args }
}

impl Binder<'_> {
    /// What a name among the targets of a write means.
    pub(super) fn place(
        &mut self,
        table: &TableRef,
        name: &ast::ObjectName,
        scope: &Scope<'_>,
    ) -> Result<Place> {
        let (column, chain) = assigned_part(self.clauses, name)?;
        let ordinal = self.target_column(table, column)?;
        let desc = &table.columns[ordinal];
        let mut place = Place::column(ordinal, desc.ty.clone(), position_of(name));
        let mut rest: &[ast::AccessExpr] = &chain;
        while let Some(access) = rest.first() {
            let container = place.ty.base();
            let count = match access {
                ast::AccessExpr::Dot(field) => {
                    let ast::Expr::Identifier(field) = field else {
                        return Err(SqlError::unsupported("this assignment target").at(place.at));
                    };
                    let field = self.resolver.unmarked(&name_of(field));
                    let (number, ty) = field_of(&container, &field, &desc.name).at(place.at)?;
                    place.steps.push(Step::Field(number, field));
                    place.ty = ty;
                    1
                }
                ast::AccessExpr::Subscript(_) => {
                    let count =
                        rest.iter().take_while(|a| matches!(a, ast::AccessExpr::Subscript(_))).count();
                    let (step, ty) = self.subscripts(&container, &rest[..count], place.at, scope)?;
                    place.steps.push(step);
                    place.ty = ty;
                    count
                }
            };
            rest = &rest[count..];
        }
        Ok(place)
    }

    /// The step that subscripts are, and the type of what they lead to.
    fn subscripts(
        &mut self,
        container: &DataType,
        chain: &[ast::AccessExpr],
        at: u32,
        scope: &Scope<'_>,
    ) -> Result<(Step, DataType)> {
        let mut cx = Cx::new(scope, Clause::UpdateSource);
        if *container == DataType::Jsonb {
            let (path, begins_with_number) = self.json_path(chain, at, &mut cx)?;
            return Ok((Step::Member(path, begins_with_number), DataType::Jsonb));
        }
        if is_hstore(container) {
            return Ok((Step::Pair(self.hstore_key(chain, at, &mut cx)?), DataType::Text));
        }
        if container.part() == Some(DataType::Float8)
            && container.info().name == "point"
            && let [ast::AccessExpr::Subscript(ast::Subscript::Index { index })] = chain
            && let Some(number) = self.subscript(index, &mut cx)?.as_const().and_then(Datum::expect_int)
        {
            if !(0..=1).contains(&number) {
                return Err(SqlError::new(SqlState::ARRAY_SUBSCRIPT_ERROR, "array subscript out of range"));
            }
            return Ok((Step::Coordinate(number), DataType::Float8));
        }
        if container.part().is_some() {
            return Err(SqlError::unsupported(format!("assignment to a part of a {container}")).at(at));
        }
        let Some(element) = container.element() else {
            let message =
                format!("cannot subscript type {container} because it does not support subscripting");
            return Err(SqlError::new(SqlState::DATATYPE_MISMATCH, message).at(at));
        };
        let (subscripts, is_slice) = self.array_subscripts(chain, &mut cx)?;
        Ok(match is_slice {
            true => (Step::Slice(subscripts), container.clone()),
            false => (Step::Element(subscripts), element),
        })
    }

    /// The subscripts of an array as one array of numbers: in pairs, where one of them is a slice.
    pub(super) fn array_subscripts(
        &mut self,
        chain: &[ast::AccessExpr],
        cx: &mut Cx<'_, '_>,
    ) -> Result<(Expr, bool)> {
        let number = |n: i64| Expr::Const(Datum::Int(n), DataType::Int8);
        let is_slice =
            |a: &ast::AccessExpr| matches!(a, ast::AccessExpr::Subscript(ast::Subscript::Slice { .. }));
        let has_slice = chain.iter().any(is_slice);
        let mut elements = Vec::with_capacity(chain.len() * 2);
        for access in chain {
            let ast::AccessExpr::Subscript(subscript) = access else { break };
            let (lower, upper) = match subscript {
                // Beside a slice, a number is the end of one.
                ast::Subscript::Index { index } => (has_slice.then(|| number(1)), Some(index)),
                ast::Subscript::Slice { lower_bound, upper_bound, .. } => {
                    let lower = match lower_bound {
                        Some(e) => self.subscript(e, cx)?,
                        None => number(parts::FROM_START),
                    };
                    (Some(lower), upper_bound.as_ref())
                }
            };
            elements.extend(lower);
            elements.push(match upper {
                Some(e) => self.subscript(e, cx)?,
                None => number(parts::TO_END),
            });
        }
        Ok((Expr::Array { elements, ty: DataType::array(DataType::Int8) }, has_slice))
    }

    fn subscript(&mut self, e: &ast::Expr, cx: &mut Cx<'_, '_>) -> Result<Expr> {
        let bound = self.expr(e, cx)?;
        let number = self.coerce(bound, &DataType::Int4, CastContext::Assignment, position(e))?;
        self.coerce(number, &DataType::Int8, CastContext::Implicit, position(e))
    }

    /// A value as what is assigned to a place.
    pub(super) fn assign_to(
        &mut self,
        place: &Place,
        table: &TableRef,
        value: Expr,
        at: u32,
    ) -> Result<Expr> {
        let column = &table.columns[place.ordinal];
        let from = value.ty();
        let to = &place.ty;
        let fits = from == DataType::Unknown
            || from.same_type(to)
            || meridian_datum::can_cast(&from, to, CastContext::Assignment);
        let message = match place.steps.last() {
            None => return self.assign(value, &column.name, &column.ty, at),
            Some(_) if fits => return self.coerce(value, to, CastContext::Assignment, at),
            Some(_) if self.can_assign(&from, to) => {
                self.check_stored_call("a user's cast for a part of a column", at)?;
                return self.coerce(value, to, CastContext::Assignment, at);
            }
            Some(Step::Field(_, name)) => {
                format!("subfield \"{name}\" is of type {to} but expression is of type {from}")
            }
            Some(_) => {
                let name = &column.name;
                format!(
                    "subscripted assignment to \"{name}\" requires type {to} but expression is of type {from}"
                )
            }
        };
        Err(SqlError::new(SqlState::DATATYPE_MISMATCH, message)
            .with_hint("You will need to rewrite or cast the expression.")
            .at(place.at))
    }

    /// A container in which the value lies at the place.
    pub(super) fn with_part(&mut self, container: Expr, place: &Place, value: Expr) -> Result<Expr> {
        self.with_steps(container, &place.steps, value, place.at)
    }

    fn with_steps(&mut self, container: Expr, steps: &[Step], value: Expr, at: u32) -> Result<Expr> {
        let Some((step, rest)) = steps.split_first() else { return Ok(value) };
        let ty = container.ty();
        let number = |n: usize| Expr::Const(Datum::Int(n as i64), DataType::Int4);
        match step {
            Step::Field(field, name) => {
                let inner = match rest.is_empty() {
                    true => value,
                    false => {
                        let old = self.field(container.clone(), name, at)?;
                        self.with_steps(old, rest, value, at)?
                    }
                };
                let count = ty.fields().len();
                Ok(call(&parts::WITH_FIELD, vec![container, inner, number(*field), number(count)], ty))
            }
            Step::Element(subscripts) => {
                let element = ty.element().expect("an array has elements");
                let inner = match (rest.is_empty(), subscripts) {
                    (false, Expr::Array { elements, .. }) => {
                        let subscripts = elements.clone();
                        let array = Box::new(container.clone());
                        let old = Expr::Subscript { array, subscripts, ty: element.of_values() };
                        self.with_steps(old, rest, value, at)?
                    }
                    _ => value,
                };
                let like = empty_array(&element);
                Ok(call(&parts::WITH_ELEMENT, vec![container, inner, subscripts.clone(), like], ty))
            }
            Step::Slice(bounds) if rest.is_empty() => {
                let like = empty_array(&ty.element().expect("an array has elements"));
                Ok(call(&parts::WITH_SLICE, vec![container, value, bounds.clone(), like], ty))
            }
            Step::Member(path, is_array) if rest.is_empty() => {
                let is_array = Expr::bool(*is_array);
                Ok(call(&parts::WITH_MEMBER, vec![container, value, path.clone(), is_array], ty))
            }
            Step::Pair(key) if rest.is_empty() => self.with_pair(container, key.clone(), value, at),
            Step::Coordinate(assigned) if rest.is_empty() => {
                let old = self.shared(container);
                let other = Expr::Const(Datum::Int(1 - assigned), DataType::Int4);
                let other = call(&parts::PART, vec![old.clone(), other], DataType::Float8);
                let both = if *assigned == 0 { vec![value, other] } else { vec![other, value] };
                // As in PostgreSQL, the point stays as it is if it or the value is NULL.
                Ok(Expr::Coalesce { args: vec![self.call_named("point", both, at)?, old], ty })
            }
            Step::Slice(_) | Step::Member(..) | Step::Pair(_) | Step::Coordinate(_) => {
                Err(SqlError::unsupported("an assignment to a part of a slice").at(at))
            }
        }
    }
}

fn empty_array(element: &DataType) -> Expr {
    let array = ArrayValue::new(element.clone(), Vec::new());
    Expr::Const(Datum::Array(array.into()), DataType::array(element.clone()))
}

/// A field of a composite type by name.
fn field_of(ty: &DataType, field: &str, column: &str) -> Result<(usize, DataType)> {
    if !ty.is_composite() {
        let message = format!(
            "cannot assign to field \"{field}\" of column \"{column}\" because its type {ty} is not a composite type"
        );
        return Err(SqlError::new(SqlState::DATATYPE_MISMATCH, message));
    }
    let found = ty.fields().iter().position(|f| f.name == field);
    found.map(|number| (number, ty.fields()[number].ty.clone())).ok_or_else(|| {
        let message = format!(
            "cannot assign to field \"{field}\" of column \"{column}\" because there is no such column in data type {ty}"
        );
        SqlError::new(SqlState::UNDEFINED_COLUMN, message)
    })
}

/// Assignments to one row: whole columns once, parts of a column one after the other.
#[derive(Debug, Default)]
pub(super) struct Assigned {
    values: Vec<(usize, Expr)>,
    /// Columns of which parts were assigned, with the place of the first.
    by_parts: Vec<(usize, u32)>,
}

impl Assigned {
    /// Adds an assignment. `old` is the column as it was.
    ///
    /// # Errors
    /// 42601 for a column that has its value already.
    pub(super) fn add(
        &mut self,
        binder: &mut Binder<'_>,
        table: &TableRef,
        (place, value): (Place, Expr),
        old: &dyn Fn(usize) -> Expr,
    ) -> Result<()> {
        let known = self.values.iter().position(|(ordinal, _)| *ordinal == place.ordinal);
        let has_parts = self.by_parts.iter().any(|(ordinal, _)| *ordinal == place.ordinal);
        if known.is_some() && (place.is_whole() || !has_parts) {
            let name = &table.columns[place.ordinal].name;
            let message = format!("multiple assignments to same column \"{name}\"");
            return Err(SqlError::new(SqlState::SYNTAX_ERROR, message));
        }
        if place.is_whole() {
            self.values.push((place.ordinal, value));
            return Ok(());
        }
        let container = known.map_or_else(|| old(place.ordinal), |at| self.values[at].1.clone());
        let value = binder.with_part(container, &place, value)?;
        match known {
            Some(at) => self.values[at].1 = value,
            None => {
                self.values.push((place.ordinal, value));
                self.by_parts.push((place.ordinal, place.at));
            }
        }
        Ok(())
    }

    /// A value for each column that has one. Domains are asked about the finished values.
    pub(super) fn finish(self, binder: &mut Binder<'_>, table: &TableRef) -> Result<Vec<(usize, Expr)>> {
        let mut values = self.values;
        for (ordinal, at) in self.by_parts {
            let column = &table.columns[ordinal];
            let value = values.iter_mut().find(|(o, _)| *o == ordinal).expect("it has parts");
            let whole = std::mem::replace(&mut value.1, Expr::null(DataType::Unknown));
            value.1 = binder.assign(whole, &column.name, &column.ty, at)?;
        }
        for (ordinal, value) in &mut values {
            let column = &table.columns[*ordinal];
            if column.hidden && column.name == ROW_REGION {
                let region = std::mem::replace(value, Expr::null(DataType::Text));
                *value = Expr::Session { function: CatalogFunction::DatabaseRegion, args: vec![region] };
            }
        }
        Ok(values)
    }
}
