//! The session's side: what it tells and hears around its commits.

use std::sync::Arc;
use std::time::Duration;

use async_trait::boxed;
use meridian_catalog::CatalogSnapshot;
use meridian_catalog::notify::Notification;
use meridian_datum::SqlError;
use meridian_exec::{PendingNotifications, sql_error};
use meridian_keys::DescriptorId;
use meridian_plan::session::Listening as Change;
use meridian_services::notify::lanes::{Lane, regions_with_lanes};
use meridian_services::notify::listening::Listening;
use meridian_services::wall_clock::wait_past;
use meridian_types::{NodeId, Timestamp};

use crate::client::Client;
use crate::session::Session;
use crate::txn::Txn;

/// The pause after notifications could not be read.
const AGAIN: Duration = Duration::from_secs(1);

/// What a transaction tells and listens to, while it commits.
#[derive(Debug)]
pub(crate) struct Told {
    pending: PendingNotifications,
    database: DescriptorId,
    /// The nodes that hear its notifications; `None` where these are yet to be written, since the transaction writes nothing.
    nodes: Option<Vec<NodeId>>,
    /// Where its notifications go in a database with regions.
    lane: Option<Lane>,
    /// Its LISTEN commands hear the commits in lanes above this timestamp.
    since: Timestamp,
}

impl Session {
    /// Whether its client may have to be told something: it listens, and no transaction is open.
    pub fn listens(&self) -> bool {
        self.listening.is_some() && self.txn.is_idle()
    }

    /// Returns when there may be notifications for the client.
    pub async fn notified(&mut self) {
        let listening = match &mut self.listening {
            Some(listening) if self.txn.is_idle() => listening,
            _ => return std::future::pending().await,
        };
        if listening.has_failed {
            tokio::time::sleep(AGAIN).await;
            return;
        }
        listening.wait().await;
    }

    /// The next notifications for the client, in the order of their commits; none when it has been told all.
    #[boxed]
    pub async fn notifications(&mut self) -> Vec<Arc<Notification>> {
        match self.listening.as_mut().filter(|_| self.txn.is_idle()) {
            Some(listening) => self.client.next_notifications(listening).await,
            None => Vec::new(),
        }
    }
}

impl Client {
    async fn next_notifications(&mut self, listening: &mut Listening) -> Vec<Arc<Notification>> {
        let shared = self.shared.clone();
        loop {
            let page = listening.page(&shared.notifications).await;
            listening.has_failed = page.is_err();
            match page {
                Ok(Some(mut page)) => {
                    let info = self.info.lock();
                    page.retain(|notification| info.channels.contains(&notification.channel));
                    if !page.is_empty() {
                        return page;
                    }
                }
                Ok(None) => return Vec::new(),
                Err(error) => {
                    tracing::debug!(%error, "notifications are told later");
                    return Vec::new();
                }
            }
        }
    }

    /// Before a commit: writes the notifications, and begins to listen. A commit that fails after all leaves nothing but a place in
    /// the queue, which ends with the transaction.
    #[boxed]
    pub(crate) async fn announce(
        &mut self,
        catalog: &Arc<CatalogSnapshot>,
        txn: &mut Txn,
        listening: &mut Option<Listening>,
        pending: PendingNotifications,
    ) -> Result<Box<Told>, SqlError> {
        let id = catalog.database(&self.database).map(|d| d.id).ok_or_else(|| {
            SqlError::internal(format!("the database \"{}\" of the session is gone", self.database))
        })?;
        let database = DescriptorId::new(u64::from(id.0));
        // The transaction's own catalog may be older, and lack a region or all of them.
        let latest = self.shared.catalog.latest();
        let has_lanes = regions_with_lanes(&latest, id).is_some();
        let notifications = self.shared.notifications.clone();
        let joins = pending.listens().iter().any(|change| matches!(change, Change::To(_)));
        if joins && listening.is_none() {
            let join = notifications.join(database, self.cancel.clone());
            *listening = Some(self.cancel.guard(join).await?.map_err(sql_error)?);
        }
        let mut since = Timestamp::ZERO;
        if joins && has_lanes {
            since = notifications.kv().now().map_err(sql_error)?.latest();
            self.cancel.guard(wait_past(notifications.kv(), since)).await?.map_err(sql_error)?;
        }
        let (mut nodes, mut lane) = (Some(Vec::new()), None);
        let sent = pending.notifications();
        if !sent.is_empty() {
            let writer = txn.attempt.kv.clone().filter(|_| !txn.attempt.kv_read_only);
            if has_lanes {
                let used = txn.used();
                lane = Lane::choose(
                    notifications.kv(),
                    &latest,
                    id,
                    writer.as_deref().map(|txn| (txn, &used[..])),
                );
            }
            let pid = self.info.lock().pid;
            nodes = match writer {
                Some(kv) => {
                    let append = notifications.append(&*kv, database, lane.as_ref(), pid, &sent);
                    Some(self.cancel.guard(append).await??)
                }
                None => None,
            };
        }
        Ok(Box::new(Told { pending, database, nodes, lane, since }))
    }

    /// After a commit: tells who listens, and listens to what was asked for.
    #[boxed]
    pub(crate) async fn tell(
        &mut self,
        listening: &mut Option<Listening>,
        told: Box<Told>,
    ) -> Result<(), SqlError> {
        let Told { pending, database, nodes, lane, since } = *told;
        let notifications = self.shared.notifications.clone();
        let pid = self.info.lock().pid;
        let nodes = match nodes {
            Some(nodes) => nodes,
            None => {
                notifications.append_alone(database, lane.as_ref(), pid, &pending.notifications()).await?
            }
        };
        let mut info = self.info.lock();
        for change in pending.listens() {
            match change {
                Change::To(channel) if info.channels.contains(channel) => {}
                Change::To(channel) => {
                    info.channels.push(channel.clone());
                    if let Some(listening) = &mut *listening {
                        listening.listen(channel, since);
                    }
                }
                Change::NotTo(channel) => info.channels.retain(|known| known != channel),
                Change::ToNothing => info.channels.clear(),
            }
        }
        if let Some(listening) = &mut *listening {
            listening.keep_only(&info.channels);
            let is_heard = |(channel, _): &meridian_exec::Notification| listening.hears(channel);
            let awaits_own = lane.is_some() && pending.notifications().iter().any(is_heard);
            listening.awaits_own |= awaits_own;
        }
        drop(info);
        self.stop_listening(listening);
        notifications.tell(&nodes);
        if lane.is_some() {
            notifications.tell_of_lane(database);
        }
        if let Some(listening) = &mut *listening {
            listening.is_behind |= !nodes.is_empty();
        }
        Ok(())
    }

    /// Gives the place in the queue up, where the session listens to no channel.
    pub(crate) fn stop_listening(&mut self, listening: &mut Option<Listening>) {
        if listening.is_some() && self.info.lock().channels.is_empty() {
            *listening = None;
        }
    }
}
