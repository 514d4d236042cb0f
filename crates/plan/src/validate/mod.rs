//! Validates physical plans, for the variant `checked` of the tests' build.
//!
//! Each operator's output types are derived from its inputs, and compared with the declared ones. A wrong position or
//! type is then XX000 even if the test's few rows never reach it.

mod expr;
mod names;

use meridian_catalog::TableDesc;
use meridian_datum::cast::is_no_op;
use meridian_datum::{DataType, Result, SqlError};

use crate::expr::Expr;
use crate::modify::{InsertSource, Modify, ModifyAction};
use crate::physical::{Aggregate, Aggregation, JoinKind, Operator, Plan, Scan, SortKey, Window};

/// Validates the operators of a statement and of its WITH list.
///
/// # Errors
/// XX000, with the operator and both types.
pub(crate) fn validate(plan: &Plan, ctes: &[Plan]) -> Result<()> {
    let validator = Validator { ctes, outer: &[], operator: plan.op.name() };
    ctes.iter().chain([plan]).try_for_each(|plan| validator.plan(plan).map(drop))
}

#[derive(Clone, Copy)]
struct Validator<'a> {
    ctes: &'a [Plan],
    /// The types of [`Expr::Outer`].
    outer: &'a [DataType],
    /// The name of the operator that is being validated.
    operator: &'static str,
}

/// `true` if values of `found` may stand for `declared` without a cast.
fn agrees(found: &DataType, declared: &DataType) -> bool {
    let is_row = |ty: &DataType| *ty == DataType::Record || ty.is_composite();
    match (found.of_values(), declared.of_values()) {
        (DataType::Array(found), DataType::Array(declared)) if is_row(&found) => agrees(&found, &declared),
        (DataType::Record, other) | (other, DataType::Record) => is_row(&other),
        (DataType::Unknown, _) => true,
        (found, declared) => found.same_type(&declared) || is_no_op(&found, &declared),
    }
}

impl Validator<'_> {
    fn invalid(self, fault: &str) -> SqlError {
        SqlError::internal(format!("invalid plan: in {}, {fault}", self.operator))
    }

    fn agree(self, found: &DataType, declared: &DataType, subject: &str) -> Result<()> {
        if agrees(found, declared) {
            return Ok(());
        }
        Err(self.invalid(&format!("{subject} is declared {declared}, but gets {found}")))
    }

    fn all_agree(self, found: &[DataType], declared: &[DataType]) -> Result<()> {
        if found.len() != declared.len() {
            return Err(self.invalid(&format!(
                "{} columns are declared for {}",
                declared.len(),
                found.len()
            )));
        }
        let mut pairs = found.iter().zip(declared).enumerate();
        pairs.try_for_each(|(at, (found, declared))| self.agree(found, declared, &format!("column {at}")))
    }

    fn column(self, row: &[DataType], at: usize) -> Result<DataType> {
        row.get(at)
            .cloned()
            .ok_or_else(|| self.invalid(&format!("column {at} of {} has no source", row.len())))
    }

    fn positions(self, positions: impl IntoIterator<Item = usize>, row: &[DataType]) -> Result<()> {
        positions.into_iter().try_for_each(|at| self.column(row, at).map(drop))
    }

    fn order(self, keys: &[SortKey], row: &[DataType]) -> Result<()> {
        self.positions(keys.iter().map(|key| key.column), row)
    }

    fn stored(self, table: &TableDesc, ordinals: &[usize]) -> Result<Vec<DataType>> {
        let ty = |&at: &usize| match at < table.columns.len() + table.expressions().count() {
            true => Ok(table.part_type(at).clone()),
            false => Err(self.invalid(&format!("{} has no column {at}", table.name))),
        };
        ordinals.iter().map(ty).collect()
    }

    /// Validates an operator with its inputs, and returns its declared types.
    fn plan(self, plan: &Plan) -> Result<Vec<DataType>> {
        let own = Validator { operator: plan.op.name(), ..self };
        let found = stacker::maybe_grow(128 << 10, 1 << 20, || own.output(plan))?;
        own.all_agree(&found, &plan.types)?;
        Ok(plan.types.to_vec())
    }

    /// The types that an operator yields, given those of its inputs.
    fn output(self, plan: &Plan) -> Result<Vec<DataType>> {
        let declared = || plan.types.to_vec();
        match &plan.op {
            Operator::Scan(scan) => self.scan(scan),
            Operator::InvertedScan(scan) => self.scan(&scan.whole),
            Operator::IndexJoin(join) => {
                self.positions(join.key.iter().copied(), &self.plan(&join.input)?)?;
                let mut others = join.intersection.iter().flat_map(|intersection| &intersection.scans);
                others.try_for_each(|scan| self.plan(scan).map(drop))?;
                self.filtered(self.stored(&join.table, &join.columns)?, join.filter.as_ref())
            }
            Operator::LookupJoin(join) => {
                let left = self.plan(&join.input)?;
                self.exprs(&join.key, &left)?;
                self.joined(join.kind, left, &self.stored(&join.table, &join.columns)?, join.on.as_ref())
            }
            Operator::HashJoin(join) => {
                let (left, right) = (self.plan(&join.left)?, self.plan(&join.right)?);
                self.keys(&self.exprs(&join.left_keys, &left)?, &self.exprs(&join.right_keys, &right)?)?;
                self.joined(join.kind, left, &right, join.on.as_ref())
            }
            Operator::MergeJoin(join) => {
                let (left, right) = (self.plan(&join.left)?, self.plan(&join.right)?);
                for (own, other) in &join.keys {
                    self.keys(&[self.column(&left, *own)?], &[self.column(&right, *other)?])?;
                }
                self.joined(join.kind, left, &right, join.on.as_ref())
            }
            Operator::NestedLoopJoin(join) => {
                self.joined(join.kind, self.plan(&join.left)?, &self.plan(&join.right)?, join.on.as_ref())
            }
            Operator::Apply(apply) => {
                let left = self.plan(&apply.left)?;
                let args = self.exprs(&apply.args, &left)?;
                let right = Validator { outer: &args, ..self }.plan(&apply.right)?;
                self.joined(apply.kind, left, &right, apply.on.as_ref())
            }
            Operator::Filter { input, condition } => self.filtered(self.plan(input)?, Some(condition)),
            Operator::Project { input, exprs } => self.exprs(exprs, &self.plan(input)?),
            Operator::Aggregate(aggregate) => self.aggregate(aggregate),
            Operator::Distinct { input } | Operator::Limit { input, .. } => self.plan(input),
            Operator::DistinctOn { input, keys } | Operator::Head { input, keys, .. } => {
                self.positions(keys.iter().copied(), &input.types)?;
                self.plan(input)
            }
            Operator::Sort { input, keys, .. } | Operator::TopN { input, keys, .. } => {
                self.order(keys, &input.types)?;
                self.plan(input)
            }
            Operator::LockRows(lock) => {
                self.exprs(lock.marks.iter().flat_map(|mark| &mark.row), &lock.input.types)?;
                self.plan(&lock.input)
            }
            Operator::SetOp { left, right, .. } => {
                self.all_agree(&self.plan(left)?, &plan.types)?;
                self.plan(right)
            }
            Operator::RecursiveUnion(union) => {
                self.all_agree(&self.plan(&union.base)?, &plan.types)?;
                self.plan(&union.step)
            }
            Operator::Window(window) => self.window(window),
            Operator::Values { rows } => {
                rows.iter().try_for_each(|row| self.all_agree(&self.exprs(row, &[])?, &plan.types))?;
                Ok(declared())
            }
            Operator::TableFunction(function) => self.exprs(&function.args, &[]).map(|_| declared()),
            Operator::VirtualScan { table, columns, filter } => {
                let all: Vec<DataType> = table.columns.iter().map(|column| column.ty.clone()).collect();
                let row = columns.iter().map(|at| self.column(&all, *at)).collect::<Result<_>>()?;
                self.filtered(row, filter.as_ref())
            }
            Operator::CteScan { index } => match self.ctes.get(*index) {
                Some(cte) => Ok(cte.types.to_vec()),
                None => Err(self.invalid(&format!("the WITH list has no query {index}"))),
            },
            Operator::WorkScan { .. } => Ok(declared()),
            Operator::Modify(modify) => self.modify(modify).map(|()| declared()),
        }
    }

    fn filtered(self, row: Vec<DataType>, filter: Option<&Expr>) -> Result<Vec<DataType>> {
        self.conditions(filter, &row)?;
        Ok(row)
    }

    fn scan(self, scan: &Scan) -> Result<Vec<DataType>> {
        self.filtered(self.stored(&scan.table, &scan.columns)?, scan.filter.as_ref())
    }

    /// The keys of a join are hashed or ordered together, so one of each pair must stand for the other.
    fn keys(self, left: &[DataType], right: &[DataType]) -> Result<()> {
        let mut pairs = left.iter().zip(right).filter(|(left, right)| !agrees(left, right));
        pairs.try_for_each(|(left, right)| self.agree(right, left, "a key"))
    }

    fn joined(
        self,
        kind: JoinKind,
        left: Vec<DataType>,
        right: &[DataType],
        on: Option<&Expr>,
    ) -> Result<Vec<DataType>> {
        let pair = self.filtered([left.as_slice(), right].concat(), on)?;
        Ok(if kind.emits_right() { pair } else { left })
    }

    fn aggregate(self, aggregate: &Aggregate) -> Result<Vec<DataType>> {
        let input = self.plan(&aggregate.input)?;
        let mut row = self.exprs(&aggregate.group_by, &input)?;
        self.positions(aggregate.grouping_sets.iter().flatten().flatten().copied(), &row)?;
        for call in &aggregate.aggregates {
            let args = self.exprs(&call.args, &input)?;
            if let Aggregation::BuiltIn(function) = &call.function {
                let subject = format!("an argument of {}", call.name);
                args.iter()
                    .zip(&function.arg_types)
                    .try_for_each(|(arg, ty)| self.agree(arg, ty, &subject))?;
            }
            self.conditions(&call.filter, &input)?;
            self.order(&call.order_by, &self.exprs(&call.order_args, &input)?)?;
            row.push(call.function.result_type());
        }
        Ok(row)
    }

    fn window(self, window: &Window) -> Result<Vec<DataType>> {
        let mut row = self.plan(&window.input)?;
        self.positions(window.partition_by.iter().copied(), &row)?;
        self.order(&window.order_by, &row)?;
        for call in &window.functions {
            self.exprs(&call.args, &row)?;
            self.conditions(&call.filter, &row)?;
        }
        row.extend(window.functions.iter().map(|call| call.ty.clone()));
        Ok(row)
    }

    fn modify(self, modify: &Modify) -> Result<()> {
        let columns = modify.row_types();
        let assign = |ordinal: usize, e: &Expr, row: &[DataType]| {
            let subject = format!("column {ordinal} of {}", modify.table.name);
            self.agree(&self.expr(e, row)?, &self.column(&columns, ordinal)?, &subject)
        };
        let insert = |values: &[Expr], row: &[DataType]| {
            values.iter().enumerate().try_for_each(|(ordinal, e)| assign(ordinal, e, row))
        };
        match &modify.action {
            ModifyAction::Insert { source: InsertSource::Rows(rows), .. } => {
                rows.iter().try_for_each(|values| insert(values, &[]))
            }
            ModifyAction::Insert { source: InsertSource::Query { input, row }, .. } => {
                insert(row, &self.plan(input)?)
            }
            ModifyAction::Update { input, assignments } => {
                let row = self.plan(input)?;
                assignments.iter().try_for_each(|(ordinal, e)| assign(*ordinal, e, &row))
            }
            ModifyAction::Delete { input } => self.plan(input).map(drop),
            ModifyAction::Merge { input, clauses } => {
                let tests =
                    clauses.iter().flat_map(|c| c.condition.iter().chain(&c.allowed).chain([&c.kind]));
                self.conditions(tests, &self.plan(input)?)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use meridian_datum::Datum;

    use super::*;

    /// The verdict on a projection of one integer.
    fn verdict(e: Expr, declared: DataType) -> Result<(), String> {
        let rows = vec![vec![Expr::Const(Datum::Int(1), DataType::Int4)]];
        let input =
            Box::new(Plan { op: Operator::Values { rows }, types: [DataType::Int4].into(), rows: 1.0 });
        let plan =
            Plan { op: Operator::Project { input, exprs: vec![e] }, types: [declared].into(), rows: 1.0 };
        validate(&plan, &[]).map_err(|error| error.message.to_string())
    }

    #[test]
    fn a_column_needs_a_source_of_its_type() {
        use DataType::{Int4, Int8, Text};
        assert_eq!(verdict(Expr::column(0, Int4), Int8), Ok(()));
        for (e, declared, fault) in [
            (Expr::column(1, Int4), Int4, "column 1 of 1 has no source"),
            (Expr::Outer { index: 0, ty: Int4 }, Int4, "column 0 of 0 has no source"),
            (Expr::column(0, Text), Text, "input column 0 is declared text, but gets integer"),
            (Expr::column(0, Int4), Text, "column 0 is declared text, but gets integer"),
        ] {
            assert_eq!(verdict(e, declared), Err(format!("invalid plan: in Project, {fault}")));
        }
    }
}
