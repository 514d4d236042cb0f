//! What binding finds out about a statement, besides its plan.

use meridian_catalog::{ObjectId, TableRef};
use meridian_datum::SqlState;

use super::permission::Accesses;
use crate::needs::Need;
use crate::planned::Notice;

/// The dependencies, required privileges, notices and side effects of a statement.
#[derive(Debug, Default)]
pub(crate) struct Effects {
    /// The objects that the plan depends on. A change to one of them invalidates the plan.
    pub(crate) uses: Vec<ObjectId>,
    /// The objects in `uses` that the statement names only as types.
    pub(crate) only_types: Vec<ObjectId>,
    /// The tables, views and columns that are read or written.
    pub(super) accesses: Accesses,
    /// The tables whose commit timestamp columns are named, also by views and policies.
    pub(crate) commit_timestamps_read: Vec<meridian_catalog::TableId>,
    /// A table of the statement has such a column.
    pub(crate) has_commit_timestamps: bool,
    /// The tables whose primary keys let the statement name columns that it does not group by.
    pub(crate) grouping_keys: Vec<meridian_catalog::TableId>,
    /// Required privileges other than those that follow from `accesses`.
    pub(super) needs: Vec<Need>,
    /// NOTICE messages for the client.
    pub(crate) notices: Vec<String>,
    /// The SQLSTATEs of the notices that have one, by position.
    states: std::collections::BTreeMap<usize, SqlState>,
    /// The statement calls a function that is slow by design.
    pub(crate) is_costly: bool,
    /// The statement calls a built-in function that reads the running clock.
    pub(crate) reads_clock: bool,
    /// A literal depends on the time of binding (`'now'::timestamptz`), so the plan must not be cached.
    pub(crate) time_dependent: bool,
    /// The statement has a clause such as FOR UPDATE.
    pub(crate) locks_rows: bool,
    /// Relations whose writers PostgreSQL stops even if the statement changes nothing, as ADD COLUMN IF NOT EXISTS.
    pub(crate) guarded: Vec<ObjectId>,
    /// The statement calls a volatile built-in function of the session, such as `nextval`.
    pub(crate) has_effects: bool,
    /// The statement calls a user-defined routine.
    pub(crate) calls_routine: bool,
    /// One of the statement's routines is not inlined.
    pub(crate) runs_routines: bool,
    /// The statement calls a volatile user-defined routine, which may write.
    pub(crate) calls_volatile: bool,
    /// How the calls with effects in the statement's own query take turns.
    pub(crate) stride: crate::Stride,
    /// Conditions with effects must stay out of that query's scans.
    pub(crate) isolates_effects: bool,
    pub(crate) cursors: crate::cursor::CursorPlan,
}

impl Effects {
    /// Adds a notice or a warning with its SQLSTATE.
    pub(crate) fn tell(&mut self, state: SqlState, message: String) {
        self.states.insert(self.notices.len(), state);
        self.notices.push(message);
    }

    pub(crate) fn take_notices(&mut self) -> Vec<Notice> {
        let states = std::mem::take(&mut self.states);
        let state = |at| states.get(&at).copied().unwrap_or(SqlState::SUCCESSFUL_COMPLETION);
        self.notices.drain(..).enumerate().map(|(at, message)| Notice { state: state(at), message }).collect()
    }

    pub(super) fn note_use(&mut self, object: ObjectId) {
        self.only_types.retain(|id| *id != object);
        if !self.uses.contains(&object) {
            self.uses.push(object);
        }
    }

    /// Records a dependency on a type. For a row type, it needs no row of the relation.
    pub(super) fn note_type(&mut self, ty: ObjectId) {
        if !self.uses.contains(&ty) {
            self.uses.push(ty);
            self.only_types.push(ty);
        }
    }

    /// Records the dependencies of SQL that became part of this statement.
    pub(super) fn note_uses_of(&mut self, inner: &Effects) {
        for id in &inner.uses {
            if inner.only_types.contains(id) { self.note_type(*id) } else { self.note_use(*id) }
        }
    }

    /// Records a dependency on a table and on the user-defined types of its columns.
    pub(super) fn note_table(&mut self, table: &TableRef) {
        self.note_use(table.id.into());
        // A search by foreign key may read the parent's flags.
        for key in table.foreign_keys.iter().filter(|key| key.flags.is_some()) {
            self.note_use(key.parent.into());
        }
        self.has_commit_timestamps |= table.has_commit_timestamps();
        for ty in
            table.columns.iter().filter(|c| !c.ty.is_commit_timestamp()).filter_map(|c| c.ty.user_type())
        {
            self.note_type(ObjectId(ty.oid));
        }
    }

    /// Adds the effects of SQL that became part of this statement: a view or a policy.
    pub(super) fn absorb(&mut self, inner: Effects) {
        self.note_uses_of(&inner);
        self.accesses.absorb(inner.accesses);
        self.needs.extend(inner.needs);
        self.commit_timestamps_read.extend(inner.commit_timestamps_read);
        self.grouping_keys.extend(inner.grouping_keys);
        self.has_commit_timestamps |= inner.has_commit_timestamps;
        self.is_costly |= inner.is_costly;
        self.reads_clock |= inner.reads_clock;
        self.time_dependent |= inner.time_dependent;
        self.locks_rows |= inner.locks_rows;
        self.has_effects |= inner.has_effects;
        self.calls_routine |= inner.calls_routine;
        self.runs_routines |= inner.runs_routines;
        self.calls_volatile |= inner.calls_volatile;
        self.cursors.policy_inputs.role |= inner.cursors.policy_inputs.role;
        self.cursors.policy_inputs.settings.extend(inner.cursors.policy_inputs.settings.iter().cloned());
    }

    /// Returns all privileges that the statement requires.
    pub(crate) fn take_needs(&mut self) -> Vec<Need> {
        let mut needs = std::mem::take(&mut self.needs);
        self.accesses.drain_into(&mut needs);
        needs
    }
}
