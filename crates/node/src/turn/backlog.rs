//! How much waits for the disks of a node, and what is done when that is too much.
//!
//! Each group bounds what its leader has under way, but a node has many groups, and a disk that stalls stalls them all.
//! Beyond the limit a leader pushes back: it refuses what would add more, with an error that gateways answer by trying
//! again after a pause with jitter. A follower takes an accept's news (the commit index, the lease) and not its entries,
//! which the leader sends again; so it neither grows nor holds up its group, whose quorum is elsewhere. What ends
//! transactions is let through, so that the work that was begun drains.

use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};

use meridian_paxos::{Command, Envelope, Message, Persist};

/// What an entry, or a record beside it, takes besides its command.
const RECORD_BYTES: usize = 64;

/// The node's sum counts in units of at most so many bytes, so that few commits write to it.
const UNIT_BYTES_MAX: u64 = 64 << 10;

#[derive(Default)]
#[repr(align(128))]
struct TurnBytes(AtomicU64);

/// Bytes that are queued for the log and the apply thread.
pub(super) struct Backlog {
    turns: Vec<TurnBytes>,
    /// The whole units of all turns. It may be negative for a moment, since two threads may update it in either order.
    units: AtomicI64,
    unit: u64,
    limit: u64,
}

impl Backlog {
    pub(super) fn new(limit: u64, turns: usize) -> Self {
        let turns = std::iter::repeat_with(TurnBytes::default).take(turns).collect();
        Backlog { turns, units: 0.into(), unit: (limit / 1_024).clamp(1, UNIT_BYTES_MAX), limit }
    }

    pub(super) fn add(&self, turn: usize, bytes: usize) {
        let before = self.turns[turn].0.fetch_add(bytes as u64, Ordering::Relaxed);
        self.count(before, before + bytes as u64);
    }

    pub(super) fn remove(&self, turn: usize, bytes: usize) {
        let before = self.turns[turn].0.fetch_sub(bytes as u64, Ordering::Relaxed);
        assert!(before >= bytes as u64, "{bytes} bytes leave a queue that held {before}");
        self.count(before, before - bytes as u64);
    }

    fn count(&self, before: u64, after: u64) {
        let more = (after / self.unit).cast_signed() - (before / self.unit).cast_signed();
        if more != 0 {
            self.units.fetch_add(more, Ordering::Relaxed);
        }
    }

    pub(super) fn is_full(&self) -> bool {
        u64::try_from(self.units.load(Ordering::Relaxed)).is_ok_and(|units| units * self.unit > self.limit)
    }
}

/// The size of log writes, roughly.
pub(super) fn persist_bytes(persist: &[Persist]) -> usize {
    let entry = |command: &Command| match command {
        Command::Normal(bytes) => RECORD_BYTES + bytes.len(),
        Command::Noop | Command::Membership(_) => RECORD_BYTES,
    };
    let one = |persist: &Persist| match persist {
        Persist::Entries(entries) => entries.iter().map(|e| entry(&e.command)).sum(),
        Persist::HardState(_) | Persist::Truncate(_) | Persist::Archive(_) => RECORD_BYTES,
    };
    persist.iter().map(one).sum()
}

/// Takes out of a message what would have to be written. False where nothing is left of it; the sender repeats itself.
pub(crate) fn lighten(envelope: &mut Envelope) -> bool {
    match &mut envelope.message {
        Message::Accept { entries, .. } => {
            // Without entries it is a heartbeat.
            entries.clear();
            true
        }
        Message::Learn { .. } => false,
        _ => true,
    }
}
