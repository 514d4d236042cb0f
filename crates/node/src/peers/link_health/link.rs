//! Judges one link by its probes, and by the peer's report on the way back.
//!
//! ```text
//!   clean --a probe is lost--> doubtful --score of 60, for 3 s--> lossy --score of 0--> recovering --30 s--> clean
//!     +--no answer for 1.5 s, and no message--> silent --an answer--> clean
//! ```
//! The score is a cumulative sum (Page's CUSUM): a lost probe adds 12, and a good one takes 1 away. It rises where more
//! than one probe in 13 is lost, and so tells a fifth from the losses of a sound network within a few dozen probes.
//!
//! Times are rounds of housekeeping, ten a second. A process that was suspended thus blames no link for the pause.

use std::sync::Arc;

use meridian_rpc::probes::{Condition, LinkNote, LinkReport, Probed};
use meridian_types::{Duration, NodeId};

use crate::housekeeping::CLOSE_INTERVAL;
use crate::planted::{Bugs, Planted};

pub(super) const SECOND: u64 = Duration::from_secs(1).as_nanos() / CLOSE_INTERVAL.as_nanos();

/// The weight of a lost probe in the score: usually, behind a full queue, and when it never arrives.
const LOST: u32 = 12;
const LOST_IN_QUEUE: u32 = 4;
const STUCK: u32 = 30;

const LOSSY_SCORE: u32 = 60;

/// The score stops here, so that a link which has healed is soon found good.
const SCORE_MAX: u32 = LOSSY_SCORE + LOST;

/// No verdict comes sooner after the first loss. By then the peers have found out whether their own links lose, too.
const DOUBT_MIN: u64 = 3 * SECOND;

/// The score lapses after this time without a loss, as when the link has been cut altogether.
const SCORE_LASTS: u64 = 5 * SECOND;

/// A link stays doubtful for this time after it was lossy. Links that heal together all get their verdicts within it.
const SETTLING: u64 = 4 * SECOND;

/// A link that was lossy is recovering for this time, as a disk is.
const RECOVERY: u64 = 30 * SECOND;

/// Without an answer for these times, a link is doubtful, and then silent.
const OVERDUE: u64 = SECOND / 2;
const SILENCE: u64 = 3 * SECOND / 2;

/// A peer's verdict on the way back counts for this time.
const VERDICT_LASTS: u64 = 3 * SECOND;

/// The usual round trip is the least of this period and the one before. No bulk transfer fills a queue for so long.
const USUAL_PERIOD: u64 = 300 * SECOND;

/// A round trip waited in a queue if it exceeds twice the usual one by this much.
const QUEUE_MIN: Duration = Duration::from_millis(5);

/// The probes of a series.
const SERIES: u32 = 8;

/// Rounds between two looks at the retransmissions of the stream.
const STREAM_EVERY: u64 = 3;

/// The round trips of probes that were sent once.
#[derive(Default)]
struct RoundTrips {
    /// The number of the present period, its least round trip, and that of the period before.
    least: (u64, Option<Duration>, Option<Duration>),
    last: [Duration; 4],
}

impl RoundTrips {
    fn record(&mut self, took: Duration, round: u64) {
        let (period, now, _) = self.least;
        if period != round / USUAL_PERIOD {
            self.least = (round / USUAL_PERIOD, None, now);
        }
        self.least.1 = Some(self.least.1.map_or(took, |least| least.min(took)));
        self.last.rotate_left(1);
        self.last[3] = took;
    }

    fn usual(&self) -> Option<Duration> {
        self.least.1.into_iter().chain(self.least.2).min()
    }

    fn has_waited(&self, took: Duration) -> bool {
        self.usual().is_some_and(|usual| took > usual + usual + QUEUE_MIN)
    }

    /// True behind a standing queue, which drops packets because the link is busy. Random loss builds no queue.
    fn is_congested(&self) -> bool {
        self.last.iter().all(|took| self.has_waited(*took))
    }
}

/// The direct path to one peer.
#[derive(Default)]
pub(super) struct Link {
    round_trips: RoundTrips,
    next_probe: u64,
    /// The round of the first probe since the last answer.
    unanswered_since: Option<u64>,
    has_answered: bool,
    /// The last probe found no connection.
    is_unreachable: bool,
    is_silent: bool,
    score: u32,
    /// The rounds of the first and the last loss of the present spell.
    losses: Option<(u64, u64)>,
    /// The verdict on the direction to the peer.
    loses_outgoing: bool,
    /// The last round in which either direction was lossy.
    lossy_in: Option<u64>,
    /// The peer's last report, with the round of its arrival.
    report: Option<(u64, Arc<LinkReport>)>,
}

fn is_within(event: Option<u64>, rounds: u64, round: u64) -> bool {
    event.is_some_and(|at| round < at + rounds)
}

impl Link {
    /// Takes in the result of a probe. Returns `true` if it was lost.
    pub(super) fn note(&mut self, probed: Probed, round: u64, bugs: &Bugs) -> bool {
        self.is_unreachable = probed == Probed::Unreachable;
        let weight = match probed {
            Probed::Unreachable => return false,
            Probed::Stuck => STUCK,
            Probed::Answered { took, was_resent } => {
                (self.unanswered_since, self.has_answered, self.is_silent) = (None, true, false);
                let weight = self.weigh(took, was_resent, bugs);
                if !was_resent {
                    self.round_trips.record(took, round);
                }
                weight
            }
        };
        if weight == 0 {
            self.score = self.score.saturating_sub(1);
            return false;
        }
        let first = self.losses.filter(|_| self.has_losses(round)).map_or(round, |(first, _)| first);
        self.losses = Some((first, round));
        self.score = SCORE_MAX.min(self.score + weight);
        true
    }

    /// An answered probe was lost if the kernel sent it again, and that made it later than is usual on this link.
    fn weigh(&self, took: Duration, was_resent: bool, bugs: &Bugs) -> u32 {
        let is_late = self.round_trips.usual().is_none_or(|usual| took > usual + usual.half_up());
        let is_blamed = (bugs.has(Planted::JudgeByDistance) && took > CLOSE_INTERVAL)
            || (bugs.has(Planted::BlameQueues) && self.round_trips.has_waited(took));
        match was_resent && is_late {
            _ if is_blamed => LOST,
            true if self.round_trips.is_congested() => LOST_IN_QUEUE,
            true => LOST,
            false => 0,
        }
    }

    pub(super) fn hear(&mut self, report: LinkReport, round: u64) {
        self.report = Some((round, Arc::new(report)));
    }

    /// The peer's report, if it is at most `rounds` old.
    pub(super) fn report(&self, rounds: u64, round: u64) -> Option<&Arc<LinkReport>> {
        self.report.as_ref().filter(|(at, _)| round <= at + rounds).map(|(_, report)| report)
    }

    pub(super) fn usual_round_trip(&self) -> Option<Duration> {
        self.round_trips.usual()
    }

    fn has_lost_within(&self, rounds: u64, round: u64) -> bool {
        is_within(self.losses.map(|(_, last)| last), rounds, round)
    }

    /// True during a spell of losses, whatever its verdict.
    pub(super) fn has_losses(&self, round: u64) -> bool {
        self.score > 0 || self.has_lost_within(SECOND, round)
    }

    /// Reaches this round's verdict. `is_heard` tells whether messages of the peer arrive.
    pub(super) fn judge(
        &mut self,
        (me, peer): (NodeId, NodeId),
        round: u64,
        is_heard: impl FnOnce() -> bool,
        bugs: &Bugs,
    ) -> LinkNote {
        if !self.has_lost_within(SCORE_LASTS, round) {
            self.score = 0;
        }
        let has_lasted = self.losses.is_some_and(|(first, _)| round >= first + DOUBT_MIN);
        self.loses_outgoing =
            self.score > 0 && (self.loses_outgoing || (self.score >= LOSSY_SCORE && has_lasted));
        let theirs = self.report(VERDICT_LASTS, round);
        let is_peer_unable = theirs.is_some_and(|report| !report.can_lead);
        let loses_incoming = theirs.is_some_and(|report| report.about(me).loses_outgoing);
        let is_lossy = self.loses_outgoing || (loses_incoming && !bugs.has(Planted::JudgeOneDirection));
        if is_lossy {
            self.lossy_in = Some(round);
        }
        let usual = self.round_trips.usual().map_or(0, |usual| usual.as_nanos() / CLOSE_INTERVAL.as_nanos());
        let waited = self.unanswered_since.map_or(0, |since| (round - since).saturating_sub(2 * usual));
        // A peer whose messages arrive is only slow to answer, unless its machine refuses connections.
        self.is_silent = self.is_silent || (waited >= SILENCE && (self.is_unreachable || !is_heard()));
        let is_doubtful = !self.has_answered
            || waited >= OVERDUE
            || self.has_losses(round)
            || is_within(self.lossy_in, SETTLING, round);
        let condition = if is_lossy {
            Condition::Lossy
        } else if self.is_silent {
            Condition::Silent
        } else if is_doubtful {
            Condition::Doubtful
        } else {
            Condition::Clean
        };
        LinkNote {
            peer,
            condition,
            loses_outgoing: self.loses_outgoing,
            is_recovering: is_within(self.lossy_in, RECOVERY, round) && !bugs.has(Planted::ForgetLoss),
            is_peer_unable,
            ..LinkNote::default()
        }
    }

    /// The number of probes to send in this round: one after each `interval`, and a series while there are signs of
    /// loss. `has_resent` asks the stream for such a sign.
    pub(super) fn probes_due(&mut self, round: u64, interval: u64, has_resent: impl FnOnce() -> bool) -> u32 {
        let count = match self.loses_outgoing {
            // One loss a second keeps the verdict up.
            true if self.has_lost_within(SECOND, round) => 0,
            _ if self.has_losses(round) => SERIES,
            _ if round.is_multiple_of(STREAM_EVERY) && has_resent() => SERIES,
            _ => u32::from(round >= self.next_probe),
        };
        if count > 0 {
            // The probes of all links fall into one round, and so cost one wake-up.
            self.next_probe = (round + 1).next_multiple_of(interval);
            self.unanswered_since.get_or_insert(round);
        }
        count
    }
}

#[cfg(test)]
mod tests {
    use meridian_types::SeededRng;

    use super::*;

    const ENDS: (NodeId, NodeId) = (NodeId::new(1), NodeId::new(2));

    /// A link, and the rounds that have passed.
    #[derive(Default)]
    struct Bench(Link, u64);

    fn answered(millis: u64, was_resent: bool) -> Probed {
        Probed::Answered { took: Duration::from_millis(millis), was_resent }
    }

    impl Bench {
        /// Runs for so many seconds, and returns the note of each round. The stream reports loss all the time.
        fn run(&mut self, seconds: u64, mut probe: impl FnMut() -> Option<Probed>) -> Vec<LinkNote> {
            let (Bench(link, round), bugs) = (self, Bugs::default());
            let mut notes = Vec::new();
            for _ in 0..seconds * SECOND {
                *round += 1;
                notes.push(link.judge(ENDS, *round, || true, &bugs));
                for _ in 0..link.probes_due(*round, SECOND, || true) {
                    if probe().is_none_or(|probed| link.note(probed, *round, &bugs)) {
                        break;
                    }
                }
            }
            notes
        }

        fn lose(&mut self, seconds: u64, percent: u64, millis: u64) -> Vec<LinkNote> {
            let mut rng = SeededRng::new(self.1);
            self.run(seconds, || {
                let is_lost = rng.below(100) < percent;
                Some(answered(if is_lost { 2 * millis + 200 } else { millis }, is_lost))
            })
        }
    }

    fn worst(notes: &[LinkNote]) -> Condition {
        notes.iter().map(|note| note.condition).max().unwrap()
    }

    #[test]
    fn a_fifth_is_lossy_at_any_distance_and_a_hundredth_is_not() {
        for millis in [1, 300] {
            let mut bench = Bench::default();
            assert_eq!(worst(&bench.lose(3_600, 1, millis)), Condition::Doubtful);
            bench.lose(10, 0, millis);
            let notes = bench.lose(60, 20, millis);
            assert_eq!(worst(&notes[..DOUBT_MIN as usize]), Condition::Doubtful);
            assert!(notes[50..].iter().all(|note| note.condition == Condition::Lossy));
        }
    }

    #[test]
    fn a_full_queue_and_a_slow_process_are_no_loss() {
        let mut bench = Bench::default();
        bench.lose(5, 0, 1);
        assert_eq!(worst(&bench.lose(200, 8, 50)), Condition::Doubtful);
        bench.lose(10, 0, 1);
        assert_eq!(worst(&bench.run(60, || Some(answered(900, false)))), Condition::Clean);
        assert_eq!(worst(&bench.run(60, || None)), Condition::Doubtful, "its messages still arrive");
    }

    #[test]
    fn a_cut_is_over_with_the_first_answer_and_loss_only_after_half_a_minute() {
        let mut bench = Bench::default();
        bench.lose(5, 0, 1);
        let mut first = Some(Probed::Stuck);
        assert_eq!(worst(&bench.run(10, || first.take().or(Some(Probed::Unreachable)))), Condition::Silent);
        assert_eq!(bench.lose(1, 0, 1).pop(), Some(LinkNote { peer: ENDS.1, ..LinkNote::default() }));
        assert_eq!(worst(&bench.run(5, || Some(Probed::Stuck))), Condition::Lossy);
        let last = bench.lose(29, 0, 1).pop().unwrap();
        assert_eq!((last.condition, last.is_recovering), (Condition::Clean, true));
        assert!(!bench.lose(4, 0, 1).pop().unwrap().is_recovering);
    }

    #[test]
    fn a_sound_link_costs_one_probe_in_each_interval() {
        let mut link = Link::default();
        assert_eq!((1..600).map(|round| link.probes_due(round, 2 * SECOND, || false)).sum::<u32>(), 30);
    }
}
