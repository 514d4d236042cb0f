//! What is asked of, and done to, all operators of a plan alike.

use std::collections::HashMap;

use meridian_datum::DataType;

use super::{ColId, ColSet, Conjuncts, LogicalAction, LogicalConflict, LogicalMergeClause, Order, Rel};
use crate::expr::Expr;
use crate::physical::SetFunction;

impl Rel {
    /// One row without columns: SELECT without FROM.
    pub(crate) fn single_row() -> Rel {
        Rel::Values { cols: Vec::new(), rows: vec![Vec::new()] }
    }

    pub(crate) fn filter(self, conds: impl Into<Conjuncts>) -> Rel {
        let conds: Conjuncts = conds.into();
        if conds.is_empty() { self } else { Rel::Filter { input: Box::new(self), conds } }
    }

    /// The output columns, in order.
    pub(crate) fn cols(&self) -> Vec<ColId> {
        let mut all = Vec::new();
        self.for_each_col(&mut |col| all.push(col));
        all
    }

    /// The output columns as a set.
    pub(crate) fn col_set(&self) -> ColSet {
        let mut all = ColSet::new();
        self.for_each_col(&mut |col| all.insert(col));
        all
    }

    fn for_each_col(&self, f: &mut impl FnMut(ColId)) {
        match self {
            Rel::Get(g) => g.cols.iter().copied().for_each(f),
            Rel::Virtual { cols, .. }
            | Rel::Values { cols, .. }
            | Rel::Function { cols, .. }
            | Rel::Cte { cols, .. }
            | Rel::Work { cols, .. } => cols.iter().copied().for_each(f),
            Rel::Recursive(r) => r.cols.iter().copied().for_each(f),
            Rel::Filter { input, .. }
            | Rel::Distinct { input }
            | Rel::Guard { input }
            | Rel::Lock { input, .. }
            | Rel::DistinctOn { input, .. }
            | Rel::Sort { input, .. }
            | Rel::Limit { input, .. } => input.for_each_col(f),
            Rel::Project { exprs, .. } => exprs.iter().for_each(|(c, _)| f(*c)),
            Rel::Join { kind, left, right, .. } => {
                left.for_each_col(f);
                if kind.emits_right() {
                    right.for_each_col(f);
                }
            }
            Rel::Aggregate(a) => {
                a.keys.iter().map(|(c, _)| *c).chain(a.aggs.iter().map(|(c, _)| *c)).for_each(f)
            }
            Rel::Window { input, functions, .. } => {
                input.for_each_col(f);
                functions.iter().for_each(|(c, _)| f(*c));
            }
            Rel::SetOp(s) => s.cols.iter().copied().for_each(f),
            Rel::Modify(m) => m.returning.iter().flatten().for_each(|(c, _)| f(*c)),
        }
    }

    /// Calls `f` with the direct inputs.
    pub(crate) fn for_each_input<'a>(&'a self, f: &mut dyn FnMut(&'a Rel)) {
        meridian_datum::tick(64);
        match self {
            Rel::Get(_)
            | Rel::Virtual { .. }
            | Rel::Values { .. }
            | Rel::Function { .. }
            | Rel::Cte { .. }
            | Rel::Work { .. } => {}
            Rel::Filter { input, .. }
            | Rel::Project { input, .. }
            | Rel::Window { input, .. }
            | Rel::Distinct { input }
            | Rel::Guard { input }
            | Rel::Lock { input, .. }
            | Rel::DistinctOn { input, .. }
            | Rel::Sort { input, .. }
            | Rel::Limit { input, .. } => f(input),
            Rel::Join { left, right, .. } => {
                f(left);
                f(right);
            }
            Rel::Aggregate(a) => f(&a.input),
            Rel::SetOp(s) => {
                f(&s.left);
                f(&s.right);
            }
            Rel::Recursive(r) => {
                f(&r.base);
                f(&r.step);
            }
            Rel::Modify(m) => match &m.action {
                LogicalAction::Insert { input, .. }
                | LogicalAction::Update { input, .. }
                | LogicalAction::Delete { input, .. }
                | LogicalAction::Merge { input, .. } => f(input),
            },
        }
    }

    /// Calls `f` with the direct inputs, mutably.
    pub(crate) fn for_each_input_mut(&mut self, f: &mut dyn FnMut(&mut Rel)) {
        meridian_datum::tick(64);
        match self {
            Rel::Get(_)
            | Rel::Virtual { .. }
            | Rel::Values { .. }
            | Rel::Function { .. }
            | Rel::Cte { .. }
            | Rel::Work { .. } => {}
            Rel::Filter { input, .. }
            | Rel::Project { input, .. }
            | Rel::Window { input, .. }
            | Rel::Distinct { input }
            | Rel::Guard { input }
            | Rel::Lock { input, .. }
            | Rel::DistinctOn { input, .. }
            | Rel::Sort { input, .. }
            | Rel::Limit { input, .. } => f(input),
            Rel::Join { left, right, .. } => {
                f(left);
                f(right);
            }
            Rel::Aggregate(a) => f(&mut a.input),
            Rel::SetOp(s) => {
                f(&mut s.left);
                f(&mut s.right);
            }
            Rel::Recursive(r) => {
                f(&mut r.base);
                f(&mut r.step);
            }
            Rel::Modify(m) => match &mut m.action {
                LogicalAction::Insert { input, .. }
                | LogicalAction::Update { input, .. }
                | LogicalAction::Delete { input, .. }
                | LogicalAction::Merge { input, .. } => f(input),
            },
        }
    }

    /// Calls `f` with every expression of this operator alone.
    pub(crate) fn for_each_own_expr<'a>(&'a self, f: &mut dyn FnMut(&'a Expr)) {
        match self {
            Rel::Get(_)
            | Rel::Virtual { .. }
            | Rel::Cte { .. }
            | Rel::Work { .. }
            | Rel::Recursive(_)
            | Rel::Distinct { .. }
            | Rel::Guard { .. }
            | Rel::Lock { .. }
            | Rel::DistinctOn { .. }
            | Rel::Sort { .. }
            | Rel::SetOp(_) => {}
            Rel::Values { rows, .. } => rows.iter().flatten().for_each(f),
            Rel::Function { function, args, .. } => {
                if let SetFunction::Scalar(e) = function {
                    f(e);
                }
                args.iter().for_each(f);
            }
            Rel::Filter { conds, .. } => conds.iter().for_each(f),
            Rel::Project { exprs, .. } => exprs.iter().for_each(|(_, e)| f(e)),
            Rel::Join { on, .. } => on.iter().for_each(f),
            Rel::Aggregate(a) => {
                a.keys.iter().for_each(|(_, e)| f(e));
                for (_, c) in &a.aggs {
                    c.args.iter().for_each(&mut *f);
                    c.order_args.iter().for_each(&mut *f);
                    c.filter.iter().for_each(&mut *f);
                }
            }
            Rel::Window { functions, .. } => {
                for (_, w) in functions {
                    w.args.iter().for_each(&mut *f);
                    w.filter.iter().chain(w.frame.offsets()).for_each(&mut *f);
                }
            }
            Rel::Limit { limit, offset, .. } => {
                limit.iter().for_each(&mut *f);
                offset.iter().for_each(f);
            }
            Rel::Modify(m) => {
                m.checks.iter().chain(&m.view_checks).for_each(|(_, e)| f(e));
                m.returning.iter().flatten().for_each(|(_, e)| f(e));
                match &m.action {
                    LogicalAction::Insert { row, on_conflict, .. } => {
                        row.iter().for_each(&mut *f);
                        if let Some(u) = on_conflict.as_ref().and_then(|c| c.update.as_ref()) {
                            u.assignments.iter().for_each(|(_, e)| f(e));
                            u.checks.iter().for_each(|(_, e)| f(e));
                            u.filter.iter().chain(&u.allowed).for_each(f);
                        }
                    }
                    LogicalAction::Update { assignments, .. } => assignments.iter().for_each(|(_, e)| f(e)),
                    LogicalAction::Merge { clauses, .. } => {
                        clauses.iter().flat_map(LogicalMergeClause::exprs).for_each(f);
                    }
                    LogicalAction::Delete { .. } => {}
                }
            }
        }
    }

    pub(crate) fn for_each_own_expr_mut(&mut self, f: &mut dyn FnMut(&mut Expr)) {
        match self {
            Rel::Get(_)
            | Rel::Virtual { .. }
            | Rel::Cte { .. }
            | Rel::Work { .. }
            | Rel::Recursive(_)
            | Rel::Distinct { .. }
            | Rel::Guard { .. }
            | Rel::Lock { .. }
            | Rel::DistinctOn { .. }
            | Rel::Sort { .. }
            | Rel::SetOp(_) => {}
            Rel::Values { rows, .. } => rows.iter_mut().flatten().for_each(f),
            Rel::Function { function, args, .. } => {
                if let SetFunction::Scalar(e) = function {
                    f(e);
                }
                args.iter_mut().for_each(f);
            }
            Rel::Filter { conds, .. } => conds.iter_mut().for_each(f),
            Rel::Project { exprs, .. } => exprs.iter_mut().for_each(|(_, e)| f(e)),
            Rel::Join { on, .. } => on.iter_mut().for_each(f),
            Rel::Aggregate(a) => {
                a.keys.iter_mut().for_each(|(_, e)| f(e));
                for (_, c) in &mut a.aggs {
                    c.args.iter_mut().for_each(&mut *f);
                    c.order_args.iter_mut().for_each(&mut *f);
                    c.filter.iter_mut().for_each(&mut *f);
                }
            }
            Rel::Window { functions, .. } => {
                for (_, w) in functions {
                    w.args.iter_mut().for_each(&mut *f);
                    w.filter.iter_mut().chain(w.frame.offsets_mut()).for_each(&mut *f);
                }
            }
            Rel::Limit { limit, offset, .. } => {
                limit.iter_mut().for_each(&mut *f);
                offset.iter_mut().for_each(f);
            }
            Rel::Modify(m) => {
                m.checks.iter_mut().chain(&mut m.view_checks).for_each(|(_, e)| f(e));
                m.returning.iter_mut().flatten().for_each(|(_, e)| f(e));
                match &mut m.action {
                    LogicalAction::Insert { row, on_conflict, .. } => {
                        row.iter_mut().for_each(&mut *f);
                        if let Some(u) = on_conflict.as_mut().and_then(|c| c.update.as_mut()) {
                            u.assignments.iter_mut().for_each(|(_, e)| f(e));
                            u.checks.iter_mut().for_each(|(_, e)| f(e));
                            u.filter.iter_mut().chain(&mut u.allowed).for_each(f);
                        }
                    }
                    LogicalAction::Update { assignments, .. } => {
                        assignments.iter_mut().for_each(|(_, e)| f(e))
                    }
                    LogicalAction::Merge { clauses, .. } => {
                        clauses.iter_mut().flat_map(LogicalMergeClause::exprs_mut).for_each(f);
                    }
                    LogicalAction::Delete { .. } => {}
                }
            }
        }
    }

    /// Calls `f` with every expression of the whole tree.
    pub(crate) fn for_each_expr_mut(&mut self, f: &mut dyn FnMut(&mut Expr)) {
        self.for_each_own_expr_mut(f);
        self.for_each_input_mut(&mut |r| r.for_each_expr_mut(f));
    }

    /// Calls `f` with every expression of the whole tree.
    pub(crate) fn for_each_expr<'a>(&'a self, f: &mut dyn FnMut(&'a Expr)) {
        self.for_each_own_expr(f);
        self.for_each_input(&mut |r| r.for_each_expr(f));
    }

    /// The columns that the tree reads and does not produce.
    pub(crate) fn free_cols(&self) -> ColSet {
        let mut used = ColSet::new();
        let mut made = ColSet::new();
        self.gather(&mut used, &mut made);
        let mut free = ColSet::new();
        free.extend(used.iter().filter(|c| !made.contains(*c)));
        free
    }

    fn gather(&self, used: &mut ColSet, made: &mut ColSet) {
        self.for_each_own_expr(&mut |e| e.collect_cols(used));
        self.for_each_col(&mut |col| made.insert(col));
        if let Rel::Modify(m) = self {
            made.extend(m.new_cols.iter().copied());
            if let Some(change) = &m.change {
                made.extend(change.old_cols.iter().copied().chain([change.has_old, change.has_new]));
            }
            if let LogicalAction::Insert {
                on_conflict: Some(LogicalConflict { update: Some(u), .. }), ..
            } = &m.action
            {
                made.extend(u.old_cols.iter().chain(&u.excluded_cols).copied().chain([u.mark_col]));
            }
        }
        self.for_each_input(&mut |r| r.gather(used, made));
    }

    /// Whether `holds` is true of an operator in the tree. Subqueries in expressions are not examined.
    pub(crate) fn any(&self, holds: &dyn Fn(&Rel) -> bool) -> bool {
        let mut found = holds(self);
        self.for_each_input(&mut |r| found = found || r.any(holds));
        found
    }

    /// Whether the tree, or a subquery in it, reads the work table of a recursive query around it.
    pub(crate) fn reads_outer_work(&self) -> bool {
        self.reads_work_except(&mut Vec::new())
    }

    fn reads_work_except(&self, own: &mut Vec<usize>) -> bool {
        match self {
            Rel::Work { index, .. } => return !own.contains(index),
            Rel::Recursive(recursive) => own.push(recursive.index),
            _ => {}
        }
        let mut found = false;
        self.for_each_own_expr(&mut |e| {
            found = found || e.any(&mut |e| matches!(e, Expr::Unplanned(u) if u.rel.reads_work_except(own)));
        });
        self.for_each_input(&mut |input| found = found || input.reads_work_except(own));
        found
    }

    /// Whether the tree reads a stored table.
    pub(crate) fn reads_table(&self) -> bool {
        self.any(&|rel| matches!(rel, Rel::Get(_)))
    }

    /// The table and its conditions, if the tree is no more than that. The conditions may be policies.
    pub(crate) fn as_table(&self) -> Option<(&super::Get, &Conjuncts)> {
        let (input, conds) = match self.unguarded() {
            Rel::Filter { input, conds } => (&**input, conds),
            other => (other, Conjuncts::empty()),
        };
        if let Rel::Get(get) = input { Some((&**get, conds)) } else { None }
    }

    /// The output columns as the expressions of a projection.
    pub(crate) fn identity(&self) -> Vec<(ColId, Expr)> {
        self.typed_cols().into_iter().map(|(col, ty)| (col, Expr::column(col, ty.of_values()))).collect()
    }

    /// The output columns and further computed ones.
    pub(crate) fn extended(self, more: Vec<(ColId, Expr)>) -> Rel {
        if more.is_empty() {
            return self;
        }
        let exprs = self.identity().into_iter().chain(more).collect();
        Rel::Project { input: Box::new(self), exprs }
    }

    /// Whether the tree locks rows.
    pub(crate) fn locks(&self) -> bool {
        self.any(&|rel| matches!(rel, Rel::Get(get) if get.for_update))
    }

    /// Whether there is a write in the tree.
    pub(crate) fn has_modify(&self) -> bool {
        if matches!(self, Rel::Modify(_)) {
            return true;
        }
        let mut found = false;
        self.for_each_input(&mut |r| found = found || r.has_modify());
        found
    }
}

impl Rel {
    /// Every column that the tree makes, also those that it does not put out.
    pub(crate) fn all_cols(&self) -> ColSet {
        let mut used = ColSet::new();
        let mut made = ColSet::new();
        self.gather(&mut used, &mut made);
        made
    }
}

/// Renaming, for copies of a tree.
impl Rel {
    /// Every column that the tree makes, those of subqueries in its expressions included.
    pub(crate) fn deep_cols(&self) -> ColSet {
        let mut out = self.all_cols();
        fn in_expr(e: &Expr, out: &mut ColSet) {
            if let Expr::Unplanned(u) = e {
                out.union(&u.rel.deep_cols());
                out.extend(u.left_cols.iter().copied());
            }
            e.for_each_child(&mut |c| in_expr(c, out));
        }
        self.for_each_expr(&mut |e| in_expr(e, &mut out));
        out
    }

    /// Gives columns other identities, in expressions and definitions alike.
    pub(crate) fn rename(&mut self, map: &HashMap<ColId, ColId>) {
        fn one(c: &mut ColId, map: &HashMap<ColId, ColId>) {
            if let Some(n) = map.get(c) {
                *c = *n;
            }
        }
        fn many(cols: &mut [ColId], map: &HashMap<ColId, ColId>) {
            cols.iter_mut().for_each(|c| one(c, map));
        }
        fn order(keys: &mut [Order], map: &HashMap<ColId, ColId>) {
            keys.iter_mut().for_each(|k| one(&mut k.col, map));
        }
        match self {
            Rel::Get(g) => many(&mut g.cols, map),
            Rel::Virtual { cols, .. }
            | Rel::Values { cols, .. }
            | Rel::Function { cols, .. }
            | Rel::Cte { cols, .. }
            | Rel::Work { cols, .. } => many(cols, map),
            Rel::Recursive(r) => {
                many(&mut r.cols, map);
                many(&mut r.base_cols, map);
                many(&mut r.step_cols, map);
            }
            Rel::Project { exprs, .. } => exprs.iter_mut().for_each(|(c, _)| one(c, map)),
            Rel::Aggregate(a) => {
                a.keys.iter_mut().for_each(|(c, _)| one(c, map));
                a.aggs.iter_mut().for_each(|(c, _)| one(c, map));
            }
            Rel::Window { partition, order: o, functions, .. } => {
                many(partition, map);
                order(o, map);
                functions.iter_mut().for_each(|(c, _)| one(c, map));
            }
            Rel::DistinctOn { keys, order: o, .. } => {
                many(keys, map);
                order(o, map);
            }
            Rel::Sort { keys, .. } => order(keys, map),
            Rel::SetOp(s) => {
                many(&mut s.cols, map);
                many(&mut s.left_cols, map);
                many(&mut s.right_cols, map);
            }
            Rel::Modify(m) => {
                many(&mut m.new_cols, map);
                if let Some(change) = &mut m.change {
                    one(&mut change.has_old, map);
                    one(&mut change.has_new, map);
                    many(&mut change.old_cols, map);
                }
                m.returning.iter_mut().flatten().for_each(|(c, _)| one(c, map));
                match &mut m.action {
                    LogicalAction::Update { old_cols, .. }
                    | LogicalAction::Delete { old_cols, .. }
                    | LogicalAction::Merge { old_cols, .. } => {
                        many(old_cols, map);
                    }
                    LogicalAction::Insert { on_conflict, .. } => {
                        if let Some(u) = on_conflict.as_mut().and_then(|c| c.update.as_mut()) {
                            many(&mut u.old_cols, map);
                            many(&mut u.excluded_cols, map);
                            many(std::slice::from_mut(&mut u.mark_col), map);
                        }
                    }
                }
            }
            Rel::Filter { .. }
            | Rel::Join { .. }
            | Rel::Distinct { .. }
            | Rel::Guard { .. }
            | Rel::Lock { .. }
            | Rel::Limit { .. } => {}
        }
        self.for_each_own_expr_mut(&mut |e| rename_expr(e, map));
        self.for_each_input_mut(&mut |r| r.rename(map));
    }
}

fn rename_expr(e: &mut Expr, map: &HashMap<ColId, ColId>) {
    match e {
        Expr::Column { index, .. } => {
            if let Some(n) = map.get(index) {
                *index = *n;
            }
        }
        Expr::Unplanned(u) => {
            u.left.iter_mut().for_each(|l| rename_expr(l, map));
            u.condition.iter_mut().for_each(|c| rename_expr(c, map));
            for c in u.cols.iter_mut().chain(&mut u.left_cols) {
                if let Some(n) = map.get(c) {
                    *c = *n;
                }
            }
            u.rel.rename(map);
        }
        _ => e.for_each_child_mut(&mut |c| rename_expr(c, map)),
    }
}

impl Rel {
    /// The output columns with their types.
    pub(crate) fn typed_cols(&self) -> Vec<(ColId, DataType)> {
        match self {
            Rel::Get(g) => g.cols.iter().zip(&g.table.columns).map(|(c, d)| (*c, d.ty.clone())).collect(),
            Rel::Virtual { table, cols } => {
                cols.iter().zip(&table.columns).map(|(c, d)| (*c, d.ty.clone())).collect()
            }
            Rel::Values { cols, rows } => cols
                .iter()
                .enumerate()
                .map(|(i, c)| (*c, rows.first().map_or(DataType::Text, |r| r[i].ty())))
                .collect(),
            Rel::Function { function, args, ordinality, cols } => {
                let mut types = function.output_types(args);
                if *ordinality {
                    types.push(DataType::Int8);
                }
                cols.iter().copied().zip(types).collect()
            }
            Rel::Cte { cols, types, .. } | Rel::Work { cols, types, .. } => {
                cols.iter().copied().zip(types.iter().cloned()).collect()
            }
            Rel::Recursive(r) => r.cols.iter().copied().zip(r.types.iter().cloned()).collect(),
            Rel::Filter { input, .. }
            | Rel::Distinct { input }
            | Rel::Guard { input }
            | Rel::Lock { input, .. }
            | Rel::DistinctOn { input, .. }
            | Rel::Sort { input, .. }
            | Rel::Limit { input, .. } => input.typed_cols(),
            Rel::Project { exprs, .. } => exprs.iter().map(|(c, e)| (*c, e.ty())).collect(),
            Rel::Join { kind, left, right, .. } => {
                let mut cols = left.typed_cols();
                if kind.emits_right() {
                    cols.extend(right.typed_cols());
                }
                cols
            }
            Rel::Aggregate(a) => a
                .keys
                .iter()
                .map(|(c, e)| (*c, e.ty()))
                .chain(a.aggs.iter().map(|(c, g)| (*c, g.function.result_type())))
                .collect(),
            Rel::Window { input, functions, .. } => {
                let mut cols = input.typed_cols();
                cols.extend(functions.iter().map(|(c, f)| (*c, f.ty.clone())));
                cols
            }
            Rel::SetOp(s) => {
                let left: HashMap<ColId, DataType> = s.left.typed_cols().into_iter().collect();
                s.cols
                    .iter()
                    .zip(&s.left_cols)
                    .map(|(c, l)| {
                        (*c, left.get(l).cloned().expect("a set operation names its input's columns"))
                    })
                    .collect()
            }
            Rel::Modify(m) => m.returning.iter().flatten().map(|(c, e)| (*c, e.ty())).collect(),
        }
    }
}
