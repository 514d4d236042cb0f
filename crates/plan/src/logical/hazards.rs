//! The effects of an expression or a tree, besides yielding values. [`super::motion`] decides by it.
//!
//! Both matches here name every variant, so that a new one does not compile until it is classified. Errors are the
//! subject of [`super::risk`].

use meridian_catalog::RoutineVolatility;
use meridian_datum::Volatility;

use super::{Rel, Unplanned};
use crate::expr::Expr;
use crate::physical::SetFunction;
use crate::routine::Routine;

/// A set of the constants below.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Hazards(u8);

impl Hazards {
    const NONE: Hazards = Hazards(0);
    /// A volatile call outside of subqueries.
    pub(super) const CALL: Hazards = Hazards(1);
    /// A correlated subquery with a volatile call, which runs for each row.
    pub(super) const CORRELATED: Hazards = Hazards(2);
    /// Any other subquery with a volatile call. It is a constant once it has run, but a copy would run again.
    const ONCE: Hazards = Hazards(4);
    /// State may be changed or observed between two rows. Random numbers do neither.
    pub(super) const EFFECT: Hazards = Hazards(8);
    /// Rows are locked or written.
    pub(super) const LOCK: Hazards = Hazards(16);
    /// A call with effects at any depth, also in a subquery that runs once.
    pub(super) const DEEP_EFFECT: Hazards = Hazards(32);

    /// Each evaluation may give another value.
    pub(super) const BY_ROW: Hazards = Hazards::CALL.with(Hazards::CORRELATED);
    /// A volatile call at any depth.
    pub(super) const VOLATILE: Hazards = Hazards::BY_ROW.with(Hazards::ONCE);

    pub(super) const fn with(self, other: Hazards) -> Hazards {
        Hazards(self.0 | other.0)
    }

    /// `true` if the sets have a member in common.
    pub(super) fn has(self, any: Hazards) -> bool {
        self.0 & any.0 != 0
    }

    fn when(self, holds: bool) -> Hazards {
        if holds { self } else { Hazards::NONE }
    }

    fn of_effect(has_effect: bool) -> Hazards {
        Hazards::CALL.with(Hazards::EFFECT).with(Hazards::DEEP_EFFECT).when(has_effect)
    }

    fn of_volatile_subquery(is_correlated: bool) -> Hazards {
        if is_correlated { Hazards::CORRELATED.with(Hazards::EFFECT) } else { Hazards::ONCE }
    }
}

impl Expr {
    pub(super) fn hazards(&self) -> Hazards {
        if matches!(self, Expr::Const(..) | Expr::Column { .. } | Expr::Outer { .. } | Expr::Param { .. }) {
            return Hazards::NONE;
        }
        let mut all = self.own_hazards();
        self.for_each_child(&mut |child| all = all.with(child.hazards()));
        all
    }

    /// The hazards of this node, without those of its operands.
    pub(super) fn own_hazards(&self) -> Hazards {
        match self {
            Expr::Call { function, .. } | Expr::AnyAll { function, .. } => {
                Hazards::CALL.when(function.def.volatility == Volatility::Volatile)
            }
            Expr::Session { function, .. } => Hazards::of_effect(function.is_volatile()),
            Expr::Routine { routine, .. } => routine.hazards(),
            Expr::Subquery(s) => {
                Hazards::of_volatile_subquery(!s.args.is_empty() && s.shared.is_none()).when(s.is_volatile)
            }
            Expr::Unplanned(u) => u.hazards(),
            // As in PostgreSQL, a domain's checks count as immutable, whatever they call.
            Expr::Domain { .. }
            | Expr::Cast { .. }
            | Expr::Shared { .. }
            | Expr::And(_)
            | Expr::Or(_)
            | Expr::Not(_)
            | Expr::IsNull { .. }
            | Expr::IsBool { .. }
            | Expr::IsDistinct { .. }
            | Expr::Case { .. }
            | Expr::Coalesce { .. }
            | Expr::NullIf { .. }
            | Expr::Extremum { .. }
            | Expr::InSet { .. }
            | Expr::Array { .. }
            | Expr::Subscript { .. }
            | Expr::Row { .. }
            | Expr::Const(..)
            | Expr::Column { .. }
            | Expr::Outer { .. }
            | Expr::Param { .. } => Hazards::NONE,
        }
    }

    /// `true` if the value may differ between two evaluations with the same inputs. An uncorrelated subquery is run
    /// once, and so does not count.
    pub fn is_volatile(&self) -> bool {
        self.hazards().has(Hazards::BY_ROW)
    }

    /// `true` if the expression may change or observe state between two rows. Random numbers do neither.
    pub fn has_effects(&self) -> bool {
        self.hazards().has(Hazards::EFFECT)
    }

    /// `true` if this node is a volatile call, whatever its operands are.
    pub(crate) fn is_volatile_call(&self) -> bool {
        self.own_hazards().has(Hazards::CALL)
    }
}

impl Unplanned {
    /// The hazards of the subquery for the expression around it.
    fn hazards(&self) -> Hazards {
        let inner = self.rel.hazards();
        let kept = Hazards(inner.0 & Hazards::ONCE.with(Hazards::LOCK).with(Hazards::DEEP_EFFECT).0);
        if inner.has(Hazards::BY_ROW) {
            kept.with(Hazards::of_volatile_subquery(
                self.shared.is_none() && !self.rel.free_cols().is_empty(),
            ))
        } else {
            kept
        }
    }
}

impl Rel {
    pub(super) fn hazards(&self) -> Hazards {
        let mut all = Hazards::NONE;
        match self {
            Rel::Get(get) => all = Hazards::LOCK.when(get.for_update),
            Rel::Modify(_) => all = Hazards::LOCK,
            Rel::Function { function, .. } => all = function.hazards(),
            _ => {}
        }
        self.for_each_own_expr(&mut |e| all = all.with(e.hazards()));
        self.for_each_input(&mut |input| all = all.with(input.hazards()));
        all
    }
}

impl Routine {
    pub(super) fn hazards(&self) -> Hazards {
        Hazards::of_effect(self.desc.volatility == RoutineVolatility::Volatile)
    }
}

impl SetFunction {
    /// `true` if the call may change or observe state.
    pub(crate) fn has_effects(&self) -> bool {
        self.hazards().has(Hazards::EFFECT)
    }

    pub(super) fn hazards(&self) -> Hazards {
        use SetFunction as F;
        match self {
            F::Routine(routine) => routine.hazards(),
            F::SlotChanges { consumes, .. } => Hazards::of_effect(*consumes),
            F::Cluster(_) => Hazards::of_effect(true),
            F::Lockstep(functions) => {
                functions.iter().fold(Hazards::NONE, |all, (f, _)| all.with(f.hazards()))
            }
            // The expression of `Scalar` is one of its operator's own.
            F::Scalar(_)
            | F::GenerateSeries(_)
            | F::GenerateSubscripts
            | F::Unnest
            | F::UnnestCall(_)
            | F::Rows(_)
            | F::JsonRecords { .. }
            | F::Moment(_)
            | F::DdlReport(_)
            | F::Counter(_)
            | F::Given(_)
            | F::AccessItems
            | F::Partitions
            | F::NodeOf
            | F::BrokenStatements
            | F::StoredExpressions
            | F::Virtual(_) => Hazards::NONE,
        }
    }
}
