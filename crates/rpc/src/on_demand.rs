//! A connection that exists only while it is in use (docs/decisions/0100).
//!
//! Every node may ask every other. If those connections stayed, their pings would grow with the square of the nodes.

use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::time::Instant;

/// Long enough that the statements of one migration share their handshakes.
const KEPT_FOR: Duration = Duration::from_secs(600);

/// Makes a client at its first use, and drops it when it is idle. A request in flight holds a clone of its own.
pub(crate) struct OnDemand<T> {
    make: Box<dyn Fn() -> T + Send + Sync>,
    /// Runs the client's tasks, whichever thread asks first.
    runtime: Handle,
    /// The client, and the time at which it expires.
    kept: Mutex<Option<(T, Instant)>>,
}

impl<T: Clone + Send + 'static> OnDemand<T> {
    pub(crate) fn new(make: impl Fn() -> T + Send + Sync + 'static) -> Arc<Self> {
        Arc::new(OnDemand { make: Box::new(make), runtime: Handle::current(), kept: Mutex::new(None) })
    }

    pub(crate) fn get(self: &Arc<Self>) -> T {
        let mut kept = self.kept.lock();
        let client = kept.take().map(|(client, _)| client).unwrap_or_else(|| {
            let _entered = self.runtime.enter();
            tokio::spawn(Self::expire(Arc::downgrade(self)));
            (self.make)()
        });
        *kept = Some((client.clone(), Instant::now() + KEPT_FOR));
        client
    }

    /// Gives later requests a new client.
    pub(crate) fn renew(&self) {
        if let Some((client, _)) = &mut *self.kept.lock() {
            let _entered = self.runtime.enter();
            *client = (self.make)();
        }
    }

    async fn expire(this: Weak<Self>) {
        while let Some(expiry) = this.upgrade().and_then(|this| this.drop_expired()) {
            tokio::time::sleep_until(expiry).await;
        }
    }

    /// Returns the expiry of a client that stays.
    fn drop_expired(&self) -> Option<Instant> {
        let mut kept = self.kept.lock();
        kept.take_if(|(_, expiry)| *expiry <= Instant::now());
        kept.as_ref().map(|(_, expiry)| *expiry)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_client_is_shared_while_it_is_used_and_made_anew_afterwards() {
        let on_demand = OnDemand::new(|| Arc::new(()));
        for _ in 0..2 {
            let first = on_demand.get();
            for _ in 0..5 {
                tokio::time::sleep(KEPT_FOR / 2).await;
                assert!(Arc::ptr_eq(&first, &on_demand.get()));
            }
            tokio::time::sleep(KEPT_FOR * 2).await;
            assert_eq!(Arc::strong_count(&first), 1);
        }
    }
}
