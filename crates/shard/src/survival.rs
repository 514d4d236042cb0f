//! A shard that has lost a majority of its voting members for good (docs/decisions/0057).
//!
//! ```text
//!   Survive{lost}, at one voter --> its quorums are all members that are left --> it is elected
//!                               --> entry Outrank --> answered; the caller removes the lost members
//! ```
//! What only the lost members had accepted is gone. It leaves a hole in the log or a shorter log, so the shard is as it was
//! at an earlier moment (`epoch.rs`). Only the voter that was told counts so, and only until it restarts: no other replica
//! can find a quorum meanwhile.

use crate::command::Command;
use crate::replica::{Replica, Step};
use crate::{RequestId, Response, ShardError};

impl Replica {
    /// Gives the shard a generation above those that the shard map and the gateways' caches may have from the lost members.
    pub(crate) fn outrank(&mut self, id: RequestId, generation: u64, cx: &mut Step<'_>) {
        if self.state.descriptor.generation >= generation {
            return cx.reply(id, Ok(Response::Done));
        }
        let leader = self.leader_mut();
        if !leader.is_draining() && leader.in_flight.is_empty() && self.can_propose() {
            self.propose_plain(Command::Outrank { generation }, cx);
        }
        cx.reply(id, Err(ShardError::Overloaded));
    }
}
