//! Calls of the built-in functions whose bodies are SQL. They run like routines of users, but no plan depends on them.

use std::sync::Arc;

use meridian_datum::{DataType, Result};
use meridian_introspection::{built_in_routines, has_definition, refuse_absent_function};

use super::overload::fit;
use super::table_function::Rows;
use super::{At, Binder};
use crate::expr::Expr;
use crate::physical::SetFunction;
use crate::routine::Routine;

impl Binder<'_> {
    /// The function that fits the arguments best, and the arguments as it takes them.
    fn defined_in_sql(
        &mut self,
        name: &str,
        args: &[Expr],
        is_variadic: bool,
        at: u32,
    ) -> Result<Option<(Routine, Vec<Expr>)>> {
        let given: Vec<(Option<String>, DataType)> = args.iter().map(|arg| (None, arg.ty())).collect();
        let mut fits = Vec::new();
        for desc in built_in_routines(name, self.postgres_version()) {
            fits.extend(fit(self.ctx.snapshot, desc, (&given[..], &given[..]), is_variadic).at(at)?);
        }
        // Of equally good ones the first is taken.
        let Some(best) = fits.into_iter().rev().max_by_key(|found| found.score) else { return Ok(None) };
        self.check_upgraded(&format!("function {name}")).at(at)?;
        self.effects.calls_routine = true;
        self.effects.runs_routines = true;
        let routine = Routine::new(best.desc, None);
        let given = args.iter().map(|arg| (None, arg.clone())).collect();
        let args = self.routine_arguments(&routine, given, is_variadic, at)?;
        let collation = self.collation_of_call(&args)?;
        Ok(Some((Routine { collation, ..routine }, args)))
    }

    /// A call that no function with code in Rust takes. `None` if PostgreSQL has no such function either.
    pub(super) fn call_defined_in_sql(&mut self, name: &str, args: &[Expr], at: u32) -> Result<Option<Expr>> {
        let Some((routine, args)) = self.defined_in_sql(name, args, false, at)? else {
            let types: Vec<DataType> = args.iter().map(Expr::ty).collect();
            return refuse_absent_function(name, &types).at(at).map(|()| None);
        };
        let result = routine.result.clone();
        self.collated_as(Expr::Routine { routine: Arc::new(routine), args }, &result).map(Some)
    }

    /// The same in FROM, for a function that gives rows or a record.
    pub(super) fn rows_defined_in_sql(
        &mut self,
        name: &str,
        args: &[Expr],
        is_variadic: bool,
        at: u32,
    ) -> Result<Option<Rows>> {
        let found =
            if has_definition(name) { self.defined_in_sql(name, args, is_variadic, at)? } else { None };
        let Some((routine, args)) = found.filter(|(own, _)| own.desc.returns_set || !own.columns.is_empty())
        else {
            return Ok(None);
        };
        let outputs = match routine.columns.as_slice() {
            [] => vec![(Arc::from(routine.desc.head.name.as_str()), routine.result.clone())],
            columns => columns.to_vec(),
        };
        Ok(Some((SetFunction::Routine(Arc::new(routine)), args, outputs)))
    }
}
