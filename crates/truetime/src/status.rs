//! What the clock says about itself, for system tables, metrics and logs.

use meridian_types::{Duration, NodeId, Timestamp, TtInterval};

use crate::{Disagreement, KeepersStatus, MasterId, Offset};

/// Why the clock answers nothing.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Unsure {
    /// No majority has ever agreed.
    Starting(Disagreement),
    /// No majority has agreed for too long.
    NoMajority(Disagreement),
    /// Epsilon has grown beyond its limit.
    EpsilonTooLarge {
        /// What it would be.
        epsilon: Duration,
    },
    /// The node reads both UTC and the keepers, and no interval within the limit covers both.
    SourcesApart {
        /// The epsilon of their hull.
        epsilon: Duration,
    },
    /// Agreements contradicted each other: the node's own oscillator is beyond the drift bound (or a majority of
    /// masters lied).
    Drifting,
    /// The machine was suspended, moved or restored, and no majority has agreed since.
    Skipped,
    /// The source has jumped, and the clock does not follow.
    Jumped {
        /// The source against the oscillator.
        by: Offset,
    },
    /// The source shows less than a time that the node has used.
    BehindPast {
        /// The source against that time.
        by: Offset,
    },
    /// The process has used a time in the future that no peer confirmed, and has not stored it. Its clock cannot go
    /// back, but that of a new process starts from the source.
    NeedsRestart {
        /// The source against that time.
        by: Offset,
    },
    /// The peers in [`ClockStatus::contradictions`] outnumber those that agree.
    Contradicted,
    /// The clock waits a moment for its peers, or for a commit that lies in the future by design.
    Comparing,
    /// No majority of the keepers makes promises.
    NoKeepers,
    /// Most keepers refuse a step of their system clocks.
    KeepersStepped,
    /// The node has no source of UTC, and knows no keepers that could replace one.
    NoSource,
}

impl Unsure {
    /// True if the source tells a time, and the node has evidence against it.
    pub fn is_conflict(self) -> bool {
        matches!(
            self,
            Unsure::Jumped { .. }
                | Unsure::BehindPast { .. }
                | Unsure::NeedsRestart { .. }
                | Unsure::Contradicted
                | Unsure::KeepersStepped
        )
    }
}

impl std::fmt::Display for Unsure {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Unsure::Starting(d) => {
                write!(f, "starting: {} of {} needed time masters agree", d.agreeing, d.needed)
            }
            Unsure::NoMajority(d) => write!(
                f,
                "no majority of time masters: {} answer, {} agree, {} needed",
                d.reporting, d.agreeing, d.needed
            ),
            Unsure::EpsilonTooLarge { epsilon } => write!(f, "epsilon of {epsilon:?} is above its limit"),
            Unsure::SourcesApart { epsilon } => write!(
                f,
                "epsilon of {epsilon:?} is above its limit: it covers both UTC and the cluster's own time; if `meridian \
                 clock source` shows the source `cluster`, restart the node without --time-masters or --clock"
            ),
            Unsure::Drifting => {
                f.write_str("the time source has stepped, or the node's oscillator drifts beyond its bound")
            }
            Unsure::Jumped { by } => write!(
                f,
                "the time source has jumped, and is {by} the node's own count: correct the source, or run `meridian \
                 clock accept` if it is right"
            ),
            Unsure::BehindPast { by } => write!(f, "the time source is {by} a time that this node has used"),
            Unsure::NeedsRestart { by } => {
                write!(
                    f,
                    "the time source is {by} a wrong time that this process began with, so it must start anew"
                )
            }
            Unsure::Contradicted => f.write_str("other nodes contradict the time source"),
            Unsure::Comparing => {
                f.write_str("starting: the time is being compared with other nodes and the past")
            }
            Unsure::NoKeepers => f.write_str("no majority of the keepers of time answers"),
            Unsure::KeepersStepped => f.write_str(
                "the time source has jumped: correct the keepers' system clocks, or run `meridian clock accept` if they \
                 are right",
            ),
            Unsure::NoSource => f.write_str(
                "starting: no keepers of time are known; a cluster on UTC needs --time-masters or --clock system",
            ),
            Unsure::Skipped => {
                f.write_str("the machine was suspended or moved, and no time master has answered since")
            }
        }
    }
}

/// One master as the clock sees it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct MasterStatus {
    /// Which.
    pub id: MasterId,
    /// Where it puts absolute time at the moment of the status; `None` where it has not answered recently.
    pub interval: Option<TtInterval>,
    /// The round trip of the sample in use.
    pub round_trip: Option<Duration>,
    /// The master's own uncertainty in that sample.
    pub uncertainty: Option<Duration>,
    /// The age of that sample.
    pub age: Option<Duration>,
    /// It disagrees with the majority.
    pub rejected: bool,
    /// Polls that failed since the last good one.
    pub failures: u64,
}

/// The clock at one moment.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ClockStatus {
    /// What `now` answers.
    pub now: Option<TtInterval>,
    /// Why it answers nothing.
    pub unsure: Option<Unsure>,
    /// Half the width; the sum of the parts below.
    pub epsilon: Option<Duration>,
    /// The part that came with the last agreement: round trips and the masters' own uncertainty.
    pub epsilon_sampled: Option<Duration>,
    /// The part that has grown since, by the drift bound.
    pub epsilon_drift: Option<Duration>,
    /// All masters, in order of id.
    pub masters: Vec<MasterStatus>,
    /// How often successive agreements contradicted each other.
    pub drift_faults: u64,
    /// The masters' steady time, also while the checks withhold it.
    pub source: Option<TtInterval>,
    /// The node's stored past, or the latest commit that it has found at its start.
    pub past: Timestamp,
    /// The size of a refused jump.
    pub jump: Option<Offset>,
    /// The source against each referee that contradicts it. A sure clock lists only referees that are sure too.
    pub contradictions: Vec<(NodeId, Offset)>,
    /// The cluster's set of sources, and its keepers if it has any.
    pub keepers: KeepersStatus,
}
