//! Rewrites that forget to ask are refused, and the real ones pass on the same trees.

use std::collections::HashMap;

use meridian_catalog::TableId;
use meridian_datum::{DataType, Datum, Result, lookup_operator};
use meridian_kv_api::Locking;

use super::fixture::Fixture;
use crate::bounds::built_in;
use crate::expr::Expr;
use crate::logical::{Barriers, ColId, Conjuncts, Get, Rel, Unplanned, UnplannedKind};
use crate::optimize::{Estimator, UNGUIDED, optimize, restricted, validated};
use crate::physical::JoinKind;

const LEAK: &str = "invalid plan: a call of / precedes a security barrier";
const LOST: &str = "invalid plan: a security barrier is lost";

/// The table `customers`, with the columns 0 to 3.
fn customers(f: &Fixture) -> Get {
    Get {
        table: f.snapshot.table(TableId(16_420)).unwrap().clone(),
        alias: "customers".into(),
        cols: vec![0, 1, 2, 3],
        virtuals: Vec::new(),
        locking: Locking::PLAIN,
        for_update: false,
        places: None,
    }
}

fn table(f: &Fixture) -> Rel {
    Rel::Get(Box::new(customers(f)))
}

fn number(n: i64) -> Expr {
    Expr::Const(Datum::Int(n), DataType::Int4)
}

fn column(col: ColId) -> Expr {
    Expr::column(col, DataType::Int4)
}

fn binary(left: Expr, symbol: &str, right: Expr) -> Expr {
    let function = lookup_operator(symbol, Some(&left.ty()), &right.ty()).unwrap().into();
    Expr::Call { function, args: vec![left, right] }
}

/// `100 / id > bound`, which fails for the id 0.
fn leaky(bound: Expr) -> Expr {
    binary(binary(number(100), "/", column(0)), ">", bound)
}

fn guard(input: Rel) -> Rel {
    Rel::Guard { input: Box::new(input) }
}

fn project(input: Rel, exprs: Vec<(ColId, Expr)>) -> Rel {
    Rel::Project { input: Box::new(input), exprs }
}

fn join(kind: JoinKind, left: Rel, right: Rel, on: Expr) -> Rel {
    Rel::Join { kind, left: Box::new(left), right: Box::new(right), on: vec![on], lateral: false }
}

/// One row with the column 9.
fn outer() -> Rel {
    Rel::Values { cols: vec![9], rows: vec![vec![number(1)]] }
}

/// The message of the error, or an empty text.
fn fault<T>(outcome: Result<T>) -> String {
    outcome.err().map(|error| error.message.to_string()).unwrap_or_default()
}

/// The fault of a rewrite that turns `before` into `after`. The optimizer must have none on `before`.
fn fault_of(f: &Fixture, before: &Rel, after: Rel) -> String {
    let est = Estimator { snapshot: &f.snapshot, guide: &UNGUIDED };
    let real = |rel: Rel, _| optimize(rel, &before.cols(), &est).unwrap().0;
    assert_eq!(fault(validated(before.clone(), Conjuncts::none(), true, real)), "");
    fault(validated(before.clone(), Conjuncts::none(), true, |_, _| after))
}

#[test]
fn no_leak_passes_a_barrier() {
    let f = Fixture::new();
    // The policy divides too, and must not be taken for the query's division.
    let (visible, cond) = (table(&f).filter(vec![leaky(number(1))]), leaky(number(2)));
    let before = guard(visible.clone()).filter(vec![cond.clone()]);
    assert_eq!(fault_of(&f, &before, guard(visible.clone().filter(vec![cond.clone()]))), LEAK);

    let before = project(guard(visible.clone()), vec![(4, cond.clone())]);
    assert_eq!(fault_of(&f, &before, guard(project(visible.clone(), vec![(4, cond.clone())]))), LEAK);

    let key = binary(binary(number(100), "/", column(0)), "=", column(9));
    let before = join(JoinKind::Inner, outer(), guard(visible.clone()), key.clone());
    assert_eq!(fault_of(&f, &before, guard(join(JoinKind::Inner, outer(), visible.clone(), key))), LEAK);

    // A view's barrier counts beside that of a policy below it.
    let before = guard(guard(visible.clone())).filter(vec![cond.clone()]);
    assert_eq!(fault_of(&f, &before, guard(guard(visible.clone()).filter(vec![cond]))), LEAK);
    assert_eq!(fault_of(&f, &guard(guard(visible.clone())), guard(visible.clone())), LOST);

    let harmless = vec![binary(column(0), "=", number(7))];
    let before = guard(visible.clone()).filter(harmless.clone());
    assert_eq!(fault_of(&f, &before, guard(visible.filter(harmless))), "");
}

#[test]
fn a_subquery_keeps_its_barrier_as_a_join() {
    let (f, cond) = (Fixture::new(), leaky(column(9)));
    let exists = Unplanned {
        kind: UnplannedKind::Exists,
        rel: guard(table(&f)).filter(vec![cond.clone()]),
        cols: Vec::new(),
        left: Vec::new(),
        left_cols: Vec::new(),
        condition: None,
        is_equality: false,
        ty: DataType::Bool,
        written: None,
        shared: None,
    };
    let before = outer().filter(vec![Expr::Unplanned(Box::new(exists))]);
    assert_eq!(fault_of(&f, &before, join(JoinKind::Semi, outer(), table(&f), cond)), LEAK);
}

#[test]
fn a_parameterized_join_keeps_leaks_above_the_barrier() {
    let f = Fixture::new();
    let est = Estimator { snapshot: &f.snapshot, guide: &UNGUIDED };
    let conds = Conjuncts::new(vec![leaky(column(9)), binary(column(0), ">", column(9))]);

    let narrowed = restricted(guard(table(&f)), conds.clone(), &est).unwrap();
    let Rel::Filter { input, conds: above } = &narrowed else { panic!("{narrowed:?}") };
    assert_eq!((above.len(), input.as_table().unwrap().1.len()), (1, 1));

    let careless = |_, conds: Conjuncts| guard(table(&f).filter(conds));
    assert_eq!(fault(validated(guard(table(&f)), conds, false, careless)), LEAK);
}

#[test]
fn a_scan_takes_no_leak_from_above_its_barrier() {
    let f = Fixture::new();
    let (policy, asked) = (vec![leaky(number(1))], vec![leaky(number(2))]);
    let barriers = Barriers::of(&guard(table(&f).filter(policy.clone())), &asked);
    assert_eq!(fault(barriers.validate_read(&customers(&f), &policy)), "");
    assert_eq!(fault(barriers.validate_read(&customers(&f), &asked)), LEAK);
}

#[test]
fn a_rewrite_that_copies_or_drops_a_volatile_call_is_caught() {
    let (f, call) = (Fixture::new(), built_in("random", Vec::new()).unwrap());
    let drawn = Expr::column(4, call.ty());
    let mut reader = vec![(5, drawn.clone()), (6, drawn)];
    let before = project(project(outer(), vec![(4, call.clone())]), reader.clone());

    // Merges the two projections.
    let map = HashMap::from([(4, call.clone())]);
    reader.iter_mut().for_each(|(_, e)| e.substitute(&map));
    assert_eq!(fault_of(&f, &before, project(outer(), reader)), "invalid plan: a call of random is copied");

    // Drops an unread column.
    let before = project(project(outer(), vec![(4, call.clone())]), Vec::new());
    let lost = "invalid plan: a call of random is lost";
    assert_eq!(fault_of(&f, &before, project(outer(), Vec::new())), lost);

    // Drops a condition, which only a filter without rows may do.
    let cond = binary(call.clone(), "<", Expr::Const(Datum::Float8(2.0), call.ty()));
    assert_eq!(fault_of(&f, &table(&f).filter(vec![cond.clone()]), table(&f)), lost);
    let never = table(&f).filter(vec![Expr::And(vec![Expr::bool(false), cond])]);
    assert_eq!(fault_of(&f, &never, table(&f).filter(vec![Expr::bool(false)])), "");
}
