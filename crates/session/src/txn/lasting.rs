//! The state that outlasts a ROLLBACK, but not a retry: `currval`, the counts of advisory locks, and the seed.

use meridian_datum::DrawState;
use meridian_plan::PlannedStatement;
use meridian_services::advisory::LockCounts;
use meridian_services::sequences::CurrentValues;
use meridian_services::settings::SettingsMark;

use crate::client::Client;
use crate::run::step_kind::is_command;

/// A moment of that state. Taking one copies only pointers.
pub(crate) struct Lasting {
    values: CurrentValues,
    pub(crate) locks: LockCounts,
    draws: DrawState,
}

/// The session's state before a statement that may run again within its transaction.
pub(crate) struct StatementMark {
    lasting: Lasting,
    settings: SettingsMark,
    /// The number of sequence values that earlier statements have drawn, and that must not be handed out again.
    drawn: usize,
    pub(crate) outside_calls: u32,
    /// The writes of TRUNCATE or SET CONSTRAINTS go with changes that no undo of a statement takes back.
    is_command: bool,
}

impl StatementMark {
    /// `false` if writes would have to be made again without an advisory lock that the statement has released.
    pub(crate) fn may_undo_writes(&self, client: &Client) -> bool {
        !self.is_command && !client.locks.has_released(&self.lasting.locks)
    }
}

impl Client {
    pub(crate) fn mark_lasting(&self) -> Lasting {
        Lasting { values: self.sequences.mark(), locks: self.locks.mark(), draws: self.volatile.draws.mark() }
    }

    pub(crate) fn rewind_lasting(&self, Lasting { values, locks, draws }: &Lasting) {
        self.sequences.rewind(values);
        self.locks.rewind(locks);
        self.volatile.draws.rewind(*draws);
    }

    pub(crate) fn mark_statement(&self, planned: &PlannedStatement) -> StatementMark {
        let settings = self.settings.lock().mark();
        let (drawn, outside_calls) = (self.sequences.drawn_count(), self.view.outside_calls());
        let is_command = is_command(planned);
        StatementMark { lasting: self.mark_lasting(), settings, drawn, outside_calls, is_command }
    }

    pub(crate) fn rewind_statement(&mut self, mark: &StatementMark) {
        self.rewind_lasting(&mark.lasting);
        self.settings.lock().restore(&mark.settings);
        self.sequences.run_again(mark.drawn);
        self.view.notices.clear();
    }
}
