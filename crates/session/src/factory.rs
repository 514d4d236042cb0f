//! Making sessions, and knowing which there are.

use std::sync::Arc;

use async_trait::boxed;
use futures::future::BoxFuture;
use meridian_catalog::collation::{Locale, TEMPLATE};
use meridian_catalog::{CatalogCache, RoleDesc, truncated};
use meridian_datum::{PostgresVersion, SqlError, SqlState};
use meridian_exec::sql_error;
use meridian_kv_api::{Cluster, Kv};
use meridian_plan::session::Isolation;
use meridian_services::modes::isolation_name;
use meridian_services::settings::{Setter, Settings};
use meridian_services::{ServerSettings, Services};

use crate::api::SessionParams;
use crate::jobs::JobRunner;
use crate::roles;
use crate::roles::Login;
use crate::session::Session;

/// Makes sessions. Cheap to clone.
#[derive(Clone)]
pub struct SessionFactory {
    pub(crate) shared: Arc<Services>,
    pub(crate) sent: Arc<crate::sent::Sent>,
    runner: Option<&'static dyn JobRunner>,
}

impl SessionFactory {
    /// A factory of sessions on a store.
    pub fn new(
        kv: Arc<dyn Kv>,
        cluster: Arc<dyn Cluster>,
        catalog: Arc<CatalogCache>,
        server: ServerSettings,
    ) -> Self {
        SessionFactory {
            shared: Services::new(kv, cluster, catalog, server),
            sent: Arc::default(),
            runner: None,
        }
    }

    /// Lets its sessions start the jobs that run statements.
    #[must_use]
    pub fn with_runner(self, runner: &'static dyn JobRunner) -> Self {
        SessionFactory { runner: Some(runner), ..self }
    }

    pub(crate) fn runner(&self) -> Result<&'static dyn JobRunner, SqlError> {
        self.runner.ok_or_else(|| SqlError::internal("this node runs no jobs"))
    }

    /// The services that its sessions share.
    pub fn services(&self) -> &Arc<Services> {
        &self.shared
    }

    /// Cuts a client's role and database to the length that CREATE keeps. It must precede the rules for logins, so that
    /// they see the names that are looked up. Release 0.5 stored longer names whole, and those stay reachable.
    pub fn cut_names(&self, params: &mut SessionParams) {
        let (user, database) = (truncated(&params.user).len(), truncated(&params.database).len());
        if user < params.user.len() && self.shared.known_catalog().roles().named(&params.user).is_none() {
            params.user.truncate(user);
        }
        if database < params.database.len()
            && self.shared.known_catalog().database(&params.database).is_none()
        {
            params.database.truncate(database);
        }
    }

    /// Begins a session.
    ///
    /// # Errors
    /// 3D000 for an unknown database; the errors of `SET` for settings of the start-up packet.
    #[boxed]
    pub async fn open(&self, params: SessionParams) -> Result<Session, SqlError> {
        self.shared.login_step(Some(&params.database), self.check_site(), drop).await?;
        if params.database == TEMPLATE
            && self.shared.kv.site_role().writes()
            && self.shared.catalog.latest().database(TEMPLATE).is_none()
        {
            self.create_template().await?;
        }
        let (catalog, is_cut_off) = self.shared.catalog_for(Some(&params.database)).await?;
        let Some(database) = catalog.database(&params.database).cloned() else {
            let message = format!("database \"{}\" does not exist", params.database);
            return Err(SqlError::new(SqlState::INVALID_CATALOG_NAME, message));
        };
        if !database.allows_connections() {
            let message = format!("database \"{}\" is not currently accepting connections", database.name);
            return Err(SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
                .with_hint("ALTER DATABASE ... ALLOW_CONNECTIONS true opens it."));
        }
        let mut login = self.admit(&params, catalog).await?;
        // Settings of the role come after those of the database, and win.
        login.settings.splice(..0, meridian_catalog::settings_in(&database.notes.hints));
        let replicates = params.replicates;
        let session = self.open_as(params, login)?;
        if is_cut_off {
            session.client.note_cut_off(&session.txn);
        }
        let locale = database.locale();
        if locale != Locale::of_cluster() {
            session.client.settings.lock().note_locale(&locale.collate, &locale.ctype);
        }
        if database.dense_era().is_some() {
            session.client.settings.lock().note_dense_ids();
        }
        if replicates {
            session.client.check_may_replicate(&session.snapshot())?;
        }
        Ok(session)
    }

    /// Creates `template1` in a cluster that an earlier release has made.
    fn create_template(&self) -> BoxFuture<'_, Result<String, SqlError>> {
        self.ask("CREATE DATABASE IF NOT EXISTS template1")
    }

    /// Begins a session of a role that is let in.
    pub(crate) fn open_as(&self, params: SessionParams, mut login: Login) -> Result<Session, SqlError> {
        let level = self.shared.server.cluster.default_isolation();
        if level != Isolation::Serializable {
            // It comes first, so that the database, the role and the client override it.
            login
                .settings
                .insert(0, ("default_transaction_isolation".to_owned(), isolation_name(level).to_owned()));
        }
        let version = self.shared.server.cluster.default_postgres_version();
        if version != PostgresVersion::default() {
            login.settings.insert(0, (PostgresVersion::STORED_SETTING.to_owned(), version.name().to_owned()));
        }
        let defaults = &self.shared.server.defaults;
        let catalog = self.shared.known_catalog();
        let at_login = Setter::at_login(&catalog, &params.user, login.is_unlisted);
        let setter = Setter { geography: Some(self.shared.kv.geography()), ..at_login };
        let mut settings = Settings::at_login(setter, defaults, &login.settings, &params.settings)?;
        settings.limit_rights(version);
        let is_open = catalog.has(meridian_types::Gate::Sql4)
            || self.shared.server.cluster.has(meridian_types::Gate::Sql4);
        meridian_services::settings::check_version_is_open(settings.effective().postgres_version, is_open)?;
        params.system_user.iter().for_each(|proven| settings.note_system_user(proven));
        let session =
            Session::new(self.clone(), self.shared.next_session(), params, settings, login.is_unlisted);
        // A copy that has started alone does not know its site's role, but takes writes.
        let is_copy = self.shared.copies.serves(&session.client.database);
        session.client.settings.lock().note_standby(!self.shared.catalog.site().role.writes() && !is_copy);
        // The client is told of all settings at start-up.
        session.client.settings.lock().changed_reports();
        Ok(session)
    }

    /// What is known of the role `name`; `None` where there is no such role.
    ///
    /// # Errors
    /// It can't be read.
    #[boxed]
    pub async fn role(&self, name: &str) -> Result<Option<RoleDesc>, SqlError> {
        let stored = async {
            self.shared.catalog.check_serves().map_err(sql_error)?;
            if self.shared.catalog.latest().serves_logins() {
                let leased =
                    self.shared.catalog.acquire_in(None).await.map_err(sql_error)?.snapshot().clone();
                return Ok(leased.roles().named(name).map(|role| RoleDesc::clone(role)));
            }
            roles::role(&*self.shared.kv, name).await
        };
        let role =
            self.shared.for_login(stored, |known| Some(RoleDesc::clone(known.roles().named(name)?))).await?;
        let now = self.shared.clock.now();
        // A password that is over is none.
        Ok(role.map(|role| match role.valid_until {
            Some(until) if until <= now => RoleDesc { verifier: None, ..role },
            _ => role,
        }))
    }

    /// The names of a role and of all that it is a member of; none where there is no such role.
    ///
    /// # Errors
    /// The catalog can't be read.
    #[boxed]
    pub async fn roles_of(&self, name: &str) -> Result<Vec<String>, SqlError> {
        let catalog = self.shared.login_catalog().await?;
        let roles = catalog.roles();
        let closure = roles.named(name).map(|role| roles.closure(role.id, false)).unwrap_or_default();
        Ok(closure.into_iter().filter_map(|id| roles.get(id)).map(|role| role.name.to_string()).collect())
    }
}
