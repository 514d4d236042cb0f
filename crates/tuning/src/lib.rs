//! Thresholds and shortcuts that the tests' build can vary.
//!
//! Tests have tiny tables, so they miss the code behind a large threshold. A [`Variant`] changes circumstances that must
//! change no answer: it lowers the [`Tunable`]s, or turns the [`Shortcut`]s off. Both count their crossings, so that a run
//! can name those that it never reached.
//!
//! Without the feature `variants` every method here folds into its constant. A process has one [`Tuning`], from its
//! start, so a value never changes between two reads. Nodes of one cluster may have different ones: a format, a bound of
//! the clock, or a value that replicas must share to apply the log alike, is therefore no tunable.

mod choice;
mod threshold;

use std::sync::OnceLock;

pub use choice::{Choice, Variant};
pub use threshold::{Shortcut, Site, Tunable};

/// `false` in a release.
const HAS_VARIANTS: bool = cfg!(feature = "variants");

static TUNING: OnceLock<Tuning> = OnceLock::new();

/// Hears the name of a tunable or shortcut at its 1st, 10th, 100th crossing and so on, with that count.
pub type Report = Box<dyn Fn(&str, u64) + Send + Sync>;

/// How this process departs from a release.
pub struct Tuning {
    pub choice: Choice,
    pub report: Report,
}

impl Tuning {
    /// Makes this the tuning of the process. It must precede the first use of a tunable.
    ///
    /// # Errors
    /// The build has no variants, or the process has a tuning already.
    pub fn install(self) -> Result<(), &'static str> {
        if !HAS_VARIANTS {
            return Err("a release has no variants; the build of `make demo` has");
        }
        TUNING.set(self).map_err(|_| "the variants of a process cannot change")
    }

    #[inline(always)]
    fn installed() -> Option<&'static Tuning> {
        if HAS_VARIANTS { TUNING.get() } else { None }
    }
}

impl Variant {
    /// `true` if the process runs under this variant.
    #[inline(always)]
    pub fn is_on(self) -> bool {
        Tuning::installed().is_some_and(|tuning| tuning.choice.has(self))
    }
}
