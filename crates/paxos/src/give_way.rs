//! Giving way: a replica on a late disk or on lossy links leaves the lead to others (docs/decisions/0115 and 0125).
//!
//! ```text
//!   GiveWay(true)        lease ends              votes end
//!        |--- still serves ---|--- follows ---------|--- another voter campaigns
//!        ^ until its office ends, GiveWay(false) renews the lease
//! ```
//! A hand-over would wait for the disk or the link, so the leader only stops asking for extensions. To the other voters
//! that is a leader that has died, and I-4 and I-5 hold for the same reasons.

use crate::replica::{Replica, Role};
use crate::{Now, Outputs};

impl Replica {
    /// See [`Input::GiveWay`](crate::Input::GiveWay).
    pub fn gives_way(&self) -> bool {
        self.core.gives_way
    }

    /// Sets [`Config::extends_at_once`](crate::Config::extends_at_once), when all members have come to understand it.
    pub fn extend_at_once(&mut self) {
        self.core.config.extends_at_once = true;
    }

    pub(crate) fn give_way(&mut self, gives_way: bool, now: Now, out: &mut Outputs) {
        if std::mem::replace(&mut self.core.gives_way, gives_way) == gives_way {
            return;
        }
        match &mut self.role {
            Role::Leader(leader) if !gives_way => leader.renew_now(now),
            Role::Follower(follower) if gives_way => follower.stop_canvass(),
            Role::Candidate(_) if gives_way => self.abandon(now, out),
            Role::Follower(_) | Role::Candidate(_) | Role::Leader(_) | Role::Failed => {}
        }
    }
}
