//! `meridian clock shift-back`: finds how far a cluster is ahead of its time sources, asks, and orders the shift.

use std::time::{Duration as StdDuration, Instant};

use futures::future::{BoxFuture, join_all};
use meridian_node::shift;
use meridian_rpc::admin::{AdminError, ClockStatus, ShiftStatus};
use meridian_types::{Duration, NodeId, Timestamp};

use super::TOO_FAR;
use crate::clock_commands::date;
use crate::commands::ask_all;
use crate::{ServerError, Target};

const CALL_TIMEOUT: StdDuration = StdDuration::from_secs(5);

/// The command waits this long for nodes that rewrite their folders. They go on without it.
const WAIT_MAX: StdDuration = StdDuration::from_secs(120);
const ASK_EVERY: StdDuration = StdDuration::from_millis(300);

/// The nodes' sources must agree within this, which covers the time that it takes to ask them all.
const SOURCES_APART_MAX: Duration = Duration::from_secs(10);

/// A past that lies less far ahead is waited out. Leases and GLOBAL commits reach into the future by design.
const AHEAD_MIN: Duration = Duration::from_secs(5);

const WARNING: &str = "Compare the sources' time with a clock that you trust. Each node restarts and rewrites its data. No \
                       acknowledged commit is lost, but the past can no longer be read, and a new history begins: \
                       replication slots are lost, a standby has to rejoin, and backups belong into a new location.";

/// The answers of one node.
struct Answer {
    node: NodeId,
    target: Target,
    clock: ClockStatus,
    shift: ShiftStatus,
}

fn refuse<T>(detail: impl Into<String>) -> Result<T, ServerError> {
    Err(AdminError::Failed { detail: detail.into() }.into())
}

impl Answer {
    /// How far the node's past lies beyond `now`; zero if that is soon over.
    fn ahead(&self, now: Timestamp) -> Duration {
        Some(self.clock.past.since(now)).filter(|ahead| *ahead >= AHEAD_MIN).unwrap_or_default()
    }

    async fn order(&self, total: Duration) -> Option<ShiftStatus> {
        self.target.client(CALL_TIMEOUT).ok()?.shift_back(total).await.ok()
    }
}

/// The time of the nodes' sources.
fn present(answers: &[Answer]) -> Result<Timestamp, ServerError> {
    if let Some(unsteady) = answers.iter().find(|answer| answer.clock.source.is_none()) {
        return refuse(format!(
            "the time source of node {} is not steady yet: try again in 20 s",
            unsteady.node
        ));
    }
    let sources = || answers.iter().filter_map(|answer| answer.clock.source);
    match (sources().min(), sources().max()) {
        (Some(first), Some(last)) if last.since(first) <= SOURCES_APART_MAX => Ok(last),
        _ => refuse("the nodes' time sources disagree: correct them first"),
    }
}

/// The total that all folders have to reach. It is that of an earlier command if that suffices.
fn total(answers: &[Answer], now: Timestamp) -> Duration {
    let of_node =
        |answer: &Answer| shift::needed(answer.shift.made, answer.ahead(now)).max(answer.shift.ordered);
    answers.iter().map(of_node).max().unwrap_or_default()
}

/// Brings a cluster back that has committed in the future. Asks on the terminal unless `is_confirmed`.
///
/// # Errors
/// The sources are not right yet, a node refuses, or the answer is not yes. Nothing is changed then.
pub fn clock_shift_back(target: &Target, is_confirmed: bool) -> BoxFuture<'_, Result<(), ServerError>> {
    Box::pin(async move {
        let mut answers = Vec::new();
        let all = ask_all(target).await?;
        for seen in all.iter().cloned() {
            let (node, target) = (seen.address.node, target.member(&all, &seen.address));
            let Some(status) = seen.status else {
                println!("n{node}: does not answer; it follows by itself when it is back");
                continue;
            };
            let shift = target.client(CALL_TIMEOUT)?.shift_back(Duration::ZERO).await?;
            answers.push(Answer { node, target, clock: status.clock, shift });
        }
        let now = present(&answers)?;
        println!("the time sources say {}", date(now));
        let total = total(&answers, now);
        answers.retain(|answer| answer.shift.made < total);
        if answers.is_empty() {
            println!("no node that answers is ahead of them, so there is nothing to do");
            return Ok(());
        }
        for Answer { node, clock, shift, .. } in &answers {
            let seconds = total.saturating_sub(shift.made).as_millis() / 1_000;
            println!("n{node}: its past reaches to {}, and goes back by {seconds} s", date(clock.past));
        }
        if let Some(Answer { node, shift, .. }) =
            answers.iter().find(|answer| !answer.shift.refusal.is_empty())
        {
            return refuse(format!("node {node}: {}", shift.refusal));
        }
        if !shift::is_possible(total) {
            return refuse(TOO_FAR);
        }
        println!("{WARNING}");
        if !is_confirmed && !crate::recover::ask() {
            return refuse("nothing was changed");
        }
        order_until_made(answers, total).await
    })
}

/// Repeats the order, since a node may restart before it has answered.
async fn order_until_made(mut waiting: Vec<Answer>, total: Duration) -> Result<(), ServerError> {
    let (begun, mut is_ordered) = (Instant::now(), false);
    while !waiting.is_empty() && begun.elapsed() < WAIT_MAX {
        let mut statuses = join_all(waiting.iter().map(|answer| answer.order(total))).await.into_iter();
        waiting.retain(|answer| {
            let Some(status) = statuses.next().flatten() else { return true };
            is_ordered |= status.ordered >= total;
            if status.made >= total {
                println!("n{}: is back", answer.node);
            }
            status.made < total
        });
        tokio::time::sleep(ASK_EVERY).await;
    }
    if !is_ordered {
        return refuse("no node has confirmed the order: look at their logs, and repeat the command");
    }
    for answer in waiting {
        println!(
            "n{}: is not back yet; it goes on by itself, and its log tells when it is done",
            answer.node
        );
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn answer(past: u64, source: u64, made: u64) -> Answer {
        let (at, made) =
            (|seconds| Timestamp::ZERO + Duration::from_secs(seconds), Duration::from_secs(made));
        Answer {
            node: NodeId::new(1),
            target: Target::new(String::new(), None),
            clock: ClockStatus { past: at(past), source: Some(at(source)), ..ClockStatus::default() },
            shift: ShiftStatus { made, ordered: made, refusal: String::new() },
        }
    }

    #[test]
    fn a_repeated_command_finds_the_same_total() {
        let seconds = |answers: &[Answer]| total(answers, present(answers).unwrap()).as_millis() / 1_000;
        assert_eq!(seconds(&[answer(10_002, 10_000, 0)]), 0, "a lease is no commit in the future");
        assert_eq!(seconds(&[answer(13_600, 10_000, 0), answer(9_000, 10_000, 0)]), 4_200);
        assert_eq!(seconds(&[answer(13_600, 10_900, 0), answer(10_900, 10_900, 4_200)]), 4_200);
        assert!(present(&[answer(0, 10_000, 0), answer(0, 13_600, 0)]).is_err());
    }
}
