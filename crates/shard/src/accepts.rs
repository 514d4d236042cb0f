//! Tells a distant gateway of the durable accepts of its commit, so that it need not wait for the leader's quorum
//! (docs/decisions/0140).
//!
//! ```text
//!   gateway --Commit, Proposal--> leader ------Accept------> voter beside the gateway
//!   gateway <-----Proposed------- leader: its accepts, and the voters that complete the quorum
//!   gateway ------Accepted---------------------------------> that voter: Done, once the slots are durable there
//! ```
//! Neither request changes any state. A gateway that is refused waits for the leader's own answer.

use meridian_paxos::{self as paxos, Accepts};
use meridian_types::{Duration, NodeId, Slot, Timestamp, TxnId};

use crate::command::Command;
use crate::leader::Phase;
use crate::replica::{Replica, Step};
use crate::{RequestId, Response, ShardError, Vote};

/// A commit that takes longer gains little from an earlier answer.
const PATIENCE: Duration = Duration::from_secs(1);

/// The question of a gateway.
#[derive(Debug)]
pub(crate) enum Question {
    Proposal { txn: TxnId, beside: Vec<NodeId> },
    Accepted(Accepts),
}

/// A question that has no answer yet.
#[derive(Debug)]
pub(crate) struct OpenQuestion {
    id: RequestId,
    question: Question,
    pub(crate) deadline: Timestamp,
}

impl Command {
    /// The transaction that the entry commits or prepares, with its window of timestamps.
    pub(crate) fn window(&self) -> Option<(TxnId, Vote)> {
        match self {
            Command::Commit { txn, s, .. } | Command::Decide { txn, s, .. } => {
                Some((*txn, Vote { prepare_ts: *s, max_ts: *s }))
            }
            Command::Prepare(record) => Some((record.txn, record.vote())),
            _ => None,
        }
    }
}

impl Replica {
    pub(crate) fn ask_of_accepts(&mut self, id: RequestId, question: Question, cx: &mut Step<'_>) {
        if self.questions.len() >= self.config.waiters_max {
            return cx.reply(id, Err(ShardError::Overloaded));
        }
        if matches!(question, Question::Proposal { .. }) {
            // The gateway's voter is distant, so it would get the entry only at a later pulse.
            self.paxos(paxos::Input::Announce, cx);
        }
        self.questions.push(OpenQuestion { id, question, deadline: cx.now.mono + PATIENCE });
    }

    pub(crate) fn cancel_question(&mut self, id: RequestId) {
        self.questions.retain(|open| open.id != id);
    }

    pub(crate) fn answer_questions(&mut self, cx: &mut Step<'_>) {
        if self.questions.is_empty() {
            return;
        }
        for open in std::mem::take(&mut self.questions) {
            match self.answer_of(&open.question) {
                Some(answer) => cx.reply(open.id, answer),
                None if cx.now.mono >= open.deadline => cx.reply(open.id, Err(ShardError::Overloaded)),
                None => self.questions.push(open),
            }
        }
    }

    fn answer_of(&self, question: &Question) -> Option<Result<Response, ShardError>> {
        match question {
            Question::Accepted(accepts) => self.paxos.has_accepted(*accepts).then_some(Ok(Response::Done)),
            Question::Proposal { txn, beside } => {
                let Some(leader) = &self.leader else { return Some(Err(self.not_leader())) };
                let (slot, window) = leader.in_flight.iter().find_map(|(slot, flight)| {
                    flight.window.filter(|(of, _)| of == txn).map(|(_, window)| (*slot, window))
                })?;
                let (accepts, voters) = self.paxos.missing_accepts(slot, beside)?;
                (accepts.ballot == leader.ballot).then_some(Ok(Response::Proposed {
                    accepts,
                    window,
                    voters,
                }))
            }
        }
    }

    /// The slot of the transaction's prepare record, while it is in flight. A gateway that has counted the accepts
    /// itself may tell the outcome before this leader has applied the record.
    pub(crate) fn preparing_in(&self, txn: &TxnId) -> Option<Slot> {
        let leader = self.leader.as_ref()?;
        let state = leader.txns.get(txn).filter(|state| state.phase == Phase::Preparing)?;
        leader.in_flight.contains_key(&state.prepared_in).then_some(state.prepared_in)
    }
}
