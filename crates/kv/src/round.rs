//! One step of a commit at all of its shards: a request for each node, with a part for each shard that it leads
//! (docs/decisions/0174).
//!
//! Only the first attempts travel together. Each part has its own answer, and [`Core::ask`] goes on from there. So a
//! refused part is sent again alone, and a lost request leaves all of its parts in doubt.

use std::pin::Pin;
use std::task::{Context, Poll};

use meridian_kv_api::Geography;
use meridian_kv_api::trips::Hop;
use meridian_rpc::Call;
use meridian_shard::{Request, Response};
use meridian_tuning::{shortcut, tunable};
use meridian_types::{Gate, NodeId};

use crate::commit::Part;
use crate::gateway::Core;
use crate::limits::LIVENESS_CHECK;
use crate::wait_limits::WaitLimits;

shortcut! {
    /// The parts that one node leads travel in one request.
    const SHARED_REQUESTS;
}

tunable! {
    /// The parts of a heavier commit travel alone, where they hold up no short calls.
    const BYTES_MAX: usize = 128 << 10, small = 250;
}

/// An attempt that is under way, or has its answer.
#[derive(Debug)]
pub(crate) struct Attempt {
    pub(crate) node: NodeId,
    pub(crate) call: Call,
}

/// The end of [`Core::begin_round`]. Both lists have the order of the parts.
pub(crate) enum Round {
    /// All first attempts have succeeded.
    Answered(Vec<Response>),
    /// Each part has to go on by itself, from its attempt if one was made.
    Open(Vec<Option<Attempt>>),
}

impl Core {
    /// Makes the first attempts, and waits for them as long as nothing needs a part's own attention.
    pub(crate) async fn begin_round(
        &self,
        parts: &[&Part],
        wait_limits: &WaitLimits,
        make: &(dyn Fn(&Part) -> Request + Sync),
    ) -> Round {
        let mut attempts: Vec<Option<Attempt>> = parts.iter().map(|_| None).collect();
        let bytes: usize = parts.iter().map(|part| part.bytes).sum();
        if BYTES_MAX.is_exceeded_by(bytes)
            || !self.is_open(Gate::Replication5)
            || wait_limits.check().is_err()
            || !SHARED_REQUESTS.is_allowed()
        {
            return Round::Open(attempts);
        }
        let mut leaders: Vec<(NodeId, usize)> =
            parts.iter().map(|part| self.leader_or_guess(&part.shard)).zip(0..).collect();
        if leaders.iter().any(|(node, _)| self.has_left(*node)) {
            return Round::Open(attempts);
        }
        // Local parts come last, since their steps run on this thread.
        leaders.sort_unstable_by_key(|(node, at)| (*node == self.node, *node, *at));
        for led in leaders.chunk_by(|a, b| a.0 == b.0) {
            let requests = led.iter().map(|(_, at)| (parts[*at].shard.group(), make(parts[*at]))).collect();
            for (&(node, at), call) in led.iter().zip(self.client.call_all(led[0].0, requests)) {
                attempts[at] = Some(Attempt { node, call });
            }
        }
        // Near voters may know a far leader's answer first, and a lock timeout has to be sent.
        if wait_limits.locks.is_some() || leaders.iter().any(|(node, _)| self.is_abroad(*node)) {
            return Round::Open(attempts);
        }
        let hop = Hop::begin_if(leaders.iter().any(|(node, _)| *node != self.node));
        let answers = wait_limits.unless_stopped(std::future::poll_fn(|cx| all_succeed(&mut attempts, cx)));
        if tokio::time::timeout(LIVENESS_CHECK, answers).await != Ok(Ok(true)) {
            return Round::Open(attempts);
        }
        hop.end();
        let response = |(attempt, part): (Option<Attempt>, &&Part)| {
            let Some(Attempt { node, call: Call::Ready(Some(answer)) }) = attempt else {
                unreachable!("all attempts have their answers")
            };
            self.suspects.note(&part.shard, &answer);
            part.shard.set_leader(node);
            answer.expect("all attempts have succeeded")
        };
        Round::Answered(attempts.into_iter().zip(parts).map(response).collect())
    }
}

/// Ready with the first failure or the last answer. The answers stay in their calls.
fn all_succeed(attempts: &mut [Option<Attempt>], cx: &mut Context<'_>) -> Poll<bool> {
    let mut outcome = Poll::Ready(true);
    for Attempt { call, .. } in attempts.iter_mut().flatten() {
        if !matches!(call, Call::Ready(_))
            && let Poll::Ready(answer) = Pin::new(&mut *call).poll(cx)
        {
            *call = Call::Ready(Some(answer));
        }
        match call {
            Call::Ready(Some(Ok(_))) => {}
            Call::Ready(_) => return Poll::Ready(false),
            Call::Pending { .. } | Call::Watched(_) => outcome = Poll::Pending,
        }
    }
    outcome
}
