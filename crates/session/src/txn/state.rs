//! The states of a transaction, and the only function that changes them.
//!
//! ```text
//!             statement outside a block
//!   Idle ───────────────────────────────> Implicit ── Sync, end of the query string ──> Idle
//!    |                                       | BEGIN
//!    | BEGIN                                 v
//!    +────────────────────────────────────> Block ───── COMMIT, ROLLBACK ──> Idle
//!                                            |     ^
//!                                     error  v     | ROLLBACK TO SAVEPOINT
//!                                           Failed ── COMMIT, ROLLBACK ──> Idle
//! ```

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum State {
    Idle,
    /// It ends with the query string, or at Sync.
    Implicit,
    /// The client has sent BEGIN.
    Block,
    /// A statement of the block has failed.
    Failed,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Transition {
    /// A statement arrives outside a transaction.
    Open,
    Begin,
    /// A statement of a block fails. An implicit transaction ends instead.
    Fail,
    /// ROLLBACK TO, an exception handler or a retry undoes work.
    Undo,
    /// A commit or a rollback.
    End,
}

impl State {
    /// Panics for a transition that the state does not have.
    pub(crate) fn after(self, transition: Transition) -> State {
        use State::{Block, Failed, Idle, Implicit};
        match (self, transition) {
            (Idle, Transition::Open) | (Implicit, Transition::Undo) => Implicit,
            (Implicit, Transition::Begin) | (Block | Failed, Transition::Undo) => Block,
            (Block | Failed, Transition::Fail) => Failed,
            (Implicit | Block | Failed, Transition::End) => Idle,
            _ => panic!("a transaction has no transition {transition:?} from {self:?}"),
        }
    }
}
