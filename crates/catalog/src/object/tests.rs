use meridian_datum::{DataType, Field};

use super::*;
use crate::fixture::{APP, CUSTOMERS};
use crate::ids::ColumnId;
use crate::notes::Part;
use crate::references::Bond;
use crate::snapshot::CatalogSnapshot;
use crate::store::Descriptor;

fn head(id: u32, name: &str) -> Head {
    let mut notes = Notes::default();
    notes.comment(Part::Column(ColumnId(2)), Some("of the second".into()));
    Head { id: ObjectId(id), schema: APP, name: name.into(), owner: "root".into(), notes }
}

pub(super) fn sequence() -> SequenceDesc {
    SequenceDesc {
        head: head(17_000, "counter"),
        ty: DataType::Int4,
        start: 1,
        increment: -2,
        min: i64::MIN,
        max: 9,
        cache: 1,
        cycle: true,
        owned_by: Some((CUSTOMERS, ColumnId(1), Bond::Auto)),
        counter: Some(ObjectId(17_002)),
        first: 3,
        keeps_order: false,
        reversal: None,
    }
}

fn view() -> ViewDesc {
    let query = Sql {
        text: "SELECT \"\0 1\" FROM \"\0 0\"".into(),
        refs: vec![(CUSTOMERS.into(), Part::Whole), (CUSTOMERS.into(), Part::Column(ColumnId(2)))],
        ..Sql::default()
    };
    ViewDesc {
        head: head(17_001, "emails"),
        columns: vec![ViewColumn {
            name: "email".into(),
            ty: DataType::Varchar(Some(9)),
            source: Some(ColumnId(2)),
            default: Some("'x'".into()),
        }],
        query,
        check_option: Some(CheckOption::Cascaded),
        base: Some(CUSTOMERS.into()),
        options: vec![("security_barrier".into(), "true".into())],
    }
}

fn user_type(id: u32, name: &str, kind: TypeKind) -> TypeDesc {
    let notes = Notes::default();
    let head = Head { id: ObjectId(id), schema: APP, name: name.into(), owner: "root".into(), notes };
    TypeDesc { head, array_oid: id + 1, kind }
}

fn mood() -> TypeDesc {
    user_type(17_010, "mood", TypeKind::enum_of(["sad", "ok"].map(str::to_owned)))
}

fn positive() -> TypeDesc {
    let check = DomainCheck { name: "positive".into(), expr: "(VALUE > 0)".into(), validated: true };
    let (base, default) = (DataType::numeric(5, 2), Some("1".into()));
    user_type(
        17_012,
        "money",
        TypeKind::Domain(DomainDesc {
            base,
            not_null: true,
            not_null_name: None,
            default,
            ignores_base_default: false,
            checks: vec![check],
        }),
    )
}

fn pair() -> TypeDesc {
    let field = |name: &str, ty| Field::new(name, ty);
    let fields = vec![field("a", DataType::Int4), field("m", DataType::unresolved(17_011))];
    user_type(
        17_014,
        "pair",
        TypeKind::Composite(CompositeDesc { relation: 17_016, fields, dropped: Vec::new() }),
    )
}

#[test]
fn records_of_types_stay_as_they_are() {
    let cases = [
        (
            mood(),
            "0801322f08f28401109080011a046d6f6f642204726f6f74621908f3840112130a080a012012037361640a070a012112026f6b",
        ),
        (
            positive(),
            "0801324408f48401109080011a056d6f6e65792204726f6f74622d08f584011a2708a40d108c802818012201312a190a08706f736974697665120b2856414c5545203e2030291801",
        ),
        (
            pair(),
            "0801323408f68401109080011a04706169722204726f6f74621e08f78401221808f8840112070a01611017180112090a016d10f384011801",
        ),
    ];
    for (desc, golden) in cases {
        let bytes = Descriptor::Object(Object::Type(Arc::new(desc))).encode(0);
        let hex: String = bytes.iter().map(|b| format!("{b:02x}")).collect();
        assert_eq!(hex, golden);
    }
}

#[test]
fn a_snapshot_has_each_type_in_one_version() {
    let table = |id: u32| {
        let mut t = crate::fixture::customers();
        (t.id, t.name) = (crate::TableId(id), format!("t{id}"));
        t.columns[1].ty = DataType::unresolved(17_010);
        t.columns[3].ty = DataType::unresolved(17_011);
        Descriptor::Table(Box::new(t))
    };
    let of = |desc| Descriptor::Object(Object::Type(Arc::new(desc)));
    let before = CatalogSnapshot::of(1, Default::default(), [table(20_000), of(pair()), of(mood())]);
    let labels = |s: &CatalogSnapshot, id| {
        let t = s.table(crate::TableId(id)).unwrap().clone();
        assert!(t.columns[3].ty.is_array());
        let of = t.columns[1].ty.user_type().unwrap().clone();
        of.labels().iter().map(|l| l.name.clone()).collect::<Vec<_>>()
    };
    assert_eq!(labels(&before, 20_000), ["sad", "ok"]);
    assert!(before.user_type(17_014).unwrap().fields()[1].ty.is_array());
    let mut next = mood();
    assert!(next.add_label("fine".into(), LabelPosition::Before("ok")));
    let after = before.changed(2, Default::default(), vec![(17_010, Some(of(next)), None)]);
    assert_eq!(labels(&after, 20_000), ["sad", "fine", "ok"]);
    assert_eq!(labels(&before, 20_000), ["sad", "ok"]);
    let more = after.changed(3, Default::default(), vec![(20_001, Some(table(20_001)), None)]);
    assert_eq!(labels(&more, 20_001), ["sad", "fine", "ok"]);
    let users = more.users(ObjectId(17_010));
    assert_eq!(users.iter().filter(|u| matches!(u.from.1, Part::Column(_))).count(), 4);
}

#[test]
fn objects_come_back_from_their_records() {
    let types = [mood(), positive(), pair()].map(|desc| Object::Type(Arc::new(desc)));
    for object in
        [Object::Sequence(Arc::new(sequence())), Object::View(Arc::new(view()))].into_iter().chain(types)
    {
        let descriptor = Descriptor::Object(object);
        assert_eq!(Descriptor::decode(&descriptor.encode(1)).unwrap(), descriptor);
    }
}

#[test]
fn comments_change_nothing_for_plans() {
    let (before, mut after) = (Object::View(Arc::new(view())), Object::View(Arc::new(view())));
    after.head_mut().notes = Notes::default();
    assert!(before != after && before.means_the_same(&after));
    after.head_mut().name = "other".into();
    assert!(!before.means_the_same(&after));
}
