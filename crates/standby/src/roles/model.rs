//! Two sites and a view service run the real rules under a seed. Messages are late, lost and repeated, clocks are off
//! within their bound, and gateways hold old records. A site's data is the set of its commit timestamps.

use std::collections::{BTreeMap, BTreeSet};

use meridian_types::{Duration, SeededRng, Timestamp, TtInterval};

use super::tests::pair;
use crate::planted::{Bug, is_planted, plant};
use crate::state::{Answering, SiteState, Step};
use crate::view::{Request, View, Wish, decide};

const TICK: Duration = Duration::from_millis(500);
const UNCERTAINTY: Duration = Duration::from_millis(900);
/// The index of the link between the sites. A site's own index is that of its link to the service.
const BETWEEN: usize = 2;

#[derive(Default)]
struct Site {
    state: SiteState,
    /// The record that the gateway holds.
    gate: SiteState,
    commits: BTreeSet<Timestamp>,
    waiting: Vec<Timestamp>,
    frontier: Timestamp,
    told: Timestamp,
}

#[derive(Clone)]
enum Message {
    Request(u64, Request),
    Row(u64, View),
    Hello(SiteState, Timestamp),
}

struct Model {
    rng: SeededRng,
    time: Timestamp,
    sites: [Site; 2],
    rows: BTreeMap<u64, View>,
    /// Each message with the site that gets it, or its answer.
    flying: Vec<(usize, Message)>,
    is_up: [bool; 3],
    answered: BTreeSet<Timestamp>,
    newest_view: u64,
    /// Views that an operator has ended.
    commanded: BTreeSet<u64>,
}

type Checked = Result<(), &'static str>;

impl Model {
    fn clock(&mut self) -> TtInterval {
        let earliest = self.time.saturating_sub(Duration::from_nanos(self.rng.below(UNCERTAINTY.as_nanos())));
        TtInterval::new(earliest, earliest + UNCERTAINTY)
    }

    fn change(&mut self, at: usize, change: impl FnOnce(&mut SiteState)) {
        self.sites[at].state = self.sites[at].state.changed(change);
    }

    fn refresh(&mut self, at: usize) {
        self.sites[at].gate = self.sites[at].state.clone();
    }

    fn ask(&mut self, at: usize, wish: Wish) {
        let state = &self.sites[at].state;
        if !state.arbiter.is_empty() {
            self.flying.push((at, Message::Request(state.enrolment, state.request(wish))));
        }
    }

    fn serve(&mut self, at: usize) -> Checked {
        let site = &mut self.sites[at];
        if site.gate.step != Step::Primary {
            site.waiting.clear();
            return Ok(());
        }
        if self.time <= site.gate.lease_end {
            if site.gate.view < self.newest_view {
                return Err("S-2");
            }
            site.commits.insert(self.time);
            site.waiting.push(self.time);
        }
        let bound = site.told.max(site.gate.alone_until);
        self.answered.extend(site.waiting.extract_if(.., |commit| *commit <= bound));
        Ok(())
    }

    fn deliver(&mut self, at: usize, message: Message) {
        let frontier = Some(self.sites[at].frontier);
        match message {
            Message::Request(row, request) if self.is_up[at] => {
                let now = self.clock();
                let view = decide(self.rows.remove(&row), &request, now).unwrap();
                self.rows.insert(row, view.clone());
                self.flying.push((at, Message::Row(row, view)));
            }
            Message::Row(row, view) if self.is_up[at] && row == self.sites[at].state.enrolment => {
                self.change(at, |state| state.hear_service(&view, frontier));
            }
            Message::Hello(other, told) if self.is_up[BETWEEN] => {
                self.change(at, |state| state.hear_other(&other, frontier));
                let site = &mut self.sites[at];
                if other.follows() && other.view == site.state.view {
                    site.told = site.told.max(told);
                }
            }
            _ => {}
        }
    }

    fn lead(&mut self, at: usize, state: &SiteState, now: TtInterval) {
        self.ask(at, Wish::Renew(state.renewal()));
        match self.rng.below(60) {
            0..10 if state.answering == Answering::Alone => {
                self.change(at, |state| state.lower(now.latest()))
            }
            0..30 if state.answering == Answering::Lowering => {
                self.refresh(at);
                self.change(at, |state| state.lowered(now.latest()));
            }
            30..34 => self.change(at, |state| state.answering = Answering::Alone),
            34 => {
                self.change(at, |state| (state.step, state.deadline) = (Step::Switching, now.latest()));
                self.refresh(at);
            }
            35 if self.rng.chance(1, 4) => self.ask(at, Wish::Dissolve),
            36 if self.rng.chance(1, 4) => self.change(1 - at, |other| _ = other.release(state)),
            40.. if !state.is_bound && self.is_up[at] => self.bind(at, state, now),
            _ => {}
        }
    }

    fn bind(&mut self, at: usize, state: &SiteState, now: TtInterval) {
        if state.arbiter.is_empty() {
            let row = self.time.as_nanos();
            let view = decide(None, &state.request(Wish::Enrol(state.renewal())), now).unwrap();
            self.change(at, |state| state.enrol(vec!["v".into()], row, &view));
            self.rows.insert(row, view);
        } else {
            self.refresh(at);
            self.change(at, |state| state.is_bound = now.before(state.lease_end));
        }
    }

    fn follow(&mut self, at: usize, state: &SiteState, now: TtInterval) {
        let other = &self.sites[1 - at];
        if self.is_up[BETWEEN] && other.state.is_followed() && other.state.view == state.view {
            let news: Vec<_> = other.commits.range(self.sites[at].frontier..).copied().collect();
            self.sites[at].commits.extend(news);
            if self.rng.chance(1, 2) {
                self.sites[at].frontier = self.sites[at].frontier.max(now.earliest().prev());
            }
        }
        let is_commanded = self.rng.chance(1, 300);
        if is_commanded {
            self.commanded.insert(state.view);
        }
        self.ask(at, Wish::Promote { frontier: self.sites[at].frontier, is_commanded });
    }

    fn begin(&mut self, at: usize, state: &SiteState, now: TtInterval) -> Checked {
        self.ask(at, Wish::Renew(state.renewal()));
        let has_lease = state.arbiter.is_empty() || now.before(state.lease_end);
        if !has_lease || !now.after(state.cut.max(state.previous_end)) {
            return Ok(());
        }
        self.change(at, |state| state.begin(now.earliest()));
        self.newest_view = state.view;
        if self.commanded.contains(&(state.view - 1)) {
            self.answered.retain(|commit| *commit <= state.cut);
            self.sites[1 - at].waiting.clear();
        }
        if !self.answered.is_subset(&self.sites[at].commits) {
            return Err("S-3");
        }
        let is_prefix = self.sites[1 - at].commits.range(..=state.cut).eq(&self.sites[at].commits);
        if is_prefix { Ok(()) } else { Err("S-4") }
    }

    fn drive(&mut self, at: usize) -> Checked {
        let (state, other, now) =
            (self.sites[at].state.clone(), self.sites[1 - at].state.clone(), self.clock());
        self.flying.push((1 - at, Message::Hello(state.clone(), self.sites[at].frontier)));
        match state.step {
            Step::Primary => self.lead(at, &state, now),
            Step::Switching if self.sites[at].told >= state.deadline => {
                self.sites[at].frontier = state.deadline;
                self.change(at, |state| state.resign(state.deadline));
            }
            Step::Switching if self.rng.chance(1, 20) => self.change(at, |state| state.step = Step::Primary),
            Step::Standby => self.follow(at, &state, now),
            Step::Promoting => {
                self.sites[at].commits.retain(|commit| *commit <= state.cut || is_planted(Bug::NoRewind));
                self.change(at, |state| state.step = Step::Beginning);
            }
            Step::Beginning => return self.begin(at, &state, now),
            Step::Deposed if other.step == Step::Primary && other.view > state.view => {
                self.sites[at].commits.retain(|commit| *commit <= other.cut);
                self.sites[at].frontier = other.cut;
                self.change(at, |state| state.follow(&other));
                self.refresh(at);
            }
            _ => {}
        }
        Ok(())
    }

    fn tick(&mut self) -> Checked {
        self.time += TICK;
        for link in &mut self.is_up {
            *link ^= self.rng.chance(1, if *link { 90 } else { 40 });
        }
        for at in 0..2 {
            if self.rng.chance(1, 4) {
                self.refresh(at);
            }
            self.serve(at)?;
            if self.rng.chance(1, 2) {
                self.drive(at)?;
            }
        }
        // The first messages of the list are seldom delivered, so they grow very old.
        for (place, (at, message)) in std::mem::take(&mut self.flying).into_iter().enumerate() {
            if !self.rng.chance(1, if place < 8 { 50 } else { 2 }) {
                self.flying.push((at, message));
                continue;
            }
            if self.rng.chance(1, 8) {
                self.flying.push((at, message.clone()));
            }
            self.deliver(at, message);
        }
        Ok(())
    }
}

/// The number of views that a run went through, or the invariant that it broke.
fn run(seed: u64) -> Result<u64, &'static str> {
    let mut model = Model {
        rng: SeededRng::new(seed),
        time: Timestamp::ZERO + Duration::from_secs(100),
        sites: pair().map(|state| Site { state, ..Site::default() }),
        rows: BTreeMap::new(),
        flying: Vec::new(),
        is_up: [true; 3],
        answered: BTreeSet::new(),
        newest_view: 1,
        commanded: BTreeSet::new(),
    };
    (0..1000).try_for_each(|_| model.tick())?;
    Ok(model.newest_view)
}

#[test]
fn the_invariants_hold_through_many_views() {
    let views: u64 =
        (0..300).map(|seed| run(seed).unwrap_or_else(|broken| panic!("seed {seed}: {broken}"))).sum();
    assert!(views > 1000, "only {views} views");
}

#[test]
fn the_model_finds_planted_bugs() {
    for (bug, broken) in
        [(Bug::PromoteBeforeLeaseEnd, "S-2"), (Bug::PromoteBehindAnswers, "S-3"), (Bug::NoRewind, "S-4")]
    {
        plant(Some(bug));
        let is_found = (0..300).any(|seed| run(seed) == Err(broken));
        plant(None);
        assert!(is_found, "{bug:?}");
    }
}
