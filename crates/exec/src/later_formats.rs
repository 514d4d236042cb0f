//! The time zone and the formats of a statement that changes them while it runs, by `set_config` or in a function.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicUsize, Ordering};

use meridian_catalog::RoutineVolatility;
use meridian_datum::{DataType, EvalContext, Volatility};
use meridian_introspection::CatalogFunction;
use meridian_plan::Expr;

use crate::context::Statement;

/// The evaluation contexts that a statement has had after its first. Operators borrow them, so none is dropped before
/// the statement is. Settings that return reuse their context.
#[derive(Default)]
pub(crate) struct LaterFormats {
    /// The position of the present context in the list, from 1; 0 for the statement's first.
    present: AtomicUsize,
    first: OnceLock<Box<Link>>,
}

struct Link {
    eval: EvalContext,
    next: OnceLock<Box<Link>>,
}

impl LaterFormats {
    fn all(&self) -> impl Iterator<Item = &Link> {
        std::iter::successors(self.first.get(), |link| link.next.get()).map(|link| &**link)
    }

    /// `true` if the statement evaluates under other settings than it began with.
    pub(crate) fn are_in_force(&self) -> bool {
        self.present.load(Ordering::Acquire) != 0
    }
}

impl Drop for LaterFormats {
    /// A long list must not be dropped by recursion.
    fn drop(&mut self) {
        let mut rest = self.first.take();
        while let Some(mut link) = rest {
            rest = link.next.take();
        }
    }
}

impl Statement {
    /// The inputs of built-in functions, with the settings that the statement itself has changed so far.
    #[inline]
    pub fn present_eval(&self) -> &EvalContext {
        match self.later_formats.present.load(Ordering::Acquire) {
            0 => &self.eval,
            number => self.later_formats.all().nth(number - 1).map_or(&self.eval, |link| &link.eval),
        }
    }

    /// Makes the rest of the statement evaluate under the session's present settings.
    pub fn follow_settings(&self) {
        let (profile, later) = (self.session.profile(), &self.later_formats);
        let (mut number, mut eval, mut next) = (0, &self.eval, &later.first);
        while !profile.governs(eval) {
            let new = || Box::new(Link { eval: profile.govern(self.eval.within()), next: OnceLock::new() });
            let link = next.get_or_init(new);
            (number, eval, next) = (number + 1, &link.eval, &link.next);
        }
        later.present.store(number, Ordering::Release);
        self.subqueries.forget_correlated();
    }
}

/// `true` if a part of a row's expressions may change a setting that another reads, or take time that another measures.
/// They are then computed from left to right, and row by row.
pub(crate) fn depend_on_order(exprs: &[Expr]) -> bool {
    let has = |part: &mut dyn FnMut(&Expr) -> bool| exprs.iter().any(|e| e.any(&mut *part));
    let mut may_wait = |e: &Expr| match e {
        Expr::Routine { .. } => true,
        Expr::Session { function, .. } => function.is_awaited() && !function.is_about_sequences(),
        _ => false,
    };
    let mut reads_clock = |e: &Expr| match e {
        Expr::Call { function, .. } => matches!(function.def.name, "clock_timestamp" | "timeofday"),
        _ => false,
    };
    let mut may_read = |e: &Expr| match e {
        Expr::Cast { from, to, .. } => {
            from.is_string() != to.is_string() || [from, to].contains(&&DataType::TimestampTz)
        }
        Expr::Call { function, args } => function.def.volatility == Volatility::Stable && !args.is_empty(),
        Expr::Session { function, .. } => *function == CatalogFunction::CurrentSetting,
        Expr::Subquery(_) => true,
        _ => false,
    };
    if !exprs.iter().any(Expr::is_volatile) {
        return false;
    }
    match exprs {
        [only] => !is_set_config(only) && has(&mut is_set_config),
        _ => {
            has(&mut is_set_config)
                || has(&mut is_volatile_routine) && has(&mut may_read)
                || has(&mut may_wait) && has(&mut reads_clock)
        }
    }
}

/// `true` for a call of a user's function that may change settings.
pub(crate) fn is_volatile_routine(e: &Expr) -> bool {
    matches!(e, Expr::Routine { routine, .. } if routine.desc.volatility == RoutineVolatility::Volatile)
}

pub(crate) fn is_set_config(e: &Expr) -> bool {
    matches!(e, Expr::Session { function: CatalogFunction::SetConfig, .. })
}
