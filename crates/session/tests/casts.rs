//! The definitions that apply a user's cast.

use super::walks::run;
use super::{World, run_block};

#[tokio::test]
async fn a_cast_stays_while_a_definition_applies_it() {
    let world = World::new().await;
    let mut session = world.session().await;
    let setup = "create type e as enum ('a'); create function f(e) returns text return 'cast';
        create cast (e as text) with function f(e); create table t (k e, v text); create view other as table t";
    run(&mut session, setup).await;
    for (user, removal) in [
        ("create view w as select k::text from t", "drop view w"),
        ("create materialized view w as select k::text from t", "drop materialized view w"),
        ("alter table t alter v set default 'a'::e::text", "alter table t alter v drop default"),
        ("create policy p on t using (k::text = v)", "drop policy p on t"),
    ] {
        run(&mut session, user).await;
        for sql in ["drop cast (e as text)", "drop function f cascade"] {
            let out = run_block(&mut session, sql).await;
            assert!(out.contains("ERROR 0A000"), "{user}; {sql}: {out}");
        }
        run(&mut session, removal).await;
    }
    run(&mut session, "drop cast (e as text)").await;
}
