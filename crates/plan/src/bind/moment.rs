//! Binds the parts of a statement that read another time: see [`crate::moment`].

use std::collections::{BTreeMap, HashMap};
use std::mem::take;
use std::ops::ControlFlow;
use std::sync::Arc;

use meridian_catalog::CatalogSnapshot;
use meridian_datum::{DataType, Result, SqlError, UserKind};
use sqlparser::ast::{self, SetExpr};

use super::query::{OutCol, has_clauses};
use super::{At, Binder, BoundQuery, Consumer, Scope, name_of, pos, position_of};
use crate::PlanContext;
use crate::expr::Expr;
use crate::logical::{ColId, ColSet, Rel};
use crate::lower::Lowerer;
use crate::moment::{Moment, MomentQuery};
use crate::needs::{Need, Needs};
use crate::optimize::{Estimator, Guide};
use crate::parse::{ExtraClauses, Opaque, ParsedStatement};
use crate::physical::SetFunction;
use crate::planned::PlannedStatement;
use crate::steering::Steering;
use crate::walk::{Step, walk};

/// Refuses a plan that has passed over an `AS OF SYSTEM TIME`, and so would read the present in its place.
pub(crate) fn check_past_queries(statement: &ParsedStatement, needs: &Needs) -> Result<()> {
    fn reads(needs: &[Need], wanted: &Moment) -> bool {
        needs
            .iter()
            .any(|need| matches!(need, Need::At(moment, inner) if moment == wanted || reads(inner, wanted)))
    }
    let mut queries = statement.clauses.past_queries.iter();
    match queries.find(|query| !query.moment.as_ref().is_some_and(|moment| reads(needs.all(), moment))) {
        Some(query) => Err(misplaced().at(query.clause.position)),
        None => Ok(()),
    }
}

fn misplaced() -> SqlError {
    SqlError::unsupported("AS OF SYSTEM TIME in this place")
        .with_hint("It can stand in a SELECT of a client's query, write, COPY or CREATE TABLE AS.")
}

impl Binder<'_> {
    /// Binds a query whose SELECT has `AS OF SYSTEM TIME`; `None` for other queries.
    pub(super) fn past_query(
        &mut self,
        consumer: Consumer<'_>,
        q: &ast::Query,
        parent: &Scope<'_>,
    ) -> Result<Option<BoundQuery>> {
        let mut body = &*q.body;
        while let SetExpr::Query(inner) = body
            && !has_clauses(inner)
        {
            body = &inner.body;
        }
        let Some(number) = self.past_clause(body) else { return Ok(None) };
        refuse_outer_ctes(parent, |hook| walk(q, hook))?;
        // Rows of the past have no keys for WHERE CURRENT OF.
        let consumer = if matches!(consumer, Consumer::Cursor) { Consumer::Plain } else { consumer };
        self.in_past(number, &mut |b| b.query_for(consumer, q, parent)).map(Some)
    }

    /// The same for an operand of UNION, INTERSECT or EXCEPT.
    pub(super) fn past_operand(
        &mut self,
        consumer: Consumer<'_>,
        body: &SetExpr,
        scope: &Scope<'_>,
    ) -> Result<Option<BoundQuery>> {
        let Some(number) = self.past_clause(body) else { return Ok(None) };
        refuse_outer_ctes(scope, |hook| walk(body, hook))?;
        self.in_past(number, &mut |b| b.set_expr(body, scope, consumer)).map(Some)
    }

    fn past_clause(&self, body: &SetExpr) -> Option<usize> {
        let SetExpr::Select(select) = body else { return None };
        self.clauses.past_queries.iter().position(|query| query.select == pos(select.select_token.0.span))
    }

    fn in_past(
        &mut self,
        number: usize,
        bind: &mut dyn FnMut(&mut Binder<'_>) -> Result<BoundQuery>,
    ) -> Result<BoundQuery> {
        let mut clauses = ExtraClauses::clone(self.clauses);
        let query = clauses.past_queries.remove(number);
        let at = query.clause.position;
        let moment = query.moment.ok_or_else(|| misplaced().at(at))?;
        self.effects.time_dependent = true;
        let present = self.ctx.snapshot;
        let changed = |ty: &DataType| {
            SqlError::unsupported(format!("reading the past of type {ty}, which has changed since,"))
                .with_hint("Cast the value to text within the subquery.")
                .at(at)
        };
        self.at_moment(&moment, &clauses, |b| {
            let bound = bind(b)?;
            if b.effects.locks_rows || bound.rel.has_modify() || b.draft.ctes.iter().any(Rel::has_modify) {
                return Err(
                    SqlError::unsupported("AS OF SYSTEM TIME in a subquery that writes or locks").at(at)
                );
            }
            if let Some(column) = bound.columns.iter().find(|column| !still_fits(&column.ty, present)) {
                return Err(changed(&column.ty));
            }
            let inner: Vec<ColId> = bound.columns.iter().map(|column| column.col).collect();
            let cols = b.draft.new_cols(inner.len());
            b.copy_collations(&inner, &cols);
            let renamed = |(column, col): (OutCol, &ColId)| OutCol { col: *col, origin: (0, 0), ..column };
            let columns = bound.columns.into_iter().zip(&cols).map(renamed).collect();
            let shared_params = b.params.types.len();
            Ok(BoundQuery { rel: b.detached(&moment, bound.rel, (&inner, cols), shared_params)?, columns })
        })
    }

    /// Runs `bind` on the catalog of another time. Its WITH queries and its needs stay apart from the statement's.
    pub(super) fn at_moment<T>(
        &mut self,
        moment: &Moment,
        clauses: &ExtraClauses,
        bind: impl FnOnce(&mut Binder<'_>) -> Result<T>,
    ) -> Result<T> {
        let steering = Steering { values: &[], ..self.ctx.steering };
        let ctx = PlanContext { snapshot: moment.catalog(), steering, ..self.ctx.clone() };
        let mut inner = Binder::new(&ctx, self.source);
        (inner.clauses, inner.names_xmin) = (clauses, self.names_xmin);
        inner.acting_as.clone_from(&self.acting_as);
        inner.invoker.clone_from(&self.invoker);
        let outer = (take(&mut self.draft.ctes), take(&mut self.draft.postponed));
        (inner.draft, inner.params) = (take(&mut self.draft), take(&mut self.params));
        (inner.nesting, inner.col_refs) = (take(&mut self.nesting), take(&mut self.col_refs));
        let bound = bind(&mut inner);
        (self.draft, self.params) = (inner.draft, inner.params);
        (self.nesting, self.col_refs) = (inner.nesting, inner.col_refs);
        (self.draft.ctes, self.draft.postponed) = outer;
        let mut effects = inner.effects;
        self.effects.accesses.absorb_reads(&effects.accesses);
        self.effects.needs.push(Need::At(moment.clone(), effects.take_needs()));
        self.effects.is_costly |= effects.is_costly;
        self.effects.time_dependent |= effects.time_dependent;
        self.effects.has_effects |= effects.has_effects;
        self.effects.runs_routines |= effects.runs_routines;
        bound
    }

    /// Plans `rel` by itself, and returns a call that yields its columns `inner` as `cols`. The columns that it reads of
    /// enclosing queries become the call's arguments.
    pub(super) fn detached(
        &self,
        moment: &Moment,
        mut rel: Rel,
        (inner, cols): (&[ColId], Vec<ColId>),
        shared_params: usize,
    ) -> Result<Rel> {
        let (free, mut types) = (rel.free_cols(), BTreeMap::new());
        rel.for_each_expr(&mut |e| collect_types(e, &free, &mut types));
        let (mut args, mut params) = (Vec::new(), HashMap::new());
        for (col, ty) in types {
            params.insert(col, Expr::Param { index: shared_params + args.len(), ty: ty.clone() });
            args.push(Expr::column(col, ty));
        }
        rel.for_each_expr_mut(&mut |e| e.substitute(&params));
        let guide = Guide::new(self.ctx.steering, None, self.ctx.eval, self.draft.next_col);
        let mut lowerer = Lowerer::guided(Estimator { snapshot: self.ctx.snapshot, guide: &guide });
        let ctes = self.draft.ctes.iter().map(|cte| lowerer.cte(cte.clone())).collect::<Result<_>>()?;
        let planned = PlannedStatement {
            ctes,
            has_effects: self.effects.has_effects,
            runs_routines: self.effects.runs_routines,
            ..PlannedStatement::of_fragment(lowerer.query(rel, inner)?)
        };
        if (PlannedStatement { is_read_only: false, ..planned.clone() }).changes_cluster() {
            return Err(SqlError::unsupported("changing the cluster in a read of the past"));
        }
        let query =
            MomentQuery { moment: moment.clone(), shared_params, planned: Opaque::new(Arc::new(planned)) };
        Ok(Rel::Function { function: SetFunction::Moment(Box::new(query)), args, ordinality: false, cols })
    }
}

/// A WITH query of an enclosing query is planned for that query's time, so a subquery of another time cannot use it.
fn refuse_outer_ctes(
    scope: &Scope<'_>,
    walk: impl FnOnce(&mut dyn FnMut(Step<'_>) -> ControlFlow<()>) -> ControlFlow<()>,
) -> Result<()> {
    let mut result = Ok(());
    let _ = walk(&mut |step| {
        if let Step::Relation(name) = step
            && let [only] = name.0.as_slice()
            && only.as_ident().is_some_and(|ident| scope.cte(&name_of(ident)).is_some())
        {
            result =
                Err(SqlError::unsupported("an outer WITH query within a subquery with AS OF SYSTEM TIME")
                    .with_hint("Join the two outside of the subquery, or give them different names.")
                    .at(position_of(name)));
        }
        ControlFlow::Continue(())
    });
    result
}

/// Finds the types of the columns `wanted`, in subqueries too.
fn collect_types(e: &Expr, wanted: &ColSet, types: &mut BTreeMap<ColId, DataType>) {
    match e {
        Expr::Column { index, ty } if wanted.contains(*index) => drop(types.insert(*index, ty.clone())),
        Expr::Unplanned(u) => {
            u.rel.for_each_expr(&mut |e| collect_types(e, wanted, types));
            u.condition.iter().for_each(|e| collect_types(e, wanted, types));
        }
        _ => {}
    }
    e.for_each_child(&mut |child| collect_types(child, wanted, types));
}

/// `true` if values of a type of the past are also values of the type that has its oid in `present`.
pub(super) fn still_fits(ty: &DataType, present: &CatalogSnapshot) -> bool {
    let Some(then) = ty.user_type() else { return true };
    let now = present.user_type(then.oid);
    let Some(now) = now.as_ref().and_then(DataType::user_type) else {
        // Rows without a declared type carry their fields themselves.
        let is_anonymous = then.oid == DataType::Record.oid();
        return is_anonymous && ty.fields().iter().all(|field| still_fits(&field.ty, present));
    };
    match (&then.kind, &now.kind) {
        (UserKind::Enum(then), UserKind::Enum(now)) => then.iter().all(|label| now.contains(label)),
        (UserKind::Composite(then), UserKind::Composite(now)) => {
            then == now && then.iter().all(|field| still_fits(&field.ty, present))
        }
        (UserKind::Domain(base), UserKind::Domain(_)) => still_fits(base, present),
        _ => true,
    }
}
