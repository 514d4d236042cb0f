//! Holds the work of low priority to a rate. It has no clock and no threads.
//!
//! Work is paid after it is done. A statement adds its cost to the sum that all owe, and pauses until time has paid the
//! sum up to there. So statements take turns, and one that is dropped while it pauses holds up no other.

use std::time::Duration;

/// The position of a statement's cost in the sum.
#[derive(Clone, Copy, Debug)]
pub(super) struct Bill(Duration);

/// Invariant: `paid <= owed`, so idle time earns no credit.
#[derive(Debug, Default)]
pub(super) struct Pace {
    owed: Duration,
    paid: Duration,
    paid_at: Duration,
}

impl Pace {
    /// Lets time pay. `percent` is of one processor; `None` cancels all debts.
    pub(super) fn advance(&mut self, now: Duration, percent: Option<u32>) {
        let passed = now.saturating_sub(self.paid_at);
        self.paid = percent.map_or(self.owed, |percent| self.owed.min(self.paid + passed * percent / 100));
        self.paid_at = self.paid_at.max(now);
    }

    pub(super) fn charge(&mut self, cost: Duration) -> Bill {
        self.owed += cost;
        Bill(self.owed)
    }

    /// The time until a bill is paid at this rate, which is not 0.
    pub(super) fn wait(&self, bill: Bill, percent: u32) -> Duration {
        bill.0.saturating_sub(self.paid) * 100 / percent
    }
}

#[cfg(test)]
mod tests {
    use meridian_types::SeededRng;

    use super::*;

    #[test]
    fn statements_keep_to_the_rate_and_each_gets_its_turns() {
        let ms = Duration::from_millis;
        for seed in 0..20 {
            let mut rng = SeededRng::new(seed);
            let (count, percent) = (1 + rng.below(64) as usize, 5 + rng.below(95) as u32);
            let (mut pace, mut worked) = (Pace::default(), vec![0_u64; count]);
            let mut bills = vec![Bill(Duration::ZERO); count];
            // The first hour is idle.
            let (start, millis) = (3_600_000, 20_000);
            for now in start..start + millis {
                pace.advance(ms(now), Some(percent));
                for (bill, worked) in bills.iter_mut().zip(&mut worked) {
                    if pace.wait(*bill, percent).is_zero() {
                        let cost = 1 + rng.below(5);
                        (*bill, *worked) = (pace.charge(ms(cost)), *worked + cost);
                    }
                }
            }
            let (all, allowed) = (worked.iter().sum::<u64>(), millis * u64::from(percent) / 100);
            assert!((allowed * 6 / 10..=allowed + 5 * count as u64).contains(&all), "seed {seed}: {all}");
            assert!(worked.iter().all(|own| own * count as u64 * 6 >= all), "seed {seed}: {worked:?}");
            pace.advance(ms(start + millis), None);
            assert!(bills.iter().all(|bill| pace.wait(*bill, percent).is_zero()), "seed {seed}");
        }
    }
}
