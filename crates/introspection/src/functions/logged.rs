//! Spells types, defaults and names of objects for the change log, whose readers have no catalog.

use std::borrow::Cow;
use std::net::SocketAddr;

use meridian_catalog::{CatalogSnapshot, ColumnDesc};
use meridian_datum::{DataType, Datum, PostgresVersion, Result, SqlError};

use super::describe::format_type;
use super::{Scope, SessionInfo, stored_text};
use crate::pg_catalog::relations::shown_default;

/// Writes names as a session with a fixed search path sees them, so that the log does not depend on its writer.
pub struct Speller<'a> {
    /// The writer's catalog.
    pub snapshot: &'a CatalogSnapshot,
    /// The name of the logged table's database.
    pub database: &'a str,
    /// The schema whose objects need no qualifier.
    pub path: &'a str,
    /// Decides which built-in functions have names.
    pub version: PostgresVersion,
}

impl Speller<'_> {
    fn scope(&self) -> Scope<'_> {
        Scope { snapshot: self.snapshot, session: self }
    }

    /// `format_type`, with or without the type's modifier.
    pub fn type_text(&self, ty: &DataType, has_modifier: bool) -> String {
        let modifier = if has_modifier { Datum::Int(ty.type_modifier().into()) } else { Datum::Null };
        let text = format_type(&[Datum::Int(ty.oid().into()), modifier], self.scope());
        text.expect_str().unwrap_or_default().to_owned()
    }

    /// A column's default, as `pg_get_expr` gives it.
    pub fn default_text(&self, column: &ColumnDesc) -> Option<String> {
        shown_default(column).filter(|_| !column.generated).map(|text| stored_text(text, self.scope()))
    }
}

impl SessionInfo for Speller<'_> {
    fn database(&self) -> &str {
        self.database
    }

    fn user(&self) -> Cow<'_, str> {
        Cow::Borrowed("")
    }

    fn session_user(&self) -> Cow<'_, str> {
        self.user()
    }

    /// An unlisted login has all privileges, so no schema is hidden from it.
    fn unlisted_login(&self) -> Option<&str> {
        Some("")
    }

    fn search_path(&self) -> Vec<String> {
        vec![self.path.to_owned()]
    }

    fn postgres_version(&self) -> PostgresVersion {
        self.version
    }

    fn backend_pid(&self) -> i32 {
        0
    }

    fn client_address(&self) -> Option<SocketAddr> {
        None
    }

    fn server_address(&self) -> Option<SocketAddr> {
        None
    }

    fn server_start(&self) -> i64 {
        0
    }

    fn transaction_id(&self) -> i64 {
        0
    }

    fn assigned_transaction_id(&self) -> Option<i64> {
        None
    }

    fn setting(&self, _: &str) -> Option<String> {
        None
    }

    fn set_setting(&self, _: &str, _: Option<&str>, _: bool) -> Result<String> {
        Err(SqlError::unsupported("set_config in this place"))
    }
}
