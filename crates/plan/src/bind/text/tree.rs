//! Reduces a bound query or expression to a digest of its tree, which no spelling changes.
//!
//! PostgreSQL's text says some things in other words than the statement did, so the tree is first brought into a normal
//! form:
//!
//! - `IN`, `= ANY (ARRAY[...])` and a chain of ORs are one set of comparisons. Negations are moved inwards.
//! - A cast of a constant is its result, and a cast of `ARRAY[...]` is one of each element. Of other casts, only those
//!   between kinds of numbers remain, because the text spells out some implied ones. All are listed in [`Casts`].
//! - A column is its table's place in the query, or else the expression that computes it. So projections vanish.

use std::collections::{BTreeSet, HashMap};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::mem::discriminant;

use meridian_datum::{CastContext, DataType, Datum, EvalContext, can_cast, cast, to_text};

use crate::bind::types::is_immutable_cast;
use crate::bind::{Binder, BoundQuery};
use crate::collated::{as_label, is_keyed};
use crate::expr::Expr;
use crate::logical::{ColId, LogicalAction, LogicalAggregate, Order, Rel, Unplanned};
use crate::physical::{Aggregation, FrameBound, SetFunction, WindowCall};

/// The stack that one level of a tree may use, and the size of a further segment.
const STACK: (usize, usize) = (128 << 10, 2 << 20);

/// The casts and the checks of domains in a tree, each as the digest of its value and the name of its type.
#[derive(Debug, Default)]
pub(super) struct Casts {
    all: BTreeSet<(u64, String)>,
    /// Those that can change or refuse a value, and that no overload implies.
    needed: BTreeSet<(u64, String)>,
}

impl Casts {
    /// Constants and `ARRAY[...]` are left out: [`Form::converted`] applies their casts.
    fn note(&mut self, value: &Form, to: &DataType, is_needed: bool) {
        if !matches!(value, Form::Constant(..) | Form::Array(_)) {
            let cast = (value.digest(), to.to_string());
            self.needed.extend(is_needed.then(|| cast.clone()));
            self.all.insert(cast);
        }
    }

    /// The type of a needed cast that the other tree does not apply to the same value.
    pub(super) fn lost_in(&self, other: &Casts) -> Option<&str> {
        self.needed.iter().find(|cast| !other.all.contains(*cast)).map(|(_, ty)| ty.as_str())
    }
}

impl Binder<'_> {
    /// Notes the tree of the query or the write that is being defined.
    pub(in crate::bind) fn note_query_tree(&mut self, query: &BoundQuery) {
        let ctes = &self.draft.ctes;
        let mut tree = Tree { ctes, ..Tree::default() };
        let rows = tree.rows(&query.rel, query.columns.iter().map(|column| column.col));
        // A write in WITH runs even if nothing reads it.
        let writing = (0..ctes.len()).filter(|at| ctes[*at].has_modify());
        let writes: Vec<u64> = writing.map(|at| tree.cte(at)).collect();
        if let Some(findings) = &mut self.findings {
            findings.decisions.tree = Some(digest((rows, writes)));
            findings.decisions.casts = tree.casts;
        }
    }

    /// Notes the tree of the expression that is being defined. `place` gives the place of a column in its row.
    pub(in crate::bind) fn note_tree(&mut self, e: &Expr, place: &dyn Fn(ColId) -> Option<usize>) {
        let columns = e.cols().iter().map(|col| (col, Form::Other(digest(place(col))))).collect();
        let mut tree = Tree { ctes: &self.draft.ctes, columns, ..Tree::default() };
        let own = tree.form(e).digest();
        if let Some(findings) = &mut self.findings {
            findings.decisions.tree = Some(own);
            findings.decisions.casts = tree.casts;
        }
    }
}

fn digest(parts: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    parts.hash(&mut hasher);
    hasher.finish()
}

fn digest_of_value(value: &Datum, ty: &DataType) -> u64 {
    match value {
        Datum::Array(array) => {
            let elements = array.elements().iter().map(|one| digest_of_value(one, array.element_type()));
            digest(elements.collect::<Vec<_>>())
        }
        // A `tsquery` loses needless parentheses when it is printed.
        Datum::Plain(_) => digest(to_text(&EvalContext::default(), value, ty)),
        // Such a record holds the options of a construct of SQL/JSON, whose text spells out their defaults.
        Datum::Record(_) if *ty == DataType::Record => digest("options"),
        _ => digest(value),
    }
}

/// An expression in normal form. The digest of a negation is the complement of its operand's.
#[derive(Clone)]
enum Form {
    Constant(Datum, DataType),
    Array(Vec<Form>),
    /// A conjunction of two or more parts.
    All(BTreeSet<u64>),
    /// The negation of one, which is a disjunction.
    NotAll(BTreeSet<u64>),
    Other(u64),
}

impl Form {
    fn of(parts: impl Hash) -> Form {
        Form::Other(digest(parts))
    }

    fn truth(value: bool) -> Form {
        Form::Constant(Datum::Bool(value), DataType::Bool)
    }

    fn null() -> Form {
        Form::Constant(Datum::Null, DataType::Unknown)
    }

    fn digest(&self) -> u64 {
        match self {
            Form::Constant(value, ty) => digest_of_value(value, ty),
            Form::Array(items) => digest(items.iter().map(Form::digest).collect::<Vec<_>>()),
            Form::All(parts) => digest(parts),
            Form::NotAll(parts) => !digest(parts),
            Form::Other(own) => *own,
        }
    }

    fn negated_if(self, is_negated: bool) -> Form {
        match self {
            same if !is_negated => same,
            Form::Constant(Datum::Bool(value), _) => Form::truth(!value),
            Form::Constant(Datum::Null, _) => Form::null(),
            Form::All(parts) => Form::NotAll(parts),
            Form::NotAll(parts) => Form::All(parts),
            other => Form::Other(!other.digest()),
        }
    }

    /// The AND or the OR of the parts.
    fn junction(parts: Vec<Form>, is_and: bool) -> Form {
        let (mut all, mut last) = (BTreeSet::new(), Form::truth(true));
        for part in parts {
            match part.negated_if(!is_and) {
                Form::Constant(Datum::Bool(true), _) => {}
                Form::Constant(Datum::Bool(false), _) => return Form::truth(!is_and),
                Form::All(inner) => all.extend(inner),
                other => {
                    all.insert(other.digest());
                    last = other;
                }
            }
        }
        let conjunction = if all.len() < 2 { last } else { Form::All(all) };
        conjunction.negated_if(!is_and)
    }

    /// A call of a built-in function or operator with two arguments.
    fn binary(name: &str, left: &Form, right: &Form) -> Form {
        let (name, is_negated) = match name {
            "<>" => ("=", true),
            ">=" => ("<", true),
            "<=" => (">", true),
            _ => (name, false),
        };
        let call = match (name, left, right) {
            // The binder folds such a comparison, but not one with an element of an array.
            ("=", Form::Constant(a, _), Form::Constant(b, _)) if a.is_null() || b.is_null() => Form::null(),
            ("=", Form::Constant(..), Form::Constant(..)) => Form::truth(left.digest() == right.digest()),
            _ => Form::of((name, left.digest(), right.digest())),
        };
        call.negated_if(is_negated)
    }

    /// An equality of sort keys. A list has the keys of its constants, and an array has the constants, so only
    /// the left side counts.
    fn of_keys(left: &Form, is_negated: bool) -> Form {
        Form::of(("keys", left.digest())).negated_if(is_negated)
    }

    fn converted(self, from: &DataType, to: &DataType, context: CastContext) -> Form {
        let element = |ty: &DataType| ty.element().unwrap_or_else(|| ty.clone());
        match self {
            Form::Array(items) if to.is_array() => {
                let convert = |item: Form| match &item {
                    Form::Constant(_, ty) if !ty.is_array() => item.converted(from, &element(to), context),
                    _ => item.converted(from, to, context),
                };
                Form::Array(items.into_iter().map(convert).collect())
            }
            Form::Constant(value, ty) => {
                let folds = ty.same_type(to)
                    || (can_cast(&ty, to, CastContext::Explicit) && is_immutable_cast(&ty, to));
                let convert = || cast(&EvalContext::default(), value.clone(), &ty, to, context);
                match folds.then(|| meridian_datum::fold(convert)) {
                    Some(Ok(result)) => Form::Constant(result, to.of_values()),
                    _ => Form::Constant(value, ty),
                }
            }
            other => match (number_kind(&element(from)), number_kind(&element(to))) {
                (Some(before), Some(after)) if before != after => Form::of((after, other.digest())),
                _ => other,
            },
        }
    }

    /// The elements of an array, if they are known.
    fn elements(&self) -> Option<Vec<Form>> {
        match self {
            Form::Array(items) => Some(items.clone()),
            Form::Constant(Datum::Array(array), _) => {
                let constant = |value: &Datum| Form::Constant(value.clone(), array.element_type().clone());
                Some(array.elements().iter().map(constant).collect())
            }
            _ => None,
        }
    }
}

fn number_kind(ty: &DataType) -> Option<&'static str> {
    match ty {
        DataType::Int2 | DataType::Int4 | DataType::Int8 => Some("integer"),
        DataType::Float4 | DataType::Float8 => Some("float"),
        DataType::Numeric(_) => Some("numeric"),
        _ => None,
    }
}

/// The state of one walk over a tree.
#[derive(Default)]
struct Tree<'t> {
    ctes: &'t [Rel],
    cte_digests: HashMap<usize, u64>,
    columns: HashMap<ColId, Form>,
    casts: Casts,
    /// The number of sources of rows so far, in this query and around it. It tells the sides of a self-join apart.
    sources: usize,
}

impl Tree<'_> {
    fn form(&mut self, e: &Expr) -> Form {
        stacker::maybe_grow(STACK.0, STACK.1, || self.form_on_stack(e))
    }

    fn form_on_stack(&mut self, e: &Expr) -> Form {
        if let Some((text, ..)) = as_label(e) {
            return self.form(text);
        }
        match e {
            Expr::Const(value, ty) => Form::Constant(value.clone(), ty.clone()),
            Expr::Column { index, .. } => self.column(*index),
            Expr::Outer { index, .. } | Expr::Param { index, .. } => Form::of((discriminant(e), index)),
            Expr::Call { function, args } => match (function.def.name, args.as_slice()) {
                (name @ ("=" | "<>"), [left, right]) if is_keyed(left) || is_keyed(right) => {
                    Form::of_keys(&self.form(left), name == "<>")
                }
                (name, [left, right]) => Form::binary(name, &self.form(left), &self.form(right)),
                (name, _) => Form::of((name, self.digests(args))),
            },
            Expr::Session { function, args } => Form::of((discriminant(function), self.digests(args))),
            Expr::Routine { routine, args } => Form::of((routine.desc.head.id.0, self.digests(args))),
            Expr::Cast { input, from, to, context } => {
                let value = self.form(input).converted(from, to, *context);
                // The fields of a row have casts of their own.
                let is_implied =
                    to.is_composite() || to.type_modifier() < 0 && can_cast(from, to, CastContext::Implicit);
                self.casts.note(&value, to, *context == CastContext::Explicit && !is_implied);
                value
            }
            Expr::Domain { input, rules } => {
                let value = self.form(input);
                self.casts.note(&value, &rules.ty, rules.ty.is_domain());
                value
            }
            Expr::Shared { input, .. } => self.form(input),
            Expr::And(parts) => Form::junction(self.forms(parts), true),
            Expr::Or(parts) => Form::junction(self.forms(parts), false),
            Expr::Not(input) => self.form(input).negated_if(true),
            Expr::IsNull { negated, .. } | Expr::IsDistinct { negated, .. } => {
                self.by_children(e).negated_if(*negated)
            }
            Expr::IsBool { value, negated, .. } => {
                Form::of((value, self.by_children(e).digest())).negated_if(*negated)
            }
            Expr::Case { branches, otherwise, .. } => {
                let parts = branches.iter().flat_map(|(condition, value)| [condition, value]);
                Form::of(("case", self.digests(parts.chain([&**otherwise]))))
            }
            // With a user's `=`, it is printed as this CASE.
            Expr::NullIf { value, equal } => {
                let parts = [self.form(equal), Form::null(), self.form(value)];
                Form::of(("case", parts.iter().map(Form::digest).collect::<Vec<_>>()))
            }
            Expr::Extremum { greatest, args, .. } => Form::of((greatest, self.digests(args))),
            Expr::InSet { input, negated, .. } if is_keyed(input) => {
                Form::of_keys(&self.form(input), *negated)
            }
            Expr::InSet { input, set, has_null, negated } => {
                let (left, ty) = (self.form(input), input.ty());
                let values = set.iter().cloned().chain(has_null.then_some(Datum::Null));
                let equal = |value| Form::binary("=", &left, &Form::Constant(value, ty.clone()));
                Form::junction(values.map(equal).collect(), false).negated_if(*negated)
            }
            Expr::AnyAll { all, function, left, array } => {
                self.quantified(function.def.name, *all, left, array)
            }
            Expr::Array { elements, .. } => Form::Array(self.forms(elements)),
            Expr::Unplanned(query) => self.subquery(query),
            Expr::Coalesce { .. } | Expr::Subscript { .. } | Expr::Row(_) | Expr::Subquery(_) => {
                self.by_children(e)
            }
        }
    }

    fn by_children(&mut self, e: &Expr) -> Form {
        let mut children = Vec::new();
        e.for_each_child(&mut |child| children.push(child));
        Form::of((discriminant(e), self.digests(children)))
    }

    fn forms(&mut self, exprs: &[Expr]) -> Vec<Form> {
        exprs.iter().map(|e| self.form(e)).collect()
    }

    fn digests<'e>(&mut self, exprs: impl IntoIterator<Item = &'e Expr>) -> Vec<u64> {
        exprs.into_iter().map(|e| self.form(e).digest()).collect()
    }

    fn quantified(&mut self, name: &str, is_all: bool, left: &Expr, array: &Expr) -> Form {
        let value = self.form(left);
        if matches!(name, "=" | "<>") && (is_keyed(left) || is_keyed(array)) {
            return Form::of_keys(&value, name == "<>");
        }
        let array = self.form(array);
        match array.elements() {
            Some(items) => {
                Form::junction(items.iter().map(|item| Form::binary(name, &value, item)).collect(), is_all)
            }
            None => Form::of((name, is_all, value.digest(), array.digest())),
        }
    }

    fn subquery(&mut self, query: &Unplanned) -> Form {
        for (col, left) in query.left_cols.iter().zip(&query.left) {
            self.compute(*col, left);
        }
        // Spellings repeat an operand unequally often, so the sources of its subquery count only within it.
        let sources = self.sources;
        let rows = self.rows(&query.rel, query.cols.iter().copied());
        let condition = self.digests(&query.condition);
        self.sources = sources;
        Form::of((discriminant(&query.kind), rows, condition))
    }

    /// The columns of functions have no identity: `(f()).*` is one call, and its text has a call for each field.
    fn column(&self, col: ColId) -> Form {
        self.columns.get(&col).cloned().unwrap_or_else(|| Form::of("column"))
    }

    fn compute(&mut self, col: ColId, e: &Expr) {
        let form = match self.form(e) {
            constant @ Form::Constant(..) => constant,
            other => Form::Other(other.digest()),
        };
        self.columns.insert(col, form);
    }

    /// The digest of a key for sorting or grouping. A constant has none, as it changes nothing.
    fn key(&self, col: ColId) -> Option<u64> {
        Some(self.column(col)).filter(|form| !matches!(form, Form::Constant(..))).map(|form| form.digest())
    }

    fn keys(&self, cols: impl IntoIterator<Item = ColId>) -> BTreeSet<u64> {
        cols.into_iter().filter_map(|col| self.key(col)).collect()
    }

    fn order(&self, keys: &[Order]) -> Vec<(u64, bool, bool)> {
        let mut seen = BTreeSet::new();
        let all = keys.iter().filter_map(|key| Some((self.key(key.col)?, key.descending, key.nulls_first)));
        all.filter(|(key, ..)| seen.insert(*key)).collect()
    }

    /// A relation with these of its columns.
    fn rows(&mut self, rel: &Rel, cols: impl Iterator<Item = ColId>) -> u64 {
        let own = self.rel(rel);
        digest((own, cols.map(|col| self.column(col).digest()).collect::<Vec<_>>()))
    }

    fn cte(&mut self, index: usize) -> u64 {
        if let Some(known) = self.cte_digests.get(&index) {
            return *known;
        }
        let (ctes, sources) = (self.ctes, std::mem::take(&mut self.sources));
        let own = ctes.get(index).map_or(0, |rel| self.rows(rel, rel.cols().into_iter()));
        self.sources = sources;
        self.cte_digests.insert(index, own);
        own
    }

    /// Numbers a source of rows, and gives its columns their identities.
    fn source(&mut self, what: impl Hash, cols: &[ColId]) -> u64 {
        self.sources += 1;
        let own = digest((what, self.sources));
        self.columns.extend(cols.iter().enumerate().map(|(at, col)| (*col, Form::of((own, at)))));
        own
    }

    fn rel(&mut self, rel: &Rel) -> u64 {
        stacker::maybe_grow(STACK.0, STACK.1, || self.rel_on_stack(rel))
    }

    fn rel_on_stack(&mut self, rel: &Rel) -> u64 {
        let kind = discriminant(rel);
        match rel {
            Rel::Get(get) => self.source((kind, get.table.id.0, get.for_update), &get.cols),
            Rel::Virtual { table, cols } => self.source((kind, table.oid), cols),
            Rel::Work { cols, .. } => self.source(kind, cols),
            Rel::Values { cols, rows } => {
                let values = self.digests(rows.iter().flatten());
                self.source((kind, values), cols)
            }
            Rel::Cte { index, cols, .. } => {
                let query = self.cte(*index);
                self.source((kind, query), cols)
            }
            Rel::Recursive(query) => {
                let base = self.rows(&query.base, query.base_cols.iter().copied());
                let step = self.rows(&query.step, query.step_cols.iter().copied());
                self.source((kind, query.all, base, step), &query.cols)
            }
            Rel::SetOp(op) => {
                let left = self.rows(&op.left, op.left_cols.iter().copied());
                let right = self.rows(&op.right, op.right_cols.iter().copied());
                self.source((discriminant(&op.kind), op.all, left, right), &op.cols)
            }
            Rel::Function { function, args, ordinality, .. } => {
                digest((kind, self.calls(function, args), ordinality))
            }
            Rel::Guard { input } | Rel::Lock { input, .. } => self.rel(input),
            Rel::Project { input, exprs } => {
                let input = self.rel(input);
                exprs.iter().for_each(|(col, e)| self.compute(*col, e));
                input
            }
            Rel::Window { input, partition, order, functions } => {
                let input = self.rel(input);
                let window = digest((self.keys(partition.iter().copied()), self.order(order)));
                for (col, call) in functions {
                    let form = self.window_call(call, window);
                    self.columns.insert(*col, form);
                }
                input
            }
            Rel::Filter { input, conds } => {
                match (self.rel(input), Form::junction(self.forms(conds), true)) {
                    (input, Form::Constant(Datum::Bool(true), _)) => input,
                    (input, condition) => digest((kind, input, condition.digest())),
                }
            }
            Rel::Join { kind, left, right, on, .. } => {
                let sides = (self.rel(left), self.rel(right));
                digest((discriminant(kind), sides, Form::junction(self.forms(on), true).digest()))
            }
            Rel::Aggregate(groups) => self.groups(groups),
            Rel::Distinct { input } => digest((kind, self.rel(input))),
            Rel::DistinctOn { input, keys, order } => {
                digest((kind, self.rel(input), self.keys(keys.iter().copied()), self.order(order)))
            }
            Rel::Sort { input, keys } => digest((kind, self.rel(input), self.order(keys))),
            Rel::Limit { input, limit, offset } => {
                digest((kind, self.rel(input), self.digests(limit), self.digests(offset)))
            }
            Rel::Modify(write) => {
                let (mut inputs, mut exprs) = (Vec::new(), Vec::new());
                rel.for_each_input(&mut |input| inputs.push(self.rel(input)));
                let target = self.source((discriminant(&write.action), write.table.id.0), &write.new_cols);
                let assigned: Vec<usize> = match &write.action {
                    LogicalAction::Update { assignments, .. } => {
                        assignments.iter().map(|(at, _)| *at).collect()
                    }
                    _ => Vec::new(),
                };
                rel.for_each_own_expr(&mut |e| exprs.push(e));
                write.returning.iter().flatten().for_each(|(col, e)| self.compute(*col, e));
                digest((target, inputs, assigned, self.digests(exprs)))
            }
        }
    }

    /// The arguments of each call that a function in FROM stands for. `unnest` has one call for each array.
    fn calls(&mut self, function: &SetFunction, args: &[Expr]) -> BTreeSet<Vec<u64>> {
        match function {
            SetFunction::Lockstep(each) => {
                let (mut calls, mut rest) = (BTreeSet::new(), args);
                for (function, count) in each {
                    let (own, later) = rest.split_at((*count).min(rest.len()));
                    calls.extend(self.calls(function, own));
                    rest = later;
                }
                calls
            }
            SetFunction::Unnest => args.chunks(1).map(|array| self.digests(array)).collect(),
            SetFunction::Scalar(value) => BTreeSet::from([self.digests([value])]),
            _ => BTreeSet::from([self.digests(args)]),
        }
    }

    fn window_call(&mut self, call: &WindowCall, window: u64) -> Form {
        let frame = &call.frame;
        let bounds = [&frame.start, &frame.end].map(|bound| match bound {
            FrameBound::Preceding(distance) | FrameBound::Following(distance) => {
                (discriminant(bound), distance.as_const().map(digest))
            }
            _ => (discriminant(bound), None),
        });
        let frame = (discriminant(&frame.unit), bounds, discriminant(&frame.exclusion));
        let operands = (self.digests(&call.args), self.digests(&call.filter));
        Form::of((discriminant(&call.function), operands, frame, window))
    }

    fn groups(&mut self, groups: &LogicalAggregate) -> u64 {
        let input = self.rel(&groups.input);
        for (col, call) in &groups.aggs {
            // A user's aggregate is stored under its mark.
            let name = matches!(call.function, Aggregation::BuiltIn(_)).then_some(&call.name);
            let order: Vec<_> =
                call.order_by.iter().map(|key| (key.column, key.descending, key.nulls_first)).collect();
            let operands =
                [self.digests(&call.args), self.digests(&call.order_args), self.digests(&call.filter)];
            self.columns.insert(*col, Form::of((name, call.distinct, operands, order, input)));
        }
        groups.keys.iter().for_each(|(col, e)| self.compute(*col, e));
        let key = |at: &usize| groups.keys.get(*at).map(|(col, _)| *col);
        let sets = groups.sets.iter().flatten().map(|set| self.keys(set.iter().filter_map(key)));
        let keys = self.keys(groups.keys.iter().map(|(col, _)| *col));
        digest(("groups", input, keys, sets.collect::<Vec<_>>()))
    }
}

#[cfg(test)]
mod tests {
    use meridian_catalog::CatalogSnapshot;
    use meridian_datum::SqlState;
    use meridian_types::Timestamp;

    use super::*;
    use crate::PlanContext;
    use crate::bind::Scope;

    /// Checks the second query as the stored text of the first. Both may read `t (a, b, items)`.
    fn read_back(written: &str, stored: &str) -> meridian_datum::Result<()> {
        let snapshot = CatalogSnapshot::new(1, Timestamp::from_nanos(1), [], [], []);
        let eval = EvalContext::default();
        let ctx = PlanContext::fixed(&snapshot, &eval);
        let [first, second] = [written, stored].map(|query| {
            let sql = format!("WITH t (a, b, items) AS (VALUES (1, 2, ARRAY[3])) {query}");
            let statements = crate::parse::parse(&sql).unwrap();
            let bound = Binder::for_statement(&ctx, &statements[0]).with_findings(|b| {
                let bound = b.query(statements[0].query().unwrap(), &Scope::default())?;
                b.note_query_tree(&bound);
                Ok(())
            });
            bound.unwrap().1
        });
        first.check_read_back(&second)
    }

    #[test]
    fn other_spellings_give_the_same_tree() {
        for (written, stored) in [
            ("a NOT IN (b, 1, 2)", "a <> ALL (ARRAY[1, 2]) AND a <> b"),
            ("a IN (1, NULL, 1)", "a = ANY (ARRAY[1, NULL::integer, 1])"),
            ("1 IN (1, 2, a)", "1 = ANY (ARRAY[1, 2]) OR 1 = a"),
            ("a NOT BETWEEN SYMMETRIC b AND 5", "(a < b OR a > 5) AND (a < 5 OR a > b)"),
            ("(a, b) IS DISTINCT FROM (1, 2)", "a IS DISTINCT FROM 1 OR b IS DISTINCT FROM 2"),
            ("ARRAY[1.5] || ARRAY[a, 2]::numeric[]", "ARRAY[1.5] || ARRAY[a::numeric, 2::numeric]"),
        ] {
            let select = |e: &str| format!("SELECT {e} FROM t");
            assert!(read_back(&select(written), &select(stored)).is_ok(), "{written}");
        }
    }

    #[test]
    fn the_same_choices_in_another_arrangement_are_refused() {
        for (written, stored) in [
            ("SELECT a - b FROM t", "SELECT b - a FROM t"),
            ("SELECT a::smallint FROM t", "SELECT a FROM t"),
            ("SELECT a::numeric(3, 1) FROM t", "SELECT a::numeric FROM t"),
            ("SELECT a::varchar(2), b::text FROM t", "SELECT a::text, b::varchar(2) FROM t"),
            ("SELECT a = 1 AND (b = 1 OR b = 2) FROM t", "SELECT a = 1 AND b = 1 OR b = 2 FROM t"),
            ("SELECT (items[2:])[:2] FROM t", "SELECT items[2:][:2] FROM t"),
            ("SELECT s FROM t, make_interval(days => a) s", "SELECT s FROM t, make_interval(a) s"),
            ("SELECT x.a FROM t x, t y", "SELECT y.a FROM t x, t y"),
            ("SELECT x.a FROM t x LEFT JOIN t y USING (a)", "SELECT x.a FROM t x JOIN t y USING (a)"),
            ("SELECT a FROM t ORDER BY b DESC", "SELECT a FROM t ORDER BY b"),
            ("SELECT sum(a) OVER (ORDER BY b) FROM t", "SELECT sum(a) OVER (PARTITION BY b) FROM t"),
            ("SELECT (SELECT max(x.a) FROM t x) FROM t", "SELECT (SELECT max(x.b) FROM t x) FROM t"),
        ] {
            let state = read_back(written, stored).map_err(|error| error.state);
            assert_eq!(state, Err(SqlState::FEATURE_NOT_SUPPORTED), "{written}");
        }
    }
}
