//! Lets a node that must exit wait for one more scrape of its metrics, so that the alert with its reason can fire.

use std::time::Duration;

use tokio::sync::watch;
use tokio::time::Instant;

/// A node that was not scraped for this long has no Prometheus, and waits for none.
const WATCHED_WITHIN: Duration = Duration::from_secs(60);

/// Longer than the usual interval of 15 s between scrapes.
const PATIENCE: Duration = Duration::from_secs(20);

/// The start of the last scrape that was answered. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Scrapes(watch::Sender<Option<Instant>>);

impl Scrapes {
    pub(super) fn new() -> Self {
        Scrapes(watch::Sender::new(None))
    }

    pub(super) fn note(&self, began: Instant) {
        self.0.send_modify(|last| *last = Some(began).max(*last));
    }

    /// Waits until a scrape has seen the state of the node at `since`, if one is to be expected.
    pub(crate) async fn await_one(&self, since: Instant) {
        let mut last = self.0.subscribe();
        let is_watched = last.borrow().is_some_and(|began| began.elapsed() < WATCHED_WITHIN);
        if is_watched {
            let scraped = async { last.wait_for(|began| *began >= Some(since)).await.is_ok() };
            // Without it, the alert about a node that is down follows.
            let _in_time = tokio::time::timeout(PATIENCE, scraped).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[tokio::test]
    async fn only_a_node_that_is_scraped_waits_for_a_scrape() {
        let (scrapes, before) = (Scrapes::new(), Instant::now());
        let failed = before + Duration::from_millis(1);
        assert!(scrapes.await_one(failed).now_or_never().is_some());
        scrapes.note(before);
        assert!(scrapes.await_one(failed).now_or_never().is_none());
        scrapes.note(failed);
        assert!(scrapes.await_one(failed).now_or_never().is_some());
    }
}
