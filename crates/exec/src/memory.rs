//! Memory that one statement may hold in hash tables, sorts and materialised rows.
//!
//! ```text
//!   0 ----------------------------------- 3/4 ----------- 7/8 ------------ limit
//!     operators that spill: each as much      | the least    | everything
//!     as it likes, together so much           | each may have| else: 53200
//! ```
//! Operators that can put their rows into temporary files have a [`Share`], all others a [`Reservation`]. A share may grow as
//! long as the statement has memory left. When it has not, the share keeps its part of an eighth of the limit, however
//! much the other operators hold, so that each of them gets on.
//!
//! The same holds for all statements of a role together, under its `role_memory_limit`.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use meridian_datum::{Result, SqlError, SqlState};
use meridian_tuning::tunable;

use crate::admission::RoleAccount;
use crate::cancel::CancelHandle;
use crate::node_memory::{NodeMemory, SMALL};
use crate::spill::TemporaryFiles;

tunable! {
    /// The most that one operator holds. Texts of a column are addressed by 32 bits.
    const SHARE_MAX: usize = 2 << 30, small = 1 << 10;
}

/// What each statement of a session may have.
#[derive(Clone, Debug)]
pub struct MemoryLimits {
    /// Bytes in memory.
    pub memory: usize,
    /// Where it puts rows beyond that; without it, it fails.
    pub files: Option<TemporaryFiles>,
    /// Bytes in these files; `None` is no limit.
    pub disk: Option<u64>,
    /// The account that all statements of the node draw on.
    pub node: Arc<NodeMemory>,
    /// The account that all statements of its role draw on.
    pub role: Arc<RoleAccount>,
}

/// The account of one statement.
#[derive(Clone, Debug)]
pub struct MemoryAccount(Arc<Account>);

#[derive(Debug)]
struct Account {
    limit: usize,
    used: AtomicUsize,
    /// How many operators have a share.
    shares: AtomicUsize,
    disk: Option<DiskAccount>,
    node: Arc<NodeMemory>,
    role: Arc<RoleAccount>,
}

/// Bytes in temporary files that one statement may have.
#[derive(Debug)]
pub(crate) struct DiskAccount {
    pub(crate) files: TemporaryFiles,
    /// `None` is no limit.
    limit: Option<u64>,
    used: AtomicU64,
}

/// Bytes taken from an account by one operator, given back when dropped.
#[derive(Debug)]
pub struct Reservation {
    account: MemoryAccount,
    bytes: usize,
}

/// Memory of an operator that can put its rows into temporary files, given back when dropped.
#[derive(Debug)]
pub(crate) struct Share {
    account: MemoryAccount,
    bytes: usize,
    peak: usize,
    /// It is counted among the shares of its role.
    is_of_role: bool,
}

impl MemoryAccount {
    /// An account of which nothing is taken.
    pub fn new(limits: MemoryLimits) -> Self {
        let MemoryLimits { memory, files, disk, node, role } = limits;
        let limit = role.memory.limit().map_or(memory, |of_role| memory.min(of_role as usize));
        let disk = files.map(|files| DiskAccount { files, limit: disk, used: AtomicU64::new(0) });
        let (used, shares) = (AtomicUsize::new(0), AtomicUsize::new(0));
        MemoryAccount(Arc::new(Account { limit, used, shares, disk, node, role }))
    }

    /// Refuses to hold so many bytes beside the statement.
    ///
    /// # Errors
    /// 53200 when they are more than its limit.
    pub(crate) fn check(&self, bytes: usize) -> Result<()> {
        self.0.role.check_memory(bytes)?;
        if bytes > self.0.limit { Err(out_of_memory(self.0.limit)) } else { self.0.node.check(0, bytes) }
    }

    /// The limits of memory and of temporary files.
    pub(crate) fn limits(&self) -> (usize, Option<u64>) {
        (self.0.limit, self.disk().and_then(|disk| disk.limit))
    }

    /// The account of the node.
    pub(crate) fn node(&self) -> &Arc<NodeMemory> {
        &self.0.node
    }

    /// The account of the role.
    pub(crate) fn role(&self) -> &RoleAccount {
        &self.0.role
    }

    /// Takes bytes of the disk, for the statement and for its role.
    pub(crate) fn take_temp_bytes(&self, disk: &DiskAccount, bytes: u64) -> Result<()> {
        disk.take(bytes)?;
        self.0.role.take_temp_bytes(bytes).inspect_err(|_| disk.give_back(bytes))
    }

    /// Refuses a statement that holds `used` bytes, beyond its own limit, its role's or the node's.
    fn check_held(&self, used: usize) -> Result<()> {
        self.0.role.check_memory(0)?;
        if used > self.0.limit { Err(out_of_memory(self.0.limit)) } else { self.0.node.check(used, 0) }
    }

    /// The bytes that the statement holds.
    pub fn used(&self) -> usize {
        self.0.used.load(Ordering::Relaxed)
    }

    /// An empty reservation.
    pub fn reservation(&self) -> Reservation {
        Reservation { account: self.clone(), bytes: 0 }
    }

    /// An empty share.
    pub(crate) fn share(&self) -> Share {
        self.0.shares.fetch_add(1, Ordering::Relaxed);
        let is_of_role = self.0.role.memory.limit().is_some();
        if is_of_role {
            self.0.role.shares.fetch_add(1, Ordering::Relaxed);
        }
        Share { account: self.clone(), bytes: 0, peak: 0, is_of_role }
    }

    /// Temporary files, where the statement may have some.
    pub(crate) fn disk(&self) -> Option<&DiskAccount> {
        self.0.disk.as_ref()
    }

    /// What each share may have however much the others hold.
    pub(crate) fn least_share(&self) -> usize {
        let part = |limit: usize, shares: &AtomicUsize| limit / 8 / shares.load(Ordering::Relaxed).max(1);
        let (own, role) = (part(self.0.limit, &self.0.shares), &self.0.role);
        role.memory.limit().map_or(own, |limit| own.min(part(limit as usize, &role.shares)))
    }

    /// Takes bytes; says how many are taken by then.
    fn take(&self, bytes: usize) -> usize {
        self.0.node.take(bytes);
        self.0.role.memory.take(bytes as u64);
        self.0.used.fetch_add(bytes, Ordering::Relaxed) + bytes
    }

    fn give_back(&self, bytes: usize) {
        // Short statements hold nothing, and leave the counter that all cores share alone.
        if bytes > 0 {
            self.0.node.give_back(bytes);
            self.0.role.memory.give_back(bytes as u64);
            self.0.used.fetch_sub(bytes, Ordering::Relaxed);
        }
    }
}

impl Reservation {
    /// Holds `bytes` instead of those before.
    pub(crate) fn resize(&mut self, bytes: usize) -> Result<()> {
        self.account.give_back(std::mem::take(&mut self.bytes));
        if bytes == 0 { Ok(()) } else { self.grow(bytes) }
    }

    /// Takes more.
    ///
    /// # Errors
    /// 53200 when the statement would hold more than its limit.
    pub fn grow(&mut self, bytes: usize) -> Result<()> {
        self.bytes += bytes;
        self.account.check_held(self.account.take(bytes))
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.account.give_back(self.bytes);
    }
}

impl Share {
    /// Whether the operator has to put rows into files before it takes `more` bytes. Never for a statement without files.
    pub(crate) fn is_full(&self, more: usize) -> bool {
        let account = &self.account.0;
        let own = self.bytes.saturating_add(more);
        let all = account.used.load(Ordering::Relaxed).saturating_add(more);
        account.disk.is_some()
            && self.bytes > 0
            && (SHARE_MAX.is_exceeded_by(own)
                || (all > account.limit / 4 * 3 || account.role.is_short(more))
                    && own > self.account.least_share()
                || own > SMALL && account.node.is_short(more))
    }

    /// Takes more.
    ///
    /// # Errors
    /// 53200 when the statement would hold more than its limit and has no files. Where it has, a share that is not full takes
    /// what it needs, since a single row may be larger than the limit. Its role's limit holds all the same.
    pub(crate) fn grow(&mut self, bytes: usize) -> Result<()> {
        self.bytes += bytes;
        self.peak = self.peak.max(self.bytes);
        let used = self.account.take(bytes);
        if self.account.0.disk.is_none() {
            self.account.check_held(used)
        } else {
            self.account.0.role.check_memory(0)
        }
    }

    /// Takes more for rows that can't be put into files after all.
    ///
    /// # Errors
    /// 53200 when the statement would hold more than its limit.
    pub(crate) fn hold(&mut self, bytes: usize) -> Result<()> {
        self.grow(bytes)?;
        self.account.check_held(self.account.0.used.load(Ordering::Relaxed))
    }

    /// Gives everything back.
    pub(crate) fn empty(&mut self) {
        self.account.give_back(std::mem::take(&mut self.bytes));
    }

    /// The most that it ever had.
    pub(crate) fn peak(&self) -> usize {
        self.peak
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        self.empty();
        self.account.0.shares.fetch_sub(1, Ordering::Relaxed);
        if self.is_of_role {
            self.account.0.role.shares.fetch_sub(1, Ordering::Relaxed);
        }
    }
}

/// A statement's limits as its functions ask for them.
#[derive(Debug)]
pub(crate) struct Limits {
    pub(crate) memory: MemoryAccount,
    pub(crate) cancel: CancelHandle,
}

impl meridian_datum::Budget for Limits {
    fn allow(&self, bytes: usize) -> Result<()> {
        self.cancel.check()?;
        if bytes > SMALL { self.memory.check(bytes) } else { Ok(()) }
    }

    fn limit(&self) -> usize {
        self.memory.0.limit
    }
}

impl DiskAccount {
    /// Takes bytes of the disk.
    ///
    /// # Errors
    /// 53400 when the statement would have more than `temp_file_limit`.
    pub(crate) fn take(&self, bytes: u64) -> Result<()> {
        let used = self.used.fetch_add(bytes, Ordering::Relaxed) + bytes;
        match self.limit {
            Some(limit) if used > limit => {
                self.give_back(bytes);
                let message = format!("temporary file size exceeds temp_file_limit ({}kB)", limit >> 10);
                Err(SqlError::new(SqlState::CONFIGURATION_LIMIT_EXCEEDED, message))
            }
            _ => Ok(()),
        }
    }

    pub(crate) fn give_back(&self, bytes: u64) {
        self.used.fetch_sub(bytes, Ordering::Relaxed);
    }
}

#[cold]
fn out_of_memory(limit: usize) -> SqlError {
    let limit = if limit < 1 << 20 { format!("{} kB", limit >> 10) } else { format!("{} MB", limit >> 20) };
    SqlError::new(SqlState::OUT_OF_MEMORY, "out of memory")
        .with_detail(format!("The statement needs more than the {limit} allowed to it."))
        .with_hint("Raise statement_memory_limit, or make the statement read or sort fewer rows.")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn account(memory: usize, files: Option<TemporaryFiles>, disk: Option<u64>) -> MemoryAccount {
        MemoryAccount::new(MemoryLimits { memory, files, disk, node: Arc::default(), role: Arc::default() })
    }

    #[test]
    fn the_limit_is_of_all_operators_together_and_memory_comes_back() {
        let account = account(100, None, None);
        let mut a = account.reservation();
        let mut b = account.reservation();
        a.grow(60).unwrap();
        assert_eq!(b.grow(60).unwrap_err().state, SqlState::OUT_OF_MEMORY);
        drop(b);
        drop(a);
        account.reservation().grow(100).unwrap();
    }

    #[test]
    fn without_files_a_share_is_a_reservation() {
        let account = account(100, None, None);
        let mut share = account.share();
        share.grow(100).unwrap();
        assert!(!share.is_full(1));
        assert_eq!(share.grow(1).unwrap_err().state, SqlState::OUT_OF_MEMORY);
    }

    #[test]
    fn each_share_gets_on_whatever_the_others_hold() {
        let files = TemporaryFiles::for_tests("shares");
        let account = account(1_600, Some(files), None);
        let (mut first, mut second) = (account.share(), account.share());
        first.grow(1_200).unwrap();
        assert!(first.is_full(1), "three quarters are taken");
        assert!(!second.is_full(100), "its part of an eighth");
        second.grow(100).unwrap();
        assert!(second.is_full(1));
        first.empty();
        assert!(!second.is_full(1_000), "there is memory again");
        assert_eq!(first.peak(), 1_200);
        let mut other = account.reservation();
        other.grow(1_500).unwrap();
        assert_eq!(other.grow(1).unwrap_err().state, SqlState::OUT_OF_MEMORY);
    }

    #[test]
    fn files_have_a_limit_of_their_own() {
        let files = TemporaryFiles::for_tests("limit");
        let account = account(0, Some(files), Some(4_096));
        let disk = account.disk().unwrap();
        disk.take(4_000).unwrap();
        let error = disk.take(97).unwrap_err();
        assert_eq!(error.state, SqlState::CONFIGURATION_LIMIT_EXCEEDED);
        assert_eq!(error.message, "temporary file size exceeds temp_file_limit (4kB)");
        disk.take(96).unwrap();
    }

    #[test]
    fn statements_share_the_memory_of_their_node() {
        let node = Arc::new(NodeMemory::new(100 << 20));
        let account = || {
            MemoryAccount::new(MemoryLimits {
                memory: 80 << 20,
                files: None,
                disk: None,
                node: node.clone(),
                role: Arc::default(),
            })
        };
        let (mut first, mut second, mut small) =
            (account().reservation(), account().reservation(), account().reservation());
        first.grow(70 << 20).unwrap();
        assert_eq!(second.grow(40 << 20).unwrap_err().state, SqlState::OUT_OF_MEMORY);
        small.grow(SMALL).unwrap();
        drop((first, second, small));
        assert_eq!(node.used(), 0);
        account().reservation().grow(70 << 20).unwrap();
    }

    #[test]
    fn statements_share_the_limits_of_their_role() {
        let role = Arc::new(RoleAccount::default());
        role.set_limits(crate::admission::RoleLimits {
            memory: Some(1_600),
            temp_files: Some(100),
            ..Default::default()
        });
        let files = TemporaryFiles::for_tests("role");
        let [first, second] = [(); 2].map(|()| {
            let (files, node, role) = (Some(files.clone()), Arc::default(), role.clone());
            MemoryAccount::new(MemoryLimits { memory: 1 << 30, files, disk: None, node, role })
        });
        let (mut large, mut small) = (first.share(), second.share());
        large.grow(1_100).unwrap();
        small.grow(100).unwrap();
        assert!(small.is_full(1), "three quarters of the role's memory are taken");
        assert_eq!(second.reservation().grow(401).unwrap_err().state, SqlState::OUT_OF_MEMORY);
        first.take_temp_bytes(first.disk().unwrap(), 60).unwrap();
        let error = second.take_temp_bytes(second.disk().unwrap(), 41).unwrap_err();
        assert_eq!(error.state, SqlState::CONFIGURATION_LIMIT_EXCEEDED);
        drop((large, small));
        assert_eq!(role.bytes(), (0, 60));
    }
}
