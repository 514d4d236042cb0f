//! SQL functions and immutable functions whose body is one expression: the body takes the place of the call.
//!
//! That saves the call, and lets indexes and generated columns have such functions. Their expressions are computed wherever a
//! row is written, where no statement can run.

use std::sync::Arc;

use meridian_catalog::{Language, RoutineDesc, RoutineVolatility};
use meridian_datum::{CastContext, DataType};
use meridian_types::Gate;

use super::Binder;
use super::constructs::is_present;
use super::expr::{disjunction, negate, strip_nested};
use crate::PlanContext;
use crate::expr::Expr;
use crate::parse::ParsedStatement;
use crate::parse::program_bound::BoundedQuery;
use crate::planner::only_value;
use crate::routine::syntax::Action;
use crate::routine::{BodyNames, Routine, Variable, VariableRow, Variables, parse_body};

/// Parts of an expression after its arguments are put in. An argument is copied for each use, so that nested calls multiply.
const PARTS_MAX: usize = 1_000;

/// The body as a SELECT, if it does nothing but give a value.
fn query_of(desc: &RoutineDesc) -> Option<String> {
    if desc.language == Language::Sql {
        return Some(desc.code().into_owned());
    }
    if desc.language == Language::C {
        return None;
    }
    let block = parse_body(&desc.body).ok().filter(|b| b.declarations.is_empty() && b.handlers.is_empty())?;
    match block.steps.as_slice() {
        [step] => match &step.action {
            Action::Return(Some(value)) => Some(format!("SELECT {}", value.text)),
            _ => None,
        },
        _ => None,
    }
}

/// The parameters that go in, as a body names them.
pub(super) fn variables_of(desc: &RoutineDesc, collation: Option<u32>) -> Variables {
    let values = Variables::parameters_of(desc).map(|p| Variable {
        name: p.name.as_str().into(),
        ty: if p.ty.is_domain() { p.ty.clone() } else { p.ty.of_values() },
        is_bare: true,
        collation,
    });
    Variables(
        vec![VariableRow {
            hidden: Vec::new(),
            name: desc.head.name.as_str().into(),
            values: values.collect(),
            is_absent: false,
            record: None,
        }],
        crate::routine::Conflict::Column,
    )
}

/// The schemas of a routine's `SET search_path`.
pub(super) fn own_path(desc: &RoutineDesc) -> Option<Vec<String>> {
    let (_, path) = desc.settings.iter().rfind(|(name, _)| name == "search_path")?;
    Some(meridian_catalog::split_names(path).unwrap_or_default())
}

fn put_arguments(e: &mut Expr, args: &[Expr]) {
    match e {
        Expr::Param { index, .. } => *e = args[*index].clone(),
        _ => e.for_each_child_mut(&mut |child| put_arguments(child, args)),
    }
}

/// The arguments whose errors a call would raise, and the inlined `body` might not.
fn skipped_arguments<'a>(
    desc: &RoutineDesc,
    body: &Expr,
    args: &'a [Expr],
) -> impl Iterator<Item = &'a Expr> + use<'a> {
    // PostgreSQL inlines such a function too, and drops what its body does not evaluate.
    let is_lazy = desc.language == Language::Sql && !desc.is_strict && desc.settings.is_empty();
    let mut is_evaluated = vec![is_lazy; args.len()];
    if desc.is_strict {
        // The test for NULL ends at the first one.
        is_evaluated.iter_mut().take(1).for_each(|first| *first = true);
    } else {
        body.for_each_part(false, &mut |part, is_guarded| {
            if let Expr::Param { index, .. } = part {
                is_evaluated[*index] |= !is_guarded;
            }
        });
    }
    args.iter()
        .zip(is_evaluated)
        .filter(|(arg, is_evaluated)| !is_evaluated && !arg.is_total())
        .map(|(arg, _)| arg)
}

fn parts(e: &Expr, of_parameter: &dyn Fn(usize) -> usize) -> usize {
    let mut sum = match e {
        Expr::Param { index, .. } => of_parameter(*index),
        _ => 1,
    };
    e.for_each_child(&mut |child| sum += parts(child, of_parameter));
    sum
}

impl Binder<'_> {
    /// The body of a function over these arguments; `None` where the function has to be called.
    pub(super) fn inlined(&mut self, routine: &Routine, args: &[Expr]) -> Option<Expr> {
        let desc = &routine.desc;
        // Inlining decides whether a definition is immutable, so no switch of the planner may stop it there.
        let is_optional = desc.language == Language::Sql
            && (self.nesting.in_definition
                || self.ctx.steering.enabled.has(crate::PlanMethod::FunctionInlining));
        let is_plain = (desc.volatility == RoutineVolatility::Immutable || is_optional)
            && !(desc.is_definer || desc.returns_set || routine.gives_rows() || routine.has_outputs())
            && routine.result != DataType::Void
            && desc.settings.iter().all(|(name, _)| name == "search_path");
        let is_nested = !self.nesting.can_inline(desc.head.id);
        if self.keeps_calls || !is_plain || is_nested || !args.iter().all(Expr::is_pure) {
            return None;
        }
        let mut body = self.parsed_body(desc)?.bind(|statement| {
            let mut body = self.body_of(routine, statement)?;
            crate::collated::unlabel(&mut body);
            (parts(&body, &|at| parts(&args[at], &|_| 1)) <= PARTS_MAX).then_some(body)
        })?;
        // IS NULL also holds for a row of NULLs. Indexes have entries by that test until the upgrade is finished.
        let tells_rows = self.ctx.snapshot.has(Gate::Sql6);
        let is_null = |a: &Expr| match a.ty() {
            ty if tells_rows && (ty.is_composite() || ty == DataType::Record) => {
                negate(is_present(a.clone()))
            }
            _ => Expr::IsNull { input: Box::new(a.clone()), negated: false },
        };
        // `(a IS NULL) IS NULL` is never true, but has the errors of `a`.
        let mut tests: Vec<Expr> =
            skipped_arguments(desc, &body, args).map(|a| is_null(&is_null(a))).collect();
        put_arguments(&mut body, args);
        self.fold_constants(&mut body);
        if desc.is_strict && !args.iter().all(|arg| arg.as_const().is_some_and(|value| !value.is_null())) {
            tests.push(disjunction(args.iter().map(is_null).collect()));
        }
        if tests.is_empty() {
            return Some(body);
        }
        let ty = body.ty();
        let branches = tests.into_iter().map(|test| (test, Expr::null(ty.clone()))).collect();
        Some(Expr::Case { branches, otherwise: Box::new(body), ty })
    }

    /// Folds the calls and casts that have become constant with the arguments in place.
    fn fold_constants(&mut self, e: &mut Expr) {
        e.for_each_child_mut(&mut |child| self.fold_constants(child));
        if crate::collated::as_label(e).is_some() {
            return;
        }
        match e {
            Expr::Call { function, args } if args.iter().all(|arg| arg.as_const().is_some()) => {
                *e = self.folded((**function).clone(), std::mem::take(args));
            }
            Expr::Cast { input, from, to, context } if super::types::is_immutable_cast(from, to) => {
                let Some(value) = input.as_const().cloned() else { return };
                let cast = || meridian_datum::cast(self.ctx.eval, value, from, to, *context);
                if let Ok(value) = meridian_datum::fold(cast) {
                    *e = Expr::Const(value, to.of_values());
                }
            }
            _ => {}
        }
    }

    /// The body as a query, which is parsed once for each snapshot.
    fn parsed_body(&self, desc: &RoutineDesc) -> Option<Arc<BoundedQuery>> {
        if self.ctx.body_rules.may_change(&desc.body) {
            return None;
        }
        let text = query_of(desc)?;
        let parse = || BoundedQuery::parse(&text).map(|query| query.map(Arc::new));
        let make = || parse().map(|query| (text.clone(), query));
        let known = self.ctx.snapshot.derived.get_or_make((desc.head.id.0, 0), make).ok()?;
        let (source, query) = &*known;
        // CREATE OR REPLACE may bind a body that is not the snapshot's.
        if *source == text { query.clone() } else { parse().ok()? }
    }

    /// The body over its parameters. One that is wrong gives `None`, and its error when it is called.
    fn body_of(&mut self, routine: &Routine, statement: &ParsedStatement) -> Option<Expr> {
        let Routine { desc, result, .. } = routine;
        let snapshot = self.ctx.snapshot;
        let schema = snapshot.schema_by_id(desc.head.schema)?;
        // Stored SQL has no search path, also while it is being defined.
        let is_stored = self.findings.is_some() || self.ctx.search_path.is_empty();
        let path = match own_path(desc) {
            Some(path) => path,
            None if is_stored => vec![schema.name.clone(), "public".to_owned()],
            None => self.ctx.search_path.to_vec(),
        };
        let path = self.resolver.authority().open_path(snapshot, self.ctx.database, self.ctx.user, path);
        let variables = variables_of(desc, routine.collation);
        let types = variables.types();
        let ctx = PlanContext {
            search_path: &path,
            unquoted_body: BodyNames::of(desc),
            database: &snapshot.database_by_id(schema.database)?.name,
            param_types: &types,
            variables: &variables,
            ..self.ctx.clone()
        };
        let mut inner = Binder::new(&ctx, &statement.source);
        inner.nesting = self.nesting.for_inlined(desc.head.id);
        inner.keeps_setting_reads = self.keeps_setting_reads;
        inner.draft.collations.in_unmarked_body = routine.has_unicode_cases;
        let value = strip_nested(only_value(statement)?);
        let body = inner.value(value, &variables).ok()?;
        // A value of the result's own domain is not checked again: it may be the NULL of an outer join.
        let is_checked = desc.language == Language::Sql && inner.domain_of(value).as_ref() == Some(result);
        let to = if is_checked { result.of_values() } else { result.clone() };
        let body = inner.coerce(body, &to, CastContext::Assignment, 0).ok()?;
        let needs_more = |e: &Expr| match e {
            Expr::Param { index, .. } => *index >= types.len(),
            // Calls that a query may skip would be made by others than the function's callers.
            Expr::Session { .. } | Expr::Routine { .. } => true,
            _ => false,
        };
        if !body.is_pure()
            || inner.effects.time_dependent
            || inner.effects.is_costly
            || body.any(&mut |e| needs_more(e))
        {
            return None;
        }
        if inner.draft.collations.depends_on_mark.get() {
            self.draft.collations.depends_on_mark.set(true);
        }
        let effects = inner.finish().effects;
        self.effects.note_uses_of(&effects);
        self.effects.needs.extend(effects.needs);
        Some(body)
    }
}
