use meridian_kv_api::{Kv, MemoryKv, ReadBound, ReadOnlyOptions, ReadWriteOptions};

use super::codec::Descriptor;
use super::*;
use crate::IndexId;
use crate::fixture::{APP, CUSTOMERS, LOG, ORDERS, customers, log, orders};

async fn change(kv: &MemoryKv, changes: Vec<CatalogChange>) -> Result<u64, CatalogError> {
    let txn = kv.begin(ReadWriteOptions::default());
    match CatalogStore::apply(&*txn, changes).await {
        Ok(version) => {
            txn.commit().await?;
            Ok(version)
        }
        Err(error) => {
            txn.rollback().await;
            Err(error)
        }
    }
}

async fn load(kv: &MemoryKv) -> CatalogSnapshot {
    let options = ReadOnlyOptions { bound: ReadBound::Strong, single_operation: false };
    CatalogStore::load(&*kv.begin_read_only(options)).await.unwrap()
}

fn app() -> CatalogChange {
    CatalogChange::CreateSchema(SchemaDesc {
        id: APP,
        database: DEFAULT_DATABASE,
        name: "app".into(),
        owner: "root".into(),
        notes: Notes::default(),
    })
}

fn create(t: TableDesc) -> CatalogChange {
    CatalogChange::CreateTable(Box::new(t))
}

async fn booted() -> MemoryKv {
    let kv = MemoryKv::new();
    kv.set_page_rows(2);
    let txn = kv.begin(ReadWriteOptions::default());
    assert!(CatalogStore::bootstrap(&*txn).await.unwrap());
    txn.commit().await.unwrap();
    kv
}

/// A store with the tables of the fixture.
async fn filled() -> MemoryKv {
    let kv = booted().await;
    let changes = vec![app(), create(customers()), create(orders()), create(log())];
    assert_eq!(change(&kv, changes).await.unwrap(), 2);
    kv
}

#[tokio::test]
async fn bootstrap_is_idempotent() {
    let kv = booted().await;
    let txn = kv.begin(ReadWriteOptions::default());
    assert!(!CatalogStore::bootstrap(&*txn).await.unwrap());
    txn.commit().await.unwrap();
    let snapshot = load(&kv).await;
    assert_eq!(snapshot.version(), 1);
    let names: Vec<&str> = snapshot.databases().map(|d| d.name.as_str()).collect();
    assert_eq!(names, ["postgres", "defaultdb", "template1"]);
    for d in snapshot.databases() {
        assert!(snapshot.schema(d.id, "public").is_some());
    }
}

#[tokio::test]
async fn what_was_written_is_read() {
    let kv = filled().await;
    let snapshot = load(&kv).await;
    assert_eq!(snapshot.version(), 2);
    assert!(snapshot.read_at() > Timestamp::ZERO);
    for expected in [customers(), orders(), log()] {
        assert_eq!(**snapshot.table(expected.id).unwrap(), expected);
    }
    let found = TableStatistics::of_rows(12.0);
    assert_eq!(change(&kv, vec![CatalogChange::SetStatistics(LOG, found.clone())]).await.unwrap(), 3);
    assert_eq!(load(&kv).await.statistics(LOG), Some(&found));
}

#[tokio::test]
async fn names_are_unique_in_their_parent() {
    let kv = filled().await;
    let mut table = log();
    table.id = TableId(17_000);
    for (schema, name, taken) in [
        (APP, "customers", true),
        (APP, "customers_pkey", true),
        (APP, "log", false),
        (log().schema, "log_pkey", false),
    ] {
        table.schema = schema;
        table.name = name.into();
        table.id = TableId(table.id.0 + 1);
        let outcome = change(&kv, vec![create(table.clone())]).await;
        if taken {
            let error = CatalogError::Duplicate { kind: ObjectKind::Relation, name: name.into() };
            assert_eq!(outcome, Err(error));
        } else {
            assert!(outcome.is_ok(), "{name}: {outcome:?}");
        }
    }
    let database = DatabaseDesc {
        id: DatabaseId(17_100),
        name: "postgres".into(),
        owner: "root".into(),
        notes: Notes::default(),
    };
    let outcome = change(&kv, vec![CatalogChange::CreateDatabase(database)]).await;
    assert_eq!(outcome, Err(CatalogError::Duplicate { kind: ObjectKind::Database, name: "postgres".into() }));
}

#[tokio::test]
async fn a_replaced_table_gives_up_its_old_names() {
    let kv = filled().await;
    let mut next = customers();
    next.version = 2;
    next.name = "clients".into();
    next.indexes.clear();
    assert_eq!(change(&kv, vec![CatalogChange::ReplaceTable(Box::new(next.clone()))]).await.unwrap(), 3);
    let outcome = change(&kv, vec![CatalogChange::ReplaceTable(Box::new(next))]).await;
    assert_eq!(outcome, Err(CatalogError::Outdated { id: CUSTOMERS.0, expected: 1, found: 2 }));
    // Both old names are free.
    let mut other = log();
    (other.id, other.schema, other.name) = (TableId(17_000), APP, "customers".into());
    change(&kv, vec![create(other.clone())]).await.unwrap();
    (other.id, other.name) = (TableId(17_001), "customers_email_key".into());
    change(&kv, vec![create(other)]).await.unwrap();
}

#[tokio::test]
#[should_panic(expected = "an index would get the number of one whose entries are yet to be removed")]
async fn numbers_of_indexes_are_not_used_again() {
    let kv = filled().await;
    let mut next = customers();
    next.version = 2;
    next.indexes.clear();
    next.next_index -= 1;
    let _ = change(&kv, vec![CatalogChange::ReplaceTable(Box::new(next))]).await;
}

#[tokio::test]
async fn a_dropped_table_waits_for_its_rows_to_go() {
    let kv = filled().await;
    let mut gone = orders();
    gone.version = 2;
    gone.dropped_at = Some(Timestamp::from_nanos(5));
    change(&kv, vec![CatalogChange::ReplaceTable(Box::new(gone))]).await.unwrap();
    let snapshot = load(&kv).await;
    assert!(snapshot.table(ORDERS).is_none());
    assert_eq!(snapshot.dropped_tables().map(|t| t.id).collect::<Vec<_>>(), [ORDERS]);
    for _ in 0..2 {
        change(&kv, vec![CatalogChange::RemoveTable(ORDERS)]).await.unwrap();
        assert_eq!(load(&kv).await.dropped_tables().count(), 0);
    }
    let outcome = change(&kv, vec![CatalogChange::DropSchema(SchemaId(9))]).await;
    assert_eq!(outcome, Err(CatalogError::Gone { kind: ObjectKind::Schema, id: 9 }));
}

async fn change_planned(
    kv: &MemoryKv,
    planned_on: u64,
    changes: Vec<CatalogChange>,
) -> Result<u64, CatalogError> {
    let txn = kv.begin(ReadWriteOptions::default());
    let outcome = CatalogStore::apply_planned(&*txn, Some(planned_on), changes).await;
    match &outcome {
        Ok(_) => drop(txn.commit().await?),
        Err(_) => txn.rollback().await,
    }
    outcome.map(|stored| stored.version)
}

#[tokio::test]
async fn a_schema_stays_while_a_name_follows_those_that_go_with_it() {
    let kv = filled().await;
    let mut first = log();
    (first.id, first.schema, first.name) = (TableId(17_000), APP, "a".into());
    change(&kv, vec![create(first.clone())]).await.unwrap();
    (first.version, first.dropped_at) = (2, Some(Timestamp::from_nanos(1)));
    let changes = vec![CatalogChange::ReplaceTable(Box::new(first)), CatalogChange::DropSchema(APP)];
    assert_eq!(change(&kv, changes).await, Err(CatalogError::InUse { kind: ObjectKind::Schema, id: APP.0 }));
}

#[tokio::test]
async fn what_goes_holds_nothing_and_what_comes_has_a_home() {
    let kv = filled().await;
    let drop_app = || vec![CatalogChange::DropSchema(APP)];
    let in_use = CatalogError::InUse { kind: ObjectKind::Schema, id: APP.0 };
    assert_eq!(change(&kv, drop_app()).await, Err(in_use.clone()));
    assert_eq!(change_planned(&kv, 2, drop_app()).await, Err(in_use));
    let overtaken = CatalogError::Overtaken { planned_on: 1, found: 2 };
    assert_eq!(change_planned(&kv, 1, drop_app()).await, Err(overtaken));

    let mut homeless = log();
    (homeless.id, homeless.schema) = (TableId(17_000), SchemaId(9));
    let gone = CatalogError::Gone { kind: ObjectKind::Schema, id: 9 };
    assert_eq!(change(&kv, vec![create(homeless.clone())]).await, Err(gone.clone()));
    let mut moved = log();
    (moved.version, moved.schema) = (2, SchemaId(9));
    assert_eq!(change(&kv, vec![CatalogChange::ReplaceTable(Box::new(moved))]).await, Err(gone));
    let schema = SchemaDesc {
        id: SchemaId(17_001),
        database: DatabaseId(9),
        name: "s".into(),
        owner: "root".into(),
        notes: Notes::default(),
    };
    let gone = CatalogError::Gone { kind: ObjectKind::Database, id: 9 };
    assert_eq!(change(&kv, vec![CatalogChange::CreateSchema(schema)]).await, Err(gone));
    assert_eq!(load(&kv).await.version(), 2, "nothing of it was written");
}

#[tokio::test]
async fn a_schema_that_has_changed_is_looked_at_again() {
    let kv = filled().await;
    let renamed = |name: &str| {
        let owner = "root".to_owned();
        let schema = SchemaDesc {
            id: APP,
            database: DEFAULT_DATABASE,
            name: name.to_owned(),
            owner,
            notes: Notes::default(),
        };
        vec![CatalogChange::ReplaceSchema(schema)]
    };
    assert_eq!(change_planned(&kv, 2, renamed("one")).await, Ok(3));
    let overtaken = CatalogError::Overtaken { planned_on: 2, found: 3 };
    assert_eq!(change_planned(&kv, 2, renamed("two")).await, Err(overtaken.clone()));
    assert_eq!(change_planned(&kv, 2, vec![CatalogChange::DropSchema(APP)]).await, Err(overtaken));
    assert_eq!(change_planned(&kv, 3, renamed("two")).await, Ok(4));
}

/// What a node knows that reads only what has changed is what one knows that reads everything.
/// Checks that of two changes, which are planned on the same catalog, each overtakes the other.
async fn assert_exclusive(setup: &[CatalogChange], one: &CatalogChange, other: &CatalogChange) {
    for (first, second) in [(one, other), (other, one)] {
        let kv = booted().await;
        change(&kv, setup.to_vec()).await.unwrap();
        let base = load(&kv).await;
        change(&kv, vec![first.clone()]).await.unwrap();
        let checked = Claims::of(std::slice::from_ref(second), &base).check(&base, &load(&kv).await);
        assert!(matches!(checked, Err(CatalogError::Overtaken { .. })), "{checked:?}");
    }
}

#[tokio::test]
async fn an_extension_conflicts_with_changes_of_its_schema_and_its_users() {
    let bare = (**load(&booted().await).await.database_by_id(DEFAULT_DATABASE).unwrap()).clone();
    let mut extended = bare.clone();
    extended.notes.extensions.insert("hstore".to_owned(), APP);
    let (add, remove) = (CatalogChange::ReplaceDatabase(extended), CatalogChange::ReplaceDatabase(bare));
    assert_exclusive(&[app()], &add, &CatalogChange::DropSchema(APP)).await;

    let hstore = crate::extensions::EXTENSIONS.iter().find(|e| e.name == "hstore").unwrap();
    let mut user = log();
    user.columns[0].ty = crate::extensions::types_of(hstore).next().unwrap().clone();
    assert_exclusive(&[app(), add], &remove, &create(user)).await;
}

#[tokio::test]
async fn changes_are_read_by_themselves() {
    let kv = filled().await;
    let mut known = load(&kv).await;
    let renamed = |version, name: &str| {
        let table = TableDesc { name: name.into(), version, ..customers() };
        CatalogChange::ReplaceTable(Box::new(table))
    };
    let mut gone = orders();
    (gone.version, gone.dropped_at) = (2, Some(Timestamp::from_nanos(5)));
    let mut heir = log();
    (heir.id, heir.name) = (TableId(17_000), "heir".into());
    heir.primary.name = "heir_pkey".into();
    let taken = TableDesc { name: "customers".into(), schema: APP, version: 2, ..heir.clone() };
    let steps = [
        vec![renamed(2, "clients"), CatalogChange::SetStatistics(LOG, TableStatistics::of_rows(3.0))],
        vec![create(heir)],
        vec![CatalogChange::ReplaceTable(Box::new(taken)), CatalogChange::ReplaceTable(Box::new(gone))],
        vec![CatalogChange::RemoveTable(ORDERS)],
    ];
    for (at, step) in steps.into_iter().enumerate() {
        change(&kv, step).await.unwrap();
        let options = ReadOnlyOptions { bound: ReadBound::Strong, single_operation: false };
        let next = CatalogStore::load_after(&*kv.begin_read_only(options), &known).await.unwrap();
        let whole = load(&kv).await;
        assert_eq!(next.tables().collect::<Vec<_>>(), whole.tables().collect::<Vec<_>>(), "step {at}");
        assert!(next.dropped_tables().eq(whole.dropped_tables()), "step {at}");
        for name in ["customers", "clients", "orders", "orders_placed_idx", "customers_email_key", "heir"] {
            let found = |s: &CatalogSnapshot| format!("{:?}", s.relation_in(APP, name));
            assert_eq!(found(&next), found(&whole), "step {at}: {name}");
        }
        assert_eq!(next.statistics(LOG), whole.statistics(LOG), "step {at}");
        // Every other step is read together with the one before.
        known = if at % 2 == 0 { known } else { next };
    }
}

#[test]
fn what_is_forgotten_of_the_changes_is_known() {
    let mut changes = Changes::default();
    for version in 1..=2_000 {
        changes.note(version, vec![version as u32; 3]);
    }
    assert_eq!(changes.between(1_998, 2_000), Some([1_999, 2_000].into()));
    assert_eq!(changes.between(2_000, 2_000), Some([].into()));
    assert_eq!(changes.between(1, 2_000), None, "the record has room for the last few");
    assert_eq!(changes.between(1_999, 2_001), None);
}

#[tokio::test]
async fn oids_are_fresh_user_oids() {
    let kv = MemoryKv::new();
    let first = CatalogStore::allocate_oid(&kv).await.unwrap();
    let second = CatalogStore::allocate_oid(&kv).await.unwrap();
    assert!(first > FIRST_USER_OID && second > first);
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|b| format!("{b:02x}")).collect()
}

/// The bytes are on disks: a change of this test is a change of format.
#[test]
fn golden_bytes() {
    let schema = SchemaDesc {
        id: APP,
        database: DEFAULT_DATABASE,
        name: "app".into(),
        owner: "root".into(),
        notes: Notes::default(),
    };
    let database = DatabaseDesc {
        id: DatabaseId(5),
        name: "postgres".into(),
        owner: "root".into(),
        notes: Notes::default(),
    };
    let cases = [
        (Descriptor::Database(database), "0801121208051208706f7374677265731a04726f6f74".to_owned()),
        (Descriptor::Schema(schema), "08011a110890800110321a036170702204726f6f74".to_owned()),
        (Descriptor::Table(Box::new(orders())), ORDERS_BYTES.to_owned()),
    ];
    for (descriptor, golden) in cases {
        assert_eq!(hex(&descriptor.encode(0)), golden, "{descriptor:?}");
        assert_eq!(hex(&descriptor.encode(300)), format!("{golden}28ac02"), "{descriptor:?}");
        assert_eq!(Descriptor::decode_changed(&descriptor.encode(300)).unwrap(), (descriptor, 300));
    }
    assert_eq!(hex(&codec::encode_name(300, Some(IndexId(2)))), "08ac021002");
    let version = CatalogVersion { version: 300, ..CatalogVersion::default() };
    assert_eq!(hex(&codec::encode_version(version, &Changes::default())), "08ac02");
    let later = CatalogVersion {
        valid_from: Timestamp::from_nanos(258),
        before: Timestamp::from_nanos(257),
        ..version
    };
    assert_eq!(
        hex(&codec::encode_version(later, &Changes::default())),
        "08ac021102010000000000001901010000000000 00".replace(' ', "")
    );
    assert_eq!(codec::decode_version(&codec::encode_version(later, &Changes::default())).unwrap().0, later);
    assert_eq!(hex(&codec::encode_fence(Timestamp::from_nanos(258))), "090201000000000000");
    assert_eq!(hex(&statistics::encode_table(&TableStatistics::of_rows(1.0), 7)), "09000000000000f03f");
    let customers = Descriptor::Table(Box::new(customers()));
    assert_eq!(Descriptor::decode(&customers.encode(1)).unwrap(), customers);
}

const ORDERS_BYTES: &str = concat!(
    "080122c701089a8001109a80011890800122066f72646572732a04726f6f7432130801120b637573746f6d65725f69641814",
    "2001320a08021202696418172001321108031206706c6163656418ba0820012801320f080412046e6f746518930820582801",
    "3a270801109b80011a0b6f72646572735f706b65792001289d8001320408011001320408021001400242240802109c80011a",
    "116f72646572735f706c616365645f6964783204080310023a01044002520808918001100118016005680370017907000000",
    "00000000",
);

#[test]
fn foreign_bytes_are_refused() {
    for bytes in [&b""[..], b"\x08\x02", b"\x08\x01", b"\xff\xff"] {
        assert!(Descriptor::decode(bytes).is_err(), "{bytes:?}");
    }
}
