//! Bugs that are compiled in under the feature `planted-bugs` only, so that the trials can prove that they would find
//! them. Without the feature every question is answered `false` at compile time.

use crate::cluster::Cluster;

/// One wrong behaviour.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[cfg_attr(not(feature = "planted-bugs"), expect(unreachable_pub, reason = "public only under the feature"))]
pub enum Planted {
    /// Two voters on one machine count as apart.
    ForgetMachines,
    /// Replicas are moved although most voters are away.
    LoseQuorum,
    /// Evening out takes voters away from where their policy wants them.
    ForgetHome,
    /// A node gives so much that the receiver has more than it afterwards, and gives it back.
    GiveAll,
    /// Voters are counted only where a policy names their number.
    CountNamedOnly,
    /// Work goes to a node that has no capacity to spare.
    FullNodeTakesWork,
}

impl Cluster {
    /// Gives it a bug.
    #[cfg(feature = "planted-bugs")]
    pub fn plant(&mut self, bug: Planted) {
        self.planted = Some(bug);
    }

    #[cfg(feature = "planted-bugs")]
    pub(crate) fn has(&self, bug: Planted) -> bool {
        self.planted == Some(bug)
    }

    #[cfg(not(feature = "planted-bugs"))]
    #[expect(clippy::unused_self, reason = "the question is the same with and without the feature")]
    pub(crate) const fn has(&self, _bug: Planted) -> bool {
        false
    }
}
