//! A snapshot that is derived from an earlier or a later one equals one that is loaded whole.

use meridian_catalog::{CatalogSnapshot, CatalogStore};
use meridian_kv_api::{Kv, ReadBound, ReadOnlyOptions};
use meridian_types::Gate;

use crate::World;
use crate::jobs::settle;
use crate::walks::run;

const HISTORY: &[&str] = &[
    "create schema s; create type s.e as enum ('a'); create domain s.d as s.e; create type s.c as (d s.d[], n int)",
    "create type s.r as range (subtype = time); create table s.part (e s.e, r s.r, m s.r_multirange)",
    "create table t (k int primary key, rows s.part[]); insert into t values (1)",
    "alter table t add c s.c default '({a},1)'",
    "create view v as table t; create function f(v) returns s.e[] return array['a'::s.e]",
    "create role a; create role b in role a",
    "alter type s.e add value 'b' before 'a'",
    "alter type s.e rename value 'a' to 'first'",
    "alter type s.c add attribute more text",
    "alter table s.part add n int",
    "analyze t",
    "alter role root set work_mem = '8MB'",
    "alter type s.r_multirange rename to many",
    "alter schema s rename to other",
    "alter role a rename to c; alter role b rename to a",
    "create database d",
    "alter database d rename to e",
    "alter type other.e set schema public",
    "analyze other.part",
    "drop table t cascade",
    "drop schema other cascade; drop role c",
];

/// Types compare by oid, so their contents are compared as text.
fn contents(catalog: &CatalogSnapshot) -> Vec<String> {
    let mut lines: Vec<String> =
        catalog.roles().iter().map(|role| format!("{:?}", catalog.roles().named(&role.name))).collect();
    lines.extend(catalog.databases().map(|database| format!("{:?}", catalog.database(&database.name))));
    for schema in catalog.schemas() {
        let inside: Vec<u32> = catalog.contents(schema.id).collect();
        lines.push(format!("{:?} {inside:?}", catalog.schema(schema.database, &schema.name)));
        for id in inside {
            lines.push(format!(
                "{:?} {:?}",
                catalog.user_type(id),
                catalog.users(meridian_catalog::ObjectId(id))
            ));
        }
    }
    lines.extend(
        catalog
            .tables()
            .map(|table| format!("{table:?} {:?}", catalog.statistics(table.id).map(|known| known.rows))),
    );
    lines.extend(catalog.objects().map(|object| format!("{object:?}")));
    lines
}

#[tokio::test]
async fn any_version_is_derived_from_any_other() {
    for world in [World::new().await, World::at(Gate::Migrations4).await] {
        let (mut session, mut versions) = (world.session().await, Vec::new());
        for statement in HISTORY {
            run(&mut session, statement).await;
            settle(&world).await;
            let at = world.kv.now().unwrap().latest();
            let txn = world
                .kv
                .begin_read_only(ReadOnlyOptions { bound: ReadBound::At(at), single_operation: false });
            let whole = contents(&CatalogStore::load(&*txn).await.unwrap());
            assert_eq!(contents(&world.factory.services().catalog.latest()), whole, "{statement}");
            versions.push((at, whole, statement));
        }
        for stride in [1, 5, 8, versions.len() - 1] {
            let node = world.another_node().await;
            for (at, whole, statement) in versions.iter().cycle().step_by(stride).take(versions.len()) {
                let derived = node.factory.services().catalog.at(*at).await.unwrap();
                assert_eq!(contents(&derived), *whole, "{statement}, in strides of {stride}");
            }
        }
    }
}
