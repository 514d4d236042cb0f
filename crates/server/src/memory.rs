//! How much memory this process may use, and how much it does.

use std::sync::atomic::{AtomicIsize, Ordering};
use std::sync::{OnceLock, Weak};
use std::time::{Duration, Instant};

use meridian_node::Node;
use meridian_session::ProcessMemory;
use parking_lot::Mutex;
use rustix::process::{Resource, getrlimit};

/// Where the system does not tell.
const ASSUMED: u64 = 2 << 30;

/// The kernel is asked at most this often. In between, the allocator's count tells the change.
const MEASURE_EVERY: Duration = Duration::from_millis(20);

/// A measurement may have the allocator collect, which takes longer on a larger heap. The next one waits for so many
/// times the processor time of the last.
const REST_FACTOR: u32 = 20;

/// Caches grow with the memory beyond this. Below it, statements need the room more.
const CACHES_GROW_FROM: usize = 4 << 30;

static LIMIT: OnceLock<usize> = OnceLock::new();

/// Lets the process use no more than `bytes`. It has an effect only before the first node starts.
pub fn limit_memory(bytes: usize) {
    LIMIT.get_or_init(|| of_system().min(bytes));
}

/// Chooses the size of the allocator's pages, once the limit is known. Huge pages are quicker, but a small machine
/// cannot spare the memory that they waste.
pub fn choose_page_size() {
    if of_process() <= CACHES_GROW_FROM {
        meridian_kernel::use_small_pages();
    }
}

/// The bytes that the process may use.
pub(crate) fn of_process() -> usize {
    *LIMIT.get_or_init(of_system)
}

/// The size of a cache or a buffer: `usual`, or one part in `parts` of a small memory.
pub(crate) fn share(usual: usize, parts: usize) -> usize {
    usual.min(of_process() / parts)
}

/// A node's part of `percent` of the memory that a large machine has to spare for a cache.
pub(crate) fn spare(percent: usize) -> usize {
    of_process().saturating_sub(CACHES_GROW_FROM) / 100 * percent / crate::open_files::nodes()
}

/// The resident bytes of the process, without the pages of files, which the kernel can take back.
pub(crate) fn resident() -> Option<usize> {
    usize::try_from(kilobytes(&std::fs::read_to_string("/proc/self/status").ok()?, "RssAnon:")?).ok()
}

/// Measures the process when a large statement asks, and makes room where it is short.
#[derive(Debug)]
pub(crate) struct Gauge {
    node: Weak<Node>,
    /// The earliest time of the next measurement.
    due: Mutex<Instant>,
    /// The resident bytes less the allocator's count, at the last measurement.
    offset: AtomicIsize,
}

impl Gauge {
    pub(crate) fn new(node: Weak<Node>) -> Self {
        Gauge { node, due: Mutex::new(Instant::now()), offset: AtomicIsize::new(0) }
    }

    fn measure(&self) -> Option<()> {
        let mut bytes = resident()?;
        if bytes > of_process() / 2 {
            meridian_kernel::release_freed_memory();
            bytes = resident()?;
        }
        if let (Some(excess), Some(node)) = (bytes.checked_sub(of_process() / 16 * 11), self.node.upgrade()) {
            node.shed_pages(excess);
        }
        self.offset.store(bytes.cast_signed() - meridian_budget::process_bytes(), Ordering::Relaxed);
        Some(())
    }
}

impl ProcessMemory for Gauge {
    fn limit(&self) -> usize {
        of_process()
    }

    fn used(&self) -> usize {
        if let Some(mut due) = self.due.try_lock()
            && Instant::now() >= *due
        {
            let began = meridian_kernel::thread_time();
            self.measure();
            let spent = meridian_kernel::thread_time().saturating_sub(began);
            *due = Instant::now() + MEASURE_EVERY.max(spent * REST_FACTOR);
        }
        (meridian_budget::process_bytes() + self.offset.load(Ordering::Relaxed)).max(0).unsigned_abs()
    }
}

/// The least of the machine's memory and the limits of the process and its control groups, in bytes.
fn of_system() -> usize {
    let memory = std::fs::read_to_string("/proc/meminfo").unwrap_or_default();
    let machine = kilobytes(&memory, "MemTotal:").unwrap_or(ASSUMED);
    let limits =
        [Resource::As, Resource::Data].into_iter().filter_map(|resource| getrlimit(resource).current);
    usize::try_from(limits.chain(meridian_kernel::cgroups::memory_limit()).fold(machine, u64::min))
        .unwrap_or(usize::MAX)
}

/// A field of a file in /proc, in bytes.
fn kilobytes(text: &str, field: &str) -> Option<u64> {
    let value = text.lines().find_map(|line| line.strip_prefix(field))?;
    Some(value.trim().strip_suffix(" kB")?.parse::<u64>().ok()? << 10)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_total_is_in_kilobytes() {
        assert_eq!(kilobytes("MemTotal:        2048 kB\nMemFree:  12 kB\n", "MemTotal:"), Some(2 << 20));
        assert_eq!(kilobytes("", "MemTotal:"), None);
    }
}
