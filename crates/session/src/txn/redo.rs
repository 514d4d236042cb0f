//! Decides whether a client's work runs again, and how much of it. `run::redo` carries the decision out.

use super::journal::Lost;

/// Something that an undo does not take back.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Effect {
    /// The innermost statement has run a command or a schema change, of which the store knows nothing.
    Command = 1,
    /// Some routine of the client's statement has run such a command.
    RoutineCommand = 2,
    /// The client's statement has sent a part of its answer.
    Output = 4,
    /// A statement such as PREPARE has changed the session for good.
    Session = 8,
    /// The running statement has already committed a transaction.
    Commit = 16,
    /// The work has used another server, or consumed changes of a slot.
    Outside = 32,
}

/// A set of [`Effect`]s.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct Effects(u8);

impl Effects {
    pub(crate) fn has(self, effect: Effect) -> bool {
        self.0 & effect as u8 != 0
    }

    pub(crate) fn add(&mut self, effect: Effect) {
        self.0 |= effect as u8;
    }

    /// Called when the statement that has had the effect is over.
    pub(crate) fn forget(&mut self, effect: Effect) {
        self.0 &= !(effect as u8);
    }
}

/// Why work might run again.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Cause {
    /// A statement has met a row that is newer than its snapshot, and the store keeps the transaction.
    NewerRow,
    /// A statement has run past the activation of a schema change, over which the transaction can be carried.
    Activation,
    /// The store has given the transaction up. `is_hidden` is the setting `transparent_retries`.
    Conflict { is_hidden: bool },
}

/// How much of the transaction's output the client may have.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Output {
    /// None, and all requests of the transaction are at hand.
    Buffered,
    /// The answers of earlier requests.
    Earlier,
    /// A part of the running request's answer too.
    Sent,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Decision {
    /// The statement is undone and runs again, on a newer snapshot and with the locks that it has taken.
    Statement,
    /// The statement is undone, the transaction is carried, and the statement is planned again.
    Carry,
    /// A new attempt starts from nothing, and may answer differently.
    Restart,
    /// A new attempt runs the journal's steps, which must repeat their answers.
    Replay,
    /// The statement's outcome stands. If that is a conflict, its transaction is decided on next.
    Keep,
    /// The client gets the conflict, with this reason.
    Fail(Lost),
}

/// `lost` says why the journal cannot be replayed.
pub(crate) fn decide(cause: Cause, effects: Effects, output: Output, lost: Option<Lost>) -> Decision {
    let has = |effect| effects.has(effect);
    let fail = |why| Decision::Fail(lost.unwrap_or(why));
    match cause {
        Cause::NewerRow | Cause::Activation
            if output == Output::Sent || has(Effect::Outside) || has(Effect::Command) =>
        {
            Decision::Keep
        }
        Cause::NewerRow => Decision::Statement,
        Cause::Activation if has(Effect::RoutineCommand) => Decision::Keep,
        Cause::Activation => Decision::Carry,
        Cause::Conflict { .. } if has(Effect::Outside) => fail(Lost::Outside),
        Cause::Conflict { is_hidden } if !is_hidden || has(Effect::Commit) => fail(Lost::Off),
        Cause::Conflict { .. } => match output {
            Output::Sent => fail(Lost::Sent),
            Output::Buffered if !has(Effect::Session) => Decision::Restart,
            Output::Buffered | Output::Earlier => lost.map_or(Decision::Replay, Decision::Fail),
        },
    }
}

#[cfg(test)]
mod tests {
    use super::Decision::{Carry, Fail, Keep, Replay, Restart, Statement};
    use super::Output::{Buffered, Earlier, Sent};
    use super::*;

    #[test]
    fn the_table_of_decisions() {
        let causes = [
            Cause::NewerRow,
            Cause::Activation,
            Cause::Conflict { is_hidden: true },
            Cause::Conflict { is_hidden: false },
        ];
        let (lone, long) = (Some(Lost::NoBlock), Some(Lost::TooLong));
        let (off, bare) = (Fail(Lost::Off), Fail(Lost::NoBlock));
        let table = [
            (None, Buffered, lone, [Statement, Carry, Restart, bare]),
            (None, Earlier, lone, [Statement, Carry, bare, bare]),
            (None, Earlier, None, [Statement, Carry, Replay, off]),
            (None, Earlier, long, [Statement, Carry, Fail(Lost::TooLong), Fail(Lost::TooLong)]),
            (None, Sent, None, [Keep, Keep, Fail(Lost::Sent), off]),
            (None, Sent, lone, [Keep, Keep, bare, bare]),
            (Some(Effect::Command), Earlier, None, [Keep, Keep, Replay, off]),
            (Some(Effect::Command), Buffered, lone, [Keep, Keep, Restart, bare]),
            (Some(Effect::RoutineCommand), Earlier, None, [Statement, Keep, Replay, off]),
            (Some(Effect::Session), Buffered, lone, [Statement, Carry, bare, bare]),
            (Some(Effect::Session), Earlier, None, [Statement, Carry, Replay, off]),
            (Some(Effect::Commit), Buffered, lone, [Statement, Carry, bare, bare]),
            (Some(Effect::Commit), Earlier, None, [Statement, Carry, off, off]),
            (Some(Effect::Outside), Buffered, lone, [Keep, Keep, bare, bare]),
            (Some(Effect::Outside), Earlier, None, [Keep, Keep, Fail(Lost::Outside), Fail(Lost::Outside)]),
        ];
        for (effect, output, lost, expected) in table {
            let mut effects = Effects::default();
            effect.into_iter().for_each(|effect| effects.add(effect));
            let decided = causes.map(|cause| decide(cause, effects, output, lost));
            assert_eq!(decided, expected, "{effect:?}, {output:?}, {lost:?}");
        }
    }
}
