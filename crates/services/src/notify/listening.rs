//! A session's place in the notifications of its database.

use std::collections::BTreeMap;
use std::sync::Arc;

use meridian_catalog::notify::Notification;
use meridian_kv_api::KvError;
use meridian_types::Timestamp;
use tokio::sync::watch;

use crate::notify::feed::{Feed, Place};
use crate::notify::merge::Cursor;
use crate::notify::node::NodeNotifications;

/// A session that listens.
#[derive(Debug)]
pub struct Listening {
    pub feed: Arc<Feed>,
    pub place: Arc<Place>,
    /// Where the node's reading ends.
    pub seen: watch::Receiver<u64>,
    /// The session itself has notified: its client hears of that before the answer to its COMMIT.
    pub is_behind: bool,
    /// The session's place in the merged lanes, and where those end.
    pub cursor: Arc<Cursor>,
    pub merged: watch::Receiver<u64>,
    /// When the session began to listen to each channel. The merge lags, and may bring earlier commits afterwards.
    pub since: BTreeMap<String, Timestamp>,
    /// Like `is_behind`, for a notification that went into a lane, on a channel of the session.
    pub awaits_own: bool,
    /// The last reading has failed.
    pub has_failed: bool,
}

impl Listening {
    pub(super) fn new(feed: Arc<Feed>, place: Arc<Place>) -> Self {
        let seen = feed.subscribe();
        let ((cursor, merged), since) = (feed.merged.add(), BTreeMap::new());
        Listening {
            feed,
            place,
            seen,
            is_behind: false,
            cursor,
            merged,
            since,
            awaits_own: false,
            has_failed: false,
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
