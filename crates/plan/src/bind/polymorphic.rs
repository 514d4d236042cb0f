//! Functions whose types are those of their arguments.
//!
//! A call is bound to a copy of the function in which the polymorphic types have become others, so that nothing behind the binder
//! knows of them.

use std::sync::Arc;

use meridian_catalog::{Callee, Memo, Mode, Object, ObjectId, Parameter, RoutineDesc};
use meridian_datum::plain::{element_of, multirange_of, range_in};
use meridian_datum::{DataType, Datum, Polymorphic, Result, SqlError, SqlState, TypeCategory};
use sqlparser::ast;

use super::expr::{Clause, Cx};
use super::scope::Scope;
use super::types::common_type;
use super::{Binder, names_of};
use crate::expr::Expr;

/// The polymorphic type that a type's name means, if any.
pub(super) fn named(ty: &ast::DataType) -> Result<Option<DataType>> {
    if let ast::DataType::Custom(name, modifiers) = ty
        && modifiers.is_empty()
        && let [name] | [_, name] = names_of(name)?.as_slice()
    {
        return Ok(DataType::polymorphic_named(name));
    }
    Ok(None)
}

fn fits(kind: Polymorphic, ty: &DataType) -> bool {
    match kind {
        Polymorphic::Element | Polymorphic::Compatible => true,
        Polymorphic::NonArray | Polymorphic::CompatibleNonArray => !ty.is_array(),
        Polymorphic::Enum => ty.category() == TypeCategory::Enum,
        Polymorphic::Array | Polymorphic::CompatibleArray => ty.base().is_array(),
        _ => multirange_of(ty).is_some() && range_in(ty).is_some() == kind.is_multirange(),
    }
}

/// The type of the elements of an array, or of a domain over an array.
fn element_with_domain(ty: &DataType) -> Option<DataType> {
    match ty {
        DataType::User(user) => element_with_domain(user.base()?),
        _ => ty.element(),
    }
}

/// The type that an untyped value gets in a cast to a polymorphic type. The catalogs' columns of type `anyarray` hold
/// `text[]`, and clients write `NULL::anyarray` for such a column.
pub(super) fn stand_in(to: &DataType) -> DataType {
    match to.polymorphic() {
        Some(kind) if kind.is_array() => DataType::array(DataType::Text),
        _ => DataType::Text,
    }
}

impl Binder<'_> {
    /// A cast to a polymorphic type checks that the value fits, and leaves it its own type.
    pub(super) fn polymorphic_cast(&mut self, value: Expr, to: &DataType) -> Result<Expr> {
        let kind = to.polymorphic().expect("the caller has found a polymorphic type");
        if value.ty() == DataType::Unknown && (kind.is_array() || kind.is_of_ranges()) {
            if kind.is_array() && value.as_const().is_some_and(Datum::is_null) {
                return Ok(Expr::null(stand_in(to)));
            }
            let message = format!("cannot accept a value of type {to}");
            return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message));
        }
        let value = self.settle(value)?;
        if !fits(kind, &value.ty()) {
            return Err(SqlError::cannot_cast(&value.ty().to_string(), &to.to_string()));
        }
        Ok(value)
    }
}

/// What the polymorphic types of one call stand for.
#[derive(Default)]
struct Found {
    element: Option<DataType>,
    /// The range type of the plain family, and of the compatible one.
    ranges: [Option<DataType>; 2],
    /// The common type of what is `anycompatible`.
    common: Option<DataType>,
}

/// Whether a function has polymorphic parameters.
pub(super) fn is_polymorphic(desc: &RoutineDesc) -> bool {
    desc.parameters.iter().any(|p| p.ty.polymorphic().is_some())
}

/// The function for arguments of these types, each with its place among the parameters that go in. `None`: they don't go together.
///
/// # Errors
/// 42804 where nothing tells the types.
pub(super) fn made_for(
    desc: &Arc<RoutineDesc>,
    given: &[(usize, DataType)],
    is_variadic: bool,
) -> Result<Option<Arc<RoutineDesc>>> {
    let inputs: Vec<&Parameter> = desc.inputs().collect();
    let mut found = Found::default();
    let mut compatible = Vec::new();
    for (place, ty) in given {
        let Some(parameter) = inputs.get(*place) else { return Ok(None) };
        let Some(mut kind) = parameter.ty.polymorphic() else { continue };
        // Each of the last arguments is an element.
        if parameter.mode == Mode::Variadic && !is_variadic {
            kind = if kind.is_compatible() { Polymorphic::Compatible } else { Polymorphic::Element };
        }
        if *ty == DataType::Unknown {
            if kind.is_compatible() {
                compatible.push(DataType::Unknown);
            }
            continue;
        }
        let declared = ty.without_modifier();
        let ty =
            if declared.is_domain() { declared.of_values().without_modifier() } else { declared.clone() };
        if !fits(kind, &ty) {
            return Ok(None);
        }
        let range = kind.is_of_ranges().then(|| range_in(&ty).unwrap_or_else(|| ty.clone()));
        if let Some(range) = &range {
            let known = found.ranges[usize::from(kind.is_compatible())].get_or_insert_with(|| range.clone());
            if !known.same_type(range) {
                return Ok(None);
            }
        }
        let element = match range {
            Some(range) => element_of(&range),
            _ if kind.is_array() => element_with_domain(&declared),
            _ if kind == Polymorphic::Enum => Some(ty),
            _ => Some(declared),
        };
        let Some(element) = element else { return Ok(None) };
        if kind.is_compatible() {
            compatible.push(element);
            continue;
        }
        found.element = Some(match found.element.take() {
            Some(known) if !known.same_type(&element) => return Ok(None),
            // PostgreSQL refuses a domain beside its base type. Earlier releases took it as the base type.
            Some(known) if known.oid() != element.oid() => element.of_values().without_modifier(),
            _ => element,
        });
    }
    if !compatible.is_empty() {
        let beneath: Vec<DataType> = compatible.iter().map(DataType::of_values).collect();
        let Ok(common) = common_type("", &beneath) else { return Ok(None) };
        let mut typed = compatible.iter().filter(|ty| **ty != DataType::Unknown);
        let shared = typed.next().filter(|first| first.is_domain() && typed.all(|ty| ty == *first));
        let common = shared.cloned().unwrap_or(common);
        // The elements of a range are not cast.
        if found.ranges[1].as_ref().and_then(element_of).is_some_and(|own| !own.same_type(&common)) {
            return Ok(None);
        }
        found.common = Some(common.without_modifier());
    }
    let mut made = RoutineDesc::clone(desc);
    for ty in made.types_mut() {
        *ty = found.stands_for(ty)?;
    }
    // What was made of the body knows the types of another call.
    made.memo = Memo::default();
    Ok(Some(Arc::new(made)))
}

impl Binder<'_> {
    /// The function for a call that leaves out `anycompatible` parameters, whose defaults count for the common type.
    /// `None` if the arguments alone decide, as they do in stored SQL, which has their casts.
    pub(super) fn made_with_defaults(
        &mut self,
        id: ObjectId,
        given: &[(Option<String>, DataType)],
        is_variadic: bool,
    ) -> Result<Option<Arc<RoutineDesc>>> {
        let counts = |p: &Parameter| {
            p.default.is_some() && p.ty.polymorphic().is_some_and(|kind| kind.is_compatible())
        };
        let has_such =
            matches!(self.ctx.snapshot.object(id), Some(Object::Routine(desc)) if desc.inputs().any(counts));
        if !has_such || self.resolver.reads_stored_text() {
            return Ok(None);
        }
        let Some(desc) = self.resolver.routines_on_path(&Callee::Routine(id).name()).pop() else {
            return Ok(None);
        };
        let Some(places) = super::overload::places(&desc, given, is_variadic) else { return Ok(None) };
        let mut types: Vec<(usize, DataType)> =
            places.iter().copied().zip(given.iter().map(|(_, ty)| ty.clone())).collect();
        for (place, parameter) in desc.inputs().enumerate() {
            if let Some(text) = &parameter.default
                && counts(parameter)
                && !places.contains(&place)
            {
                let default = self.load(text, Some(id), |b, e| {
                    b.expr(e, &mut Cx::new(&Scope::default(), Clause::Default))
                })?;
                // The default of a variadic parameter is the whole array.
                let ty = default.ty();
                let element = ty.element().filter(|_| parameter.mode == Mode::Variadic && !is_variadic);
                types.push((place, element.unwrap_or(ty)));
            }
        }
        made_for(&desc, &types, is_variadic)
    }
}

impl Found {
    fn stands_for(&self, ty: &DataType) -> Result<DataType> {
        let Some(kind) = ty.polymorphic() else { return Ok(ty.clone()) };
        let found = match kind {
            _ if kind.is_of_ranges() => {
                let range = self.ranges[usize::from(kind.is_compatible())].clone();
                if kind.is_multirange() { range.as_ref().and_then(multirange_of) } else { range }
            }
            _ if kind.is_compatible() => self.common.clone(),
            _ => self.element.clone(),
        };
        let Some(found) = found else {
            let message = "could not determine polymorphic type because input has type unknown";
            return Err(SqlError::new(SqlState::DATATYPE_MISMATCH, message));
        };
        if !kind.is_array() {
            return Ok(found);
        }
        if found.base().is_array() {
            let message = format!("could not find array type for data type {found}");
            return Err(SqlError::new(SqlState::UNDEFINED_OBJECT, message));
        }
        Ok(DataType::array(found))
    }
}

/// Refuses results of which no parameter tells the type.
pub(super) fn check_result<'t>(
    inputs: impl Iterator<Item = &'t DataType> + Clone,
    outputs: impl Iterator<Item = &'t DataType>,
) -> Result<()> {
    for output in outputs {
        let Some(kind) = output.polymorphic() else { continue };
        let tells = |ty: &DataType| {
            ty.polymorphic().is_some_and(|input| {
                input.is_compatible() == kind.is_compatible()
                    && (input.is_of_ranges() || !kind.is_of_ranges())
            })
        };
        if inputs.clone().any(tells) {
            continue;
        }
        let needed = match kind {
            Polymorphic::Range | Polymorphic::MultiRange => "anyrange or anymultirange",
            _ if kind.is_of_ranges() => "anycompatiblerange or anycompatiblemultirange",
            _ if kind.is_compatible() => {
                "anycompatible, anycompatiblearray, anycompatiblenonarray, anycompatiblerange, or anycompatiblemultirange"
            }
            _ => "anyelement, anyarray, anynonarray, anyenum, anyrange, or anymultirange",
        };
        return Err(SqlError::new(
            SqlState::INVALID_FUNCTION_DEFINITION,
            "cannot determine result data type",
        )
        .with_detail(format!("A result of type {output} requires at least one input of type {needed}.")));
    }
    Ok(())
}
