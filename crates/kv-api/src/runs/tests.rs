use meridian_types::SeededRng;

use super::*;

fn at(seconds: u64) -> Timestamp {
    Timestamp::ZERO + Duration::from_secs(seconds)
}

/// Run 1 up to second 100, and run 2 from 200 to 300.
fn restarted() -> Runs {
    Runs::first(1, at(100)).vouched(at(200), at(300), 2)
}

#[test]
fn a_run_is_not_extended_across_a_waking() {
    let runs = Runs::first(1, at(100));
    assert!(runs.vouched(at(50), at(300), 2).has(1, at(300)));
    assert!(restarted().has(1, at(100)) && !restarted().has(1, at(101)) && restarted().has(2, at(300)));
    assert!(!restarted().has(3, at(1)));
}

#[test]
fn a_run_begins_with_the_earliest_waking() {
    assert!(restarted().is_in_gap(at(199)));
    assert!(!restarted().vouched(at(198), at(301), 3).is_in_gap(at(199)));
    assert!(restarted().vouched(at(50), at(301), 3).is_in_gap(at(199)), "that node never slept");
}

#[test]
fn only_the_depth_of_a_gap_is_doubted() {
    let doubted = [100, 115, 116, 199, 200, 400].map(|second| restarted().doubts(at(second)));
    assert_eq!(doubted, [false, false, true, true, false, false]);
}

#[test]
fn a_cut_ends_all_runs_and_keeps_earlier_losses() {
    let once = restarted().cut(at(90), at(400), 3);
    assert!(once.has(1, at(90)) && !once.has(1, at(91)) && !once.has(2, at(200)));
    assert!(!once.is_cut_off(at(90)) && once.is_cut_off(at(91)) && !once.is_cut_off(at(400)));
    assert!(once.cut(at(350), at(500), 4).is_cut_off(at(91)));
    assert_eq!(once.shared_until(&restarted()), at(90));
    assert_eq!(once.shared_until(&Runs::first(9, at(500))), Timestamp::ZERO);
}

#[test]
fn a_follower_needs_only_the_runs_from_its_last_one() {
    let later = restarted().vouched(at(400), at(410), 3);
    assert_eq!(later.since(2).encode().len(), 2 * RUN_BYTES);
    assert_eq!(restarted().continued(&later.since(2)), later);
}

#[test]
fn the_list_is_bounded() {
    let runs = (2..2_000).fold(Runs::first(1, at(1)), |runs, n| runs.vouched(at(n), at(n), n));
    assert_eq!(runs.encode().len(), RUNS_MAX * RUN_BYTES);
    assert!(!runs.has(1, at(1)) && runs.until(at(1)).is_none());
}

#[test]
fn the_record_stays_as_it_is() {
    let runs = Runs::first(7, Timestamp::from_nanos(9));
    assert_eq!(
        format!("{:x}", runs.encode()),
        "000000000000000700000000000000000000000000000009ffffffffffffffff"
    );
    let cut = restarted().cut(at(250), at(400), 3);
    assert_eq!(Runs::decode(&cut.encode_apart().concat()), Some(cut));
    for malformed in [&[][..], &runs.encode()[1..], &[runs.encode(), runs.encode()].concat()] {
        assert_eq!(Runs::decode(malformed), None);
    }
}

/// H-1 on a model: a cluster commits, tells followers, restarts, is set back and is cut, at random.
#[test]
fn a_follower_passes_only_if_the_history_has_all_that_it_was_told() {
    let (mut passed, mut refused) = (0, 0);
    for seed in 0..200 {
        let mut rng = SeededRng::new(seed);
        let (mut runs, mut commits, mut woke) = (Runs::first(1, at(1)), Vec::<u64>::new(), at(0));
        let (mut copies, mut followers) = (vec![(runs.clone(), commits.clone())], Vec::new());
        for now in 2..60 {
            match rng.below(10) {
                0 => woke = at(now),
                1 => copies.push((runs.clone(), commits.clone())),
                2 => {
                    (runs, commits) = copies[rng.below(copies.len() as u64) as usize].clone();
                    woke = at(now);
                }
                3 => {
                    let cut = now - 1 - rng.below(now.min(8) - 1);
                    runs = runs.cut(at(cut), at(now), now);
                    commits.retain(|commit| *commit <= cut);
                }
                4..7 => commits.push(now),
                _ => {
                    runs = runs.vouched(woke, at(now), now);
                    followers.push((runs.last().id, now, commits.clone()));
                }
            }
            for (run, until, told) in &followers {
                if runs.has(*run, at(*until)) {
                    let here: Vec<u64> = commits.iter().copied().filter(|commit| commit <= until).collect();
                    assert_eq!(here, *told, "seed {seed}, second {now}");
                    passed += 1;
                } else {
                    refused += 1;
                }
            }
        }
    }
    assert!(passed > 1_000 && refused > 1_000, "{passed} passed, {refused} refused");
}
