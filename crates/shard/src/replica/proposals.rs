//! A leader's proposals, and the requests that wait until it may propose again.

use meridian_paxos as paxos;
use meridian_types::{Duration, Slot};

use super::{Replica, Step};
use crate::command::Command;
use crate::leader::InFlight;

impl Replica {
    /// True when one more command may be proposed.
    pub(crate) fn can_propose(&self) -> bool {
        self.leader.is_some() && self.role_changes.is_empty() && self.paxos.can_propose(self.last_now) > 0
    }

    /// Proposes a command. The caller has asked [`Replica::can_propose`] in this step.
    pub(crate) fn propose(&mut self, command: Command, flight: InFlight, cx: &mut Step<'_>) -> Slot {
        if self.ahead > Duration::ZERO {
            self.paxos.lengthen_lease(cx.now);
        }
        if self.ahead > Duration::ZERO || !command.is_routine() {
            self.paxos.hurry(cx.now);
        }
        let origin = self.leader_mut().ballot;
        let flight = InFlight { window: command.window(), ..flight };
        let command = paxos::Command::Normal(command.encode(origin));
        self.propose_as(paxos::Input::Propose(vec![command]), flight, cx)
    }

    /// Proposes commands that reads need not wait for, in one step of Paxos. The caller has checked that all fit.
    pub(crate) fn propose_all<'c>(
        &mut self,
        commands: impl Iterator<Item = &'c Command>,
        cx: &mut Step<'_>,
    ) -> Vec<Slot> {
        if self.ahead > Duration::ZERO {
            self.paxos.lengthen_lease(cx.now);
        }
        self.paxos.hurry(cx.now);
        let origin = self.leader_mut().ballot;
        let commands: Vec<_> =
            commands.map(|command| paxos::Command::Normal(command.encode(origin))).collect();
        let count = commands.len();
        self.propose_as(paxos::Input::Propose(commands), InFlight::default(), cx);
        let slots = self.paxos_out.proposed.to_vec();
        assert!(slots.len() == count, "{} of {count} commands were proposed", slots.len());
        let leader = self.leader_mut();
        leader.in_flight.extend(slots[1..].iter().map(|slot| (*slot, InFlight::default())));
        leader.last_slot = slots[count - 1];
        slots
    }

    pub(crate) fn propose_as(&mut self, proposal: paxos::Input, flight: InFlight, cx: &mut Step<'_>) -> Slot {
        self.paxos(proposal, cx);
        let slot = *self.paxos_out.proposed.first().expect("a leader with room takes a proposal");
        let leader = self.leader.as_mut().expect("only a leader proposes");
        assert!(slot > leader.last_slot, "slot {slot} was given twice");
        leader.last_slot = slot;
        leader.in_flight.insert(slot, flight);
        slot
    }

    /// The slot that the last proposal got, if it was taken.
    pub(crate) fn proposed_first(&self) -> Option<Slot> {
        self.paxos_out.proposed.first().copied()
    }

    /// Proposes a command that reads need not wait for while it is in flight.
    pub(crate) fn propose_plain(&mut self, command: Command, cx: &mut Step<'_>) -> Slot {
        self.propose(command, InFlight::default(), cx)
    }

    /// Runs the requests that arrived while a short lease had run out.
    pub(super) fn resume_after_renewal(&mut self, cx: &mut Step<'_>) {
        let Some(leader) = self.leader.as_mut().filter(|leader| leader.awaits_renewal) else { return };
        if self.paxos.leadership(cx.now).is_some() {
            leader.awaits_renewal = false;
            for (id, request, _) in std::mem::take(&mut leader.stalled) {
                self.request(id, request, cx);
            }
        }
    }
}
