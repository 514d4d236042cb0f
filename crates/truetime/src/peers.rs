//! Nodes compare their clocks by the reports in their beats (docs/decisions/0122).
//!
//! ```text
//!   this node   sent ------------------------------------------> heard
//!   the peer            heard <--- held ---> reads its clock
//! ```
//! The peer read its clock before the report was heard, so its `earliest` holds however late the beat is. Its `latest`
//! holds only with the round trip added, which the echo of an own report measures.
//!
//! The peers whose word counts are the node's *referees*. A sure clock is dismissed when a majority of them
//! contradicts it. An unsure one is admitted only while no more of them contradict it than agree.
//!
//! Two sure clocks may differ while no majority decides. The one that is behind would miss the other's commits, so it
//! raises its `latest` to *cover* the other. If the gap is too wide for that, it stops.

use std::collections::BTreeMap;

use meridian_types::{Duration, NodeId, Timestamp, TtInterval, limits};

use crate::line::{Line, Offset};
use crate::planted::Planted;
use crate::{ClockConfig, Mono, drift_allowance, majority};

/// An older report neither dismisses a clock nor ends a refusal: its sender may be gone.
const FRESH: Duration = limits::LEASE;

/// A wider interval would fit a wrong clock too, so it is no agreement.
const AGREEMENT_WIDTH_MAX: Duration = Duration::from_secs(2);

/// Earlier reports widen this fast beside new ones, so that a slightly wrong one does not stay.
const FADE_PPM: u64 = 10_000;

/// An interval grows to at most this width to cover a peer, which keeps epsilon below its limit.
const COVER_WIDTH_MAX: Duration = Duration::from_millis(400);

/// A peer stays covered for this long, because only the fastest beats show a small gap.
const COVER_FOR: Duration = Duration::from_secs(60);

/// A node's word on the time, for one peer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ClockReport {
    /// The time that the sender believes. `latest` is [`Timestamp::MAX`] if it knows only its past.
    pub time: TtInterval,
    /// The sender's clock is sure of it.
    pub is_sure: bool,
    /// Names the moment of this report, for the echo.
    pub token: u64,
    /// The token of the receiver's last report, and how long before this one it was heard.
    pub echo: Option<(u64, Duration)>,
    /// The sender wants a report in return.
    pub asks: bool,
    /// The number of the sender's [`SourceSet`](crate::SourceSet).
    pub set: u64,
}

/// The sum of a peer's reports.
#[derive(Clone, Copy, Debug)]
struct Evidence {
    line: Line,
    is_sure: bool,
    renewed: Mono,
}

#[derive(Default)]
struct Peer {
    /// The token of its last report, and when that was heard.
    heard: Option<(u64, Mono)>,
    is_owed: bool,
    /// Its beats have no reports: it runs an older release.
    is_mute: bool,
    evidence: Option<Evidence>,
    /// When its sure clock was last seen ahead of this node's.
    ahead_at: Option<Mono>,
}

/// The referees' opinions of one interval.
#[derive(Clone, Copy, Default)]
pub(crate) struct Tally {
    pub(crate) referees: usize,
    /// With the mute ones, which would otherwise hold up every start during an upgrade.
    pub(crate) agreeing: usize,
    pub(crate) contradicting: usize,
    fresh: usize,
    fresh_contradicting: usize,
    sure_contradicting: usize,
    fresh_agreeing: usize,
    /// Sure referees that are too far ahead to be covered.
    far_ahead: usize,
    pub(crate) sure_agreeing: usize,
}

impl Tally {
    /// True if so many agree that no majority can contradict.
    pub(crate) fn confirms(self) -> bool {
        self.agreeing >= self.referees.div_ceil(2) && self.agreeing >= self.contradicting
    }

    pub(crate) fn dismisses(self, config: &ClockConfig) -> bool {
        let of = if config.has(Planted::MajorityOfHeard) { self.fresh } else { self.referees };
        // Of two nodes, the one that is unsure already must not stop the other.
        let contradicting =
            if self.referees == 1 { self.sure_contradicting } else { self.fresh_contradicting };
        // A referee that most nodes contradict is about to be dismissed itself.
        let is_left_behind = self.far_ahead > 0 && self.fresh_agreeing < self.referees.div_ceil(2);
        contradicting >= majority(of) || is_left_behind
    }
}

#[derive(Default)]
pub(crate) struct Peers {
    all: BTreeMap<NodeId, Peer>,
    /// `None` until the node knows them.
    pub(crate) referees: Option<Vec<NodeId>>,
    /// Is added to the oscillator's readings in tokens, so that an echo from an earlier process fits none.
    salt: u64,
    /// The oscillator has counted without a break since then.
    unbroken_since: Mono,
    /// How far the rate of the cluster's time may differ from the oscillator's.
    pub(crate) drift_ppm: u64,
    /// The number of this node's set of sources.
    pub(crate) set: u64,
    /// The greatest number that a peer has named.
    pub(crate) latest_set: u64,
}

impl Peers {
    pub(crate) fn new(referees: Option<Vec<NodeId>>, salt: u64) -> Peers {
        Peers { referees, salt, drift_ppm: limits::DRIFT_BOUND_PPM, ..Peers::default() }
    }

    pub(crate) fn hear(
        &mut self,
        from: NodeId,
        report: Option<ClockReport>,
        mono: Mono,
        config: &ClockConfig,
    ) {
        let peer = self.all.entry(from).or_default();
        let Some(report) = report else {
            *peer = Peer { is_mute: true, ..Peer::default() };
            return;
        };
        self.latest_set = self.latest_set.max(report.set);
        let trip = report.echo.and_then(|(token, held)| {
            let sent = Mono::from_nanos(token.wrapping_sub(self.salt));
            let trip = (self.unbroken_since..=mono).contains(&sent).then(|| mono.since(sent))?;
            let allowance = drift_allowance(trip + held, self.drift_ppm);
            // A hold that is longer than the round trip shows that one of the oscillators is wrong.
            (held <= trip + allowance).then(|| (trip + allowance).saturating_sub(held))
        });
        let trip = if config.has(Planted::LateBeatBelieved) { Some(Duration::ZERO) } else { trip };
        let told = TtInterval::new(
            report.time.earliest(),
            trip.map_or(Timestamp::MAX, |trip| report.time.latest() + trip),
        );
        // A late beat tells less than the ones before it, and must not replace them.
        let known =
            peer.evidence.filter(|known| Offset::of(told, known.line.within(mono, self.drift_ppm)).is_zero());
        let time = known.map_or(told, |known| {
            let (before, faded) =
                (known.line.within(mono, self.drift_ppm), mono.since(known.line.mono).ppm(FADE_PPM));
            let earliest = before.earliest().saturating_sub(faded).max(told.earliest());
            TtInterval::new(earliest, (before.latest() + faded).min(told.latest()))
        });
        let knows_only_its_past = report.time.latest() == Timestamp::MAX;
        let renewed = known.filter(|_| knows_only_its_past).map_or(mono, |known| known.renewed);
        *peer = Peer {
            heard: Some((report.token, mono)),
            is_owed: peer.is_owed || report.asks,
            is_mute: false,
            evidence: Some(Evidence { line: Line { mono, time }, is_sure: report.is_sure, renewed }),
            ahead_at: peer.ahead_at,
        };
    }

    pub(crate) fn report(&mut self, to: NodeId, time: TtInterval, is_sure: bool, mono: Mono) -> ClockReport {
        let peer = self.all.entry(to).or_default();
        let is_answer = std::mem::take(&mut peer.is_owed);
        ClockReport {
            time,
            is_sure,
            token: mono.as_nanos().wrapping_add(self.salt),
            echo: peer.heard.map(|(token, heard)| (token, mono.since(heard))),
            asks: !is_answer && self.referees.as_ref().is_some_and(|referees| referees.contains(&to)),
            set: self.set,
        }
    }

    /// The peers that wait for a report.
    pub(crate) fn owed(&self) -> impl Iterator<Item = NodeId> {
        self.all.iter().filter(|(_, peer)| peer.is_owed).map(|(node, _)| *node)
    }

    /// Drops all that the oscillator has measured.
    pub(crate) fn forget(&mut self, mono: Mono) {
        self.unbroken_since = mono;
        self.all.values_mut().for_each(|peer| (peer.heard, peer.evidence) = (None, None));
    }

    fn each_referee(&self) -> impl Iterator<Item = (NodeId, &Peer)> {
        self.referees.iter().flatten().filter_map(|node| Some((*node, self.all.get(node)?)))
    }

    /// `None` until the referees are known.
    pub(crate) fn tally(&self, now: TtInterval, mono: Mono) -> Option<Tally> {
        let mut tally = Tally { referees: self.referees.as_ref()?.len(), ..Tally::default() };
        for (_, peer) in self.each_referee() {
            tally.agreeing += usize::from(peer.is_mute);
            tally.fresh_agreeing += usize::from(peer.is_mute);
            let Some(evidence) = peer.evidence else { continue };
            let theirs = evidence.line.within(mono, self.drift_ppm);
            let is_fresh = mono.since(evidence.renewed) <= FRESH;
            tally.fresh += usize::from(is_fresh);
            if !Offset::of(now, theirs).is_zero() {
                tally.contradicting += 1;
                tally.fresh_contradicting += usize::from(is_fresh);
                tally.sure_contradicting += usize::from(is_fresh && evidence.is_sure);
                let is_far_ahead = theirs.earliest() > now.earliest() + COVER_WIDTH_MAX;
                tally.far_ahead += usize::from(is_fresh && evidence.is_sure && is_far_ahead);
            } else if theirs.latest() - theirs.earliest() <= AGREEMENT_WIDTH_MAX {
                tally.agreeing += 1;
                tally.fresh_agreeing += usize::from(is_fresh);
                tally.sure_agreeing += usize::from(is_fresh && evidence.is_sure);
            }
        }
        Some(tally)
    }

    /// The `latest` that covers `now`, and the sure referees that were lately ahead of it.
    pub(crate) fn cover(&mut self, now: TtInterval, mono: Mono) -> Timestamp {
        let (mut latest, limit) = (now.latest(), now.earliest() + COVER_WIDTH_MAX);
        for node in self.referees.iter().flatten() {
            let Some(peer) = self.all.get_mut(node) else { continue };
            let is_serving = |evidence: &Evidence| evidence.is_sure && mono.since(evidence.renewed) <= FRESH;
            let Some(theirs) =
                peer.evidence.filter(is_serving).map(|evidence| evidence.line.within(mono, self.drift_ppm))
            else {
                continue;
            };
            if theirs.earliest() > limit {
                continue;
            }
            if theirs.earliest() > now.latest() {
                peer.ahead_at = Some(mono);
            }
            if peer.ahead_at.is_some_and(|at| mono.since(at) <= COVER_FOR) {
                latest = latest.max(theirs.latest().min(limit));
            }
        }
        latest
    }

    /// The offset of `now` against each referee that contradicts it. With `only_sure`, against those that are sure now.
    pub(crate) fn contradictions(
        &self,
        now: TtInterval,
        mono: Mono,
        only_sure: bool,
    ) -> Vec<(NodeId, Offset)> {
        let counts =
            |evidence: &Evidence| !only_sure || evidence.is_sure && mono.since(evidence.renewed) <= FRESH;
        self.each_referee()
            .filter_map(|(node, peer)| {
                Some((node, Offset::of(now, peer.evidence.filter(counts)?.line.within(mono, self.drift_ppm))))
            })
            .filter(|(_, offset)| !offset.is_zero())
            .collect()
    }
}
