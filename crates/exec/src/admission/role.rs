//! A role's limits, and what its sessions use on one node.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU8, AtomicU64, AtomicUsize};

use meridian_datum::{Result, SqlError, SqlState};
use meridian_types::Priority;
use parking_lot::Mutex;
use tokio::sync::Notify;

/// Stands for a missing limit.
const NONE: u64 = u64::MAX;

/// The settings of a role that only superusers change. `None` is no limit.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct RoleLimits {
    /// `priority`
    pub priority: Priority,
    /// `role_memory_limit` in bytes.
    pub memory: Option<u64>,
    /// `role_temp_file_limit` in bytes.
    pub temp_files: Option<u64>,
    /// `role_statement_limit`
    pub statements: Option<u64>,
}

impl RoleLimits {
    /// `true` if the role gets less than one without settings.
    pub fn restrict(&self) -> bool {
        self.priority == Priority::Low || self.memory.or(self.temp_files).or(self.statements).is_some()
    }
}

/// Counts of a session or a role.
#[derive(Clone, Copy, Debug, Default)]
pub struct Tally {
    /// Requests that have asked for admission.
    pub statements: u64,
    /// Those that got 53000.
    pub refused: u64,
    /// The time on a thread.
    pub run_nanos: u64,
    /// The time in the queues of admission, and in pauses.
    pub wait_nanos: u64,
}

impl std::ops::AddAssign for Tally {
    fn add_assign(&mut self, more: Tally) {
        self.statements += more.statements;
        self.refused += more.refused;
        self.run_nanos += more.run_nanos;
        self.wait_nanos += more.wait_nanos;
    }
}

/// A sum with a limit that may change at any time.
#[derive(Debug)]
pub(crate) struct Quota {
    used: AtomicU64,
    limit: AtomicU64,
}

impl Quota {
    fn new() -> Quota {
        Quota { used: 0.into(), limit: NONE.into() }
    }

    pub(crate) fn limit(&self) -> Option<u64> {
        Some(self.limit.load(Relaxed)).filter(|limit| *limit != NONE)
    }

    pub(crate) fn used(&self) -> u64 {
        self.used.load(Relaxed)
    }

    /// Counts what is in use already, whatever the limit.
    pub(crate) fn take(&self, amount: u64) {
        self.used.fetch_add(amount, Relaxed);
    }

    fn try_take(&self, amount: u64) -> bool {
        let limit = self.limit.load(Relaxed);
        self.used
            .fetch_update(Relaxed, Relaxed, |used| Some(used + amount).filter(|sum| *sum <= limit))
            .is_ok()
    }

    pub(crate) fn give_back(&self, amount: u64) {
        self.used.fetch_sub(amount, Relaxed);
    }
}

/// The account that all sessions, jobs and fragments of a role share on a node.
#[derive(Debug)]
pub struct RoleAccount {
    /// The role's oid; 0 for work that has no role.
    id: u32,
    priority: AtomicU8,
    /// Counts the changes of the limits.
    generation: AtomicU64,
    pub(crate) memory: Quota,
    pub(crate) temp_files: Quota,
    pub(super) statements: Quota,
    /// The operators that can spill. They are counted only by statements that began under a limit of memory.
    pub(crate) shares: AtomicUsize,
    /// Statements wait for a place in the order of this lock. Only its holder waits for `freed`.
    line: tokio::sync::Mutex<()>,
    freed: Notify,
    pub(super) sessions: AtomicUsize,
    /// The counts of sessions that have ended.
    pub(super) ended: Mutex<Tally>,
}

impl Default for RoleAccount {
    fn default() -> Self {
        RoleAccount::new(0)
    }
}

impl RoleAccount {
    pub(super) fn new(id: u32) -> Self {
        RoleAccount {
            id,
            priority: AtomicU8::new(Priority::Normal as u8),
            generation: 0.into(),
            memory: Quota::new(),
            temp_files: Quota::new(),
            statements: Quota::new(),
            shares: 0.into(),
            line: Default::default(),
            freed: Notify::new(),
            sessions: 0.into(),
            ended: Mutex::default(),
        }
    }

    /// The role's oid; 0 for work that has no role.
    pub fn id(&self) -> u32 {
        self.id
    }

    /// The id that work for another node carries. It is left out for a role that never had limits.
    pub(crate) fn sent_id(&self) -> u32 {
        if self.generation() == 0 { 0 } else { self.id }
    }

    /// The present priority.
    pub fn priority(&self) -> Priority {
        Priority::ALL[usize::from(self.priority.load(Relaxed))]
    }

    /// The present limits.
    pub fn limits(&self) -> RoleLimits {
        let [memory, temp_files, statements] =
            [&self.memory, &self.temp_files, &self.statements].map(Quota::limit);
        RoleLimits { priority: self.priority(), memory, temp_files, statements }
    }

    /// A number that changes after the limits. It is 0 until the first are set.
    pub fn generation(&self) -> u64 {
        self.generation.load(std::sync::atomic::Ordering::Acquire)
    }

    pub(crate) fn set_limits(&self, limits: RoleLimits) {
        if limits == self.limits() {
            return;
        }
        self.priority.store(limits.priority as u8, Relaxed);
        self.memory.limit.store(limits.memory.unwrap_or(NONE), Relaxed);
        self.temp_files.limit.store(limits.temp_files.unwrap_or(NONE), Relaxed);
        self.statements.limit.store(limits.statements.unwrap_or(NONE), Relaxed);
        self.generation.fetch_add(1, std::sync::atomic::Ordering::Release);
        self.freed.notify_one();
    }

    /// The bytes in memory and in temporary files.
    pub fn bytes(&self) -> (u64, u64) {
        (self.memory.used(), self.temp_files.used())
    }

    /// The counts of sessions that have ended.
    pub fn ended(&self) -> Tally {
        *self.ended.lock()
    }

    /// Asks if the role has room for `more` bytes.
    ///
    /// # Errors
    /// 53200.
    pub fn check_memory(&self, more: usize) -> Result<()> {
        let Some(limit) = self.memory.limit() else { return Ok(()) };
        if self.memory.used().saturating_add(more as u64) <= limit {
            return Ok(());
        }
        let detail =
            format!("The role's sessions on this node need more than role_memory_limit ({}kB).", limit >> 10);
        Err(SqlError::new(SqlState::OUT_OF_MEMORY, "out of memory")
            .with_detail(detail)
            .with_hint("Run fewer or smaller statements at a time, or have a superuser raise the limit."))
    }

    /// `true` if operators should spill before they take `more` bytes.
    pub(crate) fn is_short(&self, more: usize) -> bool {
        self.memory
            .limit()
            .is_some_and(|limit| self.memory.used().saturating_add(more as u64) > limit / 4 * 3)
    }

    pub(crate) fn take_temp_bytes(&self, bytes: u64) -> Result<()> {
        if self.temp_files.try_take(bytes) {
            return Ok(());
        }
        let limit = self.temp_files.limit().unwrap_or_default() >> 10;
        let message = format!("temporary file size exceeds role_temp_file_limit ({limit}kB)");
        Err(SqlError::new(SqlState::CONFIGURATION_LIMIT_EXCEEDED, message)
            .with_detail("The limit is for all statements of the role on this node."))
    }

    /// Waits for a place among the role's statements. A future that is dropped has taken none.
    pub(super) async fn take_place(&self) {
        let _first_in_line = self.line.lock().await;
        while !self.statements.try_take(1) {
            self.freed.notified().await;
        }
    }

    pub(super) fn leave_place(&self) {
        self.statements.give_back(1);
        self.freed.notify_one();
    }
}
