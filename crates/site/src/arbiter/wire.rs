//! Requests to the view service as messages.

use meridian_rpc::site::proto::view_request::Wish as Sent;
use meridian_rpc::site::proto::{ViewDissolution, ViewPromotion, ViewRenewal, ViewRequest};
use meridian_standby::SiteState;
use meridian_standby::view::{Renewal, Request, Wish};
use meridian_types::{Duration, Timestamp};

/// The names of all rows of a pair begin with this.
pub(super) fn prefix(state: &SiteState) -> String {
    format!("{:032x}/", state.pair)
}

/// The message of a site for the row of its enrolment.
pub(crate) fn message(state: &SiteState, wish: Wish) -> ViewRequest {
    let sent = |renewal: Renewal| ViewRenewal {
        term: renewal.term,
        alone_until: renewal.alone_until.map(Timestamp::as_nanos),
        synchronous: renewal.synchronous,
        max_lag_nanos: renewal.max_lag.as_nanos(),
    };
    let Request { number, primary, standby, wish } = state.request(wish);
    let wish = match wish {
        Wish::Look => None,
        Wish::Enrol(renewal) => Some(Sent::Enrol(sent(renewal))),
        Wish::Renew(renewal) => Some(Sent::Renew(sent(renewal))),
        Wish::Promote { frontier, is_commanded } => {
            Some(Sent::Promote(ViewPromotion { frontier: frontier.as_nanos(), is_commanded }))
        }
        Wish::Dissolve => Some(Sent::Dissolve(ViewDissolution {})),
    };
    ViewRequest { row: format!("{}{}", prefix(state), state.enrolment), number, primary, standby, wish }
}

pub(super) fn request(message: ViewRequest) -> Request {
    let renewal = |sent: ViewRenewal| Renewal {
        term: sent.term,
        alone_until: sent.alone_until.map(Timestamp::from_nanos),
        synchronous: sent.synchronous,
        max_lag: Duration::from_nanos(sent.max_lag_nanos),
    };
    let wish = match message.wish {
        None => Wish::Look,
        Some(Sent::Enrol(sent)) => Wish::Enrol(renewal(sent)),
        Some(Sent::Renew(sent)) => Wish::Renew(renewal(sent)),
        Some(Sent::Promote(ViewPromotion { frontier, is_commanded })) => {
            Wish::Promote { frontier: Timestamp::from_nanos(frontier), is_commanded }
        }
        Some(Sent::Dissolve(_)) => Wish::Dissolve,
    };
    Request { number: message.number, primary: message.primary, standby: message.standby, wish }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_wish_survives_the_wire() {
        let state = SiteState::pairing(7, "west".into(), Vec::new());
        // A promise of zero differs from no promise.
        let promise = Renewal { alone_until: Some(Timestamp::ZERO), synchronous: true, ..state.renewal() };
        let promote = Wish::Promote { frontier: Timestamp::from_nanos(5), is_commanded: true };
        for wish in [Wish::Look, Wish::Enrol(state.renewal()), Wish::Renew(promise), promote, Wish::Dissolve]
        {
            assert_eq!(request(message(&state, wish)), state.request(wish));
        }
    }
}
