//! The changes of a site's record. Each is applied in one transaction, and messages may be late, lost or repeated.
//!
//! ```text
//! Alone -> Primary <-> Switching -> Standby          Alone -> Pairing -> Standby -> Detached
//!          Primary -> Deposed -> Rejoining -> Standby -> Promoting -> Beginning -> Primary
//!                                Rejoining -> Beginning -> Alone
//! ```

use meridian_types::Timestamp;

use crate::records::History;
use crate::state::{Answering, SiteState, Step};
use crate::view::{Renewal, Request, View, Wish};

impl SiteState {
    /// Applies a change, and begins a new term unless it was only a renewal.
    #[must_use]
    pub fn changed(&self, change: impl FnOnce(&mut SiteState)) -> SiteState {
        let mut next = self.clone();
        change(&mut next);
        if next != (SiteState { lease_end: next.lease_end, alone_until: next.alone_until, ..self.clone() }) {
            next.term = self.term + 1;
        }
        next
    }

    /// A request to the view service.
    pub fn request(&self, wish: Wish) -> Request {
        let (me, other) = (self.name.clone(), self.other_name.clone());
        let (primary, standby) = if self.follows() { (other, me) } else { (me, other) };
        Request { number: self.view, primary, standby, wish }
    }

    /// The conditions on which this term asks for a lease.
    pub fn renewal(&self) -> Renewal {
        let has_promised = matches!(self.answering, Answering::Lowered | Answering::WithStandby);
        Renewal {
            term: self.term,
            alone_until: has_promised.then_some(self.alone_until),
            synchronous: self.synchronous,
            max_lag: self.max_lag,
        }
    }

    /// Heeds the row of the present enrolment. `frontier` is read in the same transaction.
    pub fn hear_service(&mut self, view: &View, frontier: Option<Timestamp>) {
        if self.arbiter.is_empty() {
            return;
        }
        if view.number > self.view {
            if self.leads() {
                self.depose();
            } else if let Some(cut) = frontier.filter(|_| self.follows() && view.primary == self.name) {
                self.promote(view.number, cut, view.previous_end);
            }
        } else if view.is_dissolved {
            self.drop_arbiter();
        } else if self.leads() && (view.number, view.term) == (self.view, self.term) {
            self.take_lease(self.lease_end.max(view.lease_end));
        } else if self.follows() && view.number == self.view && view.alone_until > self.alone_until {
            self.forget_promise();
        }
    }

    /// At a standby: the primary may have answered commits alone since it last promised not to.
    fn forget_promise(&mut self) {
        (self.answering, self.alone_until) = (Answering::Alone, Timestamp::MAX);
    }

    /// Heeds a record that the other site read after this one had asked for it. Unlike a late message, it can show that
    /// the primary has taken another standby.
    pub fn hear_reply(&mut self, other: &SiteState) {
        let is_replaced = other.pair != self.pair && other.pair != 0;
        if self.follows() && is_replaced && (other.lineage, &other.name) == (self.lineage, &self.other_name) {
            self.detach();
        }
    }

    /// Stores a lease that was granted on the conditions of this term.
    pub fn take_lease(&mut self, end: Timestamp) {
        self.lease_end = end;
        match self.answering {
            Answering::Alone => self.alone_until = end,
            Answering::Lowered => self.answering = Answering::WithStandby,
            Answering::Lowering | Answering::WithStandby => {}
        }
    }

    /// Heeds a record that the other site had at some time. `frontier` is read in the same transaction.
    pub fn hear_other(&mut self, other: &SiteState, frontier: Option<Timestamp>) {
        let is_partner = other.pair == self.pair && other.name == self.other_name;
        if self.other.is_empty() || self.step == Step::Pairing || other.step == Step::Pairing {
            return;
        }
        if self.leads() && other.lineage == self.lineage && other.view > self.view {
            return self.depose();
        }
        if !is_partner {
            return;
        }
        if other.other.is_empty() {
            if self.step == Step::Primary || self.follows() {
                self.detach();
            }
        } else if self.follows() && other.is_followed() && other.view >= self.view {
            self.mirror(other);
        } else if self.follows() && other.follows() && other.view > self.view {
            if let Some(cut) = frontier.filter(|frontier| *frontier >= other.cut) {
                self.take_over(other, cut);
            }
        } else if other.follows()
            && (other.view, other.enrolment) == (self.view, self.enrolment)
            && other.arbiter.is_empty()
            && !self.arbiter.is_empty()
            && self.leads()
        {
            self.drop_arbiter();
        }
    }

    /// Takes the view, the mode and the view service from the primary's record.
    fn mirror(&mut self, primary: &SiteState) {
        let is_news = primary.enrolment > self.enrolment;
        if (is_news && primary.is_bound)
            || (primary.enrolment >= self.enrolment && primary.arbiter.is_empty())
        {
            self.copy_arbiter(primary);
        } else if is_news {
            self.arbiter.clear();
        }
        self.view = primary.view;
        self.synchronous = primary.synchronous;
        self.max_lag = primary.max_lag;
        // A view service can release the primary from its promise, and tells only a standby that asks it.
        let would_learn = primary.arbiter.is_empty() || !self.arbiter.is_empty();
        if primary.answering == Answering::WithStandby && would_learn {
            (self.answering, self.alone_until) = (Answering::WithStandby, primary.alone_until);
        } else {
            self.forget_promise();
        }
    }

    fn copy_arbiter(&mut self, other: &SiteState) {
        self.arbiter.clone_from(&other.arbiter);
        self.enrolment = other.enrolment;
        self.is_bound = other.is_bound;
    }

    /// Becomes the standby of `primary`, after pairing or a rewind.
    pub fn follow(&mut self, primary: &SiteState) {
        self.step = Step::Standby;
        (self.lineage, self.is_offshoot) = (primary.lineage, primary.is_offshoot);
        self.other_name.clone_from(&primary.name);
        self.lease_end = Timestamp::MAX;
        self.mirror(primary);
    }

    /// Puts a primary under the lease of a new row.
    pub fn enrol(&mut self, arbiter: Vec<String>, enrolment: u64, view: &View) {
        self.arbiter = arbiter;
        self.enrolment = enrolment;
        self.is_bound = false;
        self.take_lease(view.lease_end);
    }

    /// Goes on without a view service. A primary may do so only if that service can no longer promote the standby.
    pub fn drop_arbiter(&mut self) {
        if self.follows() && !self.arbiter.is_empty() {
            self.forget_promise();
        }
        self.arbiter.clear();
        self.is_bound = false;
        self.take_lease(Timestamp::MAX);
    }

    /// Promises `primary` never to be promoted by its present view service. False if it is too late for that.
    pub fn release(&mut self, primary: &SiteState) -> bool {
        let is_partner =
            (self.pair, self.lineage) == (primary.pair, primary.lineage) && self.name != primary.name;
        let is_current = self.view <= primary.view && self.enrolment <= primary.enrolment;
        if !is_partner || !is_current || self.leads() {
            return false;
        }
        if self.follows() && !primary.arbiter.is_empty() {
            self.forget_promise();
        }
        self.enrolment = primary.enrolment;
        self.arbiter.clear();
        true
    }

    /// Makes commits after `now` wait for the standby. Does nothing unless U = E was granted, because
    /// [`SiteState::lowered`] raises U again without asking.
    pub fn lower(&mut self, now: Timestamp) {
        if self.answering == Answering::Alone && self.alone_until == self.lease_end {
            self.answering = Answering::Lowering;
            self.alone_until = self.alone_until.min(now);
        }
    }

    /// Notes that every gateway has heeded the lower U since before `now`.
    pub fn lowered(&mut self, now: Timestamp) {
        self.answering = Answering::Lowered;
        self.alone_until = now;
    }

    /// Decides a switch-over. Nothing commits above `end`, which has passed, and which the standby's frontier has reached.
    pub fn resign(&mut self, end: Timestamp) {
        self.step = Step::Standby;
        self.view += 1;
        self.cut = end;
        self.previous_end = end;
        self.lease_end = Timestamp::MAX;
    }

    /// Accepts a switch-over. The other site has all commits, so a synchronous pair stays lossless.
    fn take_over(&mut self, resigned: &SiteState, cut: Timestamp) {
        self.copy_arbiter(resigned);
        self.promote(resigned.view, cut, resigned.cut);
        self.step = Step::Beginning;
        self.synchronous = resigned.synchronous;
        self.max_lag = resigned.max_lag;
        if self.synchronous {
            self.answering = Answering::Lowered;
        }
    }

    /// Ends the following and fixes the cut. The site has no lease yet, and no standby to wait for.
    pub fn promote(&mut self, view: u64, cut: Timestamp, previous_end: Timestamp) {
        self.step = Step::Promoting;
        self.clear_flaw();
        self.view = view;
        self.cut = cut;
        self.previous_end = previous_end;
        self.answering = Answering::Alone;
        self.lease_end = Timestamp::ZERO;
        self.alone_until = Timestamp::ZERO;
        self.deadline = Timestamp::ZERO;
    }

    /// Ends a rejoin without the other site. All versions above the cut are erased, and no rewind acts after `safe`.
    pub fn abandon_rejoin(&mut self, safe: Timestamp) {
        self.detach();
        self.promote(self.view + 1, self.cut, Timestamp::ZERO);
        (self.step, self.deadline) = (Step::Beginning, safe);
    }

    /// Opens the view at `beginning`, which has passed.
    ///
    /// # Panics
    /// If an earlier view may have committed at or above `beginning`.
    pub fn begin(&mut self, beginning: Timestamp) {
        assert!(beginning > self.cut.max(self.previous_end), "S-2: views must not overlap");
        self.step = if self.other.is_empty() { Step::Alone } else { Step::Primary };
        self.beginning = beginning;
        if self.arbiter.is_empty() {
            self.take_lease(Timestamp::MAX);
        }
    }

    /// How the view that this site leads began.
    pub fn history(&self) -> History {
        History { view: self.view, cut: self.cut, lease_end: self.previous_end, beginning: self.beginning }
    }

    fn depose(&mut self) {
        self.step = Step::Deposed;
        self.answering = Answering::Alone;
    }

    /// Ends the pair. A standby stays read-only, because clients that name both sites must not find two that write.
    pub fn detach(&mut self) {
        self.step = if self.follows() { Step::Detached } else { Step::Alone };
        self.other.clear();
        self.answering = Answering::Alone;
        self.drop_arbiter();
    }
}

#[cfg(test)]
mod model;
#[cfg(test)]
mod tests;
