//! The session's side: what it tells and hears around its commits.

use std::sync::Arc;
use std::time::Duration;

use meridian_catalog::notify::Notification;
use meridian_datum::SqlError;
use meridian_exec::{PendingNotifications, sql_error};
use meridian_keys::DescriptorId;
use meridian_plan::session::Listening as Change;
use meridian_types::NodeId;
use tokio::sync::watch;

use super::feed::{Feed, Place};
use crate::session::Session;

/// The pause after notifications could not be read.
const AGAIN: Duration = Duration::from_secs(1);

/// A session that listens.
#[derive(Debug)]
pub(crate) struct Listening {
    feed: Arc<Feed>,
    place: Arc<Place>,
    /// Where the node's reading ends.
    seen: watch::Receiver<u64>,
    /// The session itself has notified: its client hears of that before the answer to its COMMIT.
    is_behind: bool,
    /// The last reading has failed.
    has_failed: bool,
}

/// What a transaction tells and listens to, while it commits.
#[derive(Debug)]
pub(crate) struct Told {
    pending: PendingNotifications,
    database: DescriptorId,
    /// The nodes that hear its notifications; `None` where these are yet to be written, since the transaction writes nothing.
    nodes: Option<Vec<NodeId>>,
}

impl Listening {
    pub(super) fn new(feed: Arc<Feed>, place: Arc<Place>) -> Self {
        let seen = feed.subscribe();
        Listening { feed, place, seen, is_behind: false, has_failed: false }
    }
}

impl Session {
    /// Before a commit: writes the notifications, and begins to listen. A commit that fails after all leaves nothing but a place in
    /// the queue, which ends with the transaction.
    pub(crate) async fn announce(&mut self, pending: PendingNotifications) -> Result<Box<Told>, SqlError> {
        let snapshot = self.snapshot();
        let database =
            snapshot.database(&self.database).map(|d| DescriptorId::new(u64::from(d.id.0))).ok_or_else(
                || SqlError::internal(format!("the database \"{}\" of the session is gone", self.database)),
            )?;
        let notifications = self.shared.notifications.clone();
        let joins = pending.listens().iter().any(|change| matches!(change, Change::To(_)));
        if joins && self.listening.is_none() {
            let join = notifications.join(database, self.cancel.clone());
            self.listening = Some(self.cancel.guard(join).await?.map_err(sql_error)?);
        }
        let mut nodes = Some(Vec::new());
        let sent = pending.notifications();
        if !sent.is_empty() {
            let t = self.transaction.as_ref().expect("a transaction of the session is open");
            let pid = self.info.lock().pid;
            nodes = match t.kv.clone().filter(|_| !t.kv_read_only) {
                Some(kv) => {
                    let append = notifications.append(&*kv, database, pid, &sent);
                    Some(self.cancel.guard(append).await??)
                }
                None => None,
            };
        }
        Ok(Box::new(Told { pending, database, nodes }))
    }

    /// After a commit: tells who listens, and listens to what was asked for.
    pub(crate) async fn tell(&mut self, told: Box<Told>) -> Result<(), SqlError> {
        let Told { pending, database, nodes } = *told;
        let notifications = self.shared.notifications.clone();
        let pid = self.info.lock().pid;
        let nodes = match nodes {
            Some(nodes) => nodes,
            None => notifications.append_alone(database, pid, &pending.notifications()).await?,
        };
        let mut info = self.info.lock();
        for change in pending.listens() {
            match change {
                Change::To(channel) if info.channels.contains(channel) => {}
                Change::To(channel) => info.channels.push(channel.clone()),
                Change::NotTo(channel) => info.channels.retain(|known| known != channel),
                Change::ToNothing => info.channels.clear(),
            }
        }
        drop(info);
        self.stop_listening();
        notifications.tell(&nodes);
        if let Some(listening) = &mut self.listening {
            listening.is_behind |= !nodes.is_empty();
        }
        Ok(())
    }

    /// Gives the place in the queue up, where the session listens to no channel.
    pub(crate) fn stop_listening(&mut self) {
        if self.listening.is_some() && self.info.lock().channels.is_empty() {
            self.listening = None;
        }
    }

    /// Whether its client may have to be told something: it listens, and no transaction is open.
    pub fn listens(&self) -> bool {
        self.listening.is_some() && self.transaction.is_none()
    }

    /// Returns when there may be notifications for the client.
    pub async fn notified(&mut self) {
        let listening = match &mut self.listening {
            Some(listening) if self.transaction.is_none() => listening,
            _ => return std::future::pending().await,
        };
        if listening.has_failed {
            tokio::time::sleep(AGAIN).await;
        } else if listening.place.next() >= *listening.seen.borrow_and_update() {
            listening.seen.changed().await.expect("the session has its feed");
        }
    }

    /// The next notifications for the client, in the order of their commits; none when it has been told all.
    pub async fn notifications(&mut self) -> Vec<Arc<Notification>> {
        let shared = self.shared.clone();
        let kv = shared.notifications.kv();
        let Some(listening) = self.listening.as_mut().filter(|_| self.transaction.is_none()) else {
            return Vec::new();
        };
        let mut outcome = Ok(());
        if std::mem::take(&mut listening.is_behind) {
            outcome = listening.feed.read(kv).await;
        }
        while outcome.is_ok() {
            match listening.feed.page(kv, listening.place.next()).await {
                Ok(page) if page.is_empty() => break,
                Ok(mut page) => {
                    listening.place.pass(page.len());
                    let info = self.info.lock();
                    page.retain(|notification| info.channels.contains(&notification.channel));
                    drop(info);
                    if !page.is_empty() {
                        listening.has_failed = false;
                        return page;
                    }
                }
                Err(error) => outcome = Err(error),
            }
        }
        listening.has_failed = outcome.is_err();
        if let Err(error) = outcome {
            tracing::debug!(%error, "notifications are told later");
        }
        Vec::new()
    }
}
