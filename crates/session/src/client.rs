//! Who a session works for, and under which settings.

use crate::api::ResultSink;
use crate::api::Severity;
use crate::factory::SessionFactory;
use crate::held::SessionMemory;
use crate::measure::StatementClock;
use crate::roles::Identity;
use crate::run::again::Again;
use crate::txn::Txn;
use crate::volatile::VolatileSources;
use meridian_catalog::Job;
use meridian_datum::EvalContext;
use meridian_datum::SqlError;
use meridian_exec::CancelHandle;
use meridian_exec::RunContext;
use meridian_plan::ParsedStatement;
use meridian_services::Services;
use meridian_services::activity::SessionInfo;
use meridian_services::advisory::SessionLocks;
use meridian_services::sequences::SessionSequences;
use meridian_services::settings::SettingsHandle;
use meridian_services::view::View;
use meridian_types::Timestamp;
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Instant;

/// The part of a session that any command may use. It cannot run a statement, and reaches the transaction, the portals
/// or the catalog only where a caller lends them.
pub(crate) struct Client {
    pub(crate) shared: Arc<Services>,
    pub(crate) factory: SessionFactory,
    pub(crate) origin: Origin,
    /// Set if the session runs a request of another node's client.
    pub(crate) visit: Option<Arc<crate::sent::Visit>>,
    pub(crate) identity: Identity,
    pub(crate) database: Arc<str>,
    pub(crate) settings: SettingsHandle,
    /// The executor's access to this session.
    pub(crate) view: Arc<View>,
    /// The state that other sessions see, as in `pg_stat_activity`.
    pub(crate) info: Arc<Mutex<SessionInfo>>,
    /// Advisory locks.
    pub(crate) locks: Arc<SessionLocks>,
    pub(crate) sequences: Arc<SessionSequences>,
    pub(crate) cancel: CancelHandle,
    pub(crate) memory: SessionMemory,
    pub(crate) clock: StatementClock,
    pub(crate) volatile: VolatileSources,
    pub(crate) last_timestamps: LastTimestamps,
    /// Start and end of the last command tag in the sink. The tag is withdrawn if the implicit commit fails.
    pub(crate) last_tag: Option<(u64, u64)>,
    /// The client may also send replication commands.
    pub(crate) is_replication: bool,
    /// Set under the variant `again`.
    pub(crate) again: Option<Arc<Again>>,
}

meridian_exec::declare_parts!(Client {
    shared: (Unobservable, EndsVisit),
    factory: (Unchanged, Unobservable),
    origin: (Unchanged, EndsVisit),
    visit: (Unchanged, Unobservable),
    identity: (Unchanged, Carried),
    database: (Unchanged, Carried),
    settings: (Restored, Carried),
    view: (ByParts, ByParts),
    info: (Unobservable, Carried),
    locks: (Repeated, EndsVisit),
    sequences: (Repeated, Carried),
    cancel: (Unchanged, Carried),
    memory: (Unobservable, Unobservable),
    clock: (Repeated, Unobservable),
    volatile: (Repeated, EndsVisit),
    last_timestamps: (Unchanged, Carried),
    last_tag: (Restored, Unobservable),
    is_replication: (Unchanged, EndsVisit),
    again: (Unobservable, Unobservable),
});

/// The source of a session's statements.
pub enum Origin {
    Client,
    /// The node's own queries. They are not counted, audited or logged as slow.
    Node,
    /// A deferred schema change, which takes effect at `activate_at` if that is set.
    Job {
        job: Arc<Mutex<Option<Job>>>,
        activate_at: Option<Timestamp>,
    },
    /// A schedule's run, or the batches of partitioned DML. The session commits only within the job's lease.
    Runner(Arc<meridian_schema::Running>),
}

impl Origin {
    /// Counts an event of a session, unless the node itself has opened that.
    pub(crate) fn count(&self, shared: &Services, event: meridian_services::statistics::Event) {
        if !self.is_node() {
            shared.statistics.totals.note(event);
        }
    }

    pub(crate) fn is_node(&self) -> bool {
        matches!(self, Origin::Node)
    }

    pub(crate) fn runner(&self) -> Option<&meridian_schema::Running> {
        if let Origin::Runner(running) = self { Some(running) } else { None }
    }
}

/// The values of `SHOW commit_timestamp` and `SHOW read_timestamp`.
#[derive(Default)]
pub struct LastTimestamps {
    /// Commit timestamp of the last transaction that wrote.
    pub commit: Option<Timestamp>,
    /// Snapshot timestamp of the last read-only transaction.
    pub read: Option<Timestamp>,
}

impl Client {
    /// Parses a query string, and notes how long that takes.
    pub(crate) fn parse_text(&self, text: &str) -> Result<Vec<ParsedStatement>, SqlError> {
        let begun = Instant::now();
        let parsed = meridian_plan::parse(text)?;
        self.clock.note_parse(begun.elapsed());
        Ok(parsed)
    }

    /// The role, the settings and the clock of the current statement.
    pub(crate) fn context(&self, txn: &Txn) -> RunContext {
        let transaction = txn.open().map(|t| t.started);
        let profile = self.settings.effective().profile.clone();
        RunContext { profile, clock: self.volatile.clock(self.clock.started, transaction) }
    }

    /// The inputs of the current statement's built-in functions.
    pub(crate) fn eval_context(&self, txn: &Txn) -> EvalContext {
        self.volatile.eval(&self.context(txn), self.volatile.seed(self.clock.started))
    }

    /// The time in microseconds of the PostgreSQL epoch.
    pub(crate) fn now(&self) -> i64 {
        self.shared.clock.now()
    }

    /// Starts `statement_timeout`. All attempts of a statement share that time.
    pub(crate) fn start_timeout(&self) {
        self.cancel.set_timeout(self.settings.effective().statement_timeout);
    }

    /// Resets the per-statement state and shows the session as active.
    pub(crate) fn begin_statement(&mut self, text: Arc<str>) {
        self.settings.catch_up();
        self.cancel.reset();
        self.start_timeout();
        self.clock.started = self.now();
        self.clock.habit = None;
        self.clock.watched_run = None;
        self.last_tag = None;
        crate::trips::begin_request(self);
        self.view.notices.clear();
        self.view.notices.alarm.clear();
        self.sequences.begin(Vec::new());
        let mut info = self.info.lock();
        info.enter("active", self.clock.started);
        info.query = text;
        info.query_started = self.clock.started;
    }

    /// Sends ParameterStatus for the settings that have changed.
    pub(crate) fn report_settings(&mut self, sink: &mut dyn ResultSink) {
        self.report_receipt(sink);
        let changed = self.settings.lock().changed_reports();
        for (name, value) in &changed {
            sink.parameter_status(name, value);
            if *name == "application_name" {
                self.info.lock().application = value.clone();
                self.clock.application = value.clone();
            }
        }
    }

    /// Sends a notice, unless `client_min_messages` suppresses it.
    pub(crate) fn notice(&self, sink: &mut dyn ResultSink, severity: Severity, notice: &SqlError) {
        let wanted = self.settings.effective().sends(severity);
        if wanted {
            sink.notice(severity, notice);
        }
    }
}
