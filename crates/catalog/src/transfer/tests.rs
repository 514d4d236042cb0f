use std::cell::RefCell;

use meridian_datum::DataType;

use super::*;
use crate::Transition;
use crate::descriptor::CheckDesc;
use crate::fixture::{APP, CUSTOMERS, ORDERS, column, log, snapshot};
use crate::ids::{FIRST_USER_OID, TableId};
use crate::objects::is_derived;
use crate::role::RoleId;
use crate::store::{CatalogChange, DEFAULT_DATABASE};

fn carried(of: &CatalogSnapshot) -> Carried {
    let databases = BTreeSet::from([DEFAULT_DATABASE]);
    let records: Vec<_> =
        of.descriptor_ids().filter_map(|id| Some(of.record_of(id, &databases)?.1)).collect();
    let roles = of.role_records(&of.roles().iter().map(|role| role.id).collect::<Vec<_>>(), &databases, true);
    Carried::read(&records, roles.iter().map(|(name, row)| (name.as_str(), row))).unwrap()
}

fn landed(carried: &Carried, wanted: &Wanted, now: &CatalogSnapshot) -> Landed {
    let landing = Landing::new(carried, wanted, now).unwrap();
    let numbers: Vec<u32> = (90_000..).take(landing.numbers()).collect();
    landing.land(now, &numbers)
}

/// All numbers in what is made.
fn numbers(changes: &[CatalogChange]) -> BTreeSet<u32> {
    let found = RefCell::new(BTreeSet::new());
    let note = |id: u32| {
        found.borrow_mut().insert(id);
        id
    };
    let all = renumber::Renumber { id: &note, role: &|role: RoleId| role };
    for change in changes.iter().cloned() {
        match change {
            CatalogChange::CreateDatabase(d) => drop(all.descriptor(Descriptor::Database(d))),
            CatalogChange::CreateSchema(s) => drop(all.descriptor(Descriptor::Schema(s))),
            CatalogChange::CreateTable(t) => drop(all.descriptor(Descriptor::Table(t))),
            CatalogChange::CreateObject(o) => drop(all.descriptor(Descriptor::Object(o))),
            other => panic!("nothing but new things is made: {other:?}"),
        }
    }
    let is_given = |id: &u32| *id >= FIRST_USER_OID && !is_derived(*id);
    found.into_inner().into_iter().filter(is_given).collect()
}

#[test]
fn a_database_beside_itself_shares_no_number_with_it() {
    let now = snapshot();
    let carried = carried(&now);
    let wanted = Wanted::Database { database: DEFAULT_DATABASE, name: "copy".into() };
    let landed = landed(&carried, &wanted, &now);
    assert!(numbers(&landed.changes).iter().all(|id| *id >= 90_000));
    let there = landed.snapshot.database("copy").unwrap().id;
    let app = landed.snapshot.schema(there, "app").unwrap().id;
    let (customers, orders) = (&landed.tables[&CUSTOMERS], &landed.tables[&ORDERS]);
    assert_eq!((customers.schema, orders.schema), (app, app));
    assert_eq!(orders.interleave.unwrap().parent, customers.id);
    assert_eq!(landed.number(CUSTOMERS.0), Some(customers.storage.0));
    let before = now.table(CUSTOMERS).unwrap();
    assert_eq!(customers.columns, before.columns);
    assert_eq!(customers.indexes[0].name, "customers_email_key");
}

#[test]
fn a_database_that_is_not_empty_is_left_alone() {
    let now = snapshot();
    let wanted = Wanted::Database { database: DEFAULT_DATABASE, name: "defaultdb".into() };
    let refused = Landing::new(&carried(&now), &wanted, &now).unwrap_err();
    assert_eq!(refused.message, "database \"defaultdb\" already exists, and is not empty");
    // That of a new cluster is taken over.
    let empty = Wanted::Database { database: DEFAULT_DATABASE, name: "postgres".into() };
    let landed = landed(&carried(&now), &empty, &now);
    assert!(matches!(landed.changes[0], CatalogChange::ReplaceDatabase(_)));
    assert_eq!(landed.snapshot.database("postgres").unwrap().id.0, 5);
}

#[test]
fn a_table_gets_another_name_with_its_indexes() {
    let now = snapshot();
    let carried = carried(&now);
    let wanted = |tables: &[TableId], name: Option<&str>| Wanted::Tables {
        tables: tables.to_vec(),
        database: DEFAULT_DATABASE,
        rename: name.map(|name| (None, name.to_owned())),
    };
    let refused = |wanted| Landing::new(&carried, &wanted, &now).unwrap_err().message.clone();
    assert_eq!(refused(wanted(&[CUSTOMERS], None)), "relation \"customers\" already exists");
    assert!(refused(wanted(&[ORDERS], Some("o"))).contains("interleaved table without its parent"));
    let landed = landed(&carried, &wanted(&[CUSTOMERS], Some("clients")), &now);
    let clients = &landed.tables[&CUSTOMERS];
    let names: Vec<&str> = clients.all_indexes().map(|i| i.name.as_str()).collect();
    assert_eq!((clients.schema, names), (APP, vec!["clients_pkey", "clients_email_key"]));
    assert_eq!(landed.changes.len(), 1);
}

#[test]
fn a_column_that_is_being_added_takes_only_its_own_checks_along() {
    let check = |oid, expr: &str| CheckDesc {
        oid,
        name: format!("check_{oid}"),
        expr: expr.to_owned(),
        validated: false,
        enforced: true,
    };
    let before = TableDesc { checks: vec![check(90_000, "line <> 'n'")], ..log() };
    let mut after = before.clone();
    after.columns.push(column(3, "n", DataType::Int4, true));
    after.checks.push(check(90_001, "n > 0"));
    let kept = unchanging(&Transition { before: before.clone(), after }.enforced());
    assert_eq!(kept.columns, before.columns);
    assert_eq!(kept.checks, before.checks);
}
