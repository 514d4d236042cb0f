//! The one way to open a session for work that a node does on someone's behalf.

use std::sync::Arc;

use async_trait::boxed;
use meridian_catalog::{CatalogSnapshot, Mandate, ROOT};
use meridian_datum::Result;
use meridian_kv_api::KvTxn;
use meridian_plan::ParsedStatement;
use meridian_services::unattended::settings_of;
use meridian_services::view::View;

use crate::api::{Flow, ResultSink, SessionParams};
use crate::client::Origin;
use crate::factory::SessionFactory;
use crate::protocol::several::Script;
use crate::roles::Login;
use crate::session::Session;

/// Whose work a session does. There are no defaults: each field decides with whose rights which code runs.
pub struct OnBehalf {
    /// The role whose privileges the statements have.
    pub role: String,
    pub login: LoginBehind,
    pub database: String,
    pub search_path: SearchPath,
    pub settings: Vec<(String, String)>,
    pub origin: Origin,
}

/// The login to which `RESET ROLE` and `SET SESSION AUTHORIZATION` could lead. It is never stronger than the role.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum LoginBehind {
    /// The role itself, which need not be allowed to log in. Once it is dropped, it has no privileges.
    Role,
    /// A name that was let in without a role, and so is a superuser.
    Unlisted,
    /// The role logs in as a client would, with all checks and its stored settings.
    Client,
}

impl LoginBehind {
    /// That of an object's owner. An owner cannot be dropped, so one without a role has never had one.
    pub fn of_owner(catalog: &CatalogSnapshot, owner: &str) -> Self {
        if catalog.roles().named(owner).is_some() { LoginBehind::Role } else { LoginBehind::Unlisted }
    }
}

/// Where the statements find names without a schema.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum SearchPath {
    /// Only in `pg_catalog`, so that no user's function can take the place of a built-in one.
    Catalog,
    /// Where the settings say. This is for a text that the role has written itself.
    OfSettings,
}

impl OnBehalf {
    /// The node's own queries, which run as `root` in sessions that nobody sees.
    pub fn of_node(database: String, settings: Vec<(String, String)>) -> Self {
        OnBehalf {
            role: ROOT.to_owned(),
            login: LoginBehind::Role,
            database,
            search_path: SearchPath::Catalog,
            settings,
            origin: Origin::Node,
        }
    }
}

impl SessionFactory {
    /// Opens the session of a job.
    ///
    /// # Errors
    /// The job's role was dropped, or a setting is refused.
    #[boxed]
    pub async fn open_for(&self, mandate: &Mandate, origin: Origin) -> Result<Session> {
        let catalog =
            self.shared.catalog.acquire().await.map_err(meridian_exec::sql_error)?.snapshot().clone();
        let behalf = OnBehalf {
            role: mandate.user_in(&catalog)?.to_owned(),
            login: if mandate.is_listed { LoginBehind::Role } else { LoginBehind::Unlisted },
            database: mandate.database.clone(),
            search_path: SearchPath::OfSettings,
            settings: settings_of(mandate),
            origin,
        };
        self.open_on_behalf(behalf).await
    }

    /// Opens a session without a client.
    ///
    /// # Errors
    /// A setting is refused, or a [`LoginBehind::Client`] is.
    #[boxed]
    pub async fn open_on_behalf(&self, behalf: OnBehalf) -> Result<Session> {
        let OnBehalf { role, login, database, search_path, mut settings, origin } = behalf;
        if search_path == SearchPath::Catalog {
            settings.push(("search_path".to_owned(), "pg_catalog".to_owned()));
        }
        let params = SessionParams { user: role, database, ..SessionParams::default() };
        let mut session = match login {
            LoginBehind::Client => self.open(SessionParams { settings, ..params }).await?,
            _ => self.open_as(params, Login { is_unlisted: login == LoginBehind::Unlisted, settings })?,
        };
        match origin {
            Origin::Node => drop(self.shared.sessions.lock().remove(&session.id())),
            Origin::Job { .. } | Origin::Runner(_) => {
                crate::role_limits::of_job(&mut session.client);
                session.client.view.trail.begin_job();
            }
            Origin::Client => {}
        }
        session.client.origin = origin;
        Ok(session)
    }
}

impl Session {
    /// The session's share of the node's services.
    pub fn view(&self) -> &View {
        &self.client.view
    }

    /// The store's transaction, once a statement has begun it.
    pub fn store_txn(&self) -> Option<Arc<dyn KvTxn>> {
        self.txn.attempt.kv.clone()
    }

    /// Runs a statement that the node has parsed itself, like a query string.
    ///
    /// # Errors
    /// Those of the statement.
    #[boxed]
    pub async fn run_parsed(&mut self, parsed: ParsedStatement, sink: &mut dyn ResultSink) -> Result<Flow> {
        self.client.begin_statement(parsed.text.clone());
        self.script = Some(Script::new(vec![Arc::new(parsed)]));
        let result = self.run_script(sink).await;
        self.end_request(result, sink).await
    }
}
