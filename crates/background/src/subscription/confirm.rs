//! Chooses the place that a subscription confirms. The publisher never sends the changes before it again, so they must
//! have reached the standby, which goes on with the subscription after a failover.

use meridian_kv_api::{Kv, SiteRole};
use meridian_types::{Duration, Timestamp};

/// The longest wait for the standby, so that a forgotten one does not fill the publisher's disk.
const PATIENCE: Duration = Duration::from_secs(600);

#[derive(Default)]
pub(super) struct Confirmed {
    place: u64,
    /// A later place, and a timestamp by which it was committed here.
    next: Option<(u64, Timestamp)>,
}

impl Confirmed {
    /// The place to confirm, given that this site has committed all changes before `kept`.
    pub(super) fn of(&mut self, kv: &dyn Kv, kept: u64) -> u64 {
        let site = kv.site();
        match kv.now() {
            _ if site.role == SiteRole::Alone => kept,
            Ok(now) if site.role == SiteRole::Primary => self.advance(kept, now.latest(), site.frontier),
            _ => self.place,
        }
    }

    fn advance(&mut self, kept: u64, now: Timestamp, frontier: Option<Timestamp>) -> u64 {
        if let Some((place, _)) = self.next.take_if(|(_, at)| Some(*at) <= frontier || *at + PATIENCE < now) {
            self.place = place;
        }
        self.next.get_or_insert((kept, now));
        self.place
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_place_waits_for_the_standby_but_not_for_ever() {
        let at = |seconds| Timestamp::ZERO + Duration::from_secs(seconds);
        let mut confirmed = Confirmed::default();
        assert_eq!(confirmed.advance(10, at(5), None), 0);
        assert_eq!(confirmed.advance(20, at(6), Some(at(4))), 0);
        assert_eq!(confirmed.advance(30, at(7), Some(at(5))), 10);
        assert_eq!(confirmed.advance(40, at(600), Some(at(6))), 10);
        assert_eq!(confirmed.advance(50, at(608), Some(at(6))), 30);
    }
}
