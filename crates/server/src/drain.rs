//! Prepares a node for a stop that fails no request (docs/decisions/0191).
//!
//! ```text
//!   /readyz fails --> [pools leave --> the SQL port closes] --> open transactions end --> the last shards go
//!                 \------------ shards go at moments without lock holders -------------/
//! ```
//! O-5: a drain that reports no transaction has outlasted all that were open at its start. A drain on command begins only
//! if each shard keeps a quorum without the node.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures::future::BoxFuture;
use meridian_member::Member;
use meridian_member::health::Survey;
use meridian_pgwire_server::{CancelRegistry, ClientTransaction, Door};
use meridian_rpc::admin::{AdminError, DrainOptions, Drained};
use meridian_session::SessionFactory;
use meridian_types::{NodeId, Span};
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

use crate::peers::Peers;
use crate::{ServerError, Target};

/// Transactions of other nodes may keep their locks at this node's shards for at least this time.
const LOCKS_PATIENCE: Duration = Duration::from_secs(10);

/// Each try to hand a busy shard over delays its new transactions, so the tries lie this far apart.
const HAND_OVER_EVERY: Duration = Duration::from_millis(250);

/// A drain waits this long for other voters, which may have just restarted.
const QUORUM_PATIENCE: Duration = Duration::from_secs(10);

const SURVEY_EVERY: Duration = Duration::from_millis(500);

/// Idle sessions end within this time of the port.
const CLOSE_WITHIN: Duration = Duration::from_secs(1);

const LOOK_EVERY: Duration = Duration::from_millis(20);

/// The command waits so much longer than the node's own waits, for the hand-over of many shards.
const HAND_OVER_TIMEOUT: Duration = Duration::from_secs(60);

/// The most transactions that a report describes.
const LISTED_MAX: usize = 100;

/// The parts of a node that a drain acts on.
pub(crate) struct Drain {
    pub(crate) node: NodeId,
    pub(crate) store: Arc<Member>,
    pub(crate) peers: Arc<Peers>,
    pub(crate) clients: Arc<CancelRegistry>,
    pub(crate) sessions: Arc<OnceLock<SessionFactory>>,
    pub(crate) door: Door,
    /// Closes the SQL port, and each session between two transactions.
    pub(crate) closing: CancellationToken,
}

/// Marks a node as drained, until it is dropped. A command that is interrupted thus leaves the node ready.
struct Mark<'a>(Option<&'a Member>);

impl<'a> Mark<'a> {
    fn set(member: &'a Member) -> Mark<'a> {
        member.fail_readiness();
        Mark(Some(member))
    }

    fn keep_if(mut self, stays: bool) {
        self.0.take_if(|_| stays);
    }
}

impl Drop for Mark<'_> {
    fn drop(&mut self) {
        if let Some(member) = self.0 {
            member.restore_readiness();
        }
    }
}

/// Returns when the condition holds, or the time is up.
async fn wait_for(limit: Duration, holds: impl Fn() -> bool) {
    let began = Instant::now();
    while !holds() && began.elapsed() < limit {
        sleep(LOOK_EVERY).await;
    }
}

impl Drain {
    /// Why the stop of this node would take a quorum away.
    pub(crate) async fn quorum_at_stake(&self) -> Option<String> {
        Survey::of(&self.peers.all_statuses(Span::ALL).await).quorum_at_stake(self.node)
    }

    /// Marks the node as drained if the others can do without it.
    ///
    /// # Errors
    /// They can't. The node serves as before.
    pub(crate) async fn claim_turn(&self) -> Result<(), AdminError> {
        let began = Instant::now();
        loop {
            let mut danger = self.quorum_at_stake().await;
            if danger.is_none() && !self.store.is_drained() {
                // Of two nodes that begin at once, at least one sees the other's mark at its second look.
                let mark = Mark::set(&self.store);
                danger = self.quorum_at_stake().await;
                mark.keep_if(danger.is_none());
            }
            let Some(danger) = danger else { return Ok(()) };
            if began.elapsed() >= QUORUM_PATIENCE {
                let detail = format!("the drain is refused: {danger}. With --force it goes on all the same");
                return Err(AdminError::Failed { detail });
            }
            // Two such nodes must not meet again at each try.
            sleep(SURVEY_EVERY.mul_f64(0.5 + rand::random::<f64>())).await;
        }
    }

    pub(crate) async fn run(&self, options: DrainOptions) -> Drained {
        let (began, served) = (Instant::now(), CancellationToken::new());
        // The time for the balancer counts from here.
        self.store.fail_readiness();
        let shards = async {
            if let Some(sessions) = self.sessions.get() {
                sessions.services().sequences.drain().await;
            }
            // A hand-over by force makes transactions run again, which not all of them can.
            let is_patient = || !served.is_cancelled() || began.elapsed() < LOCKS_PATIENCE.min(options.wait);
            while self.store.drain_quiet_shards().await > 0 && is_patient() {
                sleep(HAND_OVER_EVERY).await;
            }
        };
        let clients = async {
            let awaited = self.await_clients(options).await;
            served.cancel();
            awaited
        };
        let ((), awaited) = tokio::join!(shards, clients);
        let leaders_left = self.store.drain().await;
        Drained {
            leaders_left,
            sessions: Some(self.clients.count() as u64),
            transactions: self.describe(&awaited),
        }
    }

    /// Returns the transactions that it has waited for.
    async fn await_clients(&self, options: DrainOptions) -> Vec<ClientTransaction> {
        if let Some(limit) = options.sessions.filter(|_| !self.closing.is_cancelled()) {
            // A balancer sends new clients until its checks have failed, even to a node that has no session.
            let (began, delay): (_, Duration) =
                (Instant::now(), self.store.settings().balancer_delay().into());
            wait_for(limit, || self.clients.count() == 0 && began.elapsed() >= delay).await;
            self.door.close();
            // A late balancer may have sent a client that is still logging in. Its pool would lend a closed session.
            timeout(limit.saturating_sub(began.elapsed()), self.door.emptied()).await.ok();
            tracing::info!(
                sessions = self.clients.count(),
                "the drain has closed the SQL port, and ends its sessions"
            );
            self.closing.cancel();
            wait_for(CLOSE_WITHIN, || self.clients.count() == 0).await;
        }
        let awaited = self.clients.transactions();
        wait_for(options.wait, || !awaited.iter().any(ClientTransaction::is_open)).await;
        if self.closing.is_cancelled() {
            wait_for(CLOSE_WITHIN, || self.clients.count() == 0).await;
        }
        awaited
    }

    /// A line for each transaction that is still open.
    fn describe(&self, awaited: &[ClientTransaction]) -> Vec<String> {
        let sessions = self.sessions.get().map(|sessions| sessions.services().sessions()).unwrap_or_default();
        let line = |open: &ClientTransaction| match sessions.iter().find(|session| session.pid == open.pid) {
            Some(s) => format!(
                "pid {}: role {:?}, database {:?}, application {:?}, {}",
                s.pid, s.user, s.database, s.application, s.state
            ),
            None => format!("pid {}", open.pid),
        };
        awaited.iter().filter(|open| open.is_open()).take(LISTED_MAX).map(line).collect()
    }
}

/// `meridian node drain`. The node stays a member and a voter, and may be elected again while it runs.
///
/// # Errors
/// The node does not answer, is needed for a quorum, still leads shards, or has transactions that outlast the wait.
pub fn node_drain(target: &Target, options: DrainOptions) -> BoxFuture<'_, Result<(), ServerError>> {
    Box::pin(async move {
        let timeout =
            options.wait + options.sessions.unwrap_or_default() + QUORUM_PATIENCE + HAND_OVER_TIMEOUT;
        let Drained { leaders_left, sessions, transactions } = target.client(timeout)?.drain(options).await?;
        let mut faults = Vec::new();
        if leaders_left > 0 {
            faults.push(format!(
                "{leaders_left} shards are led here still; no other replica of theirs is ready"
            ));
        }
        if !transactions.is_empty() {
            let advice = "drain again, or end them with pg_terminate_backend";
            faults.push(format!("transactions are still open; {advice}:\n  {}", transactions.join("\n  ")));
        }
        if !faults.is_empty() {
            return Err(AdminError::Failed { detail: faults.join("\n") }.into());
        }
        println!("drained: leads no shard");
        match sessions {
            None => eprintln!(
                "this node's release does not wait for its clients: let them leave before you stop it"
            ),
            Some(0) => {}
            Some(count) => println!("sessions still connected: {count}"),
        }
        Ok(())
    })
}
