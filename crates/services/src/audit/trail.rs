//! One session's part of the audit log: its running statements, and the lines that its client's answers wait for.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, Ordering};

use meridian_catalog::{CatalogSnapshot, ObjectId};
use meridian_datum::{SqlError, SqlState};
use meridian_plan::{PlannedStatement, masked};
use parking_lot::Mutex;

use super::line::Line;
use super::log::Ticket;
use super::subject::{Tables, classes_of, gid_of};
use super::{Class, OF_ROLE, classes_of_role, value_of_role};
use crate::activity::SessionInfo;
use crate::node::Services;
use crate::settings::Settings;

/// The class of a line about a 42501 whose statement has no class, or no plan.
const DENIED: &str = "denied";

/// The beginnings of the server's own messages for 42501. Others come from RAISE, and may hold a secret.
const REASONS: [&str; 5] =
    ["permission denied", "must be", "must have", "new row violates", "target row violates"];

/// How a transaction has ended.
#[derive(Clone, Copy, Debug)]
pub enum Ending<'a> {
    Commit,
    Rollback,
    /// PREPARE TRANSACTION, with the name.
    Prepare(&'a str),
    /// The commit may or may not have happened.
    Unknown,
}

/// A statement whose line is still to be written.
pub struct Running {
    planned: Arc<PlannedStatement>,
    catalog: Arc<CatalogSnapshot>,
    text: Arc<str>,
    /// The class that its line names. A statement without one takes that of its functions' statements.
    class: Option<Class>,
    /// The classes under which it is logged, with those of its functions' statements.
    classes: u8,
    /// The classes that were audited when it began.
    audited: u8,
    /// The tables of its functions' statements.
    tables: BTreeSet<String>,
    /// A part of its answer has been sent, after a line of its own.
    is_announced: bool,
    pause: Option<Pause>,
}

/// Why a statement has returned without an outcome.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Pause {
    /// It runs again, or the client gets the conflict.
    Conflict,
    /// COPY FROM awaits its data.
    Data,
}

impl Running {
    pub fn new(
        planned: &Arc<PlannedStatement>,
        catalog: Arc<CatalogSnapshot>,
        text: Arc<str>,
        audited: u8,
    ) -> Running {
        let (class, classes) = classes_of(planned).unzip();
        Running {
            planned: planned.clone(),
            catalog,
            text,
            class,
            classes: classes.unwrap_or(0),
            audited,
            tables: BTreeSet::new(),
            is_announced: false,
            pause: None,
        }
    }

    pub fn is_audited(&self) -> bool {
        self.classes & self.audited != 0
    }
}

#[derive(Default)]
struct State {
    /// The outermost first. Those after it belong to its procedures.
    running: Vec<Running>,
    /// The 42501 that is on its way to the client or to a handler has its line.
    has_refusal_line: bool,
    last: Ticket,
}

/// The audit state of a session. Its client must get no byte unless [`Self::is_clear`], or after [`Self::clear`].
pub struct AuditTrail {
    shared: Arc<Services>,
    user: Arc<str>,
    database: Arc<str>,
    settings: Arc<Mutex<Settings>>,
    info: Arc<Mutex<SessionInfo>>,
    /// The classes that were audited at the start of the last statement. While it is 0, no hook takes a lock.
    audited: AtomicU8,
    /// The session runs a job, which any member of its role may have set up after SET ROLE.
    is_of_job: AtomicBool,
    /// The classes of the login role, and the count of changes of roles at which they were read.
    of_role: (AtomicU8, AtomicU64),
    is_in_transaction: AtomicBool,
    /// The open transaction has a line, and so gets one for its end.
    has_lines: AtomicBool,
    /// The open transaction may have committed, so a rollback proves nothing.
    is_in_doubt: AtomicBool,
    /// A line is unwritten, or a running statement has none yet.
    holds_answers: AtomicBool,
    /// Locked before `settings` and `info`.
    state: Mutex<State>,
}

impl AuditTrail {
    pub(crate) fn new(
        shared: Arc<Services>,
        (user, database): (Arc<str>, Arc<str>),
        settings: Arc<Mutex<Settings>>,
        info: Arc<Mutex<SessionInfo>>,
    ) -> Arc<AuditTrail> {
        Arc::new(AuditTrail {
            shared,
            user,
            database,
            settings,
            info,
            audited: AtomicU8::new(0),
            is_of_job: AtomicBool::new(false),
            of_role: (AtomicU8::new(0), AtomicU64::new(u64::MAX)),
            is_in_transaction: AtomicBool::new(false),
            has_lines: AtomicBool::new(false),
            is_in_doubt: AtomicBool::new(false),
            holds_answers: AtomicBool::new(false),
            state: Mutex::default(),
        })
    }

    /// `true` if answers need not wait.
    #[inline]
    pub fn is_clear(&self) -> bool {
        !self.holds_answers.load(Ordering::Relaxed)
    }

    /// Waits until all that the client may get now has its line. A statement that still runs gets the line `start`.
    pub async fn clear(&self) {
        let ticket = {
            let mut state = self.state.lock();
            let State { running, last, .. } = &mut *state;
            for statement in
                running.iter_mut().filter(|s| s.is_audited() && !s.is_announced && s.pause.is_none())
            {
                statement.is_announced = true;
                *last = self.queue(self.line_of(statement, "start"));
            }
            *last
        };
        self.shared.server.audit.written(ticket).await;
        let state = self.state.lock();
        let is_owed = |s: &Running| s.is_audited() && !s.is_announced;
        self.holds_answers.store(state.last > ticket || state.running.iter().any(is_owed), Ordering::Relaxed);
    }

    /// Waits for the lines so far.
    pub async fn written(&self) {
        let ticket = self.state.lock().last;
        self.shared.server.audit.written(ticket).await;
    }

    /// Audits the session like each role that could have made it run.
    pub fn begin_job(&self) {
        self.is_of_job.store(true, Ordering::Relaxed);
        self.of_role.1.store(u64::MAX, Ordering::Relaxed);
    }

    /// Works out the audited classes for a statement that begins. `role_changes` grows with each change of any role.
    pub fn refresh(&self, role_changes: u64) -> u8 {
        let (of_role, read_at) = &self.of_role;
        if read_at.load(Ordering::Relaxed) != role_changes {
            read_at.store(role_changes, Ordering::Relaxed);
            let catalog = self.shared.known_catalog();
            // A role that was dropped or renamed keeps its classes.
            if let Some(role) = catalog.roles().named(&self.user) {
                let mut classes = classes_of_role(role);
                if self.is_of_job.load(Ordering::Relaxed) {
                    for other in catalog.roles().iter().filter(|other| classes_of_role(other) != 0) {
                        let may_act_as = other.attributes.superuser
                            || catalog.roles().closure(other.id, false).contains(&role.id);
                        classes |= if may_act_as { classes_of_role(other) } else { 0 };
                    }
                }
                if of_role.swap(classes, Ordering::Relaxed) != classes {
                    self.settings.lock().note_role_limits(&[(OF_ROLE, Some(value_of_role(role).to_owned()))]);
                }
            }
        }
        let mut audited = self.shared.server.cluster.audited() | of_role.load(Ordering::Relaxed);
        if self.has_lines.load(Ordering::Relaxed) {
            audited |= Class::Transaction as u8;
        }
        self.audited.store(audited, Ordering::Relaxed);
        audited
    }

    fn is_off(&self) -> bool {
        self.audited.load(Ordering::Relaxed) == 0
    }

    /// Notes a statement that begins, in place of an earlier attempt at it. Returns its depth.
    pub fn enter(&self, statement: Running) -> usize {
        let mut state = self.state.lock();
        state.running.pop_if(|earlier| earlier.pause == Some(Pause::Conflict));
        self.holds_answers.fetch_or(statement.is_audited(), Ordering::Relaxed);
        state.running.push(statement);
        state.running.len() - 1
    }

    /// Keeps the outermost statement for a later outcome. Its retry runs those of its procedures again.
    pub fn pause(&self, depth: usize, pause: Pause) {
        let mut state = self.state.lock();
        state.running.truncate(depth.max(1));
        if depth == 0
            && let Some(statement) = state.running.first_mut()
        {
            statement.pause = Some(pause);
        }
    }

    /// Writes the line of the statement that awaits data, if there is one.
    pub fn leave_copy(&self, error: Option<&SqlError>) {
        let depth =
            self.state.lock().running.iter().position(|statement| statement.pause == Some(Pause::Data));
        if let Some(depth) = depth {
            self.leave(depth, error);
        }
    }

    /// Writes the lines of the statement at `depth`, and of those within it that were cut short.
    pub fn leave(&self, depth: usize, error: Option<&SqlError>) {
        let is_refused = error.is_some_and(is_refusal);
        let mut state = self.state.lock();
        while state.running.len() > depth
            && let Some(statement) = state.running.pop()
        {
            if statement.is_audited() || is_refused && !state.has_refusal_line {
                state.last = self.queue(with_outcome(self.line_of(&statement, "statement"), error));
            }
            state.has_refusal_line = is_refused;
        }
    }

    /// Ends a request whose error goes to the client. A 42501 gets its line here if no statement had begun.
    pub fn fail(&self, error: &SqlError, audited: u8) {
        self.leave(0, Some(error));
        let mut state = self.state.lock();
        if !std::mem::take(&mut state.has_refusal_line) && is_refusal(error) && audited != 0 {
            self.write_refusal(&mut state, "statement", error);
        }
    }

    /// Logs a 42501 that a routine's handler has caught.
    pub(crate) async fn note_caught(&self, error: &SqlError) -> Result<(), SqlError> {
        if self.is_off() {
            return Ok(());
        }
        {
            let mut state = self.state.lock();
            if std::mem::take(&mut state.has_refusal_line) {
                return Ok(());
            }
            self.shared.server.audit.check()?;
            self.write_refusal(&mut state, "caught", error);
        }
        self.written().await;
        Ok(())
    }

    /// Precedes a commit. Until its outcome is told, a rollback is logged as [`Ending::Unknown`]: the session may end
    /// while the store goes on.
    #[inline]
    pub fn doubt_outcome(&self) {
        self.is_in_doubt.store(true, Ordering::Relaxed);
    }

    /// `true` if a statement was dropped in the middle of its work.
    pub fn has_unfinished(&self) -> bool {
        self.state.lock().running.iter().any(|statement| statement.pause.is_none())
    }

    /// Follows a commit that has failed. A deferred trigger's 42501 gets its line while the transaction is still open.
    pub fn note_failed_commit(&self, error: &SqlError) {
        self.is_in_doubt.store(false, Ordering::Relaxed);
        if error.state == SqlState::STATEMENT_COMPLETION_UNKNOWN {
            self.end_transaction(Ending::Unknown);
        } else if is_refusal(error) && !self.is_off() {
            let mut state = self.state.lock();
            if !std::mem::replace(&mut state.has_refusal_line, true) {
                self.write_refusal(&mut state, "statement", error);
            }
        }
    }

    fn write_refusal(&self, state: &mut State, event: &str, error: &SqlError) {
        let line = match state.running.last() {
            Some(statement) => self.line_of(statement, event),
            None => self.line_of_request(DENIED, event),
        };
        state.last = self.queue(with_outcome(line, Some(error)));
    }

    /// Adds a statement of a function or a trigger to the line of the running statement. It gets a line of its own if
    /// none runs, as in a deferred trigger.
    pub(crate) fn note_nested(
        &self,
        planned: &PlannedStatement,
        text: &str,
        catalog: &CatalogSnapshot,
    ) -> Result<(), SqlError> {
        let audited = self.audited.load(Ordering::Relaxed);
        if audited == 0 {
            return Ok(());
        }
        let Some((class, classes)) = classes_of(planned) else { return Ok(()) };
        let mut names = BTreeSet::new();
        Tables { catalog, names: &mut names }.of_statement(planned);
        if names.is_empty() && classes & Class::Admin as u8 == 0 {
            return Ok(());
        }
        let is_audited = classes & audited != 0;
        if is_audited {
            self.shared.server.audit.check()?;
        }
        let mut state = self.state.lock();
        if let Some(outer) = state.running.last_mut() {
            outer.tables.append(&mut names);
            outer.classes |= classes;
            outer.class = outer.class.or(is_audited.then_some(class));
            self.holds_answers.fetch_or(outer.is_audited(), Ordering::Relaxed);
        } else if is_audited {
            state.last = self.queue(self.line(class.name(), "start", &names, text));
        }
        Ok(())
    }

    /// Makes the running statement a write, as `nextval` and `setval` do. A deferred trigger's call gets its own line.
    pub(crate) fn note_sequence_change(
        &self,
        function: &str,
        sequence: ObjectId,
        catalog: &CatalogSnapshot,
    ) -> Result<(), SqlError> {
        let (audited, write) = (self.audited.load(Ordering::Relaxed), Class::Write as u8);
        if audited == 0 {
            return Ok(());
        }
        let mut state = self.state.lock();
        if state.running.last().is_some_and(|statement| statement.classes & write != 0) {
            return Ok(());
        }
        let is_audited = audited & write != 0;
        if is_audited {
            self.shared.server.audit.check()?;
        }
        let mut names = BTreeSet::new();
        Tables { catalog, names: &mut names }.object(sequence);
        if let Some(statement) = state.running.last_mut() {
            statement.tables.append(&mut names);
            statement.classes |= write;
            if statement.class.map_or(is_audited, |class| class == Class::Read) {
                statement.class = Some(Class::Write);
            }
            self.holds_answers.fetch_or(statement.is_audited(), Ordering::Relaxed);
        } else if is_audited {
            state.last = self.queue(self.line(Class::Write.name(), "start", &names, function));
        }
        Ok(())
    }

    /// Adds a class to the running statement, as a call of `pg_terminate_backend` or `set_config` may do.
    pub(crate) fn note_class(&self, class: Class) {
        if !self.is_off()
            && let Some(statement) = self.state.lock().running.last_mut()
        {
            statement.classes |= class as u8;
            statement.class.get_or_insert(class);
            self.holds_answers.fetch_or(statement.is_audited(), Ordering::Relaxed);
        }
    }

    #[inline]
    pub fn begin_transaction(&self) {
        self.is_in_transaction.store(true, Ordering::Relaxed);
    }

    /// Logs the end of a transaction that has lines.
    #[inline]
    pub fn end_transaction(&self, ending: Ending<'_>) {
        if self.has_lines.load(Ordering::Relaxed) {
            self.write_end(ending);
        }
        self.is_in_transaction.store(false, Ordering::Relaxed);
        self.is_in_doubt.store(false, Ordering::Relaxed);
    }

    fn write_end(&self, ending: Ending<'_>) {
        let head = |event| self.head(Class::Transaction.name(), event);
        self.push(match ending {
            Ending::Commit => head("commit"),
            Ending::Rollback if self.is_in_doubt.load(Ordering::Relaxed) => head("unknown"),
            Ending::Rollback => head("rollback"),
            Ending::Prepare(gid) => head("prepare").text("gid", gid),
            Ending::Unknown => head("unknown"),
        });
        self.has_lines.store(false, Ordering::Relaxed);
    }

    pub fn push(&self, line: Line) {
        let mut state = self.state.lock();
        state.last = self.queue(line);
    }

    /// The caller holds `state`, and stores the ticket there.
    fn queue(&self, line: Line) -> Ticket {
        self.holds_answers.store(true, Ordering::Relaxed);
        self.has_lines.fetch_or(self.is_in_transaction.load(Ordering::Relaxed), Ordering::Relaxed);
        self.shared.server.audit.push(line)
    }

    /// The fields that say who, where and in which transaction.
    pub(super) fn head(&self, class: &str, event: &str) -> Line {
        let role = self.settings.lock().effective().role.clone();
        let mut info = self.info.lock();
        let mut transaction = String::new();
        if self.is_in_transaction.load(Ordering::Relaxed) {
            // As text, because many readers of JSON round numbers of this size.
            transaction = info.take_id(&self.shared, &self.database).number().to_string();
        }
        Line::new(class, event, self.shared.cluster.local_node().get().into())
            .text("user", &self.user)
            .text("role", &role)
            .text("database", &self.database)
            .text("client", &info.client.map(|client| client.to_string()).unwrap_or_default())
            .text("application", &info.application)
            .number("pid", info.pid)
            .text("transaction", &transaction)
    }

    fn line(&self, class: &str, event: &str, tables: &BTreeSet<String>, text: &str) -> Line {
        // Control characters mark the literals in templates.
        let text = text.replace(|c: char| c.is_control() && !c.is_whitespace(), "_");
        self.head(class, event).list("tables", tables).text("statement", &masked(&text).unwrap_or_default())
    }

    fn line_of(&self, statement: &Running, event: &str) -> Line {
        let mut names = statement.tables.clone();
        Tables { catalog: &statement.catalog, names: &mut names }.of_statement(&statement.planned);
        let line = self.line(statement.class.map_or(DENIED, Class::name), event, &names, &statement.text);
        match gid_of(&statement.planned) {
            Some(gid) => line.text("gid", gid),
            None => line,
        }
    }

    /// A line with the text that the client has sent, for which there is no plan.
    pub fn line_of_request(&self, class: &str, event: &str) -> Line {
        let text = self.info.lock().query.clone();
        self.line(class, event, &BTreeSet::new(), &text)
    }
}

fn is_refusal(error: &SqlError) -> bool {
    error.state == SqlState::INSUFFICIENT_PRIVILEGE
}

/// Adds the SQLSTATE, and for a refusal the message, which names the object.
pub fn with_outcome(line: Line, error: Option<&SqlError>) -> Line {
    let line = line.text("state", error.map_or("00000", |error| error.state.code()));
    match error.filter(|e| is_refusal(e) && REASONS.iter().any(|reason| e.message.starts_with(reason))) {
        Some(error) => line.text("reason", &error.message),
        None => line,
    }
}
