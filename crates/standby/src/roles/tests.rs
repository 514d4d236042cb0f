use meridian_types::{Duration, Timestamp, TtInterval};

use crate::records::{FrontierRecord, History};
use crate::state::{Answering, SiteState, Step};
use crate::view::{View, Wish, decide};

fn at(seconds: u64) -> Timestamp {
    Timestamp::ZERO + Duration::from_secs(seconds)
}

/// A synchronous primary and its standby, without a view service.
pub(super) fn pair() -> [SiteState; 2] {
    let mut standby = SiteState::pairing(2, "west".into(), vec!["a".into()]);
    let primary = SiteState {
        step: Step::Primary,
        pair: 2,
        name: "east".into(),
        other_name: "west".into(),
        other: vec!["b".into()],
        synchronous: true,
        max_lag: Duration::from_secs(5),
        ..SiteState::alone(1)
    };
    standby.follow(&primary);
    [primary, standby]
}

/// The pair, with a lease from second 100 to 112.
fn enrolled() -> (SiteState, SiteState, View) {
    let [mut primary, mut standby] = pair();
    let request = primary.request(Wish::Enrol(primary.renewal()));
    let view = decide(None, &request, TtInterval::exact(at(100))).unwrap();
    primary.enrol(vec!["v".into()], 7, &view);
    standby.hear_other(&primary, None);
    assert!(standby.arbiter.is_empty(), "a gateway of the primary may still be without a lease");
    primary.is_bound = true;
    standby.hear_other(&primary, None);
    (primary, standby, view)
}

fn ask(view: &View, site: &SiteState, wish: Wish, second: u64) -> View {
    decide(Some(view.clone()), &site.request(wish), TtInterval::exact(at(second))).unwrap()
}

fn promotion(frontier: u64, is_commanded: bool) -> Wish {
    Wish::Promote { frontier: at(frontier), is_commanded }
}

#[test]
fn records_survive_their_encoding() {
    let (primary, _, view) = enrolled();
    assert_eq!(SiteState::decode(&primary.encode()), Some(primary));
    assert_eq!(View::decode(&view.encode()), Some(view));
    let history = History { view: 2, cut: at(1), lease_end: at(2), beginning: at(3) };
    assert_eq!(History::decode(&history.encode()), Some(history));
    let frontier = FrontierRecord { frontier: at(2), safe: at(3), first_copy: at(1) };
    assert_eq!(FrontierRecord::decode(&frontier.encode()), Some(frontier));
    assert_eq!(History::decode(&frontier.encode()), None);
    assert_eq!(SiteState::decode(b""), None);
}

#[test]
fn an_asynchronous_standby_is_promoted_within_its_lag() {
    let (_, standby, view) = enrolled();
    assert_eq!(ask(&view, &standby, promotion(111, false), 113).number, 1);
    let view = View { synchronous: false, ..view };
    assert_eq!(ask(&view, &standby, promotion(94, false), 113).number, 1);
    assert_eq!(ask(&view, &standby, promotion(95, false), 112).number, 1);
    assert_eq!(ask(&view, &standby, promotion(95, false), 113).primary, "west");
}

#[test]
fn a_command_ends_the_renewals_and_waits_for_the_lease() {
    let (primary, standby, view) = enrolled();
    let view = ask(&view, &standby, promotion(1, true), 101);
    let view = ask(&view, &primary, Wish::Renew(primary.renewal()), 102);
    assert_eq!((view.number, view.lease_end), (1, at(112)));
    let view = ask(&view, &standby, promotion(1, false), 113);
    assert_eq!((view.number, view.previous_end, view.is_ending), (2, at(112), false));
}

#[test]
fn a_late_renewal_does_not_bring_back_a_promise() {
    let (primary, _, view) = enrolled();
    let promising = primary.changed(|state| state.lowered(at(101)));
    let mut alone = promising.changed(|state| state.answering = Answering::Alone);
    let promised = ask(&view, &promising, Wish::Renew(promising.renewal()), 102);
    alone.hear_service(&promised, None);
    assert_eq!(alone.alone_until, at(101));
    let view = ask(&promised, &alone, Wish::Renew(alone.renewal()), 103);
    assert_eq!(ask(&view, &promising, Wish::Renew(promising.renewal()), 104).alone_until, at(115));
}

#[test]
fn a_service_without_the_row_grants_nothing() {
    let (primary, ..) = enrolled();
    let request = primary.request(Wish::Renew(primary.renewal()));
    assert_eq!(decide(None, &request, TtInterval::exact(at(101))), None);
}

#[test]
fn a_released_standby_ignores_old_news_and_frees_the_primary() {
    let (mut primary, mut standby, view) = enrolled();
    let promoted = ask(&view, &standby, promotion(112, false), 113);
    assert!(standby.release(&primary));
    standby.hear_other(&primary, Some(at(112)));
    standby.hear_service(&promoted, Some(at(112)));
    assert_eq!(standby.step, Step::Standby);
    primary.hear_other(&standby, None);
    assert_eq!(primary.lease_end, Timestamp::MAX);
}

#[test]
fn a_successor_deposes_the_primary_even_after_it_has_detached() {
    let [mut primary, mut standby] = pair();
    standby.promote(2, at(1), Timestamp::ZERO);
    assert!(!standby.release(&primary));
    standby.begin(at(2));
    standby.detach();
    primary.hear_other(&standby, None);
    assert_eq!(primary.step, Step::Deposed);
}

/// The enrolled pair, after the primary has promised to answer nothing above second 101 alone.
fn promised() -> (SiteState, SiteState, View) {
    let (primary, mut standby, view) = enrolled();
    let mut primary = primary.changed(|state| state.lowered(at(101)));
    let view = ask(&view, &primary, Wish::Renew(primary.renewal()), 102);
    primary.hear_service(&view, None);
    standby.hear_other(&primary, None);
    standby.hear_service(&view, None);
    assert!(standby.is_lossless(at(102)));
    (primary, standby, view)
}

#[test]
fn a_standby_learns_from_the_service_that_the_primary_went_on_alone() {
    let (primary, mut standby, view) = promised();
    let alone = primary.changed(|state| state.answering = Answering::Alone);
    standby.hear_service(&ask(&view, &alone, Wish::Renew(alone.renewal()), 103), None);
    assert!(!standby.is_lossless(at(102)));
}

#[test]
fn a_standby_without_the_service_trusts_only_a_primary_without_it() {
    let leaves: [fn(&mut SiteState, &SiteState); 2] =
        [|standby, _| standby.drop_arbiter(), |standby, primary| assert!(standby.release(primary))];
    for leave in leaves {
        let (mut primary, mut standby, _) = promised();
        leave(&mut standby, &primary);
        assert!(!standby.is_lossless(at(102)));
        standby.hear_other(&primary, None);
        assert!(!standby.is_lossless(at(102)));
        primary.hear_other(&standby, None);
        standby.hear_other(&primary, None);
        assert!(standby.is_lossless(at(102)));
    }
}

#[test]
fn only_a_reply_tells_a_standby_that_it_was_replaced() {
    let (primary, mut standby, _) = promised();
    let remarried = SiteState { pair: 3, ..primary.clone() };
    standby.hear_other(&remarried, None);
    standby.hear_reply(&primary);
    standby.hear_reply(&SiteState { lineage: 9, ..remarried.clone() });
    assert_eq!(standby.step, Step::Standby);
    standby.hear_reply(&remarried);
    assert!(standby.step == Step::Detached && !standby.is_lossless(at(102)));
}

#[test]
fn an_abandoned_rejoin_ends_as_a_cluster_without_a_lease() {
    let (primary, ..) = promised();
    let mut site = SiteState { step: Step::Rejoining, cut: at(105), ..primary };
    site.abandon_rejoin(at(120));
    assert_eq!((site.step, site.cut, site.deadline), (Step::Beginning, at(105), at(120)));
    site.begin(at(121));
    assert_eq!((site.step, site.view, site.lease_end), (Step::Alone, 2, Timestamp::MAX));
}
