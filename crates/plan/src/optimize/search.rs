//! The order of inner joins: dynamic programming over connected sets of inputs, bushy trees included.
//!
//! ```text
//!   sets of inputs      {a}  {b}  {c}  {a b}  {b c}  {a b c}       each keeps its cheapest plan
//!   a set's plans       every way to cut it in two connected sets with a condition between them
//! ```
//! Columns that are equal form classes: of `a.x = b.y AND b.y = c.z` follows `a.x = c.z`, so that `a` and `c` are connected,
//! too. Semi joins and anti joins take part: each is an input that can only be the right side of its own join, once all that
//! its condition reads is there.
//!
//! With more than [`SEARCHED_MAX`] inputs, those are joined first, one pair after the other, that make the fewest rows. No
//! cross product is made where a condition connects.

use std::sync::Arc;

use meridian_datum::DataType;
use meridian_tuning::tunable;

use super::estimate::{Estimator, equality_columns};
use super::guide::aliases;
use super::selectivity::Input;
use super::unnest::SemiJoin;
use super::{cost, push_down};
use crate::expr::Expr;
use crate::logical::{ColSet, Conjuncts, Rel};
use crate::physical::JoinKind;

tunable! {
    /// Inputs whose orders are all looked at: a set of ten has 29,000 cuts, which takes some milliseconds.
    const SEARCHED_MAX: usize = 10, small = 3;
}

/// An input of the joins.
pub(super) struct Part {
    pub(super) rel: Rel,
    pub(super) cols: ColSet,
    pub(super) rows: f64,
    pub(super) cost: f64,
}

/// What the joins have to see to.
struct Conditions {
    /// Columns of different inputs that are equal.
    classes: Vec<Vec<Expr>>,
    /// Everything else, with the columns of inputs that it reads.
    others: Vec<(Expr, ColSet)>,
}

impl Conditions {
    fn new(joins: Vec<Expr>, parts: &[Part]) -> Self {
        let mut all = ColSet::new();
        parts.iter().for_each(|p| all.union(&p.cols));
        let mut conditions = Conditions { classes: Vec::new(), others: Vec::new() };
        for c in joins {
            if !conditions.classify(&c, parts) {
                let own = ColSet::from_cols(c.cols().iter().filter(|col| all.contains(*col)));
                conditions.others.push((c, own));
            }
        }
        conditions
    }

    /// Puts an equality of two columns into a class, where one follows from it for all of the class.
    fn classify(&mut self, c: &Expr, parts: &[Part]) -> bool {
        let Expr::Call { function, args } = c else { return false };
        let (Some((a, b)), [Expr::Column { ty: left, .. }, Expr::Column { ty: right, .. }]) =
            (equality_columns(c), args.as_slice())
        else {
            return false;
        };
        let is_integer = |t: &DataType| t.is_integer();
        // The equality of geometric values allows for rounding, and so is not transitive.
        let is_alike = left.same_type(right) && left.is_comparable() || is_integer(left) && is_integer(right);
        if !is_alike {
            return false;
        }
        // All of the class is compared by the operator that its types have.
        let is_usual = meridian_datum::lookup_operator("=", Some(left), right).is_ok_and(|usual| {
            std::ptr::eq(usual.def, function.def) && usual.arg_types == function.arg_types
        });
        if !is_usual {
            return false;
        }
        let class_of = |col| self.classes.iter().position(|class| class.iter().any(|e| column(e) == col));
        let mut merged = match (class_of(a), class_of(b)) {
            (Some(x), Some(y)) if x == y => return true,
            (Some(x), Some(y)) => [self.classes[x].clone(), self.classes[y].clone()].concat(),
            (Some(x), None) => [self.classes[x].clone(), vec![args[1].clone()]].concat(),
            (None, Some(y)) => [vec![args[0].clone()], self.classes[y].clone()].concat(),
            (None, None) => args.clone(),
        };
        // Two columns of one input are compared when it is joined, and not before: that is no class.
        let is_twice = |p: &Part| merged.iter().filter(|e| p.cols.contains(column(e))).count() > 1;
        let of_one_kind =
            merged.iter().all(|e| e.ty().same_type(left)) || merged.iter().all(|e| is_integer(&e.ty()));
        if parts.iter().any(is_twice) || !of_one_kind {
            return false;
        }
        let is_new = |class: &Vec<Expr>| !class.iter().any(|e| merged.iter().any(|m| column(m) == column(e)));
        self.classes.retain(is_new);
        self.classes.push(std::mem::take(&mut merged));
        true
    }

    /// Pairs of inputs that conditions connect, enough of them to connect all that is connected.
    fn links(&self, parts: &[Option<Part>]) -> Vec<(usize, usize)> {
        let part_of = |e: &Expr| {
            let col = column(e);
            parts.iter().position(|p| p.as_ref().is_some_and(|p| p.cols.contains(col)))
        };
        let mut links = Vec::new();
        for class in &self.classes {
            let members: Vec<usize> = class.iter().filter_map(part_of).collect();
            links.extend(members.windows(2).map(|pair| (pair[0].min(pair[1]), pair[0].max(pair[1]))));
        }
        for (_, cols) in &self.others {
            let touches = |p: &Option<Part>| p.as_ref().is_some_and(|p| p.cols.intersects(cols));
            let mut touched = (0..parts.len()).filter(|at| touches(&parts[*at]));
            if let (Some(a), Some(b), None) = (touched.next(), touched.next(), touched.next()) {
                links.push((a, b));
            }
        }
        // Members that are joined already are in one input.
        links.retain(|(a, b)| a != b);
        links.sort_unstable();
        links.dedup();
        links
    }

    /// The conditions of a join of two sets of columns.
    fn between(&self, left: &ColSet, right: &ColSet) -> Vec<Expr> {
        meridian_datum::tick(1024);
        let mut on = Vec::new();
        for class in &self.classes {
            let member = |cols: &ColSet| class.iter().find(|e| cols.contains(column(e)));
            if let (Some(l), Some(r)) = (member(left), member(right)) {
                on.push(equal(l, r));
            }
        }
        let mut both = left.clone();
        both.union(right);
        let is_due = |cols: &ColSet| cols.is_subset(&both) && !cols.is_subset(left) && !cols.is_subset(right);
        on.extend(self.others.iter().filter(|(_, cols)| is_due(cols)).map(|(c, _)| c.clone()));
        on
    }
}

fn column(e: &Expr) -> usize {
    match e {
        Expr::Column { index, .. } => *index,
        _ => unreachable!("classes have columns"),
    }
}

fn equal(a: &Expr, b: &Expr) -> Expr {
    let function = meridian_datum::lookup_operator("=", Some(&a.ty()), &b.ty());
    let function = function.expect("a class has columns of one type, or integers");
    Expr::Call { function: Arc::new(function), args: vec![a.clone(), b.clone()] }
}

/// Joins the inputs. Returns the semi joins that found no place among them.
pub(super) fn order(
    mut parts: Vec<Part>,
    joins: Vec<Expr>,
    semis: Vec<SemiJoin>,
    est: &Estimator<'_>,
) -> (Rel, Vec<SemiJoin>) {
    let conditions = Conditions::new(joins, &parts);
    for step in &est.guide.hints.leading {
        let is_named = |p: &Part| aliases(&p.rel).iter().any(|alias| step.iter().any(|name| name == alias));
        let named: Vec<Part> = parts.extract_if(.., |p| is_named(p)).collect();
        parts.extend(named.into_iter().reduce(|l, r| joined(l, r, &conditions, est)));
    }
    if !est.guide.enabled.has(crate::PlanMethod::JoinOrder) {
        parts = parts.into_iter().reduce(|l, r| joined(l, r, &conditions, est)).into_iter().collect();
    }
    let mut semis = semis;
    let mut left = Vec::new();
    if SEARCHED_MAX.is_exceeded_by(parts.len() + semis.len()) || parts.len() + semis.len() < 3 {
        left = std::mem::take(&mut semis);
    }
    let mut semis: Vec<Beside> = semis.into_iter().map(|s| Beside::new(s, est)).collect();
    if SEARCHED_MAX.is_exceeded_by(parts.len()) {
        parts = reduce(parts, SEARCHED_MAX.get(), &conditions, est);
    }
    loop {
        if parts.len() == 1 && semis.is_empty() {
            let part = parts.pop().expect("there is one");
            return (part.rel, left);
        }
        let search = Search::run(&parts, &semis, &conditions, est);
        if search.is_whole() {
            return (search.plan(parts, semis, &conditions), left);
        }
        // What is not connected is joined after all that is.
        left.extend(semis.drain(..).map(|beside| beside.semi));
        let left_over = (parts.len() - 1).max(1);
        parts = reduce(parts, left_over, &conditions, est);
    }
}

/// Two inputs that a condition connects, and the rows that they make.
struct Link {
    parts: (usize, usize),
    rows: f64,
}

/// Joins the two inputs that make the fewest rows, one pair after the other, until so many are left. Connected ones come
/// before others.
fn reduce(parts: Vec<Part>, left: usize, conditions: &Conditions, est: &Estimator<'_>) -> Vec<Part> {
    let mut count = parts.len();
    let mut parts: Vec<Option<Part>> = parts.into_iter().map(Some).collect();
    let mut links: Vec<Link> = Vec::new();
    for (a, b) in conditions.links(&parts) {
        links.push(Link { parts: (a, b), rows: joined_rows(&parts, (a, b), conditions, est) });
    }
    while count > left {
        let best = links.iter().min_by(|a, b| a.rows.total_cmp(&b.rows)).map(|link| link.parts);
        let (a, b) = best.unwrap_or_else(|| smallest(&parts));
        let (l, r) = (parts[a].take().expect("it is there"), parts[b].take().expect("it is there"));
        parts[a] = Some(joined(l, r, conditions, est));
        count -= 1;
        // What was connected with either is connected with both.
        for link in &mut links {
            let (x, y) = link.parts;
            link.parts = (if x == b { a } else { x }, if y == b { a } else { y });
        }
        links.retain(|link| link.parts.0 != link.parts.1);
        for link in links.iter_mut().filter(|link| link.parts.0 == a || link.parts.1 == a) {
            link.rows = joined_rows(&parts, link.parts, conditions, est);
        }
    }
    parts.into_iter().flatten().collect()
}

fn joined_rows(
    parts: &[Option<Part>],
    (a, b): (usize, usize),
    conditions: &Conditions,
    est: &Estimator<'_>,
) -> f64 {
    let (Some(l), Some(r)) = (&parts[a], &parts[b]) else { return f64::MAX };
    rows_of(l, r, conditions, est)
}

fn joined(l: Part, r: Part, conditions: &Conditions, est: &Estimator<'_>) -> Part {
    let (rows, on) = (rows_of(&l, &r, conditions, est), conditions.between(&l.cols, &r.cols));
    let cost = l.cost + r.cost + cost::hash(l.rows, r.rows);
    let mut cols = l.cols;
    cols.union(&r.cols);
    Part { rel: join(JoinKind::Inner, l.rel, r.rel, on), cols, rows, cost }
}

fn rows_of(l: &Part, r: &Part, conditions: &Conditions, est: &Estimator<'_>) -> f64 {
    let on = conditions.between(&l.cols, &r.cols);
    let part = if on.is_empty() { 1.0 } else { est.joins(&on, Input::Rels(&[&l.rel, &r.rel])) };
    (l.rows * r.rows * part).max(1.0)
}

/// The two inputs with the fewest rows.
fn smallest(parts: &[Option<Part>]) -> (usize, usize) {
    let mut there: Vec<(usize, f64)> =
        parts.iter().enumerate().filter_map(|(at, p)| Some((at, p.as_ref()?.rows))).collect();
    there.sort_by(|a, b| a.1.total_cmp(&b.1).then(a.0.cmp(&b.0)));
    (there[0].0.min(there[1].0), there[0].0.max(there[1].0))
}

fn join(kind: JoinKind, left: Rel, right: Rel, on: Vec<Expr>) -> Rel {
    Rel::Join { kind, left: Box::new(left), right: Box::new(right), on, lateral: false }
}

/// A semi join that takes part in the search.
struct Beside {
    semi: SemiJoin,
    rows: f64,
    cost: f64,
}

impl Beside {
    fn new(mut semi: SemiJoin, est: &Estimator<'_>) -> Self {
        let cols = semi.right.col_set();
        // What the condition says of the right side alone is said there.
        if semi.kind != JoinKind::NullAwareAnti {
            let is_own = |c: &Expr| {
                let used = c.cols();
                !used.is_empty() && used.is_subset(&cols)
            };
            let (own, on): (Vec<_>, Vec<_>) = semi.on.into_iter().partition(is_own);
            semi.on = on;
            semi.right = push_down::push_down(semi.right, Conjuncts::new(own), est);
        } else {
            semi.right = push_down::push_down(semi.right, Conjuncts::none(), est);
        }
        semi.is_done = true;
        Beside { rows: est.rows(&semi.right), cost: est.cost(&semi.right), semi }
    }
}

/// The cheapest known plan of a set.
#[derive(Clone, Debug)]
struct Best {
    rows: f64,
    cost: f64,
    /// The sets that it joins; none for an input.
    cut: Option<(usize, usize)>,
    cols: ColSet,
}

/// Plans of sets of inputs. A set is a number with a bit for each input; those of semi joins come last.
struct Search {
    plans: Vec<Option<Best>>,
    /// Inputs that a set is connected with, by set of one.
    inputs: usize,
}

impl Search {
    fn run(parts: &[Part], semis: &[Beside], conditions: &Conditions, est: &Estimator<'_>) -> Search {
        let inputs = parts.len() + semis.len();
        let mut search = Search { plans: vec![None; 1 << inputs], inputs };
        for (at, p) in parts.iter().enumerate() {
            search.plans[1 << at] =
                Some(Best { rows: p.rows, cost: p.cost, cut: None, cols: p.cols.clone() });
        }
        let rels: Vec<&Rel> = parts.iter().map(|p| &p.rel).collect();
        let bits = |cols: &ColSet| {
            let touched = (0..parts.len()).filter(|at| parts[*at].cols.intersects(cols));
            touched.fold(0, |set, at| set | 1 << at)
        };
        let mut near = vec![0_usize; inputs];
        let conditions_read = conditions
            .classes
            .iter()
            .map(|class| bits(&ColSet::from_cols(class.iter().map(column))))
            .chain(conditions.others.iter().map(|(_, cols)| bits(cols)));
        for set in conditions_read {
            (0..parts.len()).filter(|at| set & 1 << at != 0).for_each(|at| near[at] |= set);
        }
        // What a semi join reads of the inputs.
        let read: Vec<usize> = semis
            .iter()
            .map(|s| s.semi.on.iter().map(|c| bits(&c.cols())).fold(0, |set, more| set | more))
            .collect();
        let mask = (1 << parts.len()) - 1;
        for set in 1..1_usize << inputs {
            if set.is_power_of_two() {
                continue;
            }
            for (at, beside) in semis.iter().enumerate() {
                let own = 1 << (parts.len() + at);
                if set & own != 0 && read[at] != 0 && read[at] & !set == 0 {
                    search.try_semi(set, set & !own, (own, beside), &rels, est);
                }
            }
            // Each cut once: the left side has the lowest input.
            let lowest = set & set.wrapping_neg();
            let rest = set & !lowest;
            let mut some = rest;
            while some != 0 {
                let (left, right) = (set & !some, some);
                let reach = (0..parts.len()).filter(|at| left & 1 << at != 0).fold(0, |s, at| s | near[at]);
                if reach & right & mask != 0 {
                    search.try_inner(set, (left, right), parts, conditions, &rels, est);
                }
                some = (some - 1) & rest;
            }
        }
        search
    }

    fn is_whole(&self) -> bool {
        self.plans[(1 << self.inputs) - 1].is_some()
    }

    fn keep(&mut self, set: usize, plan: Best) {
        if self.plans[set].as_ref().is_none_or(|known| plan.cost < known.cost) {
            self.plans[set] = Some(plan);
        }
    }

    fn try_inner(
        &mut self,
        set: usize,
        (left, right): (usize, usize),
        parts: &[Part],
        conditions: &Conditions,
        rels: &[&Rel],
        est: &Estimator<'_>,
    ) {
        meridian_datum::tick(1024);
        let (Some(l), Some(r)) = (&self.plans[left], &self.plans[right]) else { return };
        let known = self.plans[set].as_ref();
        let hashed = l.cost + r.cost + cost::hash(l.rows, r.rows);
        let is_table = |set: usize| set.is_power_of_two();
        let (l_rows, r_rows) = (l.rows, r.rows);
        if known.is_some_and(|known| known.cost <= hashed) && !is_table(left) && !is_table(right) {
            return;
        }
        let on = conditions.between(&l.cols, &r.cols);
        if on.is_empty() {
            return;
        }
        let rows = match known {
            // However a set is put together, it has the same rows.
            Some(known) => known.rows,
            None => (l_rows * r_rows * est.joins(&on, Input::Rels(rels))).max(1.0),
        };
        let mut best =
            if super::equalities(&on).is_empty() { l.cost + r.cost + l_rows * r_rows } else { hashed };
        for (outer, inner, rows) in [(l, right, l_rows), (r, left, r_rows)] {
            if is_table(inner)
                && let Some(found) = est.lookup_cost(rows, &parts[inner.trailing_zeros() as usize].rel, &on)
            {
                best = best.min(outer.cost + found);
            }
        }
        let mut cols = l.cols.clone();
        cols.union(&r.cols);
        self.keep(set, Best { rows, cost: best + rows * cost::EMIT, cut: Some((left, right)), cols });
    }

    fn try_semi(
        &mut self,
        set: usize,
        left: usize,
        (own, beside): (usize, &Beside),
        rels: &[&Rel],
        est: &Estimator<'_>,
    ) {
        let Some(l) = &self.plans[left] else { return };
        let semi = &beside.semi;
        let rows = match &self.plans[set] {
            Some(known) => known.rows,
            None => {
                let right = [&semi.right];
                let (left, right) = (Input::Rels(rels), Input::Rels(&right));
                est.semi_rows(semi.kind, l.rows, beside.rows, &semi.on, left, right)
            }
        };
        let hashed = if super::equalities(&semi.on).is_empty() {
            beside.cost + l.rows * beside.rows
        } else {
            beside.cost + cost::hash(l.rows, beside.rows)
        };
        let found = match semi.kind {
            JoinKind::NullAwareAnti => None,
            _ => est.lookup_cost(l.rows, &semi.right, &semi.on),
        };
        let mut cost = l.cost + found.map_or(hashed, |found| found.min(hashed));
        if semi.kind == JoinKind::Semi
            && left.is_power_of_two()
            && let Some(turned) =
                est.lookup_by_keys(beside.rows, rels[left.trailing_zeros() as usize], &semi.on)
        {
            cost = cost.min(beside.cost + turned);
        }
        let cost = cost + rows * cost::EMIT;
        let plan = Best { rows, cost, cut: Some((left, own)), cols: l.cols.clone() };
        self.keep(set, plan);
    }

    /// The cheapest plan of all inputs.
    fn plan(&self, parts: Vec<Part>, semis: Vec<Beside>, conditions: &Conditions) -> Rel {
        let mut parts: Vec<Option<Part>> = parts.into_iter().map(Some).collect();
        let mut semis: Vec<Option<Beside>> = semis.into_iter().map(Some).collect();
        self.build((1 << self.inputs) - 1, &mut parts, &mut semis, conditions)
    }

    fn build(
        &self,
        set: usize,
        parts: &mut [Option<Part>],
        semis: &mut [Option<Beside>],
        conditions: &Conditions,
    ) -> Rel {
        let plan = |set: usize| self.plans[set].as_ref().expect("a plan is made of plans");
        let Some((left, right)) = plan(set).cut else {
            return parts[set.trailing_zeros() as usize].take().expect("an input has one place").rel;
        };
        let l = self.build(left, parts, semis, conditions);
        let at = right.trailing_zeros() as usize;
        if right.is_power_of_two() && at >= parts.len() {
            let semi = semis[at - parts.len()].take().expect("a semi join has one place").semi;
            return join(semi.kind, l, semi.right, semi.on);
        }
        let on = conditions.between(&plan(left).cols, &plan(right).cols);
        let r = self.build(right, parts, semis, conditions);
        join(JoinKind::Inner, l, r, on)
    }
}
