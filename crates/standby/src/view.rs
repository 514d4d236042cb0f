//! The rules of the view service. Each request is one transaction on one row. Decision 85 has the proofs.

use bytes::Bytes;
use meridian_types::{Duration, Timestamp, TtInterval};
use prost::Message;

use crate::planted::{Bug, is_planted};

/// The length of a view lease. It outlasts a renewal's period and an election in the view service.
pub const LEASE: Duration = Duration::from_secs(12);

/// The period of renewals.
pub const RENEWAL: Duration = Duration::from_secs(2);

/// A pair's row at the view service.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct View {
    /// Grows with each change of roles.
    pub number: u64,
    /// The name of the primary's site.
    pub primary: String,
    /// The name of the other site.
    pub standby: String,
    /// E. It never falls.
    pub lease_end: Timestamp,
    /// U: the primary has answered no later commit without the standby.
    pub alone_until: Timestamp,
    /// No earlier view commits or reads above this.
    pub previous_end: Timestamp,
    /// The time of the last renewal.
    pub renewed: Timestamp,
    /// The primary's term at that renewal.
    pub term: u64,
    /// The primary's mode at that renewal.
    pub synchronous: bool,
    /// How far an asynchronous standby may be behind that renewal.
    pub max_lag: Duration,
    /// An operator has commanded a promotion, so the lease is not renewed.
    pub is_ending: bool,
    /// The pair has left the service, and this row never changes again.
    pub is_dissolved: bool,
}

/// A request, with the view that its sender is in.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Request {
    pub number: u64,
    pub primary: String,
    pub standby: String,
    pub wish: Wish,
}

/// The change that a site asks for. The answer is always the row.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Wish {
    /// No change.
    Look,
    /// The primary creates the row, and takes its first lease.
    Enrol(Renewal),
    /// The primary extends its lease.
    Renew(Renewal),
    /// The standby, whose committed frontier this is, asks for the next view.
    Promote { frontier: Timestamp, is_commanded: bool },
    /// The pair leaves the service.
    Dissolve,
}

/// The conditions of a lease. All renewals of one term are equal.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Renewal {
    pub term: u64,
    /// The primary's promise that it answers no later commit alone. `None` asks for U = E.
    pub alone_until: Option<Timestamp>,
    pub synchronous: bool,
    pub max_lag: Duration,
}

/// The row after a request. Only an enrolment creates one: a service that has lost its rows must not grant a lease to
/// a primary that it had deposed.
pub fn decide(row: Option<View>, request: &Request, now: TtInterval) -> Option<View> {
    let mut view = row.or_else(|| matches!(request.wish, Wish::Enrol(_)).then(View::default))?;
    if view.is_dissolved || request.number < view.number {
        return Some(view);
    }
    if request.number > view.number {
        // A site is ahead of the service only after a switch-over, in which the primary has given up its lease.
        view = view.successor(request.number, &request.primary, &request.standby, now);
    }
    match request.wish {
        Wish::Look => {}
        Wish::Enrol(renewal) | Wish::Renew(renewal) => view.renew(renewal, now),
        Wish::Promote { frontier, is_commanded } => {
            view.is_ending |= is_commanded;
            let is_over = now.after(view.lease_end) || is_planted(Bug::PromoteBeforeLeaseEnd);
            if is_over && (view.is_ending || view.accepts(frontier)) {
                view = view.successor(view.number.saturating_add(1), &view.standby, &view.primary, now);
            }
        }
        Wish::Dissolve => view.is_dissolved = true,
    }
    Some(view)
}

impl View {
    /// True if a standby at `frontier` needs no operator to be promoted.
    pub fn accepts(&self, frontier: Timestamp) -> bool {
        frontier >= self.alone_until
            || (!self.synchronous && frontier + self.max_lag >= self.renewed)
            || is_planted(Bug::PromoteBehindAnswers)
    }

    fn renew(&mut self, renewal: Renewal, now: TtInterval) {
        // A delayed renewal would bring back a promise or a mode that the primary has since withdrawn.
        if self.is_ending || renewal.term < self.term {
            return;
        }
        self.lease_end = self.lease_end.max(now.earliest() + LEASE);
        self.alone_until = renewal.alone_until.unwrap_or(self.lease_end);
        self.renewed = self.renewed.max(now.earliest());
        self.term = renewal.term;
        self.synchronous = renewal.synchronous;
        self.max_lag = renewal.max_lag;
    }

    /// A view whose primary has answered nothing yet, and has one lease's time for its first renewal.
    fn successor(&self, number: u64, primary: &str, standby: &str, now: TtInterval) -> View {
        View {
            number,
            primary: primary.to_owned(),
            standby: standby.to_owned(),
            lease_end: self.lease_end.max(now.earliest() + LEASE),
            previous_end: self.lease_end.min(now.latest()),
            ..View::default()
        }
    }
}

#[derive(Message)]
struct Stored {
    #[prost(uint64, tag = "1")]
    number: u64,
    #[prost(string, tag = "2")]
    primary: String,
    #[prost(string, tag = "3")]
    standby: String,
    #[prost(fixed64, tag = "4")]
    lease_end: u64,
    #[prost(fixed64, tag = "5")]
    alone_until: u64,
    #[prost(fixed64, tag = "6")]
    previous_end: u64,
    #[prost(fixed64, tag = "7")]
    renewed: u64,
    #[prost(uint64, tag = "8")]
    term: u64,
    #[prost(bool, tag = "9")]
    synchronous: bool,
    #[prost(uint64, tag = "10")]
    max_lag: u64,
    #[prost(bool, tag = "11")]
    is_ending: bool,
    #[prost(bool, tag = "12")]
    is_dissolved: bool,
}

impl View {
    /// The stored form.
    pub fn encode(&self) -> Bytes {
        let stored = Stored {
            number: self.number,
            primary: self.primary.clone(),
            standby: self.standby.clone(),
            lease_end: self.lease_end.as_nanos(),
            alone_until: self.alone_until.as_nanos(),
            previous_end: self.previous_end.as_nanos(),
            renewed: self.renewed.as_nanos(),
            term: self.term,
            synchronous: self.synchronous,
            max_lag: self.max_lag.as_nanos(),
            is_ending: self.is_ending,
            is_dissolved: self.is_dissolved,
        };
        stored.encode_to_vec().into()
    }

    /// `None` if the bytes are no such record.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let stored = Stored::decode(bytes).ok()?;
        Some(View {
            number: stored.number,
            primary: stored.primary,
            standby: stored.standby,
            lease_end: Timestamp::from_nanos(stored.lease_end),
            alone_until: Timestamp::from_nanos(stored.alone_until),
            previous_end: Timestamp::from_nanos(stored.previous_end),
            renewed: Timestamp::from_nanos(stored.renewed),
            term: stored.term,
            synchronous: stored.synchronous,
            max_lag: Duration::from_nanos(stored.max_lag),
            is_ending: stored.is_ending,
            is_dissolved: stored.is_dissolved,
        })
    }
}
