use super::*;
use crate::role::{Attributes, RoleDesc, RoleId, Roles};

const OWNER: RoleId = RoleId(10);
const ANN: RoleId = RoleId(101);
const BOB: RoleId = RoleId(102);

fn roles() -> Roles {
    let role = |id, name| RoleDesc::new(id, name, Attributes::PLAIN);
    Roles::new([role(ANN, "ann"), role(BOB, "bob by name")])
}

fn grant(to: RoleId, by: RoleId, privileges: Privileges, options: bool) -> GrantChange {
    GrantChange { to, by, privileges, options, revoke: false, cascade: false }
}

#[test]
fn lists_read_like_postgres() {
    let mut list = Securable::Table.default_list(OWNER);
    let both = Privileges::SELECT.and(Privileges::UPDATE);
    list.change(&grant(ANN, OWNER, both, false), OWNER, &roles()).unwrap();
    list.change(&grant(ANN, OWNER, Privileges::SELECT, true), OWNER, &roles()).unwrap();
    list.change(&grant(RoleId::PUBLIC, OWNER, Privileges::INSERT, false), OWNER, &roles()).unwrap();
    list.change(&grant(BOB, ANN, Privileges::SELECT, false), OWNER, &roles()).unwrap();
    let texts = ["root=arwdDxt/root", "ann=r*w/root", "=a/root", "\"bob by name\"=r/ann"];
    assert_eq!(list.texts(&roles()), texts);
    let exploded = explode("ann=r*w/root", &roles());
    assert_eq!(exploded, [(OWNER, ANN, "SELECT", true), (OWNER, ANN, "UPDATE", false)]);
    assert_eq!(Securable::Database.default_list(OWNER).texts(&roles()), ["=Tc/root", "root=CTc/root"]);
}

#[test]
fn what_was_passed_on_goes_with_its_source() {
    let mut list = Securable::Table.default_list(OWNER);
    list.change(&grant(ANN, OWNER, Privileges::SELECT, true), OWNER, &roles()).unwrap();
    list.change(&grant(BOB, ANN, Privileges::SELECT, false), OWNER, &roles()).unwrap();
    let revoke = GrantChange { revoke: true, ..grant(ANN, OWNER, Privileges::SELECT, false) };
    assert_eq!(list.clone().change(&revoke, OWNER, &roles()), Err(HasDependents));
    list.change(&GrantChange { cascade: true, ..revoke }, OWNER, &roles()).unwrap();
    assert_eq!(list, Securable::Table.default_list(OWNER));
}

#[test]
fn a_new_owner_takes_the_old_ones_place() {
    let mut list = Securable::Schema.default_list(OWNER);
    list.change(&grant(ANN, OWNER, Privileges::USAGE, false), OWNER, &roles()).unwrap();
    let list = list.of_new_owner(OWNER, ANN);
    assert_eq!(list.texts(&roles()), ["ann=UC/ann"]);
}
