//! How the logs of a node share its memory for them.
//!
//! A log keeps applied entries for a follower that was away for a moment. A limit for each log alone would let the node's memory
//! grow with the number of shards that were ever written. So they have one budget, of which those that are being written get theirs
//! first: a follower that has missed nothing needs nothing.

/// A log as it is found.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Log {
    pub(crate) bytes: usize,
    /// It has got entries since the last look.
    pub(crate) is_written: bool,
}

/// The bytes that each log may keep.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Shares {
    written: usize,
    others: usize,
}

impl Shares {
    pub(crate) fn of(logs: &[Log], budget: usize) -> Shares {
        let sizes = |is_written: bool| -> Vec<usize> {
            logs.iter().filter(|log| log.is_written == is_written).map(|log| log.bytes).collect()
        };
        let (written, left) = level(sizes(true), budget);
        Shares { written, others: level(sizes(false), left).0 }
    }

    pub(crate) fn for_log(self, log: Log) -> usize {
        if log.is_written { self.written } else { self.others }
    }
}

/// The size to which the largest are cut so that all fit into the budget, and what is left of that.
pub(super) fn level(mut sizes: Vec<usize>, mut budget: usize) -> (usize, usize) {
    sizes.sort_unstable();
    for (at, size) in sizes.iter().enumerate() {
        let share = budget / (sizes.len() - at);
        if *size > share {
            return (share, 0);
        }
        budget -= size;
    }
    (usize::MAX, budget)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn kept(written: &[usize], others: &[usize], budget: usize) -> Vec<usize> {
        let log = |is_written| move |bytes: &usize| Log { bytes: *bytes, is_written };
        let logs: Vec<Log> = written.iter().map(log(true)).chain(others.iter().map(log(false))).collect();
        let shares = Shares::of(&logs, budget);
        logs.iter().map(|log| log.bytes.min(shares.for_log(*log))).collect()
    }

    #[test]
    fn the_largest_of_those_that_rest_give_first() {
        assert_eq!(kept(&[40], &[2, 48, 10], 100), [40, 2, 48, 10]);
        assert_eq!(kept(&[40], &[2, 48, 30], 100), [40, 2, 29, 29]);
        assert_eq!(kept(&[48, 48, 10], &[2], 100), [45, 45, 10, 0]);
    }
}
