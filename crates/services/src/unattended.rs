//! The context of work that a node does without a session.

use std::sync::Arc;

use meridian_catalog::{Mandate, ROOT};
use meridian_datum::{Clock, SqlError};
use meridian_exec::{CancelHandle, NO_LOGIN, Owner, RunClock, RunContext};
use meridian_plan::planned::CommandTag as Tag;
use meridian_plan::session::SessionStatement;
use meridian_plan::{PlannedStatement, StatementPlan};
use meridian_schema::DdlServices;

use crate::activity::SessionInfo;
use crate::node::Services;
use crate::settings::{Setter, Settings};
use crate::view::View;

impl Services {
    /// What jobs need that are no statement.
    pub fn job_services(self: &Arc<Self>) -> Result<DdlServices, SqlError> {
        self.services_in("defaultdb")
    }

    /// The services for the node's own work in a database. That work has no privileges. It runs users' code as that
    /// code's owner, who is then its login too.
    pub(crate) fn services_in(self: &Arc<Self>, database: &str) -> Result<DdlServices, SqlError> {
        let (user, database) = (NO_LOGIN.to_owned(), database.to_owned());
        let services =
            self.services_for(&Mandate { user, is_listed: true, database, ..Mandate::default() })?;
        // The jobs that the node makes by itself are listed under this name. They run no code of users.
        let mandate = Mandate { user: ROOT.to_owned(), ..Mandate::default() };
        Ok(DdlServices { owner: ROOT.into(), mandate, ..services })
    }

    /// The services for work without a client, in the context that a job has stored. Its code is restricted.
    pub fn services_for(self: &Arc<Self>, job: &Mandate) -> Result<DdlServices, SqlError> {
        let (shared, catalog) = (self.clone(), self.known_catalog());
        // The work of a dropped role goes on without privileges, so that its change can still be undone.
        let user: Arc<str> = job.user_in(&catalog).unwrap_or(NO_LOGIN).into();
        let setter = Setter::at_login(&catalog, &user, !job.is_listed);
        let mut settings = Settings::at_login(setter, &shared.server.defaults, &settings_of(job), &[])?;
        settings.limit_rights(shared.server.cluster.default_postgres_version());
        settings.set_owner(Some(Owner { role: user.clone(), is_restricted: true }));
        let account = shared.job_account(&user);
        let memory = shared.memory_limits(settings.effective(), &account);
        let clock = shared.clock.clone();
        let context = RunContext {
            profile: settings.effective().profile.clone(),
            clock: RunClock {
                source: Some(Clock::new(move || clock.now())),
                ..RunClock::stopped(shared.clock.now())
            },
        };
        let info = SessionInfo {
            application: "jobs".into(),
            state: "active",
            ..SessionInfo::new(&shared, user.to_string(), job.database.clone(), account)
        };
        let view = View::new(shared.clone(), info, !job.is_listed, settings);
        Ok(DdlServices {
            kv: shared.kv.clone(),
            cluster: shared.cluster.clone(),
            catalog: shared.catalog.clone(),
            cancel: CancelHandle::default(),
            owner: user.clone(),
            shards_per_table: 0,
            session: Arc::new(view),
            context,
            // Jobs that somebody goes on with have in their records what is random about them.
            random: 0,
            memory,
            pace: shared.server.cluster.pace(),
            statement_text: "".into(),
            mandate: Mandate { user: user.to_string(), ..job.clone() },
            notices: None,
            statement_job: None,
            activate_at: None,
            planned_on: None,
            block: None,
            is_last: false,
            lock_timeout: None,
            claimants: None,
            temporary: None,
            scaffolding: Default::default(),
        })
    }
}

/// The settings in a job's record, by name.
pub fn settings_of(job: &Mandate) -> Vec<(String, String)> {
    // Only the jobs of sessions have these three, and a time zone is never empty.
    let named =
        [("search_path", &job.search_path), ("timezone", &job.time_zone), ("datestyle", &job.date_style)];
    let named = named.into_iter().filter(|_| !job.time_zone.is_empty());
    // A job that names no version keeps the one it began under, whatever the cluster's default has become.
    let version =
        ("postgres_version".to_owned(), meridian_datum::PostgresVersion::default().name().to_owned());
    named
        .map(|(name, value)| (name.to_owned(), value.clone()))
        .chain([version])
        .chain(job.settings.clone())
        .collect()
}

/// An empty plan that counts as a write. LOCK TABLE, routines and deferred checks use it to get a read-write
/// transaction.
pub fn write_placeholder() -> PlannedStatement {
    PlannedStatement {
        plan: StatementPlan::Session(Box::new(SessionStatement::Empty)),
        param_types: Vec::new(),
        columns: None,
        tag: Tag::Plain("LOCK TABLE"),
        ctes: Vec::new(),
        uses: Vec::new(),
        only_types: Vec::new(),
        needs: Default::default(),
        is_read_only: false,
        single_operation: false,
        writes_in_with: false,
        commit_timestamps_read: Vec::new(),
        grouping_keys: Vec::new(),
        locks_rows: false,
        guarded: Vec::new(),
        has_effects: false,
        runs_routines: false,
        writes_by_calls: false,
        calls_volatile: false,
        stride: Default::default(),
        is_costly: false,
        reads_clock: false,
        cacheable: false,
        as_of: None,
        notices: Vec::new(),
        probes: Vec::new(),
        wire_types: Default::default(),
        cursors: Default::default(),
    }
}
