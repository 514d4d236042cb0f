//! A session's place in the notifications of its database.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use meridian_catalog::notify::Notification;
use meridian_kv_api::KvError;
use meridian_types::Timestamp;

use crate::notify::feed::{Feed, Place};
use crate::notify::merge::Cursor;
use crate::notify::node::NodeNotifications;

/// A session that listens.
#[derive(Debug)]
pub struct Listening {
    /// Tells the node's listeners apart.
    number: u64,
    feed: Arc<Feed>,
    place: Arc<Place>,
    /// The session itself has notified: its client hears of that before the answer to its COMMIT.
    pub is_behind: bool,
    /// The session's place in the merged lanes.
    cursor: Arc<Cursor>,
    /// When the session began to listen to each channel. The merge lags, and may bring earlier commits afterwards.
    since: BTreeMap<String, Timestamp>,
    /// Like `is_behind`, for a notification that went into a lane, on a channel of the session.
    pub awaits_own: bool,
    /// The last reading has failed.
    pub has_failed: bool,
}

impl Listening {
    pub(super) fn new(feed: Arc<Feed>, place: Arc<Place>) -> Self {
        static NUMBERS: AtomicU64 = AtomicU64::new(0);
        Listening {
            number: NUMBERS.fetch_add(1, Ordering::Relaxed),
            cursor: feed.merged.add(),
            feed,
            place,
            is_behind: false,
            since: BTreeMap::new(),
            awaits_own: false,
            has_failed: false,
        }
    }

    /// Adds a channel. In lanes the session hears the commits above `since`.
    pub fn listen(&mut self, channel: &str, since: Timestamp) {
        self.since.insert(channel.to_owned(), since);
        self.feed.set_listener(channel, self.number, Some(&self.place));
        self.feed.merged.set_listener(channel, self.number, Some(&self.cursor));
    }

    /// Leaves all channels but these.
    pub fn keep_only(&mut self, channels: &[String]) {
        for (channel, _) in self.since.extract_if(.., |channel, _| !channels.contains(channel)) {
            self.feed.set_listener(&channel, self.number, None);
            self.feed.merged.set_listener(&channel, self.number, None);
        }
    }

    /// `true` if the session listens to the channel.
    pub fn hears(&self, channel: &str) -> bool {
        self.since.contains_key(channel)
    }

    /// Returns when there may be notifications on the session's channels.
    pub async fn wait(&mut self) {
        tokio::select! {
            biased;
            () = self.feed.wait(&self.place) => {}
            () = self.feed.merged.wait(&self.cursor) => {}
        }
    }

    /// The next notifications on any channel, perhaps none; `None` when the session has all that the node has read.
    pub async fn page(
        &mut self,
        node: &NodeNotifications,
    ) -> Result<Option<Vec<Arc<Notification>>>, KvError> {
        if std::mem::take(&mut self.is_behind) {
            self.feed.read(node.kv()).await?;
        }
        if std::mem::take(&mut self.awaits_own) {
            node.read_lanes(&self.feed).await;
        }
        let page = self.feed.page(node.kv(), self.place.next()).await?;
        if !page.is_empty() {
            self.place.pass(page.len());
            return Ok(Some(page));
        }
        let page = self.feed.merged.page(node.kv(), &self.cursor).await;
        if matches!(page, Err(KvError::SnapshotTooOld { .. })) {
            self.place.lose();
        }
        let Some(mut page) = page? else { return Ok(None) };
        page.retain(|(at, sent)| self.since.get(&sent.channel).is_none_or(|since| at > since));
        Ok(Some(page.into_iter().map(|(_, notification)| notification).collect()))
    }
}

impl Drop for Listening {
    fn drop(&mut self) {
        self.keep_only(&[]);
    }
}
