//! Partitions that have no row for a statement are not read.
//!
//! What is constant is compared with the partition's bound while the plan is made. What is a parameter is compared when it runs:
//! its condition mentions no column, and is looked at once, before the first row.
//!
//! Datums of two types have no common order, and their operator may depend on the session's time zone. So a constant
//! whose type is not [like](is_like) the key's is treated as a parameter. A time also has a
//! [range](super::time_range) that is known at once.

use std::sync::Arc;

use meridian_catalog::{Bound, Edge, PartitionMap, Strategy, ValueBound};
use meridian_datum::calendar::US_PER_DAY;
use meridian_datum::{DataType, Datum, lookup_function, lookup_operator};
use meridian_tuning::tunable;

use super::time_range::time_range;
use super::{Estimator, strip_relabel};
use crate::collated;
use crate::expr::Expr;
use crate::logical::{ColId, ColSet, Conjuncts, Get, LogicalSetOp, Order, Rel, is_harmless};

tunable! {
    /// Values of a list that a parameter is compared with.
    const LIST_MAX: usize = 64, small = 2;
}

/// What a look into a partition costs, in rows read in order.
const LOOKUP_COST: f64 = 8.0;

/// Which partition of its parent a table is that is read.
#[derive(Clone, Debug)]
pub(crate) struct Place {
    /// The parent's partitions.
    pub(crate) map: Arc<PartitionMap>,
    /// Which of them it is.
    pub(crate) at: usize,
    /// The table's columns that are the parts of the parent's key; expressions are `None`.
    pub(crate) keys: Vec<Option<usize>>,
}

/// What conditions say of a partition.
pub(super) enum Verdict {
    /// It has no such row.
    Never,
    /// It may have one where these are true, which mention no column.
    Perhaps(Vec<Expr>),
}

pub(super) fn look(get: &Get, conds: &Conjuncts) -> Verdict {
    let mut once = Vec::new();
    for place in get.places.iter().flat_map(|places| places.iter()) {
        let conds = &*place.over_keys(get, conds);
        let is_never = conds.iter().any(|c| place.excludes(get, c))
            || place.is_elsewhere(get, conds)
            || place.is_taken(get, conds);
        if is_never {
            return Verdict::Never;
        }
        place.ask(get, conds, &mut once);
    }
    Verdict::Perhaps(once)
}

/// The partitions that may have rows for the conditions, by their places in the map. `get` stands for the partitioned
/// table, of which `keys` are ordinals. The table may be the nullable side of a join below the conditions.
pub(crate) fn candidates(
    get: &Get,
    map: &Arc<PartitionMap>,
    keys: Vec<Option<usize>>,
    conds: &[Expr],
) -> Vec<usize> {
    let key_cols = ColSet::from_cols(keys.iter().flatten().map(|ordinal| get.cols[*ordinal]));
    let strict: Conjuncts =
        conds.iter().filter(|cond| super::push_down::rejects_nulls(cond, &key_cols)).cloned().collect();
    let mut place = Place { map: map.clone(), at: 0, keys };
    let conds = &*place.over_keys(get, &strict);
    if let Some(key) = place.fixed_key(get, conds) {
        return map.find(&key).into_iter().collect();
    }
    let may_have = |at: &usize| {
        place.at = *at;
        !conds.iter().any(|cond| place.excludes(get, cond))
    };
    (0..map.partitions().len()).filter(may_have).collect()
}

/// Replaces the subqueries that a partition key is compared with by columns, and returns the row that computes these.
/// They then run once for all partitions, and prune them as parameters do.
pub(super) fn subqueries_first(
    partitions: &LogicalSetOp,
    conds: &mut [Expr],
    est: &Estimator<'_>,
) -> Option<Rel> {
    if !partitions.appends
        || !conds.iter().any(Expr::has_subquery)
        || !est.guide.enabled.has(crate::PlanMethod::DerivedBounds)
    {
        return None;
    }
    let (own, first) = (ColSet::from_cols(partitions.cols.iter().copied()), [&partitions.left]);
    let is_key = |e: &Expr| {
        let at = partitions.cols.iter().position(|col| Some(*col) == strip_relabel(e).as_column());
        let origin = at.and_then(|at| super::Input::Rels(&first).origin(partitions.left_cols[at]));
        origin.is_some_and(|(get, ordinal)| {
            get.places
                .iter()
                .flat_map(|places| places.iter())
                .any(|place| place.keys.contains(&Some(ordinal)))
        })
    };
    let (mut taken, mut exprs) = (ColSet::new(), Vec::new());
    conds.iter().for_each(|cond| cond.collect_cols(&mut taken));
    for cond in conds.iter_mut().filter(|cond| matches!(cond, Expr::Call { .. } | Expr::AnyAll { .. })) {
        let mut has_key = false;
        cond.for_each_child(&mut |operand| has_key |= is_key(operand));
        cond.for_each_child_mut(&mut |operand| {
            let is_fixed = has_key && operand.may_hoist(&own);
            if let Some(col) = subquery_col(operand).filter(|col| is_fixed && !taken.contains(*col)) {
                taken.insert(col);
                let column = Expr::column(col, operand.ty());
                exprs.push((col, std::mem::replace(operand, column)));
            }
        });
    }
    (!exprs.is_empty()).then(|| Rel::Project { input: Box::new(Rel::single_row()), exprs })
}

/// The id of a subquery's result, which nothing outside of the expression uses.
fn subquery_col(e: &Expr) -> Option<ColId> {
    let mut found = None;
    e.any(&mut |e| {
        if let Expr::Unplanned(subquery) = e {
            found = subquery.cols.first().copied();
        }
        found.is_some()
    });
    found
}

/// No rows, with the columns of a table.
pub(super) fn nothing(get: &Get) -> Rel {
    let types = get.table.columns.iter().map(|c| c.ty.clone());
    let exprs = get.cols.iter().copied().zip(types.map(Expr::null)).collect();
    Rel::Project { input: Box::new(Rel::Values { cols: Vec::new(), rows: Vec::new() }), exprs }
}

/// How many partitions an input reads; `None` where it is anything but the rows of a partitioned table.
fn partitions_read(rel: &Rel) -> Option<usize> {
    match rel {
        Rel::SetOp(s) if s.appends => Some(partitions_read(&s.left)? + partitions_read(&s.right)?),
        Rel::Project { input, .. } | Rel::Filter { input, .. } | Rel::Guard { input } => {
            partitions_read(input)
        }
        Rel::Get(get) if get.places.is_some() => Some(1),
        _ => None,
    }
}

/// The rows of a partitioned table that meet conditions on other rows, where it costs less to look for them once for each of
/// `rows` others than to read all.
pub(crate) fn looked_up(rel: &Rel, conds: &Conjuncts, rows: f64, est: &Estimator<'_>) -> Option<Rel> {
    let partitions = partitions_read(rel)?;
    // A condition that stays above a policy narrows no read.
    let narrows = |cond: &Expr| is_harmless(cond) || !rel.hides_rows();
    if !conds.iter().any(narrows) || rows * LOOKUP_COST * partitions as f64 > est.rows(rel) {
        return None;
    }
    if !rel.may_move() || !conds.iter().all(Expr::may_move) {
        return None;
    }
    super::restricted(rel.clone(), conds.clone(), est).ok()
}

/// The first row in an order of a column, without NULLs, where these are rows of partitions or of UNION ALL: each input finds its own
/// by an index, if it has one.
pub(crate) fn foremost(rel: &Rel, order: Order, ty: &DataType, est: &Estimator<'_>) -> Option<Rel> {
    if !matches!(rel.unguarded(), Rel::SetOp(s) if s.all && s.kind == crate::physical::SetOpKind::Union) {
        partitions_read(rel)?;
    }
    let is_known = Expr::IsNull { input: Box::new(Expr::column(order.col, ty.clone())), negated: true };
    let input = Box::new(super::restricted(rel.clone(), Conjuncts::new(vec![is_known]), est).ok()?);
    let one = Expr::Const(Datum::Int(1), DataType::Int8);
    let sorted = Rel::Sort { input, keys: vec![order] };
    Some(Rel::Limit { input: Box::new(sorted), limit: Some(one), offset: None })
}

/// Whether an input is known to have no rows.
pub(super) fn is_nothing(rel: &Rel) -> bool {
    match rel {
        Rel::Values { rows, .. } => rows.is_empty(),
        Rel::Project { input, .. } | Rel::Filter { input, .. } | Rel::Guard { input } => is_nothing(input),
        _ => false,
    }
}

/// A part of a key that is compared with what no row of the table changes.
struct Compared<'e> {
    part: usize,
    operator: &'static str,
    value: &'e Expr,
    /// The type of the key's part.
    key_type: DataType,
}

impl Compared<'_> {
    /// The value, if it is a constant that can be compared with bounds as a datum.
    fn constant(&self) -> Option<&Datum> {
        self.value.as_const().filter(|_| is_like(&self.key_type, &self.value.ty()))
    }

    /// `value operator bound`, where there is such an operator for the two types.
    fn against(&self, operator: &str, bound: Datum) -> Option<Expr> {
        let ty = self.value.ty();
        // `varchar` has no operators of its own.
        let bound_type = if is_text(&self.key_type) && is_text(&ty) { &ty } else { &self.key_type };
        let function = lookup_operator(operator, Some(&ty), bound_type).ok()?;
        if !function.arg_types.iter().zip([&ty, bound_type]).all(|(arg, ty)| arg.same_type(ty)) {
            return None;
        }
        let args = vec![self.value.clone(), Expr::Const(bound, bound_type.clone())];
        Some(Expr::Call { function: Arc::new(function), args })
    }

    /// An end of a range, moved outwards by `days` where local times are compared with an instant. A time that the
    /// clocks skip counts as a later instant than the times that follow it, by a day at most.
    fn widened(&self, end: &Datum, days: i32) -> Option<Datum> {
        if !self.value.ty().same_type(&DataType::TimestampTz) {
            return Some(end.clone());
        }
        match *end {
            Datum::Date(i32::MIN | i32::MAX) | Datum::Timestamp(i64::MIN | i64::MAX) => None,
            Datum::Date(day) => day.checked_add(days).map(Datum::Date),
            Datum::Timestamp(us) => us.checked_add(i64::from(days) * US_PER_DAY).map(Datum::Timestamp),
            _ => Some(end.clone()),
        }
    }
}

fn is_text(ty: &DataType) -> bool {
    matches!(ty, DataType::Text | DataType::Varchar(_) | DataType::Name)
}

/// `true` if values of both types are datums of one kind, which compare and hash as SQL compares them.
fn is_like(a: &DataType, b: &DataType) -> bool {
    let is_integer = |ty: &DataType| matches!(ty, DataType::Int2 | DataType::Int4 | DataType::Int8);
    a.same_type(b) || is_integer(a) && is_integer(b) || is_text(a) && is_text(b)
}

/// The comparison that says the same with its sides exchanged.
pub(super) fn turned(operator: &str) -> Option<&'static str> {
    Some(match operator {
        "=" => "=",
        "<" => ">",
        "<=" => ">=",
        ">" => "<",
        ">=" => "<=",
        _ => return None,
    })
}

impl Place {
    /// The part of the key that an expression is, with its type.
    fn part(&self, get: &Get, e: &Expr) -> Option<(usize, DataType)> {
        let (text, collator) = collated::as_key(e).unzip();
        let Expr::Column { index, .. } = strip_relabel(text.unwrap_or(e)) else { return None };
        let ordinal = get.ordinal(*index)?;
        let part = self.keys.iter().position(|key| *key == Some(ordinal))?;
        let ty = if collator.is_some() { e.ty() } else { get.table.columns[ordinal].ty.of_values() };
        (collator.map(|c| c.name()) == self.map.collator(part).map(|c| c.name())).then_some((part, ty))
    }

    /// Adds to each equality of a collated part's texts the equality of their sort keys, which the bounds hold.
    fn over_keys<'e>(&self, get: &Get, conds: &'e Conjuncts) -> std::borrow::Cow<'e, Conjuncts> {
        let mut all = std::borrow::Cow::Borrowed(conds);
        for (part, ordinal) in self.keys.iter().enumerate() {
            let (Some(collator), Some(ordinal)) = (self.map.collator(part), ordinal) else { continue };
            let is_part = |e: &Expr| matches!(strip_relabel(e), Expr::Column { index, .. } if *index == get.cols[*ordinal]);
            let of_keys = |cond: &Expr| match cond {
                Expr::Call { function, args } if function.def.name == "=" && args.iter().any(is_part) => {
                    let args: Vec<Expr> = args.iter().map(|text| collated::key(text, collator)).collect();
                    let function = lookup_operator("=", Some(&args[0].ty()), &args[1].ty()).ok()?;
                    Some(Expr::Call { function: Arc::new(function), args })
                }
                _ => None,
            };
            all.to_mut().derive(|all| all.extend(conds.iter().filter_map(of_keys)));
        }
        all
    }

    /// The same where values of type `ty` can be compared with its bounds as datums.
    fn part_like(&self, get: &Get, e: &Expr, ty: &DataType) -> Option<usize> {
        self.part(get, e).filter(|(_, key_type)| is_like(key_type, ty)).map(|(part, _)| part)
    }

    fn compared<'e>(&self, get: &Get, cond: &'e Expr) -> Option<Compared<'e>> {
        let Expr::Call { function, args } = cond else { return None };
        let [left, right] = args.as_slice() else { return None };
        let back = turned(function.def.name)?;
        let own = || ColSet::from_cols(get.cols.iter().copied());
        let is_fixed = |e: &Expr| matches!(e, Expr::Const(..)) || !e.cols().intersects(&own()) && e.is_pure();
        if let Some((part, key_type)) = self.part(get, left).filter(|_| is_fixed(right)) {
            return Some(Compared { part, operator: turned(back)?, value: right, key_type });
        }
        let (part, key_type) = self.part(get, right).filter(|_| is_fixed(left))?;
        Some(Compared { part, operator: back, value: left, key_type })
    }

    fn bound(&self) -> &ValueBound {
        &self.map.partitions()[self.at].1
    }

    /// Whether a condition on constants is true for no row of the partition.
    fn excludes(&self, get: &Get, cond: &Expr) -> bool {
        match cond {
            Expr::Const(Datum::Bool(false) | Datum::Null, _) => true,
            Expr::And(parts) => parts.iter().any(|part| self.excludes(get, part)),
            Expr::Or(arms) => arms.iter().all(|arm| self.excludes(get, arm)),
            Expr::IsNull { input, negated } => {
                self.part(get, input).is_some_and(|(part, _)| self.has_no(part, *negated))
            }
            Expr::InSet { input, set, negated: false, .. } => self
                .part_like(get, input, &input.ty())
                .is_some_and(|part| set.iter().all(|value| !self.may_have(part, "=", value))),
            Expr::AnyAll { all: false, function, left, array } if function.def.name == "=" => {
                let part = function.arg_types.get(1).and_then(|ty| self.part_like(get, left, ty));
                match (part, array.as_const()) {
                    (Some(part), Some(Datum::Array(array))) => {
                        array.elements().iter().all(|value| !self.may_have(part, "=", value))
                    }
                    _ => false,
                }
            }
            _ => self.compared(get, cond).is_some_and(|c| match c.constant() {
                Some(value) => !self.may_have(c.part, c.operator, value),
                None => time_range(c.value, &c.key_type).is_some_and(|(low, high)| match c.operator {
                    "=" => !self.may_have(c.part, ">=", &low) || !self.may_have(c.part, "<=", &high),
                    "<" | "<=" => !self.may_have(c.part, c.operator, &high),
                    _ => !self.may_have(c.part, c.operator, &low),
                }),
            }),
        }
    }

    /// Whether no row has NULL in a part of the key; or, `known`, whether none has anything else.
    fn has_no(&self, part: usize, known: bool) -> bool {
        match (self.bound(), known) {
            (Bound::Range(..), false) => part < self.keys.len(),
            (Bound::List(values), false) => !values.iter().any(Datum::is_null),
            (Bound::List(values), true) => values.iter().all(Datum::is_null),
            _ => false,
        }
    }

    /// Whether some row may have a value in a part of the key that compares so.
    fn may_have(&self, part: usize, operator: &str, value: &Datum) -> bool {
        if value.is_null() {
            return false;
        }
        let is_last = self.keys.len() == 1;
        match self.bound() {
            Bound::List(values) => values.iter().filter(|own| !own.is_null()).any(|own| match operator {
                "=" => own == value,
                "<" => own < value,
                "<=" => own <= value,
                ">" => own > value,
                _ => own >= value,
            }),
            Bound::Range(from, to) if part == 0 => {
                let (value, low, high) = (Edge::Value(value.clone()), &from[0], &to[0]);
                let is_below_end = if is_last { value < *high } else { value <= *high };
                match operator {
                    "=" => value >= *low && is_below_end,
                    "<" => *low < value,
                    "<=" => *low <= value,
                    ">" => *high > value,
                    _ => is_below_end,
                }
            }
            Bound::Default if is_last && operator == "=" => {
                self.map.find(std::slice::from_ref(value)) == Some(self.at)
            }
            _ => true,
        }
    }

    /// Whether the conditions fix the whole key, and rows with that lie in another partition.
    fn is_elsewhere(&self, get: &Get, conds: &Conjuncts) -> bool {
        self.fixed_key(get, conds).is_some_and(|key| self.map.find(&key) != Some(self.at))
    }

    fn fixed_key(&self, get: &Get, conds: &Conjuncts) -> Option<Vec<Datum>> {
        let value = |part: usize| {
            let fixed = conds.iter().filter_map(|c| self.compared(get, c));
            let mut fixed = fixed.filter(|c| c.part == part && c.operator == "=");
            fixed.find_map(|c| c.constant().cloned())
        };
        (0..self.keys.len()).map(value).collect()
    }

    /// Whether it is the default partition, and the conditions select a range that others have all of.
    fn is_taken(&self, get: &Get, conds: &Conjuncts) -> bool {
        if *self.bound() != Bound::Default || self.map.strategy() != Strategy::Range || self.keys.len() != 1 {
            return false;
        }
        let (mut low, mut high, mut is_closed) = (Edge::Min, Edge::Max, false);
        let mut is_known = false;
        for c in conds.iter().filter_map(|c| self.compared(get, c)) {
            let Some(value) = c.constant().filter(|v| !v.is_null()) else { continue };
            let value = Edge::Value(value.clone());
            is_known = true;
            match c.operator {
                ">" | ">=" => low = low.max(value),
                "<" | "<=" if value < high => (high, is_closed) = (value, c.operator == "<="),
                _ => {}
            }
        }
        // Partitions come in order: each goes on where the one before it ends.
        for (_, bound) in self.map.partitions() {
            if let Bound::Range(from, to) = bound
                && from[0] <= low
                && low < to[0]
            {
                low = to[0].clone();
            }
        }
        is_known && (low > high || low == high && !is_closed)
    }

    /// Adds what parameters must be like for the partition to have such a row.
    fn ask(&self, get: &Get, conds: &Conjuncts, out: &mut Vec<Expr>) {
        out.extend(conds.iter().filter_map(|cond| self.ask_list(get, cond)));
        let compared: Vec<Compared<'_>> = conds.iter().filter_map(|c| self.compared(get, c)).collect();
        if compared.iter().all(|c| c.constant().is_some()) {
            return;
        }
        if self.map.strategy() == Strategy::Hash {
            out.extend(self.ask_hash(&compared));
            return;
        }
        for c in compared.iter().filter(|c| c.constant().is_none()) {
            match self.bound() {
                Bound::List(values) if c.operator == "=" && !LIST_MAX.is_exceeded_by(values.len()) => {
                    let arms = values.iter().filter(|v| !v.is_null()).map(|v| c.against("=", v.clone()));
                    if let Some(arms) = arms.collect::<Option<Vec<Expr>>>() {
                        out.push(crate::bind::disjunction(arms));
                    }
                }
                Bound::Range(from, to) if c.part == 0 => {
                    let below_end = if self.keys.len() == 1 { "<" } else { "<=" };
                    let (low, high) = match c.operator {
                        "=" => (Some(">="), Some(below_end)),
                        "<" => (Some(">"), None),
                        "<=" => (Some(">="), None),
                        ">" => (None, Some("<")),
                        _ => (None, Some(below_end)),
                    };
                    for (operator, edge, outwards) in [(low, &from[0], -1), (high, &to[0], 1)] {
                        if let (Some(operator), Edge::Value(edge)) = (operator, edge) {
                            out.extend(c.widened(edge, outwards).and_then(|end| c.against(operator, end)));
                        }
                    }
                }
                _ => {}
            }
        }
    }

    /// The same for `key IN ($1, $2)` and `key = ANY ($1)`.
    fn ask_list(&self, get: &Get, cond: &Expr) -> Option<Expr> {
        let (key, array) = match cond {
            Expr::Or(arms) if !LIST_MAX.is_exceeded_by(arms.len()) => {
                let of_arm = |arm: &Expr| {
                    let mut asked = Vec::new();
                    self.ask(get, &Conjuncts::new(arm.conjuncts().to_vec()), &mut asked);
                    (!asked.is_empty()).then(|| crate::bind::conjunction(asked))
                };
                let possible = arms.iter().filter(|arm| !self.excludes(get, arm));
                return possible.map(of_arm).collect::<Option<Vec<Expr>>>().map(crate::bind::disjunction);
            }
            Expr::AnyAll { all: false, function, left, array } if function.def.name == "=" => (left, array),
            _ => return None,
        };
        let ((_, key_type), element) = (self.part(get, key)?, array.ty().element()?);
        let is_fixed = array.cols().iter().all(|col| get.ordinal(col).is_none()) && array.is_pure();
        if self.keys.len() > 1 || !is_like(&key_type, &element) || !is_fixed || array.as_const().is_some() {
            return None;
        }
        let any = |bound: &Datum, operator: &str| {
            let function = lookup_operator(operator, Some(&key_type), &element).ok()?;
            let is_exact = function.arg_types.iter().all(|ty| is_like(ty, &element));
            let left = Box::new(Expr::Const(bound.clone(), key_type.clone()));
            is_exact.then(|| Expr::AnyAll {
                all: false,
                function: Arc::new(function),
                left,
                array: array.clone(),
            })
        };
        match self.bound() {
            Bound::List(values) if !LIST_MAX.is_exceeded_by(values.len()) => values
                .iter()
                .map(|value| any(value, "="))
                .collect::<Option<Vec<Expr>>>()
                .map(crate::bind::disjunction),
            Bound::Range(from, to) => {
                let ends = [(&from[0], "<="), (&to[0], ">")].into_iter();
                let ends =
                    ends.filter_map(
                        |(edge, operator)| {
                            if let Edge::Value(end) = edge { any(end, operator) } else { None }
                        },
                    );
                Some(crate::bind::conjunction(ends.collect()))
            }
            _ => None,
        }
    }

    fn ask_hash(&self, compared: &[Compared<'_>]) -> Option<Expr> {
        let Bound::Hash { modulus, remainder } = self.bound() else { return None };
        let number = |n: u32| Expr::Const(Datum::Int(i64::from(n)), DataType::Int4);
        let mut args = vec![number(*modulus), number(*remainder)];
        for part in 0..self.keys.len() {
            let is_hashed_alike = |c: &Compared<'_>| is_like(&c.key_type, &c.value.ty());
            let fixed =
                compared.iter().find(|c| c.part == part && c.operator == "=" && is_hashed_alike(c))?;
            args.push(fixed.value.clone());
        }
        let types: Vec<DataType> = args.iter().map(Expr::ty).collect();
        let function = lookup_function("meridian_hash_partition", &types).ok()?;
        Some(Expr::Call { function: Arc::new(function), args })
    }
}
