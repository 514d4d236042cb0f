//! Row-level security: `pg_policy` and `pg_policies`.

use meridian_catalog::{PolicyCommand, RoleId, Sql, VirtualTable};
use meridian_datum::{ArrayValue, DataType, Datum};

use super::maker::{Maker, flag, oid, text};
use super::{Context, Rows};
use crate::functions::shown;

fn expression(condition: Option<&Sql>, ctx: Context<'_>) -> Datum {
    condition.map_or(Datum::Null, |condition| text(shown(condition, &[], ctx.scope, false)))
}

pub(super) fn pg_policy(ctx: Context<'_>, table: &VirtualTable) -> Rows {
    let mut rows =
        Maker::new(table, "oid polname polrelid polcmd polpermissive polroles polqual polwithcheck");
    for (t, _) in ctx.tables() {
        for p in &t.notes.security.policies {
            let command = match p.command {
                PolicyCommand::All => "*",
                PolicyCommand::Select => "r",
                PolicyCommand::Insert => "a",
                PolicyCommand::Update => "w",
                PolicyCommand::Delete => "d",
            };
            let roles = p.roles.iter().map(|role| Datum::Int(i64::from(role.0))).collect();
            rows.push([
                oid(p.oid),
                text(&*p.name),
                oid(t.id.0),
                text(command),
                flag(p.permissive),
                Datum::Array(ArrayValue::new(DataType::Oid, roles).into()),
                expression(p.using.as_ref(), ctx),
                expression(p.check.as_ref(), ctx),
            ]);
        }
    }
    rows.finish()
}

pub(super) fn pg_policies(ctx: Context<'_>, table: &VirtualTable) -> Rows {
    let mut rows = Maker::new(table, "schemaname tablename policyname permissive roles cmd qual with_check");
    let name = |id: RoleId| match ctx.scope.snapshot.roles().get(id) {
        _ if id == RoleId::PUBLIC => Datum::from("public"),
        Some(role) => Datum::from(&*role.name),
        None => Datum::from(id.0.to_string()),
    };
    for (t, schema) in ctx.tables() {
        for p in &t.notes.security.policies {
            let command = match p.command {
                PolicyCommand::All => "ALL",
                PolicyCommand::Select => "SELECT",
                PolicyCommand::Insert => "INSERT",
                PolicyCommand::Update => "UPDATE",
                PolicyCommand::Delete => "DELETE",
            };
            let mut roles: Vec<Datum> = p.roles.iter().map(|role| name(*role)).collect();
            roles.sort_by(|a, b| a.expect_str().cmp(&b.expect_str()));
            rows.push([
                text(&*schema.name),
                text(&*t.name),
                text(&*p.name),
                text(if p.permissive { "PERMISSIVE" } else { "RESTRICTIVE" }),
                Datum::Array(ArrayValue::new(DataType::Name, roles).into()),
                text(command),
                expression(p.using.as_ref(), ctx),
                expression(p.check.as_ref(), ctx),
            ]);
        }
    }
    rows.finish()
}
