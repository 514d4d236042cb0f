//! The record of a site's role.

use bytes::Bytes;
use meridian_types::{Duration, Timestamp};
use prost::{Enumeration, Message};

/// The access to shared keys that a site gives.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Role {
    /// Reads and writes without bounds.
    Alone,
    /// Reads and writes within the view lease.
    Primary,
    /// Reads at the frontier, if there is one.
    Standby,
    /// None.
    Closed,
}

/// The steps of a site. The numbers are stored.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Enumeration)]
#[repr(i32)]
pub enum Step {
    /// Not in a pair.
    Alone = 0,
    /// Leads its view.
    Primary = 1,
    /// A primary whose gateways are closed for a switch-over. It opens again at the deadline.
    Switching = 2,
    /// A former primary that knows of a later view.
    Deposed = 3,
    /// A deposed site that erases its versions above the cut. No rewind takes effect after the deadline.
    Rejoining = 4,
    /// An empty cluster that waits for the primary's consent.
    Pairing = 5,
    /// Copies or follows the primary.
    Standby = 6,
    /// A standby that has fixed its cut, and erases the versions between it and the deadline.
    Promoting = 7,
    /// The primary of a view that has not begun. It has no version above the cut, and begins above the deadline.
    Beginning = 8,
    /// A standby whose pair has ended. It stays readable at its last frontier.
    Detached = 9,
}

impl Step {
    /// The word that operators see.
    pub fn name(self) -> &'static str {
        match self {
            Step::Alone => "alone",
            Step::Primary => "primary",
            Step::Switching => "switching",
            Step::Deposed => "deposed",
            Step::Rejoining => "rejoining",
            Step::Pairing => "pairing",
            Step::Standby => "standby",
            Step::Promoting | Step::Beginning => "promoting",
            Step::Detached => "detached",
        }
    }
}

/// The stages by which a primary comes to answer only the commits that its standby has. The numbers are stored.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Enumeration)]
#[repr(i32)]
pub enum Answering {
    /// Each renewal raises U to E.
    Alone = 0,
    /// U is lowered in the record, but a gateway may still hold the higher one.
    Lowering = 1,
    /// No commit above U was answered alone, but the view service may not know.
    Lowered = 2,
    /// The view service has the same U.
    WithStandby = 3,
}

/// The record under `SystemKey::Site`. A cluster that never was in a pair has none.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct SiteState {
    /// Where the site is in its role.
    pub step: Step,
    /// Counts the changes of this record, except for renewals. Work that began under another term is void.
    pub term: u64,
    /// Names the data: the id of the cluster where it began.
    pub lineage: u128,
    /// Names the pair. The standby picks it when it joins.
    pub pair: u128,
    /// The number of the view. A deposed site keeps that of its own view until it follows.
    pub view: u64,
    /// This site's name.
    pub name: String,
    /// The other site's name, which differs.
    pub other_name: String,
    /// Addresses of the other site's nodes. Empty once the pair has ended.
    pub other: Vec<String>,
    /// Where the other site reaches this one, if not at the addresses of its nodes.
    pub advertised: Vec<String>,
    /// Addresses of the view service. Empty without one.
    pub arbiter: Vec<String>,
    /// Grows each time that the pair gets a view service, and selects the pair's row there.
    pub enrolment: u64,
    /// Every gateway of the primary heeds that service's lease, so the standby may rely on it.
    pub is_bound: bool,
    /// E: a primary commits and reads at or below it. `Timestamp::MAX` without a view service.
    pub lease_end: Timestamp,
    /// U: commits at or below it are answered without the standby. It can fall.
    pub alone_until: Timestamp,
    /// Whether commits wait for the standby. A standby keeps what it last heard, also of U and the mode.
    pub answering: Answering,
    /// The setting `standby.synchronous`, which a closed site cannot read.
    pub synchronous: bool,
    /// The setting `standby.max_lag`.
    pub max_lag: Duration,
    /// The cut of the last change of roles.
    pub cut: Timestamp,
    /// E of the view before.
    pub previous_end: Timestamp,
    /// Where the last view that this site led began. Reads of earlier moments need this safe time.
    pub beginning: Timestamp,
    /// Bounds the work of the present step; see [`Step`].
    pub deadline: Timestamp,
    /// The lineage began as a copy of another one.
    pub is_offshoot: bool,
    /// Set at a standby whose primary has lost commits that it has. Their histories agree up to this timestamp.
    pub forked_at: Option<Timestamp>,
    /// The rows of this standby differ from the primary's, or may.
    pub has_diverged: bool,
}

impl SiteState {
    /// The state of a cluster without a record.
    pub fn alone(lineage: u128) -> Self {
        SiteState {
            lineage,
            view: 1,
            lease_end: Timestamp::MAX,
            alone_until: Timestamp::MAX,
            ..Self::default()
        }
    }

    /// The first record of the empty cluster `cluster`, which is to follow the primary at `other`.
    pub fn pairing(cluster: u128, name: String, other: Vec<String>) -> Self {
        SiteState { step: Step::Pairing, pair: cluster, name, other, ..Self::alone(cluster) }
    }

    /// The access that gateways give.
    pub fn role(&self) -> Role {
        match self.step {
            Step::Alone => Role::Alone,
            Step::Primary => Role::Primary,
            Step::Switching | Step::Deposed | Step::Rejoining => Role::Closed,
            Step::Pairing | Step::Standby | Step::Promoting | Step::Beginning | Step::Detached => {
                Role::Standby
            }
        }
    }

    /// True if the site may ingest, and move its frontier.
    pub fn follows(&self) -> bool {
        self.step == Step::Standby
    }

    /// True if the site hands its versions to the standby of its pair and view.
    pub fn is_followed(&self) -> bool {
        matches!(self.step, Step::Primary | Step::Switching)
    }

    /// True if the site is the primary of its view, as far as it knows, whether or not the view has begun.
    pub fn leads(&self) -> bool {
        self.is_followed() || matches!(self.step, Step::Promoting | Step::Beginning)
    }

    /// True if a standby at `frontier` has every answered commit, and would be promoted by itself.
    pub fn is_lossless(&self, frontier: Timestamp) -> bool {
        self.answering == Answering::WithStandby && frontier >= self.alone_until && self.flaw().is_none()
    }

    /// The word for a standby that is no copy of its primary, and so may take over only on command.
    pub fn flaw(&self) -> Option<&'static str> {
        self.forked_at.map(|_| "forked").or(self.has_diverged.then_some("diverged"))
    }

    /// Forgets the flaw, when the site's rows are erased or become the primary's.
    pub fn clear_flaw(&mut self) {
        (self.forked_at, self.has_diverged) = (None, false);
    }
}

#[derive(Message)]
struct Stored {
    #[prost(int32, tag = "1")]
    step: i32,
    #[prost(uint64, tag = "2")]
    term: u64,
    #[prost(bytes = "vec", tag = "3")]
    lineage: Vec<u8>,
    #[prost(bytes = "vec", tag = "4")]
    pair: Vec<u8>,
    #[prost(uint64, tag = "5")]
    view: u64,
    #[prost(string, tag = "6")]
    name: String,
    #[prost(string, tag = "7")]
    other_name: String,
    #[prost(string, repeated, tag = "8")]
    other: Vec<String>,
    #[prost(string, repeated, tag = "9")]
    advertised: Vec<String>,
    #[prost(string, repeated, tag = "10")]
    arbiter: Vec<String>,
    #[prost(uint64, tag = "11")]
    enrolment: u64,
    #[prost(bool, tag = "12")]
    is_bound: bool,
    #[prost(fixed64, tag = "13")]
    lease_end: u64,
    #[prost(fixed64, tag = "14")]
    alone_until: u64,
    #[prost(int32, tag = "15")]
    answering: i32,
    #[prost(bool, tag = "16")]
    synchronous: bool,
    #[prost(uint64, tag = "17")]
    max_lag: u64,
    #[prost(fixed64, tag = "18")]
    cut: u64,
    #[prost(fixed64, tag = "19")]
    previous_end: u64,
    #[prost(fixed64, tag = "20")]
    beginning: u64,
    #[prost(fixed64, tag = "21")]
    deadline: u64,
    #[prost(bool, tag = "22")]
    is_offshoot: bool,
    #[prost(fixed64, optional, tag = "23")]
    forked_at: Option<u64>,
    #[prost(bool, tag = "24")]
    has_diverged: bool,
}

impl SiteState {
    /// The stored form.
    pub fn encode(&self) -> Bytes {
        let stored = Stored {
            step: self.step as i32,
            term: self.term,
            lineage: self.lineage.to_be_bytes().to_vec(),
            pair: self.pair.to_be_bytes().to_vec(),
            view: self.view,
            name: self.name.clone(),
            other_name: self.other_name.clone(),
            other: self.other.clone(),
            advertised: self.advertised.clone(),
            arbiter: self.arbiter.clone(),
            enrolment: self.enrolment,
            is_bound: self.is_bound,
            lease_end: self.lease_end.as_nanos(),
            alone_until: self.alone_until.as_nanos(),
            answering: self.answering as i32,
            synchronous: self.synchronous,
            max_lag: self.max_lag.as_nanos(),
            cut: self.cut.as_nanos(),
            previous_end: self.previous_end.as_nanos(),
            beginning: self.beginning.as_nanos(),
            deadline: self.deadline.as_nanos(),
            is_offshoot: self.is_offshoot,
            forked_at: self.forked_at.map(Timestamp::as_nanos),
            has_diverged: self.has_diverged,
        };
        stored.encode_to_vec().into()
    }

    /// `None` if the bytes are no such record.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let stored = Stored::decode(bytes).ok()?;
        Some(SiteState {
            step: Step::try_from(stored.step).ok()?,
            term: stored.term,
            lineage: u128::from_be_bytes(stored.lineage.try_into().ok()?),
            pair: u128::from_be_bytes(stored.pair.try_into().ok()?),
            view: stored.view,
            name: stored.name,
            other_name: stored.other_name,
            other: stored.other,
            advertised: stored.advertised,
            arbiter: stored.arbiter,
            enrolment: stored.enrolment,
            is_bound: stored.is_bound,
            lease_end: Timestamp::from_nanos(stored.lease_end),
            alone_until: Timestamp::from_nanos(stored.alone_until),
            answering: Answering::try_from(stored.answering).ok()?,
            synchronous: stored.synchronous,
            max_lag: Duration::from_nanos(stored.max_lag),
            cut: Timestamp::from_nanos(stored.cut),
            previous_end: Timestamp::from_nanos(stored.previous_end),
            beginning: Timestamp::from_nanos(stored.beginning),
            deadline: Timestamp::from_nanos(stored.deadline),
            is_offshoot: stored.is_offshoot,
            forked_at: stored.forked_at.map(Timestamp::from_nanos),
            has_diverged: stored.has_diverged,
        })
    }
}
