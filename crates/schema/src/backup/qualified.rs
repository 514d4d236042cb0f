//! A session in which definitions are printed with all schemas, so that no newer object can hide one of their names.

use std::borrow::Cow;
use std::net::SocketAddr;

use meridian_datum::Result;
use meridian_introspection::SessionInfo;

/// A session with an empty search path.
pub(super) struct Qualified<'a>(pub(super) &'a dyn SessionInfo);

impl SessionInfo for Qualified<'_> {
    fn search_path(&self) -> Vec<String> {
        Vec::new()
    }

    fn database(&self) -> &str {
        self.0.database()
    }

    fn user(&self) -> Cow<'_, str> {
        self.0.user()
    }

    fn session_user(&self) -> Cow<'_, str> {
        self.0.session_user()
    }

    fn unlisted_login(&self) -> Option<&str> {
        self.0.unlisted_login()
    }

    fn backend_pid(&self) -> i32 {
        self.0.backend_pid()
    }

    fn client_address(&self) -> Option<SocketAddr> {
        self.0.client_address()
    }

    fn server_address(&self) -> Option<SocketAddr> {
        self.0.server_address()
    }

    fn server_start(&self) -> i64 {
        self.0.server_start()
    }

    fn transaction_id(&self) -> i64 {
        self.0.transaction_id()
    }

    fn assigned_transaction_id(&self) -> Option<i64> {
        self.0.assigned_transaction_id()
    }

    fn setting(&self, name: &str) -> Option<String> {
        self.0.setting(name)
    }

    fn set_setting(&self, name: &str, value: Option<&str>, local: bool) -> Result<String> {
        self.0.set_setting(name, value, local)
    }

    fn postgres_version(&self) -> meridian_datum::PostgresVersion {
        self.0.postgres_version()
    }
}
