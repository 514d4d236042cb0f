//! How long a hand-over, a split or a merge waits for the transactions that would lose their locks by it.

use std::time::Duration;

use meridian_shard::{Request, Response, ShardError};
use meridian_types::Gate;
use tokio::time::Instant;

use crate::call::{Failure, Resend, Tries};
use crate::gateway::Core;
use crate::router::Shard;

const ASK_AGAIN: Duration = Duration::from_millis(250);

/// Whether a change of a shard may abort open transactions.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Urgency {
    /// It may not. The change fails, and its author tries again later.
    Optional,
    /// It may not, but it passes their locks on at once, because an overloaded shard has no quiet moment.
    ForLoad,
    /// From this moment on it passes their locks on, and aborts those whose locks cannot move.
    By(Instant),
}

impl Urgency {
    /// For an operator's command, which waits for short transactions only.
    pub fn commanded() -> Self {
        Urgency::within(Duration::from_secs(1))
    }

    /// For a change that waits at most so long.
    pub fn within(time: Duration) -> Self {
        Urgency::By(Instant::now() + time)
    }
}

impl crate::Gateway {
    /// `true` if the cluster's version allows [`Request::WithLocks`].
    pub fn passes_locks(&self) -> bool {
        self.core.passes_locks()
    }
}

impl Core {
    /// Like [`Core::ask`], for a request that ends locks. One without a deadline may be refused with
    /// [`ShardError::WouldBlock`].
    pub(crate) async fn ask_when_quiet(
        &self,
        shard: &Shard,
        urgency: Urgency,
        tries: &mut Tries,
        resend: Resend,
        make: &(dyn Fn() -> Request + Sync),
    ) -> Result<Response, Failure> {
        let quiet = || Request::WhenQuiet(Box::new(make()));
        let deadline = match urgency {
            Urgency::By(deadline) => deadline,
            Urgency::ForLoad if self.is_open(Gate::Replication6) => {
                return self.ask(shard, tries, resend, &|| Request::WithLocks(Box::new(quiet()))).await;
            }
            Urgency::Optional | Urgency::ForLoad => return self.ask(shard, tries, resend, &quiet).await,
        };
        while Instant::now() < deadline {
            match self.ask(shard, tries, resend, &quiet).await {
                Err(Failure::Refused(ShardError::WouldBlock)) => tokio::time::sleep(ASK_AGAIN).await,
                answer => return answer,
            }
        }
        let passes = self.passes_locks() && !matches!(make(), Request::Seal { .. });
        let forced = || if passes { Request::WithLocks(Box::new(make())) } else { make() };
        self.ask(shard, tries, resend, &forced).await
    }
}
