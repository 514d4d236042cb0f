use meridian_storage::Family;

use super::*;

const START: Timestamp = Timestamp::from_nanos(1_000_000_000);
const QUICK: Duration = Duration::from_micros(100);

fn batch(turn: usize, number: u64, proposals: usize) -> Batch {
    let mut batch = Batch { turn, number, jobs: proposals.max(1), proposals, ..Batch::default() };
    batch.writes.put(Family::Log, &b"key"[..], &b"value"[..]);
    batch
}

fn for_writer(queue: &mut LogQueue, now: Timestamp) -> Result<Vec<(usize, u64)>, Timestamp> {
    match queue.next_for_writer(now) {
        NextWrite::Now(write) => Ok(write.parts().collect()),
        NextWrite::NotBefore(at) => Err(at),
    }
}

#[test]
fn batches_that_come_during_a_write_share_the_next_one() {
    let mut queue = LogQueue::default();
    assert!(matches!(queue.append(batch(0, 1, 0), true, START), Appended::WriteInPlace(_)));
    for (turn, number) in [(1, 1), (2, 1), (1, 2)] {
        assert!(matches!(queue.append(batch(turn, number, 0), true, START), Appended::Queued));
    }
    assert_eq!(for_writer(&mut queue, START), Err(Timestamp::MAX), "one write at a time");
    assert!(queue.end_write(QUICK, START));
    assert_eq!(for_writer(&mut queue, START), Ok(vec![(1, 1), (2, 1), (1, 2)]));
    assert!(!queue.end_write(QUICK, START));
    assert!(matches!(queue.append(batch(0, 2, 0), false, START), Appended::WakeWriter), "a deputy");
}

#[test]
fn the_log_writer_takes_over_while_most_writes_are_slow() {
    let mut queue = LogQueue::default();
    let mut is_in_place = |took| {
        let is_in_place = matches!(queue.append(batch(0, 1, 0), true, START), Appended::WriteInPlace(_));
        assert_eq!(for_writer(&mut queue, START).is_err(), is_in_place);
        queue.end_write(took, START);
        is_in_place
    };
    let slow = Duration::from_millis(3);
    assert_eq!([slow; 6].map(&mut is_in_place), [true, true, true, true, true, false]);
    assert_eq!([QUICK; 3].map(&mut is_in_place), [false, false, true]);
}

#[test]
fn the_spacing_holds_for_all_turns_until_another_leader_waits() {
    let mut queue = LogQueue::default();
    queue.append(batch(0, 1, 2), true, START);
    queue.append(batch(1, 1, 1), true, START);
    assert!(queue.end_write(QUICK, START));
    assert_eq!(for_writer(&mut queue, START), Err(START + Duration::from_micros(400)));
    assert!(matches!(queue.append(batch(2, 1, 1), true, START), Appended::Queued));
    assert!(matches!(queue.append(batch(3, 1, 0), true, START), Appended::WakeWriter));
    assert_eq!(for_writer(&mut queue, START), Ok(vec![(1, 1), (2, 1), (3, 1)]));
}

#[test]
fn only_a_node_that_leads_pauses_after_the_entries_of_other_leaders() {
    let mut queue = LogQueue::default();
    let mut is_paced = |proposals| {
        queue.append(batch(0, 1, proposals), true, START);
        queue.end_write(QUICK, START);
        queue.pace().is_some()
    };
    assert_eq!([0, 1, 0, 0, 0, 0].map(&mut is_paced), [false, true, true, true, true, false]);
}

#[test]
fn fruitless_pauses_become_rare_until_one_gathers_a_job() {
    let mut harvest = log_queue::Harvest::default();
    let mut pauses = |has_grown| {
        let pauses = harvest.is_worth_a_pause();
        harvest.note(has_grown && pauses);
        pauses
    };
    assert_eq!((0..88).filter(|_| pauses(false)).count(), 8 + 10);
    assert!((0..20).all(|_| pauses(true)));
}

#[test]
fn the_backlog_adds_up_over_turns() {
    let backlog = Backlog::new(1 << 20, 2);
    (0..2).for_each(|turn| (0..5_000).for_each(|_| backlog.add(turn, 100)));
    assert!(!backlog.is_full());
    backlog.add(0, 60_000);
    assert!(backlog.is_full());
    backlog.remove(1, 20_000);
    assert!(!backlog.is_full());
}

#[test]
fn groups_of_either_parity_spread_over_turns_and_keep_their_turn_on_any_link() {
    for (parity, turns) in [(0, 2), (1, 2), (0, 4), (1, 16)] {
        let mut counts = vec![0_usize; turns];
        for group in (0..160).map(|n| GroupId::new(100 + 2 * n + parity)) {
            counts[share_of(group, turns)] += 1;
            assert_eq!(share_of(group, TURNS_MAX) % turns, share_of(group, turns));
        }
        assert!(counts.iter().all(|count| count.abs_diff(160 / turns) <= 3), "{counts:?}");
    }
    assert_eq!([1, 2, 3, 4, 7, 8, 12, 32, 200].map(NodeOptions::turns_for), [1, 1, 1, 2, 2, 4, 4, 16, 16]);
}
