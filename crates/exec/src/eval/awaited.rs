//! Functions whose answer takes time (users' own, those on sequences, advisory locks and other sessions, and `pg_sleep`): called before the
//! expression that holds them is evaluated, like subqueries.
//!
//! Calls have effects, so they are made for each row in the order of its evaluation, and only as far as it gets: a branch of
//! CASE that is not taken draws no value. Functions such as `random()` are answered along with the calls of their
//! expression, so that its evaluation takes the same branches.

use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, Either, Ready, ready};
use meridian_catalog::{ObjectId, Part, Privileges, SequenceDesc, permission_denied};
use meridian_datum::{Batch, Datum, Result, SqlError, SqlState, Volatility};
use meridian_introspection::{AdvisoryCall, CatalogFunction};
use meridian_plan::Expr;
use smallvec::SmallVec;

use super::subquery::runs_with_calls;
use super::{Resolved, Row, domain};
use crate::context::{Ctx, Statement};
use crate::ops::{advisory, sessions, slots};
use crate::session_view::SequenceCall;

/// The longest `pg_sleep`, a year: within what timers can do, and beyond what anybody waits for.
const SLEEP_MAX: Duration = Duration::from_secs(365 * 24 * 60 * 60);

/// Whether an expression is a call of such a function.
pub(super) fn is_call(e: &Expr) -> bool {
    match e {
        Expr::Session { function, .. } => function.is_awaited(),
        Expr::Routine { .. } | Expr::Shared { .. } => true,
        Expr::Subquery(s) => runs_with_calls(s),
        Expr::Domain { rules, .. } => domain::any_check(rules, calls),
        _ => false,
    }
}

/// Whether an expression calls such a function.
pub(crate) fn calls(e: &Expr) -> bool {
    e.any(&mut is_call)
}

/// Whether an expression has calls that are not answered for all rows yet.
fn has_open_calls(e: &Expr, answers: &Resolved) -> bool {
    if is_call(e) {
        return !(answers.is_steady && answers.is_constant(e));
    }
    let mut found = answers.covers(e) || matches!(e, Expr::Subquery(s) if answers.is_postponed(s));
    e.for_each_child(&mut |child| found = found || has_open_calls(child, answers));
    found
}

/// `true` for a built-in function whose value depends on when it is asked for, and that is no [call](is_call).
pub(super) fn is_fleeting(e: &Expr) -> bool {
    match e {
        Expr::Call { function, .. } => function.def.volatility == Volatility::Volatile,
        Expr::Session { function, .. } => {
            matches!(function, CatalogFunction::SetConfig | CatalogFunction::CurrentSetting)
        }
        _ => false,
    }
}

/// Makes the calls of some expressions over the rows of a batch, or over the one row, and adds their answers to those of
/// subqueries.
pub(super) async fn call_all(
    ctx: Ctx<'_>,
    exprs: &[&Expr],
    rows: Rows<'_>,
    answers: &mut Resolved,
) -> Result<()> {
    let is_volatile = exprs.iter().any(|e| e.is_volatile());
    answers.has_fleeting = is_volatile && exprs.iter().any(|e| e.any(&mut is_fleeting));
    match rows {
        Rows::Batch(batch) => {
            answers.is_steady = batch.len() > 1 && !is_volatile;
            for at in 0..batch.len() {
                if at.is_power_of_two() && !exprs.iter().any(|e| has_open_calls(e, answers)) {
                    break;
                }
                ctx.stmt.expect_rows((batch.len() - at - 1) as u64);
                answers.shared.clear();
                for e in exprs {
                    answers.shared.retain(|(id, _)| *id >= Expr::SHARED_BY_LIST);
                    walk(ctx, e, Row::Batch(batch, at), batch.len(), answers).await?;
                }
                answers.check(ctx.stmt)?;
                // Many values take a while.
                if at % 256 == 255 {
                    ctx.stmt.checkpoint().await?;
                }
            }
        }
        Rows::One(row) => {
            answers.shared.clear();
            for e in exprs {
                answers.shared.retain(|(id, _)| *id >= Expr::SHARED_BY_LIST);
                walk(ctx, e, row, 0, answers).await?;
            }
        }
    }
    Ok(())
}

/// What expressions are evaluated over.
pub(super) enum Rows<'a> {
    Batch(&'a Batch),
    One(Row<'a>),
}

/// Makes the calls of an expression as its evaluation will ask for them.
fn walk<'f>(
    ctx: Ctx<'f>,
    e: &'f Expr,
    row: Row<'f>,
    rows: usize,
    answers: &'f mut Resolved,
) -> Either<Ready<Result<()>>, BoxFuture<'f, Result<()>>> {
    if !has_open_calls(e, answers) {
        return Either::Left(ready(Ok(())));
    }
    Either::Right(Box::pin(async move {
        match e {
            Expr::Subquery(s) if runs_with_calls(s) => {
                let value = Box::pin(ctx.answer(s, row)).await?;
                ctx.stmt.end_series();
                answers.add(&**s, row, rows, value);
                Ok(())
            }
            Expr::Subquery(s) if answers.is_postponed(s) => {
                let value = Box::pin(ctx.answer(s, row)).await?;
                answers.catch_up(s, row, rows, value);
                Ok(())
            }
            // Its left side was evaluated with it.
            Expr::Subquery(_) => Ok(()),
            Expr::Shared { input, id } => {
                let value = match answers.shared.iter().find(|(known, _)| known == id) {
                    Some((_, value)) => value.clone(),
                    None => {
                        walk(ctx, input, row, rows, answers).await?;
                        let value = ctx.scope_with(answers).datum(input, row)?;
                        answers.shared.push((*id, value.clone()));
                        value
                    }
                };
                answers.add(e, row, rows, value);
                Ok(())
            }
            Expr::Case { branches, otherwise, .. } => {
                for (when, value) in branches {
                    walk(ctx, when, row, rows, answers).await?;
                    if ctx.scope_with(answers).datum(when, row)?.expect_bool() == Some(true) {
                        return walk(ctx, value, row, rows, answers).await;
                    }
                }
                walk(ctx, otherwise, row, rows, answers).await
            }
            Expr::Coalesce { args, .. } => {
                for arg in args {
                    walk(ctx, arg, row, rows, answers).await?;
                    if !ctx.scope_with(answers).datum(arg, row)?.is_null() {
                        break;
                    }
                }
                Ok(())
            }
            Expr::And(args) | Expr::Or(args) => {
                let decisive = matches!(e, Expr::Or(_));
                for arg in args {
                    walk(ctx, arg, row, rows, answers).await?;
                    if ctx.scope_with(answers).datum(arg, row)?.expect_bool() == Some(decisive) {
                        break;
                    }
                }
                Ok(())
            }
            _ => {
                let mut children: SmallVec<[&Expr; 4]> = SmallVec::new();
                e.for_each_child(&mut |child| children.push(child));
                for child in children {
                    walk(ctx, child, row, rows, answers).await?;
                }
                if answers.covers(e) {
                    let answer = ctx.scope_with(answers).fresh_value(e, row)?;
                    answers.add(e, row, rows, answer);
                }
                if let Expr::Session { function, args } = e
                    && function.is_awaited()
                {
                    let scope = ctx.scope_with(answers);
                    let is_known = matches!(args.first(), None | Some(Expr::Const(..)));
                    let makes_json = *function == CatalogFunction::JsonByCasts;
                    let types: Option<Vec<_>> = (makes_json || function.states_statistics())
                        .then(|| args.iter().map(Expr::ty).collect());
                    let args = args.iter().map(|a| scope.datum(a, row)).collect::<Result<Vec<_>>>()?;
                    if function.is_about_sequences() && !is_known {
                        // What the binder could not ask for.
                        check_sequence(ctx.stmt, *function, &args[0])?;
                    }
                    let answer = match types {
                        Some(types) if makes_json => {
                            Box::pin(super::json_casts::call(ctx.stmt, &args[0], &types[1])).await?
                        }
                        Some(types) => super::stated::call(ctx.stmt, *function, &args, &types)?,
                        None => Box::pin(call(ctx.stmt, *function, &args)).await?,
                    };
                    answers.add(e, row, rows, answer);
                }
                if let Expr::Routine { routine, args } = e {
                    let scope = ctx.scope_with(answers);
                    let args = args.iter().map(|a| scope.datum(a, row)).collect::<Result<Vec<_>>>()?;
                    let answer = crate::routine::value(ctx.stmt, routine, args).await?;
                    if routine.desc.volatility == meridian_catalog::RoutineVolatility::Volatile {
                        ctx.stmt.end_series();
                    }
                    let is_for_all = answers.is_steady && e.is_row_independent();
                    answers.add(e, row, if is_for_all { 0 } else { rows }, answer);
                }
                if let Expr::Domain { input, rules } = e
                    && is_call(e)
                {
                    let value = ctx.scope_with(answers).datum(input, row)?;
                    let checked = Box::pin(domain::check(ctx, &value, rules)).await;
                    answers.add(e, row, rows, domain::outcome(checked, value, rules)?);
                }
                Ok(())
            }
        }
    }))
}

async fn call(stmt: &Statement, function: CatalogFunction, args: &[Datum]) -> Result<Datum> {
    use CatalogFunction as F;
    stmt.eval.note(meridian_datum::Input::Session);
    if !matches!(function, F::NextValue | F::CurrentValue | F::LastValue) {
        stmt.end_series();
    }
    // Triggers only judge a write at its turn, on every copy. No savepoint would undo these calls.
    if stmt.deferred.is_tentative() || stmt.turn.is_some() && stmt.trigger_depth > 0 {
        crate::majority::check_call(function)?;
    }
    if function == F::Notify {
        crate::ops::standby::refuse_on_standby(&*stmt.kv, "NOTIFY")?;
        // It takes NULL for nothing said.
        let text = |at: usize| args[at].expect_str().unwrap_or_default();
        stmt.deferred.notify(text(0), text(1))?;
        return Ok(Datum::from(""));
    }
    if args.iter().any(Datum::is_null) {
        return Ok(Datum::Null);
    }
    if let Some(call) = AdvisoryCall::of(function) {
        stmt.deferred.footprint(|footprint| footprint.advisory_calls += 1);
        return advisory::call(stmt, call, args).await;
    }
    if function.is_about_counts() {
        let args =
            meridian_introspection::within_database(function, args, &stmt.catalog, stmt.session.database());
        return Box::pin(crate::monitors::call(stmt, function, &args)).await;
    }
    if function.is_about_large_objects() {
        return Box::pin(crate::large_object::call(stmt, function, args)).await;
    }
    if function.is_about_slots() {
        return slots::call(stmt, function, args).await;
    }
    let of = || sequence(stmt, args[0].expect_int().unwrap_or_default() as u32);
    // The keys of new rows need only be unique, whatever others draw.
    let draws_keys =
        matches!(stmt.planned.tag, meridian_plan::CommandTag::Insert | meridian_plan::CommandTag::Copy);
    if matches!(function, F::SetValue | F::SequenceLastValue)
        || (matches!(function, F::NextValue) && !draws_keys)
    {
        stmt.before_sequence_read(of()?.head.id).await?;
    }
    if matches!(function, F::NextValue | F::SetValue) {
        let sequence = of()?.head.id;
        stmt.lock_for_writing(sequence).await?;
    }
    let call = match function {
        F::NextValue => SequenceCall::Next { of: of()?, series: stmt.next_in_series(), basis: stmt.basis() },
        F::CurrentValue => SequenceCall::Current(of()?),
        F::LastValue => {
            if let Some(id) = stmt.session.last_sequence() {
                check_sequence(stmt, function, &Datum::Int(id.0.into()))?;
            }
            SequenceCall::Last
        }
        F::SetValue => SequenceCall::Set {
            of: of()?,
            value: args[1].expect_int().unwrap_or_default(),
            is_called: args.get(2).and_then(Datum::expect_bool).unwrap_or(true),
        },
        F::SequenceLastValue => {
            let counter = stmt.shown_counter(of()?).await?;
            return Ok(if counter.is_called { Datum::Int(counter.last) } else { Datum::Null });
        }
        F::BlockingPids | F::IsBlockedBy | F::CancelBackend | F::TerminateBackend => {
            return sessions::call(stmt, function, args).await;
        }
        F::RewrittenTable => return Ok(Datum::Int(crate::ddl_event::rewrite(stmt, "oid")?.0.0.into())),
        F::RewriteReason => return Ok(Datum::Int(crate::ddl_event::rewrite(stmt, "reason")?.1)),
        F::InputIsValid | F::InputErrorInfo | F::ToRegtypemod => {
            return Box::pin(super::type_input::call(stmt, function, args)).await;
        }
        F::TriggerDepth => return Ok(Datum::Int((stmt.trigger_depth + stmt.action_depth).into())),
        F::NotificationQueueUsage => return stmt.session.queue_usage().await.map(Datum::Float8),
        F::ReceiptOutcome => {
            let outcome = stmt.session.receipt_outcome(args[0].expect_str().unwrap_or_default());
            return stmt.cancel.guard(outcome).await?.map(Datum::from);
        }
        F::RelationSize => return Box::pin(crate::table::relation_size(stmt, args)).await,
        F::SystemIdentifier => {
            let identifier = crate::system_identifier(&*stmt.kv, &stmt.catalog, stmt.session.database());
            return Ok(Datum::Int(identifier as i64));
        }
        F::DrawTransactionId => {
            let drawn = stmt.session.draw_transaction_id(args[0].expect_bool() == Some(true));
            return stmt.cancel.guard(drawn).await?.map(|id| Datum::Bool(id.is_some()));
        }
        F::ExportSnapshot => return super::snapshots::export(stmt).await,
        F::CurrentSnapshot | F::CurrentTxidSnapshot => {
            return Box::pin(super::snapshots::current(stmt, function)).await;
        }
        F::Sleep | F::SleepFor | F::SleepUntil => return sleep(stmt, &args[0]).await,
        other => panic!("{other:?} is evaluated with its expression"),
    };
    stmt.session.sequence(call, &stmt.catalog, &stmt.cancel).await.map(Datum::Int)
}

/// Refuses a role that may not use a sequence of which only the running statement knows which it is.
fn check_sequence(stmt: &Statement, function: CatalogFunction, oid: &Datum) -> Result<()> {
    let Some(oid) = oid.expect_int() else { return Ok(()) };
    if stmt.catalog.is_elsewhere(oid as u32, stmt.session.database()) {
        return Err(no_relation(oid as u32));
    }
    let (who, id) = (stmt.authority(), ObjectId(oid as u32));
    let may = who.may(&stmt.catalog, id, Part::Whole);
    let is_enough = match function {
        CatalogFunction::SetValue => may.has(Privileges::UPDATE),
        CatalogFunction::NextValue => may.has(Privileges::USAGE) || may.has(Privileges::UPDATE),
        _ => may.has(Privileges::USAGE) || may.has(Privileges::SELECT),
    };
    if who.is_superuser() || is_enough || stmt.catalog.sequence(id).is_none() {
        return Ok(());
    }
    let (kind, name, _) = stmt.catalog.owned(id).unwrap_or_default();
    Err(permission_denied(kind, name))
}

/// Waits for a number of seconds, for an interval, or until a moment.
async fn sleep(stmt: &Statement, time: &Datum) -> Result<Datum> {
    let seconds = match time {
        Datum::Float8(seconds) => *seconds,
        Datum::Interval(i) => {
            let days = f64::from(i.months) * 30.0 + f64::from(i.days);
            days * 86_400.0 + i.us as f64 / 1e6
        }
        Datum::TimestampTz(until) => until.saturating_sub(stmt.eval.clock_timestamp()) as f64 / 1e6,
        _ => return Ok(Datum::Null),
    };
    let time = Duration::try_from_secs_f64(seconds.max(0.0)).unwrap_or(SLEEP_MAX).min(SLEEP_MAX);
    stmt.cancel.guard(tokio::time::sleep(time)).await?;
    Ok(Datum::from(""))
}

/// The sequence with this oid.
pub(crate) fn sequence(stmt: &Statement, oid: u32) -> Result<Arc<SequenceDesc>> {
    if let Some(sequence) = stmt.sequence(ObjectId(oid)) {
        return Ok(sequence);
    }
    Err(match meridian_catalog::relation_name(&stmt.catalog, oid) {
        Some(name) => SqlError::new(SqlState::WRONG_OBJECT_TYPE, format!("\"{name}\" is not a sequence")),
        None => no_relation(oid),
    })
}

fn no_relation(oid: u32) -> SqlError {
    SqlError::new(SqlState::UNDEFINED_TABLE, format!("relation with OID {oid} does not exist"))
}
