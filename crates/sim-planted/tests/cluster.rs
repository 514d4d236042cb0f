//! Every planted bug of the shard, the clock and the driver must be found within a stated number of seeds, and by the
//! checker that it is for.

use meridian_paxos::Planted as Paxos;
use meridian_shard::Planted as Shard;
use meridian_sim::cluster::{
    Broken, DriverBug, Fault, Faults, Load, Options, Planted, SchemaBug, Violation, run,
};
use meridian_truetime::Planted as Clock;
use meridian_types::Duration;

/// Bugs that concern neither members nor garbage are hunted without these: seeds were counted before there were any, and
/// before there were witnesses, changes of the schema and loads.
fn hunt(bug: Planted, load: Option<Load>, seeds: u64) -> Box<Violation> {
    let late = [
        Fault::Members,
        Fault::Collect,
        Fault::Witness,
        Fault::Schema,
        Fault::Reset,
        Fault::Machines,
        Fault::Load,
        Fault::Levels,
        Fault::Merge,
        Fault::Thrift,
    ];
    let faults = late.into_iter().fold(Faults::all(), Faults::without);
    hunt_under(faults, bug, load, seeds)
}

/// The seeds below `seeds`, beginning with those that `leads.txt` names for the bug. The order saves time and decides
/// nothing: a lead that a change of the simulation has made stale is one more seed that passes.
fn likeliest_first(bug: Planted, seeds: u64) -> impl Iterator<Item = u64> {
    let name = format!("{bug:?}");
    let lines = include_str!("leads.txt").lines().filter_map(|line| line.split_once(": seed "));
    let leads: Vec<u64> =
        lines.filter(|(of, _)| *of == name).map(|(_, seed)| seed.parse().expect("a seed")).collect();
    let (first, rest): (Vec<u64>, Vec<u64>) = (0..seeds).partition(|seed| leads.contains(seed));
    first.into_iter().chain(rest)
}

/// Runs seeds until one fails, which it must do because of the bug.
fn hunt_under(faults: Faults, bug: Planted, load: Option<Load>, seeds: u64) -> Box<Violation> {
    hunt_with(Options { faults, load, ..Options::default() }, bug, seeds)
}

fn hunt_with(options: Options, bug: Planted, seeds: u64) -> Box<Violation> {
    let options = Options { planted: Some(bug), ..options };
    let found = likeliest_first(bug, seeds).find_map(|seed| run(seed, &options).err());
    let found = found.unwrap_or_else(|| panic!("{bug:?} was not found in {seeds} seeds"));
    println!("{bug:?}: {found}");
    if likeliest_first(bug, seeds).next() != Some(found.seed) {
        // The test harness hides what `eprintln!` writes in a test that passes.
        let note = format!("note: leads.txt should say {bug:?}: seed {}\n", found.seed);
        std::io::Write::write_all(&mut std::io::stderr(), note.as_bytes()).expect("stderr is open");
    }
    let without = run(found.seed, &Options { planted: None, ..options });
    assert!(without.is_ok(), "seed {} fails without the bug, too", found.seed);
    found
}

/// Many gateways on few keys, so that they meet.
fn shard(bug: Shard, seeds: u64) -> Box<Violation> {
    let busy = Load { clients: 12, keys: 9, pause: Duration::from_millis(4) };
    hunt(Planted::Shard(bug), Some(busy), seeds)
}

/// A read, a write or an order that no serial execution has.
fn is_anomaly(violation: &Violation) -> bool {
    matches!(
        violation.broken,
        Broken::WrongRead { .. } | Broken::RealTime { .. } | Broken::Lost { .. } | Broken::NotAtomic { .. }
    )
}

fn asserts(violation: &Violation, part: &str) -> bool {
    matches!(&violation.broken, Broken::Assertion { message } if message.contains(part))
}

fn breaks_replicas(violation: &Violation) -> bool {
    matches!(violation.broken, Broken::EffectsDiffer { .. } | Broken::ReplicasDiffer { .. })
}

#[test]
fn a_commit_without_commit_wait_is_found_within_20_seeds() {
    let found = shard(Shard::SkipCommitWait, 20);
    assert!(is_anomaly(&found), "{found}");
}

#[test]
fn a_read_below_a_prepared_transaction_is_found_within_20_seeds() {
    let found = shard(Shard::ReadBelowPrepared, 20);
    assert!(is_anomaly(&found), "{found}");
}

#[test]
fn a_follower_that_ignores_the_closed_timestamp_is_found_within_20_seeds() {
    let found = shard(Shard::IgnoreClosed, 20);
    assert!(is_anomaly(&found), "{found}");
}

#[test]
fn a_timestamp_closed_without_what_is_in_flight_is_found_within_40_seeds() {
    let found = shard(Shard::CloseInFlight, 40);
    assert!(is_anomaly(&found), "{found}");
}

#[test]
fn timestamps_that_are_closed_ahead_and_given_all_the_same_are_found_within_20_seeds() {
    let load = Some(Load { clients: 12, keys: 9, pause: Duration::from_millis(4) });
    let planted = Some(Planted::Shard(Shard::CloseUnpromised));
    let ahead = Duration::from_millis(400);
    let options = Options { faults: Faults::NONE, load, ahead, planted, ..Options::default() };
    let found = (0..20).find_map(|seed| run(seed, &options).err()).expect("a seed shows it");
    assert!(is_anomaly(&found), "{found}");
    let without = run(found.seed, &Options { planted: None, ..options });
    assert!(without.is_ok(), "seed {} fails without the bug, too", found.seed);
}

#[test]
fn a_strong_read_that_passes_over_a_commit_in_flight_is_found_within_40_seeds() {
    let found = shard(Shard::PassOverInFlight, 40);
    assert!(matches!(found.broken, Broken::RealTime { .. }), "{found}");
}

#[test]
fn a_commit_before_a_strong_read_that_has_not_seen_it_is_found_within_20_seeds() {
    // In a shard where nothing else happens meanwhile: whatever is committed there is older than what comes later.
    let calm = Load { clients: 8, keys: 24, pause: Duration::from_millis(4) };
    let bug = Planted::Shard(Shard::ForgetStrongReads);
    let found = hunt_under(Faults::NONE.with(Fault::Split), bug, Some(calm), 20);
    assert!(matches!(found.broken, Broken::RealTime { .. }), "{found}");
}

#[test]
fn a_wounded_prepared_transaction_is_found_within_40_seeds() {
    let found = shard(Shard::WoundPrepared, 40);
    assert!(asserts(&found, "prepared") || is_anomaly(&found), "{found}");
}

#[test]
fn a_commit_without_its_locks_is_found_within_40_seeds() {
    let found = shard(Shard::ForgetRegistration, 40);
    assert!(is_anomaly(&found), "{found}");
}

#[test]
fn a_decision_after_a_recorded_abort_is_found_within_60_seeds() {
    let found = shard(Shard::LateDecide, 60);
    assert!(matches!(found.broken, Broken::Undead { .. }) || is_anomaly(&found), "{found}");
}

#[test]
fn an_abort_that_is_answered_and_not_recorded_is_found_within_60_seeds() {
    let found = shard(Shard::AbortUnrecorded, 60);
    assert!(matches!(found.broken, Broken::Undead { .. }) || is_anomaly(&found), "{found}");
}

#[test]
fn prepared_transactions_that_a_new_leader_does_not_lock_are_found_within_40_seeds() {
    let found = shard(Shard::ForgetPrepared, 40);
    assert!(asserts(&found, "prepared") || is_anomaly(&found), "{found}");
}

/// Many gateways that write the same few rows, under leaders that come and go.
fn hot(bug: Shard, seeds: u64) -> Box<Violation> {
    hot_under(&[Fault::Loss, Fault::Partition, Fault::Crash, Fault::Pause, Fault::Reordering], bug, seeds)
}

fn hot_under(faults: &[Fault], bug: Shard, seeds: u64) -> Box<Violation> {
    let faults = faults.iter().copied().fold(Faults::NONE, Faults::with);
    let hot = Load { clients: 24, keys: 4, pause: Duration::from_millis(1) };
    hunt_under(faults, Planted::Shard(bug), Some(hot), seeds)
}

#[test]
fn a_locking_read_that_does_not_see_what_was_locked_before_is_found_within_20_seeds() {
    let found = hot(Shard::ReadUnderOverlay, 20);
    assert!(is_anomaly(&found), "{found}");
}

#[test]
fn a_dependant_that_is_answered_before_what_it_depends_on_is_found_within_200_seeds() {
    let found = hot(Shard::AnswerOnOverlay, 200);
    assert!(is_anomaly(&found), "{found}");
}

#[test]
fn a_dependant_that_outlives_what_it_depends_on_is_found_within_300_seeds() {
    let found = hot_under(&[Fault::Reset], Shard::CountBehindHoles, 300);
    assert!(is_anomaly(&found), "{found}");
}

#[test]
fn an_overlay_that_outlives_its_leader_is_found_within_100_seeds() {
    let found = hot(Shard::KeepOverlay, 100);
    assert!(asserts(&found, "overlay") || is_anomaly(&found), "{found}");
}

#[test]
fn a_dependant_at_or_below_what_it_depends_on_is_found_within_20_seeds() {
    let found = hot(Shard::ForgetReleased, 20);
    assert!(asserts(&found, "I-5") || matches!(found.broken, Broken::TimestampWentBack { .. }), "{found}");
}

#[test]
fn a_lock_beside_a_split_is_found_within_20_seeds() {
    let contended = Load { clients: 24, keys: 12, pause: Duration::from_millis(1) };
    let faults = Faults::NONE.with(Fault::Split).with(Fault::Pause);
    let found = hunt_under(faults, Planted::Shard(Shard::LockBesideSplit), Some(contended), 20);
    assert!(is_anomaly(&found), "{found}");
}

/// Gateways that vanish between the votes and the decision, so that recovery has to find out.
fn one_round(bug: Planted, seeds: u64) -> Box<Violation> {
    let faults = [Fault::Loss, Fault::Pause, Fault::Vanish, Fault::HandOver];
    let faults = faults.into_iter().fold(Faults::NONE, Faults::with);
    let busy = Load { clients: 16, keys: 24, pause: Duration::from_millis(2) };
    hunt_under(faults, bug, Some(busy), seeds)
}

#[test]
fn a_staged_decision_that_is_aborted_without_asking_is_found_within_20_seeds() {
    let found = one_round(Planted::Shard(Shard::AbortStaged), 20);
    assert!(is_anomaly(&found) || matches!(found.broken, Broken::Undead { .. }), "{found}");
}

#[test]
fn a_participant_that_is_counted_and_not_prepared_is_found_within_20_seeds() {
    let found = one_round(Planted::Driver(DriverBug::CountUnprepared), 20);
    assert!(is_anomaly(&found) || matches!(found.broken, Broken::Undead { .. }), "{found}");
}

#[test]
fn a_commit_below_a_prepare_timestamp_is_found_within_20_seeds() {
    let found = one_round(Planted::Driver(DriverBug::CommitAtOwnTimestamp), 20);
    assert!(is_anomaly(&found), "{found}");
}

#[test]
fn a_participant_that_is_told_before_the_coordinator_is_found_within_20_seeds() {
    let found = one_round(Planted::Driver(DriverBug::TellEarly), 20);
    assert!(is_anomaly(&found), "{found}");
}

#[test]
fn an_epsilon_that_does_not_grow_is_found_within_10_seeds() {
    let found = hunt(Planted::Clock(Clock::NoDrift), None, 10);
    assert!(matches!(found.broken, Broken::WrongClock { .. }), "{found}");
}

/// Nothing goes wrong but machines and their clocks.
fn machines(bug: Clock, seeds: u64) {
    let found = hunt_under(Faults::NONE.with(Fault::Machines), Planted::Clock(bug), None, seeds);
    assert!(matches!(found.broken, Broken::WrongClock { .. }), "{found}");
}

#[test]
fn an_oscillator_that_does_not_notice_a_suspension_is_found_within_20_seeds() {
    machines(Clock::BreakIgnored, 20);
}

#[test]
fn a_bound_that_no_daemon_has_measured_is_found_within_40_seeds() {
    machines(Clock::TrustKernelBound, 40);
}

#[test]
fn a_leap_second_that_is_not_spread_is_found_within_60_seeds() {
    machines(Clock::LeapIgnored, 60);
}

#[test]
fn a_clock_that_believes_one_master_is_found_within_100_seeds() {
    let found = hunt(Planted::Clock(Clock::TrustAnybody), None, 100);
    assert!(matches!(found.broken, Broken::WrongClock { .. }), "{found}");
}

#[test]
fn a_snapshot_without_the_prepared_is_found_within_200_seeds() {
    let found = hunt(Planted::Driver(DriverBug::SnapshotWithoutPrepared), None, 200);
    assert!(breaks_replicas(&found) || is_anomaly(&found) || asserts(&found, "prepared"), "{found}");
}

#[test]
fn a_snapshot_over_old_rows_is_found_within_100_seeds() {
    let found = hunt(Planted::Driver(DriverBug::SnapshotOverOldRows), None, 100);
    // A record of a transaction that has ended may be among the old rows, and is never decided again.
    let is_back = matches!(found.broken, Broken::Undecided { .. });
    assert!(breaks_replicas(&found) || is_back || asserts(&found, ""), "{found}");
}

#[test]
fn a_closed_timestamp_without_its_slot_is_found_within_20_seeds() {
    let found = hunt(Planted::Driver(DriverBug::CloseWithoutSlot), None, 20);
    assert!(is_anomaly(&found), "{found}");
}

#[test]
fn a_sweep_above_the_horizon_is_found_within_20_seeds() {
    let faults = Faults::all()
        .without(Fault::Merge)
        .without(Fault::Thrift)
        .without(Fault::Witness)
        .without(Fault::Schema)
        .without(Fault::Reset);
    let found = hunt_under(faults, Planted::Driver(DriverBug::SweepTooMuch), None, 20);
    assert!(is_anomaly(&found) || breaks_replicas(&found), "{found}");
}

#[test]
fn a_read_that_the_horizon_has_passed_is_found_within_20_seeds() {
    let busy = Load { clients: 12, keys: 9, pause: Duration::from_millis(4) };
    let collect = Faults::NONE.with(Fault::Collect);
    let found = hunt_under(collect, Planted::Driver(DriverBug::ReadPassedByHorizon), Some(busy), 20);
    assert!(is_anomaly(&found), "{found}");
}

/// Shards split and merge all the time, under many gateways that vanish between the parts of a commit.
#[test]
fn a_vote_for_the_absorbed_part_is_found_within_60_seeds() {
    let faults = Faults::NONE.with(Fault::Merge).with(Fault::Split).with(Fault::Vanish);
    let busy = Load { clients: 12, keys: 9, pause: Duration::from_millis(4) };
    let found = hunt_under(faults, Planted::Shard(Shard::VoteForAbsorbed), Some(busy), 60);
    assert!(is_anomaly(&found) || matches!(found.broken, Broken::Undecided { .. }), "{found}");
}

/// Members and splits above all, and runs that are short of anything else.
fn moving(bug: DriverBug, seeds: u64) -> Box<Violation> {
    let faults = [
        Fault::Members,
        Fault::Split,
        Fault::Crash,
        Fault::Partition,
        Fault::Pause,
        Fault::Snapshot,
        Fault::Loss,
    ];
    let faults = faults.into_iter().fold(Faults::NONE, Faults::with);
    let calm = Load { clients: 3, keys: 12, pause: Duration::from_millis(20) };
    hunt_under(faults, Planted::Driver(bug), Some(calm), seeds)
}

#[test]
fn a_snapshot_in_a_span_that_is_being_erased_is_found_within_400_seeds() {
    let found = moving(DriverBug::ErasesUnderSnapshot, 400);
    let is_lost = asserts(&found, "erasure")
        || asserts(&found, "a replica has a state")
        || asserts(&found, "the log is truncated")
        || matches!(found.broken, Broken::NotDurable { .. });
    assert!(breaks_replicas(&found) || is_anomaly(&found) || is_lost, "{found}");
}

#[test]
fn a_snapshot_from_before_a_removal_is_found_within_1000_seeds() {
    let found = moving(DriverBug::SnapshotFromBefore, 1_000);
    assert!(breaks_replicas(&found) || is_anomaly(&found) || asserts(&found, "I-2"), "{found}");
}

#[test]
fn a_change_of_members_that_is_answered_before_a_quorum_knows_it_is_found_within_40_seeds() {
    let faults = [Fault::Members, Fault::Crash, Fault::Partition, Fault::Pause, Fault::Loss];
    let faults = faults.into_iter().fold(Faults::NONE, Faults::with);
    let found = hunt_under(faults, Planted::Shard(Shard::AnswerUnknownChange), None, 40);
    assert!(matches!(found.broken, Broken::UnknownChange { .. }), "{found}");
}

/// Witnesses, nodes that are away, and logs that are cut.
fn with_witnesses(bug: Paxos, seeds: u64) -> Box<Violation> {
    let faults = [
        Fault::Witness,
        Fault::Crash,
        Fault::Partition,
        Fault::Pause,
        Fault::HandOver,
        Fault::Snapshot,
        Fault::Loss,
    ];
    let faults = faults.into_iter().fold(Faults::NONE, Faults::with);
    hunt_under(faults, Planted::Paxos(bug), None, seeds)
}

#[test]
fn a_witness_that_keeps_nothing_is_found_within_20_seeds() {
    let found = with_witnesses(Paxos::WitnessKeepsNothing, 20);
    assert!(matches!(found.broken, Broken::NotDurable { .. }), "{found}");
}

#[test]
fn a_witness_that_cuts_off_what_a_voter_lacks_is_found_within_100_seeds() {
    let found = with_witnesses(Paxos::WitnessCutsLog, 100);
    assert!(matches!(found.broken, Broken::WitnessForgot { .. }), "{found}");
}

/// Schemas that change while many gateways write.
fn with_schema_changes(bug: SchemaBug, seeds: u64) -> Box<Violation> {
    under_schema_changes(Planted::Schema(bug), seeds)
}

fn under_schema_changes(bug: Planted, seeds: u64) -> Box<Violation> {
    let faults = [Fault::Schema, Fault::Loss, Fault::Partition, Fault::Pause, Fault::Crash, Fault::HandOver];
    let faults = faults.into_iter().fold(Faults::NONE, Faults::with);
    let busy = Load { clients: 12, keys: 24, pause: Duration::from_millis(4) };
    hunt_under(faults, bug, Some(busy), seeds)
}

fn is_wrong_version(violation: &Violation) -> bool {
    matches!(violation.broken, Broken::WrongVersion { .. })
}

fn is_wrong_index(violation: &Violation) -> bool {
    matches!(violation.broken, Broken::IndexDiffers { .. })
}

#[test]
fn a_skipped_schema_barrier_is_found_within_20_seeds() {
    let found = with_schema_changes(SchemaBug::SkippedBarrier, 20);
    assert!(is_wrong_version(&found), "{found}");
}

#[test]
fn an_activation_before_the_last_barrier_is_found_within_20_seeds() {
    let found = with_schema_changes(SchemaBug::ActivationBeforeLastBarrier, 20);
    assert!(is_wrong_version(&found), "{found}");
}

#[test]
fn a_backfill_at_the_wrong_version_is_found_within_20_seeds() {
    let found = with_schema_changes(SchemaBug::BackfillAtWrongVersion, 20);
    assert!(is_wrong_index(&found), "{found}");
}

#[test]
fn a_delete_that_is_not_propagated_is_found_within_20_seeds() {
    let found = with_schema_changes(SchemaBug::DeleteNotPropagated, 20);
    assert!(is_wrong_index(&found), "{found}");
}

#[test]
fn an_index_that_is_public_before_its_files_are_settled_is_found_within_20_seeds() {
    let found = with_schema_changes(SchemaBug::FilesNotSettled, 20);
    assert!(is_wrong_index(&found), "{found}");
}

#[test]
fn a_dropped_index_that_goes_while_the_past_may_be_read_is_found_within_20_seeds() {
    let found = under_schema_changes(Planted::Shard(Shard::EraseReadable), 20);
    assert!(is_anomaly(&found), "{found}");
}

/// Writes that lie hidden at the shards while leaders, shards and members change.
fn with_loads(bug: Shard, seeds: u64) -> Box<Violation> {
    let faults =
        [Fault::Load, Fault::Collect, Fault::Split, Fault::Crash, Fault::Pause, Fault::Vanish, Fault::Loss];
    let faults = faults.into_iter().fold(Faults::NONE, Faults::with);
    let busy = Load { clients: 12, keys: 9, pause: Duration::from_millis(4) };
    hunt_under(faults, Planted::Shard(bug), Some(busy), seeds)
}

#[test]
fn a_load_that_is_seen_from_when_it_was_written_is_found_within_20_seeds() {
    let found = with_loads(Shard::ShowEarly, 20);
    assert!(is_anomaly(&found), "{found}");
}

#[test]
fn a_horizon_that_passes_hidden_versions_is_found_within_40_seeds() {
    let found = with_loads(Shard::CollectHidden, 40);
    assert!(is_anomaly(&found) || breaks_replicas(&found) || asserts(&found, "horizon"), "{found}");
}

#[test]
fn hidden_versions_that_lock_nothing_are_found_within_20_seeds() {
    let found = with_loads(Shard::OverwriteHidden, 20);
    assert!(is_anomaly(&found), "{found}");
}

#[test]
fn chunks_on_their_way_that_lock_nothing_are_found_within_40_seeds() {
    let found = with_loads(Shard::PassOverChunks, 40);
    assert!(is_anomaly(&found), "{found}");
}

#[test]
fn files_that_are_taken_among_rows_are_found_within_200_seeds() {
    let found = with_loads(Shard::FileAmongRows, 200);
    assert!(is_anomaly(&found), "{found}");
}

#[test]
fn a_load_that_reads_above_its_sight_is_found_within_20_seeds() {
    let faults = Faults::NONE.with(Fault::Load).with(Fault::OwnReads);
    let found = hunt_under(faults, Planted::Shard(Shard::ShowAllLayers), None, 20);
    assert!(matches!(found.broken, Broken::WrongRead { .. }), "{found}");
}

#[test]
fn marks_that_are_lost_in_a_split_are_found_within_100_seeds() {
    let found = with_loads(Shard::LoseMarks, 100);
    assert!(is_anomaly(&found) || breaks_replicas(&found), "{found}");
}

/// Gateways that read without locks, in shards that are led by one node after the other.
fn proofs(bug: Shard, seeds: u64) -> Box<Violation> {
    let faults = [Fault::Loss, Fault::Pause, Fault::Partition, Fault::HandOver, Fault::Vanish];
    let faults = faults.into_iter().fold(Faults::NONE, Faults::with);
    let busy = Load { clients: 16, keys: 9, pause: Duration::from_millis(1) };
    hunt_under(faults, Planted::Shard(bug), Some(busy), seeds)
}

#[test]
fn plain_reads_that_are_not_proved_are_found_within_20_seeds() {
    let found = proofs(Shard::BelieveReads, 20);
    assert!(is_anomaly(&found), "{found}");
}

#[test]
fn a_proof_that_passes_over_prepared_transactions_is_found_within_60_seeds() {
    let found = proofs(Shard::PassOverPrepared, 60);
    assert!(is_anomaly(&found), "{found}");
}

#[test]
fn a_proof_that_forgets_what_was_resolved_is_found_within_60_seeds() {
    let found = proofs(Shard::ForgetResolved, 60);
    assert!(is_anomaly(&found), "{found}");
}

#[test]
fn a_leader_that_takes_what_it_has_not_seen_for_unchanged_is_found_within_100_seeds() {
    let found = proofs(Shard::TrustPredecessor, 100);
    assert!(is_anomaly(&found), "{found}");
}

#[test]
fn reads_that_are_compared_and_not_locked_are_found_within_60_seeds() {
    let found = proofs(Shard::CompareUnlocked, 60);
    assert!(is_anomaly(&found), "{found}");
}

#[test]
fn commits_that_overwrite_what_is_being_proved_are_found_within_60_seeds() {
    let found = proofs(Shard::PassOverProofs, 60);
    assert!(is_anomaly(&found), "{found}");
}

/// Transactions of weaker isolation levels among the others.
fn levels(bug: DriverBug) -> Box<Violation> {
    let faults = [Fault::Levels, Fault::Loss, Fault::HandOver].into_iter().fold(Faults::NONE, Faults::with);
    let busy = Load { clients: 16, keys: 9, pause: Duration::from_millis(1) };
    hunt_under(faults, Planted::Driver(bug), Some(busy), 20)
}

#[test]
fn a_snapshot_that_outlives_its_statement_is_found_within_20_seeds() {
    let found = levels(DriverBug::KeepSnapshot);
    assert!(is_anomaly(&found), "{found}");
}

#[test]
fn a_write_over_what_is_newer_than_its_snapshot_is_found_within_20_seeds() {
    let found = levels(DriverBug::OverwriteNewer);
    assert!(matches!(found.broken, Broken::LostUpdate { .. }), "{found}");
}

#[test]
fn a_locking_read_that_the_horizon_has_passed_is_found_within_20_seeds() {
    let faults = [Fault::Levels, Fault::Load, Fault::Collect];
    let faults = faults.into_iter().fold(Faults::NONE, Faults::with);
    let calm = Load { clients: 8, keys: 9, pause: Duration::from_millis(20) };
    // A snapshot must fall within a load, and the horizon must pass that load before the row is locked.
    let hesitation = Duration::from_secs(1);
    let options = Options { faults, load: Some(calm), hesitation, ..Options::default() };
    let found = hunt_with(options, Planted::Driver(DriverBug::LockPassedByHorizon), 20);
    // The row looks unchanged: to a writer of a weaker level, or to the comparison of a serializable one.
    assert!(matches!(found.broken, Broken::LostUpdate { .. } | Broken::WrongRead { .. }), "{found}");
}

/// Nodes and gateways that save rounds.
fn thrifty(bug: Planted, faults: &[Fault], keys: u64, seeds: u64) -> Box<Violation> {
    let faults = faults.iter().copied().fold(Faults::NONE.with(Fault::Thrift), Faults::with);
    hunt_under(faults, bug, Some(Load { clients: 16, keys, pause: Duration::from_millis(2) }), seeds)
}

#[test]
fn a_participant_that_is_told_before_the_last_vote_is_found_within_20_seeds() {
    let found = thrifty(Planted::Driver(DriverBug::ConcludeEarly), &[], 24, 20);
    assert!(is_anomaly(&found) || matches!(found.broken, Broken::Undead { .. }), "{found}");
}

#[test]
fn a_participant_that_concludes_without_a_record_is_found_within_20_seeds() {
    let found = thrifty(Planted::Shard(Shard::ConcludeWithoutRecord), &[Fault::Vanish], 24, 20);
    assert!(is_anomaly(&found), "{found}");
}

#[test]
fn reads_that_a_prepare_proves_and_does_not_lock_are_found_within_60_seeds() {
    let found = thrifty(Planted::Shard(Shard::PrepareProvesUnlocked), &[], 9, 60);
    assert!(is_anomaly(&found), "{found}");
}

#[test]
fn an_insert_that_misses_a_commit_in_flight_is_found_within_100_seeds() {
    let found = thrifty(Planted::Shard(Shard::ExpectApplied), &[], 24, 100);
    assert!(is_anomaly(&found), "{found}");
}

#[test]
fn a_broken_connection_that_ends_a_lease_is_found_within_20_seeds() {
    let found = thrifty(Planted::Paxos(Paxos::TrustBrokenConnection), &[Fault::Reset, Fault::Pause], 24, 20);
    let breaks_lease = matches!(found.broken, Broken::TwoLeaders { .. } | Broken::TimestampWentBack { .. });
    assert!(breaks_lease || is_anomaly(&found), "{found}");
}

#[test]
fn entries_that_are_counted_and_not_sent_are_found_within_40_seeds() {
    let found = thrifty(Planted::Paxos(Paxos::CountUnsent), &[Fault::Partition, Fault::Crash], 24, 40);
    assert!(breaks_replicas(&found) || is_anomaly(&found) || asserts(&found, "I-2"), "{found}");
}

#[test]
fn a_gateway_that_believes_the_right_half_of_a_split_is_found_within_20_seeds() {
    let found = thrifty(Planted::Driver(DriverBug::TrustRightHalf), &[Fault::Split], 24, 20);
    assert!(matches!(found.broken, Broken::Undead { .. }), "{found}");
}
