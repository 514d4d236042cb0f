//! The jobs that may have holds at a version of the catalog. With them a change need not read the jobs, which may lie
//! in another region (docs/decisions/0137).

use std::ops::RangeInclusive;
use std::sync::Arc;

use meridian_catalog::Job;

/// A job takes its holds with a new version. So a search also covers the later versions at which none were taken. The
/// two facts are kept apart, because a far search often answers after the node's next commit.
#[derive(Debug, Default)]
pub(crate) struct KnownHolders {
    /// The version that was known when the last search began, and the holders that it has found.
    searched: Option<(u64, Arc<[Job]>)>,
    /// This node has committed each of these versions but the first, and none of them has given a job holds.
    own: Option<RangeInclusive<u64>>,
}

impl KnownHolders {
    /// All holders at this version, and perhaps some that have ended. `None` if they are unknown.
    pub(crate) fn at(&self, version: u64) -> Option<Arc<[Job]>> {
        let (searched, holders) = self.searched.as_ref()?;
        let last = self.own.as_ref().filter(|own| own.contains(searched)).map_or(*searched, |own| *own.end());
        (*searched..=last).contains(&version).then(|| holders.clone())
    }

    pub(crate) fn note_search(&mut self, version: u64, holders: Arc<[Job]>) {
        self.searched = Some((version, holders));
    }

    /// This node has committed a version that gives no job holds.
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
        let mut known = KnownHolders::default();
        known.note_commit(5);
        known.note_commit(6);
        assert!(known.at(6).is_none());
        known.note_search(4, Arc::default());
        assert_eq!([3, 4, 6, 7].map(|version| known.at(version).is_some()), [false, true, true, false]);
        known.note_commit(8);
        assert!(known.at(8).is_none(), "version 7 may have begun a job");
    }
}
