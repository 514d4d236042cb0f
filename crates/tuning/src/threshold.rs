//! Tunables and shortcuts, and the macros that declare them.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};

use crate::{Tuning, Variant};

/// Declares a [`Tunable`] with its value in a release, and the one under `small` or `eager`.
///
/// ```text
/// tunable! {
///     /// Rows that an operator hands on at once.
///     pub const BATCH_ROWS: usize = 4096, small = 2;
/// }
/// ```
#[macro_export]
macro_rules! tunable {
    ($($(#[$note:meta])* $vis:vis const $name:ident: $type:ty = $usual:expr, $variant:ident = $varied:expr;)+) => {$(
        $(#[$note])*
        $vis const $name: $crate::Tunable<$type> =
            $crate::Tunable::$variant($usual, $varied, $crate::site!($name));
    )+};
}

/// Declares a [`Shortcut`], as in `shortcut! { const POINT_UPDATE; }`.
#[macro_export]
macro_rules! shortcut {
    ($($(#[$note:meta])* $vis:vis const $name:ident;)+) => {$(
        $(#[$note])*
        $vis const $name: $crate::Shortcut = $crate::Shortcut::new($crate::site!($name));
    )+};
}

#[doc(hidden)]
#[macro_export]
macro_rules! site {
    ($name:ident) => {{
        static SITE: $crate::Site = $crate::Site::new(concat!(file!(), ":", stringify!($name)));
        &SITE
    }};
}

/// The state of one declaration. Its name is `FILE:CONSTANT`.
#[doc(hidden)]
pub struct Site {
    name: &'static str,
    is_varied: OnceLock<bool>,
    crossings: AtomicU64,
}

impl Site {
    pub const fn new(name: &'static str) -> Self {
        Site { name, is_varied: OnceLock::new(), crossings: AtomicU64::new(0) }
    }

    #[inline(always)]
    fn is_varied(&self, variant: Variant) -> bool {
        match Tuning::installed() {
            Some(tuning) => *self.is_varied.get_or_init(|| tuning.choice.varies(variant, self.name)),
            None => false,
        }
    }

    /// Returns its argument.
    #[inline(always)]
    fn count_if(&self, is_crossed: bool) -> bool {
        if is_crossed && let Some(tuning) = Tuning::installed() {
            self.count(tuning);
        }
        is_crossed
    }

    #[cold]
    fn count(&self, tuning: &Tuning) {
        let count = self.crossings.fetch_add(1, Ordering::Relaxed) + 1;
        if 10_u64.pow(count.ilog10()) == count {
            (tuning.report)(self.name, count);
        }
    }
}

/// A threshold that chooses between two ways to the same result.
#[derive(Clone, Copy)]
pub struct Tunable<T> {
    usual: T,
    varied: T,
    variant: Variant,
    site: &'static Site,
}

impl<T: Copy + PartialOrd> Tunable<T> {
    #[doc(hidden)]
    pub const fn small(usual: T, varied: T, site: &'static Site) -> Self {
        Tunable { usual, varied, variant: Variant::Small, site }
    }

    #[doc(hidden)]
    pub const fn eager(usual: T, varied: T, site: &'static Site) -> Self {
        Tunable { usual, varied, variant: Variant::Eager, site }
    }

    /// The value in a release, for constants that are derived from it.
    pub const fn usual(self) -> T {
        self.usual
    }

    /// The value in this process. It counts no crossing.
    #[inline(always)]
    pub fn get(self) -> T {
        if self.site.is_varied(self.variant) { self.varied } else { self.usual }
    }

    /// `amount >= value`, which counts as a crossing.
    #[inline(always)]
    pub fn is_reached_by(self, amount: T) -> bool {
        self.site.count_if(amount >= self.get())
    }

    /// `amount > value`, which counts as a crossing.
    #[inline(always)]
    pub fn is_exceeded_by(self, amount: T) -> bool {
        self.site.count_if(amount > self.get())
    }

    /// The lesser of `amount` and the value. A cut counts as a crossing.
    #[inline(always)]
    pub fn cap(self, amount: T) -> T {
        if self.is_exceeded_by(amount) { self.get() } else { amount }
    }

    /// The value, as the size of the pieces of something with this length. A second piece counts as a crossing.
    #[inline(always)]
    pub fn piece_of(self, length: T) -> T {
        self.is_exceeded_by(length);
        self.get()
    }

    /// Counts a crossing that no comparison above has seen.
    #[inline(always)]
    pub fn note_crossing(self) {
        self.site.count_if(true);
    }
}

/// A quicker way beside the general one, which gives the same result.
#[derive(Clone, Copy)]
pub struct Shortcut {
    site: &'static Site,
}

impl Shortcut {
    #[doc(hidden)]
    pub const fn new(site: &'static Site) -> Self {
        Shortcut { site }
    }

    /// `false` under `plain`. It counts as a use, so it is the last of the shortcut's conditions.
    #[inline(always)]
    pub fn is_allowed(self) -> bool {
        self.site.count_if(!self.site.is_varied(Variant::Plain))
    }
}

#[cfg(all(test, feature = "variants"))]
mod tests {
    use std::sync::mpsc;

    use super::*;

    tunable! {
        const ROWS: usize = 100, small = 2;
        const RUNS: u32 = 3, eager = 0;
    }
    shortcut! {
        const BY_KEY;
        const IN_PLACE;
    }

    #[test]
    fn a_tuning_varies_what_it_names_and_hears_of_crossings() {
        let (sender, heard) = mpsc::channel();
        let report = move |name: &str, count| {
            let (_, constant) = name.split_once(".rs:").expect("a name begins with its file");
            sender.send(format!("{constant} {count}")).expect("the test listens");
        };
        let choice = "small,plain,except=IN_PLACE".parse().expect("a valid list");
        Tuning { choice, report: Box::new(report) }.install().expect("the first tuning");

        assert_eq!((ROWS.get(), ROWS.usual(), RUNS.get()), (2, 100, 3));
        assert!(!BY_KEY.is_allowed() && !ROWS.is_exceeded_by(2) && !RUNS.is_reached_by(2));
        assert_eq!(heard.try_iter().count(), 0);

        assert!(IN_PLACE.is_allowed());
        assert_eq!((0..15).map(|rows| ROWS.cap(rows)).max(), Some(2));
        assert_eq!(heard.try_iter().collect::<Vec<_>>(), ["IN_PLACE 1", "ROWS 1", "ROWS 10"]);
    }
}
