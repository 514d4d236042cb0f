//! How well a user's routine fits the arguments of a call.

use std::sync::Arc;

use meridian_catalog::{Mode, Parameter, RoutineDesc};
use meridian_datum::{CastContext, DataType, Result, TypeCategory, can_cast};

use super::polymorphic::{is_polymorphic, made_for};

/// How well a routine fits a call.
pub(super) struct Fit {
    pub(super) desc: Arc<RoutineDesc>,
    /// Arguments that are of their parameters' types; those cast to a preferred type; literals that go to strings; and
    /// whether no default is needed.
    pub(super) score: (usize, usize, usize, bool, bool),
    /// For each argument, the oid of the type that its parameter was declared with.
    declared: Vec<u32>,
    /// The types that untyped literals get.
    literals: Vec<DataType>,
    /// Whether every argument is of its type.
    pub(super) is_exact: bool,
    /// Whether every argument is of its type, or a literal that goes to a text.
    pub(super) is_uncast: bool,
    /// Decides between parameters of one base type: whether each argument has the very domain or type of its parameter,
    /// and then the number of parameters that are no domains.
    pub(super) domains: (bool, usize),
    /// The anonymous rows, such as a trigger's NEW, that have the very fields of their parameters. This decides last.
    pub(super) rows: usize,
}

/// How a routine fits what is given; `None` where it does not.
///
/// # Errors
/// 42804 where it would fit if something told the types of its parameters.
pub(super) fn fit(
    snapshot: &meridian_catalog::CatalogSnapshot,
    desc: Arc<RoutineDesc>,
    (given, with_domains): (&[(Option<String>, DataType)], &[(Option<String>, DataType)]),
    is_variadic: bool,
) -> Result<Option<Fit>> {
    let Some(places) = places(&desc, given, is_variadic) else { return Ok(None) };
    let declared = desc.clone();
    let desc = if is_polymorphic(&desc) {
        let given: Vec<_> =
            places.iter().copied().zip(with_domains.iter().map(|(_, ty)| ty.clone())).collect();
        let Some(made) = made_for(&desc, &given, is_variadic)? else { return Ok(None) };
        made
    } else {
        desc
    };
    let inputs: Vec<&Parameter> = desc.inputs().collect();
    let takes_rest = inputs.last().is_some_and(|p| p.mode == Mode::Variadic) && !is_variadic;
    let (mut exact, mut texts, mut is_uncast) = (0, 0, true);
    let (mut preferred, mut literals) = (0, Vec::new());
    let (mut domains, mut rows) = ((true, 0), 0);
    let mut declared_oids = Vec::with_capacity(given.len());
    for ((place, (_, ty)), (_, own)) in places.iter().zip(given).zip(with_domains) {
        let is_rest = takes_rest && *place == inputs.len() - 1;
        let wanted = match inputs[*place].ty.element() {
            Some(element) if is_rest => element,
            _ => inputs[*place].ty.clone(),
        };
        is_uncast &=
            ty.same_type(&wanted) || *ty == DataType::Unknown && wanted.category() == TypeCategory::String;
        // A type that was declared comes before one that was found.
        let is_declared = declared.inputs().nth(*place).is_some_and(|p| p.ty.polymorphic().is_none());
        let own_parameter = declared.inputs().nth(*place).filter(|_| !is_declared);
        declared_oids.push(own_parameter.map_or_else(|| wanted.oid(), |p| p.ty.oid()));
        domains.0 &= is_declared && own.oid() == wanted.oid();
        if *ty == DataType::Unknown {
            texts += usize::from(is_declared && wanted.category() == TypeCategory::String);
            literals.push(wanted);
        } else if ty.same_type(&wanted) {
            exact += usize::from(is_declared);
            domains.1 += usize::from(is_declared && !wanted.is_domain());
        } else if !(can_cast(ty, &wanted, CastContext::Implicit)
            || is_row_for(ty, &wanted)
            || snapshot.is_subtype(ty, &wanted))
        {
            return Ok(None);
        } else {
            rows += usize::from(has_fields_of(ty, &wanted));
            preferred +=
                usize::from(is_declared && wanted.is_preferred() && wanted.category() == ty.category());
        }
    }
    let needs_none = (0..inputs.len()).all(|at| places.contains(&at));
    let is_exact = exact == given.len() && needs_none;
    Ok(Some(Fit {
        desc,
        score: (exact, preferred, texts, needs_none, !takes_rest),
        declared: declared_oids,
        literals,
        is_exact,
        is_uncast,
        domains,
        rows,
    }))
}

/// Drops the routines that take the arguments as one in an earlier schema does, whose defaults or VARIADIC make its
/// signature another. `fits` are in the order of the search path.
pub(super) fn drop_hidden(fits: &mut Vec<Fit>) {
    for at in (1..fits.len()).rev() {
        let own = &fits[at];
        if fits[..at].iter().any(|f| f.desc.head.schema != own.desc.head.schema && f.declared == own.declared)
        {
            fits.remove(at);
        }
    }
}

/// Keeps the routines that give each literal the preferred type, wherever they all agree on its category.
pub(super) fn prefer_for_literals(fits: &mut Vec<Fit>) {
    let [first, _, ..] = fits.as_slice() else { return };
    let has_preferred = |at: &usize| {
        fits.iter().all(|f| f.literals[*at].category() == first.literals[*at].category())
            && fits.iter().any(|f| f.literals[*at].is_preferred())
    };
    let places: Vec<usize> = (0..first.literals.len()).filter(has_preferred).collect();
    let is_best = |f: &Fit| places.iter().all(|at| f.literals[*at].is_preferred());
    if fits.iter().any(is_best) {
        fits.retain(is_best);
    }
}

/// If all typed arguments have one type, and just one routine could take that for its literals, keeps only that one.
pub(super) fn assume_like_others(fits: &mut Vec<Fit>, given: &[(Option<String>, DataType)]) {
    let mut typed = given.iter().map(|(_, ty)| ty).filter(|ty| **ty != DataType::Unknown);
    let Some(known) = typed.next().filter(|first| typed.all(|ty| ty.same_type(first))) else { return };
    let takes_it = |f: &Fit| {
        f.literals.iter().all(|ty| known.same_type(ty) || can_cast(known, ty, CastContext::Implicit))
    };
    if fits.iter().filter(|f| takes_it(f)).count() == 1 {
        fits.retain(takes_it);
    }
}

/// For each argument the place of its parameter; `None` where they can't be these.
pub(super) fn places(
    desc: &RoutineDesc,
    given: &[(Option<String>, DataType)],
    is_variadic: bool,
) -> Option<Vec<usize>> {
    let inputs: Vec<&Parameter> = desc.inputs().collect();
    let takes_rest = inputs.last().is_some_and(|p| p.mode == Mode::Variadic) && !is_variadic;
    let mut taken = vec![false; inputs.len()];
    let mut places = Vec::with_capacity(given.len());
    for (i, (name, _)) in given.iter().enumerate() {
        let place = match name {
            Some(name) => inputs.iter().position(|p| p.name == *name)?,
            None if takes_rest => i.min(inputs.len() - 1),
            None => i,
        };
        let is_rest = takes_rest && place == inputs.len() - 1;
        if *taken.get(place)? && !is_rest {
            return None;
        }
        taken[place] = true;
        places.push(place);
    }
    let is_whole = inputs.iter().zip(&taken).all(|(p, taken)| *taken || p.default.is_some());
    is_whole.then_some(places)
}

/// `true` if an anonymous row has the names and types of a composite type's fields.
fn has_fields_of(given: &DataType, wanted: &DataType) -> bool {
    let (own, others) = (given.fields(), wanted.fields());
    super::row::is_record(given)
        && !own.is_empty()
        && own.len() == others.len()
        && own.iter().zip(others).all(|(a, b)| a.name == b.name && a.ty.same_type(&b.ty))
}

/// Any row is a `record`, and a `record` may be a row of any type.
fn is_row_for(given: &DataType, wanted: &DataType) -> bool {
    given.is_composite() && *wanted == DataType::Record
        || super::row::is_record(given) && !given.is_array() && wanted.base().is_composite()
}
