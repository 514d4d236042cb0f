//! The waits of all sessions as one graph: for rows, tables, schema changes, jobs and advisory locks.
//!
//! | a deadlock has a wait for | what ends it |
//! |---|---|
//! | rows and jobs alone | the older transaction wounds a younger one (`kv::deadlock`) |
//! | a table or a schema change | the waiter passes those that are [behind](sessions_behind) it |
//! | an advisory lock | one of the sessions that wait for such a lock is the [victim](is_victim), and gets 40P01 |

use std::collections::{BTreeMap, BTreeSet};

use async_trait::boxed;
use meridian_catalog::advisory::LockOwner;
use meridian_datum::Result;
use meridian_kv_api::{SessionStatus, WaitsFor, merge_jobs, txn_name};
use meridian_types::TxnId;

use super::sessions::Locks;
use crate::context::Statement;

/// A session and its transaction are one party. Pids cannot name parties, because all sessions of jobs have the pid 0.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Party<'a> {
    /// A session that has or wants advisory locks. Their rows name it even while its node does not answer.
    Owner(LockOwner),
    /// Any other session, or a job that waits for sessions, by its place in the list.
    Session(usize),
    /// A transaction that no session lists.
    Txn(&'a str),
}

/// The sessions and locks of all nodes, as one session sees them.
struct Survey {
    sessions: Vec<SessionStatus>,
    locks: Locks,
    /// The place of the session that asks. An adopted job has none.
    own: Option<usize>,
    /// Its transaction, which its status may lack.
    own_txn: Option<String>,
}

impl Survey {
    async fn take(stmt: &Statement, txn: Option<TxnId>) -> Result<Self> {
        let listed = stmt.cancel.guard(stmt.session.sessions_and_jobs()).await??;
        // An adopted job closes its tables under the pid 0, so the sessions that it stops do not name its client.
        let waiting_jobs =
            listed.iter().filter(|status| status.is_job_work() && !status.waits_for.is_empty());
        let waiting_jobs: Vec<SessionStatus> = waiting_jobs.cloned().collect();
        let mut sessions = merge_jobs(listed);
        sessions.extend(waiting_jobs);
        let locks = Locks::read(stmt).await?;
        let pid = stmt.session.backend_pid();
        let own = sessions.iter().position(|session| session.pid == pid && pid != 0);
        Ok(Survey { sessions, locks, own, own_txn: txn.map(txn_name) })
    }

    /// The party of each session.
    fn parties(&self) -> Vec<Party<'_>> {
        let mut owners = BTreeMap::new();
        for request in &self.locks.advisory {
            // The locks from before a restart may have the numbers of a new session. Its own holder is the later one.
            let owner = request.owner;
            let known = owners.entry((owner.holder.node, owner.session, request.pid)).or_insert(owner);
            *known = owner.max(*known);
        }
        let party = |(at, session): (usize, &SessionStatus)| {
            let owner = owners.get(&(session.node, session.id, session.pid));
            owner.map_or(Party::Session(at), |owner| Party::Owner(*owner))
        };
        self.sessions.iter().enumerate().map(party).collect()
    }

    fn own_party<'a>(&'a self, parties: &[Party<'a>]) -> Option<Party<'a>> {
        self.own.map(|at| parties[at]).or_else(|| self.own_txn.as_deref().map(Party::Txn))
    }

    /// The graph of all waits, except those in `waits_for` for the sessions with the `passed` pids.
    fn graph<'a>(&'a self, parties: &[Party<'a>], passed: &BTreeSet<i32>) -> WaitsFor<Party<'a>> {
        let mut by_txn: BTreeMap<&str, Party<'a>> = BTreeMap::new();
        let mut by_pid: BTreeMap<i32, Vec<Party<'a>>> = BTreeMap::new();
        for (session, party) in self.sessions.iter().zip(parties) {
            by_txn.extend(session.txn.as_deref().map(|txn| (txn, *party)));
            if !passed.contains(&session.pid) {
                by_pid.entry(session.pid).or_default().push(*party);
            }
        }
        by_txn.extend(self.own_txn.as_deref().zip(self.own_party(parties)));
        let of_txn = |txn: &'a str| by_txn.get(txn).copied().unwrap_or(Party::Txn(txn));

        let mut edges = Vec::new();
        let waiting: BTreeSet<&str> =
            self.locks.rows.iter().filter(|lock| !lock.granted).map(|lock| lock.txn.as_str()).collect();
        for txn in waiting {
            edges.extend(self.locks.in_the_way_of(txn).into_iter().map(|other| (of_txn(txn), of_txn(other))));
        }
        for (session, party) in self.sessions.iter().zip(parties) {
            let others = session.waits_for.iter().filter_map(|pid| by_pid.get(pid)).flatten();
            edges.extend(others.map(|other| (*party, *other)));
            // A job that asks does not pass those behind its client's advisory locks. One of them becomes the victim.
            let of_job = session.job_txns.iter().filter(|txn| Some(*txn) != self.own_txn.as_ref());
            edges.extend(of_job.map(|txn| (*party, of_txn(txn.as_str()))));
        }
        for wanted in &self.locks.advisory {
            // The queue counts only if no holder is in the way. A victim from it would leave the holders deadlocked.
            let meets_holder = wanted.blockers.iter().any(|other| other.is_granted);
            let others = wanted.blockers.iter().filter(|other| other.is_granted == meets_holder);
            edges.extend(others.map(|other| (Party::Owner(wanted.owner), Party::Owner(other.owner))));
        }
        WaitsFor::new(edges)
    }

    fn pids_behind(&self) -> BTreeSet<i32> {
        let parties = self.parties();
        let Some(own) = self.own_party(&parties) else { return BTreeSet::new() };
        let behind = self.graph(&parties, &BTreeSet::new()).behind(own);
        let listed = self.sessions.iter().zip(&parties);
        let waiting = listed.filter(|(_, party)| **party == own || behind.contains(*party));
        waiting.map(|(session, _)| session.pid).collect()
    }

    /// The greatest of the owners that wait for an advisory lock in a deadlock with `owner`.
    fn victim(&self, owner: LockOwner) -> Option<LockOwner> {
        // A session that queues behind a waiting change or table lock passes it in a deadlock, which needs no victim.
        let queued = self.sessions.iter().filter(|session| !session.waits_for.is_empty());
        let queued = queued.map(|session| session.pid).collect();
        let deadlock = self.graph(&self.parties(), &queued).deadlock_of(Party::Owner(owner));
        let waiting = self.locks.advisory.iter().filter(|wanted| !wanted.is_granted);
        waiting.map(|wanted| wanted.owner).filter(|other| deadlock.contains(&Party::Owner(*other))).max()
    }
}

/// The pids of this session, and of those that wait for it or for `txn`, directly or through others.
///
/// # Errors
/// The nodes cannot be asked, or the statement is cancelled.
#[boxed]
pub async fn sessions_behind(stmt: &Statement, txn: Option<TxnId>) -> Result<BTreeSet<i32>> {
    Ok(Survey::take(stmt, txn).await?.pids_behind())
}

/// `true` if the statement's session, which waits for an advisory lock as `owner`, is the one that must end a deadlock.
/// Only a second search confirms that.
///
/// # Errors
/// The nodes cannot be asked, or the statement is cancelled.
#[boxed]
pub async fn is_victim(stmt: &Statement, owner: LockOwner) -> Result<bool> {
    Ok(Survey::take(stmt, stmt.txn.id()).await?.victim(owner) == Some(owner))
}
