//! `= ANY`, `<> ALL` and IN over a list that is the same for many rows. A long list is hashed once for the statement.

use std::collections::HashSet;
use std::sync::Arc;

use meridian_datum::column::kernels::{Comparison, Kernel};
use meridian_datum::{ArrayValue, CastContext, DataType, Datum, ResolvedFunction, Result, cast};
use meridian_plan::{Expr, same_expr};
use meridian_tuning::{shortcut, tunable};
use parking_lot::Mutex;

use super::Scope;
use crate::memory::Reservation;

shortcut! {
    /// A list that is searched often gets a hash table.
    const HASHED_LISTS;
}

tunable! {
    /// A list of up to so many values is searched from its start.
    pub(super) const SHORT: usize = 8, eager = 1;
    /// Hashing a list costs about as much as so many searches of it.
    const SEARCHES: usize = 12, eager = 1;
    /// The arrays that one statement remembers.
    const ARRAYS_MAX: usize = 8, small = 1;
}

/// `true` if the comparison only asks whether a datum is among others: `=` under ANY, or `<>` under ALL.
pub(super) fn is_membership(function: &ResolvedFunction, all: bool) -> bool {
    let [left, right] = &function.arg_types[..] else { return false };
    let is_text = |ty: &DataType| matches!(ty, DataType::Text | DataType::Name);
    let are_alike =
        left.same_type(right) || left.is_integer() && right.is_integer() || is_text(left) && is_text(right);
    // Comparing rows may fail.
    let is_simple = !(left.is_array() || left.is_composite() || *left == DataType::Record);
    function.def.kernel == Some(Kernel::Compare(if all { Comparison::Ne } else { Comparison::Eq }))
        && are_alike
        && is_simple
}

/// The comparison and the left side of `x = $1 OR x = $2 OR ...`, which the binder makes of an IN list with parameters.
pub(super) fn as_list(parts: &[Expr]) -> Option<(&ResolvedFunction, &Expr, Vec<&Expr>)> {
    let Expr::Call { function, args: first } = parts.first().filter(|_| SHORT.is_exceeded_by(parts.len()))?
    else {
        return None;
    };
    if !is_membership(function, false) || first[0].is_volatile() {
        return None;
    }
    let mut items = Vec::with_capacity(parts.len());
    for part in parts {
        let Expr::Call { function, args } = part else { return None };
        if !(is_membership(function, false) && is_given(&args[1]) && same_expr(&args[0], &first[0])) {
            return None;
        }
        items.push(&args[1]);
    }
    Some((&**function, &first[0], items))
}

fn is_given(e: &Expr) -> bool {
    match e {
        Expr::Cast { input, .. } => is_given(input),
        _ => matches!(e, Expr::Const(..) | Expr::Param { .. }),
    }
}

/// The elements of an array that has some.
#[derive(Debug)]
pub(super) struct Members {
    values: HashSet<Datum>,
    has_null: bool,
    _memory: Option<Reservation>,
}

impl Members {
    fn of(array: &ArrayValue, memory: Option<Reservation>) -> Arc<Members> {
        let mut values = HashSet::with_capacity(array.len());
        // An evaluation that gives up for want of room must find the set when it begins again.
        meridian_budget::shielded(|| {
            values.extend(array.elements().iter().filter(|d| !d.is_null()).cloned())
        });
        Arc::new(Members { values, has_null: array.elements().iter().any(Datum::is_null), _memory: memory })
    }

    /// The result of `= ANY`, or of `<> ALL`.
    pub(super) fn test(&self, value: &Datum, all: bool) -> Option<bool> {
        match value {
            Datum::Null => None,
            _ if self.values.contains(value) => Some(!all),
            _ => (!self.has_null).then_some(all),
        }
    }
}

#[derive(Debug)]
struct Searched {
    array: Arc<ArrayValue>,
    searches: usize,
    members: Option<Arc<Members>>,
}

#[derive(Debug)]
struct Converted {
    array: Arc<ArrayValue>,
    to: (DataType, CastContext),
    result: Datum,
}

/// A statement's cache for long arrays, the last used one last.
#[derive(Debug, Default)]
pub(super) struct ArrayCache {
    searched: Mutex<Vec<Searched>>,
    converted: Mutex<Vec<Converted>>,
}

fn push_bounded<T>(list: &mut Vec<T>, item: T) {
    if ARRAYS_MAX.is_reached_by(list.len()) {
        list.remove(0);
    }
    list.push(item);
}

fn have_same_elements(a: &Arc<ArrayValue>, b: &Arc<ArrayValue>) -> bool {
    let is_same = |(a, b): (&Datum, &Datum)| std::mem::discriminant(a) == std::mem::discriminant(b) && a == b;
    Arc::ptr_eq(a, b)
        || a.len() == b.len()
            && a.element_type() == b.element_type()
            && a.elements().iter().zip(b.elements()).all(is_same)
}

impl Scope<'_> {
    /// The set of an array that is about to be searched so many times. `None` until that pays, and without room for it.
    pub(super) fn members(&self, array: &Arc<ArrayValue>, searches: usize) -> Option<Arc<Members>> {
        if !SHORT.is_exceeded_by(array.len()) || !HASHED_LISTS.is_allowed() {
            return None;
        }
        let Some(stmt) = self.stmt else {
            return SEARCHES.is_reached_by(searches).then(|| Members::of(array, None));
        };
        let mut all = stmt.subqueries.arrays.searched.lock();
        let mut known = match all.iter().rposition(|known| have_same_elements(&known.array, array)) {
            Some(at) => all.remove(at),
            None => Searched { array: array.clone(), searches: 0, members: None },
        };
        known.searches += searches;
        if known.members.is_none() && SEARCHES.is_reached_by(known.searches) {
            let mut memory = stmt.memory.reservation();
            memory.grow(2 * size_of_val(array.elements())).ok()?;
            known.members = Some(Members::of(array, Some(memory)));
        }
        let members = known.members.clone();
        push_bounded(&mut all, known);
        members
    }

    /// Casts a value that is the same for all rows. A long array is converted once, and not for each batch.
    pub(super) fn cast_constant(
        &self,
        value: Datum,
        from: &DataType,
        to: &DataType,
        context: CastContext,
    ) -> Result<Datum> {
        let (array, cache) = match (&value, self.stmt) {
            (Datum::Array(array), Some(stmt))
                if SHORT.is_exceeded_by(array.len()) && Arc::strong_count(array) > 1 =>
            {
                (array.clone(), &stmt.subqueries.arrays.converted)
            }
            _ => return cast(self.eval, value, from, to, context),
        };
        let target = (to.clone(), context);
        if let Some(known) =
            cache.lock().iter().find(|known| Arc::ptr_eq(&known.array, &array) && known.to == target)
        {
            return Ok(known.result.clone());
        }
        let result = cast(self.eval, value, from, to, context)?;
        push_bounded(&mut cache.lock(), Converted { array, to: target, result: result.clone() });
        Ok(result)
    }

    /// Compares a value with each element of an array, until the result of ANY or ALL is known.
    pub(super) fn search(
        &self,
        function: &ResolvedFunction,
        all: bool,
        left: Datum,
        array: &ArrayValue,
    ) -> Result<Option<bool>> {
        let elements = array.elements();
        if !elements.is_empty() && is_membership(function, all) {
            meridian_budget::tick(elements.len());
            return Ok(match left {
                Datum::Null => None,
                _ if elements.contains(&left) => Some(!all),
                _ => (!elements.iter().any(Datum::is_null)).then_some(all),
            });
        }
        let (mut args, mut result) = ([left, Datum::Null], Some(all));
        for element in elements {
            args[1] = element.clone();
            match function.call(self.eval, &args)?.expect_bool() {
                Some(b) if b != all => return Ok(Some(b)),
                Some(_) => {}
                None => result = None,
            }
        }
        Ok(result)
    }
}
