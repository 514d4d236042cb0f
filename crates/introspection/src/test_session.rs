//! A session for tests.

use std::borrow::Cow;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::net::SocketAddr;

use meridian_datum::{Result, SqlError};

use crate::SessionInfo;

/// The session of `root` in `defaultdb`.
#[derive(Default)]
pub(crate) struct TestSession {
    pub(crate) path: Vec<String>,
    pub(crate) settings: RefCell<BTreeMap<String, String>>,
}

pub(crate) fn session(path: &[&str]) -> TestSession {
    TestSession { path: path.iter().map(|s| (*s).to_owned()).collect(), ..TestSession::default() }
}

impl SessionInfo for TestSession {
    fn database(&self) -> &str {
        "defaultdb"
    }

    fn user(&self) -> Cow<'_, str> {
        Cow::Borrowed("root")
    }

    fn session_user(&self) -> Cow<'_, str> {
        Cow::Borrowed("alice")
    }

    fn unlisted_login(&self) -> Option<&str> {
        Some("alice")
    }

    fn search_path(&self) -> Vec<String> {
        self.path.clone()
    }

    fn backend_pid(&self) -> i32 {
        77
    }

    fn client_address(&self) -> Option<SocketAddr> {
        Some(([127, 0, 0, 1], 5000).into())
    }

    fn server_address(&self) -> Option<SocketAddr> {
        None
    }

    fn server_start(&self) -> i64 {
        1
    }

    fn transaction_id(&self) -> i64 {
        12
    }

    fn assigned_transaction_id(&self) -> Option<i64> {
        None
    }

    fn setting(&self, name: &str) -> Option<String> {
        self.settings.borrow().get(name).cloned()
    }

    fn set_setting(&self, name: &str, value: Option<&str>, _local: bool) -> Result<String> {
        let value = value.ok_or_else(|| SqlError::invalid_parameter("no value"))?;
        self.settings.borrow_mut().insert(name.to_owned(), value.to_owned());
        Ok(value.to_owned())
    }
}
