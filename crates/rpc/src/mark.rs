//! Marks, by which nodes compare their histories.

/// A sign of where a node's history has got to. Two histories that have the same one are the same up to there.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Mark {
    /// Counts from 1.
    pub number: u64,
    /// Drawn at random.
    pub token: u64,
}

impl Mark {
    /// Of a node that has drawn none.
    pub const NONE: Mark = Mark { number: 0, token: 0 };
}
