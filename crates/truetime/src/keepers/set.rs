//! The numbered record that says where a cluster's time comes from.

use meridian_types::{NodeId, Timestamp};

use crate::majority;

/// A recovery raises the number by this much, to pass all sets that only lost nodes have known.
const LEAP: u64 = 10_000;

/// A source of time for a whole cluster.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub enum Source {
    /// Each node's own bound on UTC.
    #[default]
    Utc,
    /// The clocks of these nodes. The list is sorted and not empty.
    Keepers(Vec<NodeId>),
}

impl Source {
    /// # Panics
    /// Without nodes.
    pub fn keepers_of(nodes: impl IntoIterator<Item = NodeId>) -> Source {
        let mut nodes: Vec<NodeId> = nodes.into_iter().collect();
        nodes.sort_unstable();
        nodes.dedup();
        assert!(!nodes.is_empty(), "a set of keepers is empty");
        Source::Keepers(nodes)
    }

    /// The keepers; none for UTC.
    pub fn keepers(&self) -> &[NodeId] {
        match self {
            Source::Utc => &[],
            Source::Keepers(nodes) => nodes,
        }
    }

    /// True if `holds` for a majority of the keepers.
    pub(super) fn has_majority(&self, holds: impl Fn(NodeId) -> bool) -> bool {
        self.keepers().iter().filter(|node| holds(**node)).count() >= majority(self.keepers().len())
    }
}

/// How far a change of the source has come.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub enum Stage {
    /// No change is under way.
    #[default]
    Settled,
    /// The next keepers set their clocks, but no reading needs them. The change can still be given up.
    Preparing(Source),
    /// A reading is the hull of both sources.
    Joint(Source),
}

/// The sources of a cluster's time. The default is that of a cluster which has always used UTC.
///
/// Invariant: the system shard decides one set for each number, and a node only goes to greater numbers.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct SourceSet {
    pub number: u64,
    pub current: Source,
    pub stage: Stage,
    /// After a recovery, the greatest past of the survivors. Otherwise zero.
    pub recovered_past: Timestamp,
}

impl SourceSet {
    /// The set of a new cluster that keeps its own time.
    pub fn first(keepers: impl IntoIterator<Item = NodeId>) -> SourceSet {
        SourceSet { number: 1, current: Source::keepers_of(keepers), ..SourceSet::default() }
    }

    /// The source to which the cluster is changing.
    pub fn next(&self) -> Option<&Source> {
        match &self.stage {
            Stage::Settled => None,
            Stage::Preparing(next) | Stage::Joint(next) => Some(next),
        }
    }

    /// The sources that a reading needs.
    pub fn read(&self) -> impl Iterator<Item = &Source> {
        let joint = if let Stage::Joint(next) = &self.stage { Some(next) } else { None };
        std::iter::once(&self.current).chain(joint)
    }

    /// True if a node without a bound on UTC can have no time.
    pub fn needs_utc(&self) -> bool {
        self.read().any(|source| *source == Source::Utc)
    }

    /// True unless the cluster uses only UTC, and stays with it.
    pub fn has_keepers(&self) -> bool {
        self.keepers().next().is_some()
    }

    /// The present and the next keepers, each once.
    pub fn keepers(&self) -> impl Iterator<Item = NodeId> {
        let (current, next) = (self.current.keepers(), self.next().map_or(&[][..], Source::keepers));
        current.iter().chain(next.iter().filter(move |node| !current.contains(node))).copied()
    }

    /// True if there is no time without these nodes.
    pub fn depends_on(&self, lost: &[NodeId]) -> bool {
        self.read().any(|source| *source != Source::Utc && !source.has_majority(|node| !lost.contains(&node)))
    }

    /// The successor that begins a change to `wanted`, or gives one up. `None` if this set aims there already, or is
    /// joint and so has to be completed first.
    pub fn aimed_at(&self, wanted: Source) -> Option<SourceSet> {
        let stage = if wanted == self.current { Stage::Settled } else { Stage::Preparing(wanted) };
        let is_change = stage != self.stage && !matches!(self.stage, Stage::Joint(_));
        is_change.then(|| self.followed_by(self.current.clone(), stage))
    }

    pub(super) fn followed_by(&self, current: Source, stage: Stage) -> SourceSet {
        SourceSet { number: self.number + 1, current, stage, recovered_past: Timestamp::ZERO }
    }

    /// The set with which the survivors go on after most keepers were lost. `past` is the greatest of their pasts.
    pub fn recovered(&self, keepers: impl IntoIterator<Item = NodeId>, past: Timestamp) -> SourceSet {
        SourceSet { number: self.number + LEAP, recovered_past: past.next(), ..SourceSet::first(keepers) }
    }

    /// The stored and sent form, in big-endian words: the number, the recovered past, the stage, and each source as a
    /// count of keepers and their ids. UTC has none.
    pub fn encode(&self) -> Vec<u8> {
        let stage = match self.stage {
            Stage::Settled => 0,
            Stage::Preparing(_) => 1,
            Stage::Joint(_) => 2,
        };
        let mut words = vec![self.number, self.recovered_past.as_nanos(), stage];
        for source in std::iter::once(&self.current).chain(self.next()) {
            words.push(source.keepers().len() as u64);
            words.extend(source.keepers().iter().map(|node| u64::from(node.get())));
        }
        words.into_iter().flat_map(u64::to_be_bytes).collect()
    }

    /// `None` if the bytes are malformed.
    pub fn decode(bytes: &[u8]) -> Option<SourceSet> {
        let (words, []) = bytes.as_chunks::<8>() else { return None };
        let mut words = words.iter().copied().map(u64::from_be_bytes);
        let (number, past, stage) = (words.next()?, words.next()?, words.next()?);
        let mut source = || {
            let ids = (0..words.next()?).map(|_| u32::try_from(words.next()?).ok().map(NodeId::new));
            let ids: Vec<NodeId> = ids.collect::<Option<_>>()?;
            Some(if ids.is_empty() { Source::Utc } else { Source::keepers_of(ids) })
        };
        let current = source()?;
        let stage = match stage {
            0 => Stage::Settled,
            1 => Stage::Preparing(source()?),
            2 => Stage::Joint(source()?),
            _ => return None,
        };
        let set = SourceSet { number, current, stage, recovered_past: Timestamp::from_nanos(past) };
        words.next().is_none().then_some(set)
    }
}

impl std::fmt::Display for Source {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Source::Keepers(nodes) = self else { return f.write_str("UTC") };
        let nodes: Vec<String> = nodes.iter().map(|node| format!("n{node}")).collect();
        write!(f, "the keepers {}", nodes.join(", "))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stored_form_is_frozen() {
        let first = SourceSet::first([3, 1].map(NodeId::new));
        let set = first.followed_by(first.current.clone(), Stage::Joint(Source::Utc));
        let bytes: Vec<u8> = [2, 0, 2, 2, 1, 3, 0].into_iter().flat_map(u64::to_be_bytes).collect();
        assert_eq!(set.encode(), bytes);
        assert_eq!(SourceSet::decode(&bytes), Some(set));
        assert!((0..bytes.len()).all(|length| SourceSet::decode(&bytes[..length]).is_none()));
    }

    #[test]
    fn a_change_can_be_given_up_until_it_is_joint() {
        let first = SourceSet::first([NodeId::new(1)]);
        assert_eq!(first.aimed_at(first.current.clone()), None);
        let preparing = first.aimed_at(Source::Utc).unwrap();
        assert!(!preparing.needs_utc() && preparing.aimed_at(Source::Utc).is_none());
        assert_eq!(preparing.aimed_at(first.current.clone()).unwrap().stage, Stage::Settled);
        let joint = SourceSet { stage: Stage::Joint(Source::Utc), ..preparing };
        assert!(joint.needs_utc() && joint.aimed_at(first.current).is_none());
    }
}
