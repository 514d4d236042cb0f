//! The catalog versions at which no job was changing a table. At those, a change need not read the jobs, which may lie
//! in another region (docs/decisions/0137).

use std::ops::RangeInclusive;

/// A job that changes a table begins with a new version. So a search that finds none also holds for the later versions
/// that begin none. The two facts are kept apart, because a far search often answers after the node's next commit.
#[derive(Debug, Default)]
pub(crate) struct Jobless {
    /// The version that was in force when the last such search began.
    searched: Option<u64>,
    /// This node has committed each of these versions but the first, and none of them has begun a job.
    own: Option<RangeInclusive<u64>>,
}

impl Jobless {
    pub(crate) fn holds_at(&self, version: u64) -> bool {
        let Some(searched) = self.searched else { return false };
        let last = self.own.as_ref().filter(|own| own.contains(&searched)).map_or(searched, |own| *own.end());
        (searched..=last).contains(&version)
    }

    pub(crate) fn note_search(&mut self, version: u64) {
        self.searched = Some(version);
    }

    pub(crate) fn note_commit(&mut self, version: u64) {
        let first =
            self.own.as_ref().filter(|own| *own.end() == version - 1).map_or(version - 1, |own| *own.start());
        self.own = Some(first..=version);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_late_answer_holds_for_the_versions_that_the_node_has_committed_since() {
        let mut jobless = Jobless::default();
        jobless.note_commit(5);
        jobless.note_commit(6);
        assert!(!jobless.holds_at(6));
        jobless.note_search(4);
        assert_eq!([3, 4, 6, 7].map(|version| jobless.holds_at(version)), [false, true, true, false]);
        jobless.note_commit(8);
        assert!(!jobless.holds_at(8), "version 7 may have begun a job");
    }
}
