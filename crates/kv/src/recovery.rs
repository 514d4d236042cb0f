//! Work that a shard's leader needs done at other shards, for which it does not know the way.
//!
//! A prepared participant that hears nothing asks how its transaction ended, which decides it if nobody has; a
//! coordinator with a staged decision collects the votes that make it one; a coordinator whose record was not forgotten
//! tells the participants again. Both repeat themselves from the shards'
//! side until they succeed, so that an attempt here may simply give up.

use async_trait::async_trait;
use futures::future::{join_all, try_join_all};
use meridian_kv_api::KvError;
use meridian_shard::{Outcome, Recovery, Request, Response, Vote};
use meridian_types::{Key, TxnId};

use crate::call::{Failure, Resend, Tries};
use crate::gateway::{Core, Gateway};
use crate::shard_update::ShardUpdate;

/// Carries out the recovery work of the shards that a node leads.
#[async_trait]
pub trait Recoverer: Send + Sync {
    /// Does it, or gives up after some time.
    async fn recover(&self, work: Recovery);
}

#[async_trait]
impl Recoverer for Gateway {
    async fn recover(&self, work: Recovery) {
        match work {
            Recovery::AskOutcome { id, coordinator, here } => self.ask_outcome(id, coordinator, here).await,
            Recovery::CollectVotes { id, own, participants, here } => {
                self.collect_votes(id, own, participants, here).await;
            }
            Recovery::Merge { right, left_generation, gives_up } => {
                if let Err(error) = self.decide_merge(&right, left_generation, gives_up).await {
                    tracing::warn!(group = right.group.get(), %error, "a merge is not decided yet");
                }
            }
            Recovery::TellParticipants { id, outcome, participants, here } => {
                self.core.tell_participants(id, outcome, participants, here).await;
            }
        }
    }
}

impl Gateway {
    async fn ask_outcome(&self, id: TxnId, coordinator: Key, here: Key) {
        let answer = self.query_outcome(id, &coordinator).await;
        match answer {
            Ok(Response::Outcome(Some(outcome))) => {
                self.core.resolve_at(id, outcome, &here).await;
            }
            Ok(_) => {}
            Err(failure) => {
                tracing::warn!(txn = %id, ?failure, "the outcome of a prepared transaction is not known")
            }
        }
    }

    /// Finds out how a transaction with a staged decision ends, and has its coordinator log that. Nobody else is told: the
    /// coordinator may have logged another outcome before, by which the participant that is missing here went.
    async fn collect_votes(&self, id: TxnId, own: Vote, participants: Vec<Key>, here: Key) {
        let votes = participants.iter().map(|key| async move {
            match self.query_outcome(id, key).await {
                Ok(Response::Voted(vote)) => Ok(vote),
                Ok(Response::Outcome(Some(outcome))) => Err(Some(outcome)),
                answer => {
                    tracing::warn!(txn = %id, ?answer, "a participant could not be asked for its vote");
                    Err(None)
                }
            }
        });
        let outcome = match try_join_all(votes).await {
            Ok(votes) => votes.into_iter().fold(own, Vote::and).outcome(),
            Err(Some(outcome)) => outcome,
            Err(None) => return,
        };
        self.core.resolve_at(id, outcome, &here).await;
    }

    /// Asks the shard of a key how a transaction ends. A shard that is lost for good will never commit its part, and the
    /// other parts would block their rows for ever.
    async fn query_outcome(&self, id: TxnId, key: &Key) -> Result<Response, Failure> {
        let make = || Request::QueryOutcome { id, key: key.clone(), abort_unknown: true, sent: None };
        match self.core.ask_key(key, &mut Tries::new(), Resend::Always, &make).await {
            Err(_) if self.is_lost(key).await == Ok(true) => {
                tracing::warn!(txn = %id, "a transaction is aborted, because one of its shards is lost");
                Ok(Response::Outcome(Some(Outcome::Aborted)))
            }
            answer => answer,
        }
    }

    /// True if all members of a key's shard are barred. The map is read last, and is at most one change behind.
    async fn is_lost(&self, key: &Key) -> Result<bool, KvError> {
        let barred = crate::nodes::gone(self).await?;
        let mapped = self.core.mapped(key, &mut Tries::new()).await?;
        let is_barred =
            |shard: &ShardUpdate| shard.descriptor().replicas.iter().all(|(node, _)| barred.contains(node));
        Ok(mapped.as_ref().is_some_and(is_barred))
    }
}

impl Core {
    async fn tell_participants(&self, id: TxnId, outcome: Outcome, participants: Vec<Key>, here: Key) {
        let Some((first, others)) = participants.split_first() else { return };
        if !self.resolve_at(id, outcome, first).await {
            return;
        }
        let told = join_all(others.iter().map(|key| self.resolve_at(id, outcome, key))).await;
        if told.into_iter().all(|was_told| was_told) {
            let make = || Request::Forget { id, key: here.clone() };
            if let Err(failure) = self.ask_key(&here, &mut Tries::new(), Resend::Always, &make).await {
                tracing::warn!(txn = %id, ?failure, "the record of a finished transaction could not be dropped");
            }
        }
    }

    async fn resolve_at(&self, id: TxnId, outcome: Outcome, key: &Key) -> bool {
        let make = || Request::Resolve { id, outcome, key: Some(key.clone()) };
        let told = self.ask_key(key, &mut Tries::new(), Resend::Always, &make).await;
        if let Err(failure) = &told {
            tracing::warn!(txn = %id, ?failure, "a participant could not be told of an outcome");
        }
        told.is_ok()
    }
}
