//! Rows of roles: a format byte and what follows.
//!
//! - 1: the verifier of the password, or nothing. Such a role is from before there were privileges, and may do everything.
//! - 2: a protobuf message whose tags are frozen.

use bytes::{BufMut, Bytes, BytesMut};
use prost::Message;

use super::{Attributes, Membership, RoleDesc, RoleId, RoleSetting};
use crate::ids::DatabaseId;
use crate::store::CodecError;

const VERIFIER: u8 = 1;
const RECORD: u8 = 2;

#[derive(Clone, PartialEq, Message)]
struct RoleRecord {
    #[prost(uint32, tag = "1")]
    id: u32,
    #[prost(bool, tag = "2")]
    superuser: bool,
    #[prost(bool, tag = "3")]
    inherit: bool,
    #[prost(bool, tag = "4")]
    create_role: bool,
    #[prost(bool, tag = "5")]
    create_db: bool,
    #[prost(bool, tag = "6")]
    login: bool,
    #[prost(bool, tag = "7")]
    replication: bool,
    #[prost(bool, tag = "8")]
    bypass_rls: bool,
    #[prost(sint32, tag = "9")]
    connection_limit: i32,
    #[prost(sint64, optional, tag = "10")]
    valid_until: Option<i64>,
    #[prost(string, optional, tag = "11")]
    verifier: Option<String>,
    #[prost(message, repeated, tag = "12")]
    memberships: Vec<MembershipRecord>,
    #[prost(message, repeated, tag = "13")]
    settings: Vec<SettingRecord>,
    #[prost(string, optional, tag = "14")]
    comment: Option<String>,
    /// The version of the catalog that has written it.
    #[prost(uint64, tag = "15")]
    changed: u64,
    #[prost(fixed64, tag = "620")]
    created: u64,
}

#[derive(Clone, PartialEq, Message)]
struct MembershipRecord {
    #[prost(uint32, tag = "1")]
    of: u32,
    #[prost(bool, tag = "2")]
    admin: bool,
    #[prost(uint32, tag = "3")]
    by: u32,
    #[prost(bool, optional, tag = "300")]
    inherits: Option<bool>,
    #[prost(bool, tag = "301")]
    cannot_set: bool,
}

#[derive(Clone, PartialEq, Message)]
struct SettingRecord {
    /// 0 for all.
    #[prost(uint32, tag = "1")]
    database: u32,
    #[prost(string, tag = "2")]
    name: String,
    #[prost(string, tag = "3")]
    value: String,
}

pub(super) fn encode(role: &RoleDesc, changed: u64) -> Bytes {
    let Attributes { superuser, inherit, create_role, create_db, login, replication, bypass_rls } =
        role.attributes;
    let membership = |m: &Membership| MembershipRecord {
        of: m.of.0,
        admin: m.admin,
        by: m.by.0,
        inherits: m.inherits,
        cannot_set: !m.may_set,
    };
    let setting = |s: &RoleSetting| SettingRecord {
        database: s.database.map_or(0, |d| d.0),
        name: s.name.clone(),
        value: s.value.clone(),
    };
    let record = RoleRecord {
        id: role.id.0,
        superuser,
        inherit,
        create_role,
        create_db,
        login,
        replication,
        bypass_rls,
        connection_limit: role.connection_limit,
        valid_until: role.valid_until,
        verifier: role.verifier.clone(),
        memberships: role.memberships.iter().map(membership).collect(),
        settings: role.settings.iter().map(setting).collect(),
        comment: role.comment.clone(),
        changed,
        created: role.created,
    };
    let mut out = BytesMut::new();
    out.put_u8(RECORD);
    out.put_slice(&record.encode_to_vec());
    out.freeze()
}

pub(super) fn decode(name: &str, row: &[u8]) -> Result<(RoleDesc, u64), CodecError> {
    let (&format, rest) = row.split_first().ok_or(CodecError::Missing("the format of a role"))?;
    match format {
        VERIFIER => {
            let verifier = std::str::from_utf8(rest).map_err(|_| CodecError::Missing("a role's verifier"))?;
            let role = RoleDesc::new(RoleId::of_name(name), name, Attributes::ALL);
            let verifier = Some(verifier.to_owned()).filter(|v| !v.is_empty());
            Ok((RoleDesc { verifier, ..role }, 0))
        }
        RECORD => Ok(record(name, RoleRecord::decode(rest)?)),
        format => Err(CodecError::Format(u32::from(format))),
    }
}

fn record(name: &str, r: RoleRecord) -> (RoleDesc, u64) {
    let attributes = Attributes {
        superuser: r.superuser,
        inherit: r.inherit,
        create_role: r.create_role,
        create_db: r.create_db,
        login: r.login,
        replication: r.replication,
        bypass_rls: r.bypass_rls,
    };
    let membership = |m: MembershipRecord| Membership {
        of: RoleId(m.of),
        admin: m.admin,
        by: RoleId(m.by),
        inherits: m.inherits,
        may_set: !m.cannot_set,
    };
    let setting = |s: SettingRecord| RoleSetting {
        database: (s.database != 0).then_some(DatabaseId(s.database)),
        name: s.name,
        value: s.value,
    };
    let role = RoleDesc {
        id: RoleId(r.id),
        created: r.created,
        name: name.to_owned(),
        attributes,
        connection_limit: r.connection_limit,
        valid_until: r.valid_until,
        verifier: r.verifier,
        memberships: r.memberships.into_iter().map(membership).collect(),
        settings: r.settings.into_iter().map(setting).collect(),
        comment: r.comment,
    };
    (role, r.changed)
}
