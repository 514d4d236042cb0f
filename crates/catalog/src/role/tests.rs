use super::*;

#[test]
fn rows_are_read_as_they_were_written() {
    let role = RoleDesc {
        connection_limit: 3,
        valid_until: Some(-5),
        verifier: Some("SCRAM-SHA-256$4096:c2FsdA==$a:b".into()),
        memberships: vec![
            Membership { admin: true, ..Membership::new(RoleId(16_400), RoleId::ROOT) },
            Membership {
                inherits: Some(false),
                may_set: false,
                ..Membership::new(RoleId(16_402), RoleId::ROOT)
            },
        ],
        settings: vec![RoleSetting {
            database: Some(DatabaseId(50)),
            name: "work_mem".into(),
            value: "1MB".into(),
        }],
        comment: Some("hers".into()),
        created: 9,
        ..RoleDesc::new(RoleId(16_401), "ann", Attributes { login: true, ..Attributes::PLAIN })
    };
    assert_eq!(RoleDesc::decode_changed("ann", &role.encode(7)).unwrap(), (role, 7));
}

#[test]
fn a_role_from_before_privileges_may_do_everything() {
    let old = RoleDesc::decode("app", b"\x01SCRAM-SHA-256$4096:c2FsdA==$a:b").unwrap();
    assert_eq!((old.attributes, old.id), (Attributes::ALL, RoleId::of_name("app")));
    assert_eq!(old.verifier.as_deref(), Some("SCRAM-SHA-256$4096:c2FsdA==$a:b"));
    assert_eq!(RoleDesc::decode("app", b"\x01").unwrap().verifier, None);
    assert!(RoleDesc::decode("app", b"").is_err());
    assert!(RoleDesc::decode("app", b"\x09").is_err());
}

/// `c` is a member of `b`, and that of `a`.
fn chain(b_inherits: bool) -> Roles {
    let role = |id: u32, name: &str, of: &[u32], inherit: bool| RoleDesc {
        memberships: of.iter().map(|of| Membership::new(RoleId(*of), RoleId::ROOT)).collect(),
        ..RoleDesc::new(RoleId(id), name, Attributes { inherit, ..Attributes::PLAIN })
    };
    Roles::new([role(1, "a", &[], true), role(2, "b", &[1], b_inherits), role(3, "c", &[2], true)])
}

#[test]
fn rights_are_inherited_as_far_as_roles_inherit() {
    let ids = |ids: &[u32]| ids.iter().copied().map(RoleId).collect::<BTreeSet<_>>();
    assert_eq!(chain(true).closure(RoleId(3), true), ids(&[1, 2, 3]));
    assert_eq!(chain(false).closure(RoleId(3), true), ids(&[2, 3]));
    assert_eq!(chain(false).closure(RoleId(3), false), ids(&[1, 2, 3]));
}

#[test]
fn a_role_means_the_same_while_nothing_above_it_has_changed() {
    assert!(chain(true).mean_the_same(&chain(true), ObjectId(3)));
    assert!(!chain(true).mean_the_same(&chain(false), ObjectId(3)));
    assert!(chain(true).mean_the_same(&chain(false), ObjectId(1)));
}

#[test]
fn a_grantor_without_the_admin_option_counts_as_root() {
    let member = |id: u32, by: u32, admin: bool| RoleDesc {
        memberships: vec![Membership { admin, ..Membership::new(RoleId(1), RoleId(by)) }],
        ..RoleDesc::new(RoleId(id), &format!("r{id}"), Attributes::PLAIN)
    };
    // 9 is no member. 3 has its option from it, and has passed the role on to 2.
    let grants = Roles::new([member(2, 3, false), member(3, 9, true)]).grants_of(RoleId(1));
    let grantors: Vec<_> = grants.0.iter().map(|g| (g.to.0, g.membership.by)).collect();
    assert_eq!(grantors, [(2, RoleId(3)), (3, RoleId::ROOT)]);
}
