//! Holds a shard's part in a transaction over several shards to recorded allocations.
//!
//! The counts include the driver of the tests and its engine in memory.

use super::*;

/// The writes of a transaction, and the allocations of its prepare and its resolution. Lower a count that has fallen.
const BUDGETS: [(u32, u64); 2] = [(2, 72), (1000, 10_560)];

/// An optimiser removes some allocations, so a build may stay so far below the budget.
const SLACK: u64 = 4;

/// The least of several transactions, because some also grow a table of the shard.
fn allocations(writes: u32) -> u64 {
    let mut shard = Shard::new();
    let once = |age: u64| {
        // Zeros are escaped in stored keys.
        let writes =
            (0..writes).map(|n| Write { key: key(&format!("\0{age} {n:04}")), value: None }).collect();
        let commit = || {
            let prepare_ts = shard.prepare(blind(age), writes).unwrap().prepare_ts;
            let resolve =
                Request::Resolve { id: txn(age), outcome: Outcome::Committed(prepare_ts), key: None };
            assert_eq!(shard.call(resolve), Ok(Response::Done));
        };
        allocation_counter::measure(commit).count_total
    };
    (1..=20).map(once).min().unwrap()
}

#[test]
fn a_participant_keeps_to_its_budget() {
    let counted = BUDGETS.map(|(writes, _)| allocations(writes));
    for ((writes, budget), found) in BUDGETS.into_iter().zip(counted) {
        assert!((found..=found + SLACK).contains(&budget), "{writes} writes; the counts are {counted:?}");
    }
}
