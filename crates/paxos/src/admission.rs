//! Elections that wait for their driver's admission, so that a node with many groups runs only a few at a time.
//!
//! ```text
//!   None --timeout--> Due --admit_election()--> Running --won, or a leader is heard--> None
//!                      ^-------------timeout--------+
//! ```
//! Waiting only delays a canvass, so no invariant depends on it. Answers, renewals and hand-overs never wait.

use meridian_types::Timestamp;

use crate::core::Core;
use crate::replica::{Replica, Role};

/// The state of a replica's own election. A member that cannot lead asks for the log in place of a canvass.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Election {
    /// It leads, or its timeout has not come.
    None,
    /// It has no timer, and waits for [`Replica::admit_election`].
    Due,
    /// It canvasses or campaigns.
    Running,
}

/// A follower's progress towards an election.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Admission {
    Awaited,
    Granted,
    Used,
}

impl Core {
    /// An admission belongs to one value of `election_at`, so any news that postpones the election voids it.
    fn admission(&self) -> Option<Admission> {
        self.admission.filter(|(_, at)| *at == self.election_at).map(|(admission, _)| admission)
    }

    pub(crate) fn set_admission(&mut self, admission: Admission) {
        self.admission = Some((admission, self.election_at));
    }

    /// Returns `true` if the election that is due may begin.
    pub(crate) fn seek_admission(&mut self) -> bool {
        let is_admitted = !self.config.queues_elections || self.admission() == Some(Admission::Granted);
        if !is_admitted {
            self.set_admission(Admission::Awaited);
        }
        is_admitted
    }

    pub(crate) fn election_timer(&self) -> Option<Timestamp> {
        (self.admission() != Some(Admission::Awaited)).then_some(self.election_at)
    }
}

impl Replica {
    /// A driver that sets [`Config::queues_elections`](crate::Config::queues_elections) asks this after each step.
    pub fn election(&self) -> Election {
        match (&self.role, self.core.admission()) {
            _ if self.resting => Election::None,
            (Role::Follower(_), Some(Admission::Awaited)) => Election::Due,
            (Role::Follower(_), Some(_)) | (Role::Candidate(_), _) => Election::Running,
            (Role::Follower(_), None) | (Role::Leader(_) | Role::Failed, _) => Election::None,
        }
    }

    /// Lets the election that is due begin with the next tick.
    pub fn admit_election(&mut self) {
        self.core.set_admission(Admission::Granted);
    }
}
