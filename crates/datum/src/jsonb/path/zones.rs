//! Finds out whether the items of a path may depend on the session's time zone. An index can't use such a path.

use super::moment::MomentType;
use super::{Expr, Path, Step};
use crate::types::DataType;

/// What is known about the items of an expression before it runs.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Yields {
    NoTimes,
    Zoned,
    Unzoned,
    /// Times that may or may not have a zone.
    Either,
}

struct Walk<'w> {
    variables: &'w [(String, DataType)],
    needs_zone: bool,
}

impl Path {
    /// `true` if running the path may use the time zone. With `prints_times`, a time among its items counts, too.
    pub(crate) fn needs_zone(&self, variables: &[(String, DataType)], prints_times: bool) -> bool {
        let mut walk = Walk { variables, needs_zone: false };
        let yields = walk.expr(&self.root, Yields::NoTimes);
        walk.needs_zone || prints_times && yields != Yields::NoTimes
    }
}

impl Walk<'_> {
    fn expr(&mut self, e: &Expr, current: Yields) -> Yields {
        match e {
            Expr::Current => return current,
            Expr::Variable(name) => {
                return match self
                    .variables
                    .iter()
                    .find(|(own, _)| own == name)
                    .map(|(_, ty)| ty.pg_name())
                    .as_deref()
                {
                    Some("date" | "time" | "timestamp") => Yields::Unzoned,
                    Some("timetz" | "timestamptz") => Yields::Zoned,
                    _ => Yields::NoTimes,
                };
            }
            Expr::Steps(from, steps) => {
                let first = self.expr(from, current);
                return steps.iter().fold(first, |before, step| self.step(step, before, current));
            }
            Expr::Compare(_, a, b) => {
                let sides = [self.expr(a, current), self.expr(b, current)];
                let may_differ = sides[0] != sides[1] || sides[0] == Yields::Either;
                self.needs_zone |= may_differ && !sides.contains(&Yields::NoTimes);
            }
            Expr::Arithmetic(_, a, b) | Expr::And(a, b) | Expr::Or(a, b) | Expr::StartsWith(a, b) => {
                self.expr(a, current);
                self.expr(b, current);
            }
            Expr::Sign(_, e)
            | Expr::Not(e)
            | Expr::IsUnknown(e)
            | Expr::Exists(e)
            | Expr::LikeRegex { text: e, .. } => {
                self.expr(e, current);
            }
            Expr::Null | Expr::Bool(_) | Expr::Number(_) | Expr::String(_) | Expr::Root | Expr::Last => {}
        }
        Yields::NoTimes
    }

    fn step(&mut self, step: &Step, before: Yields, current: Yields) -> Yields {
        match step {
            Step::Filter(condition) => {
                self.expr(condition, before);
                before
            }
            Step::Elements(subscripts) => {
                for bound in subscripts.iter().flat_map(|(from, to)| std::iter::once(from).chain(to)) {
                    self.expr(bound, current);
                }
                before
            }
            Step::AnyElement | Step::Levels(..) => before,
            Step::DateTime(None) => Yields::Either,
            Step::DateTime(Some(template)) => {
                // Quoted parts of a template are no fields.
                let mut fields = template.split('"').step_by(2).map(str::to_ascii_uppercase);
                if fields.any(|part| part.contains("TZ") || part.contains("OF")) {
                    Yields::Zoned
                } else {
                    Yields::Unzoned
                }
            }
            Step::Moment(to, _) => {
                self.needs_zone = true;
                if matches!(to, MomentType::TimeTz | MomentType::TimestampTz) {
                    Yields::Zoned
                } else {
                    Yields::Unzoned
                }
            }
            Step::Key(_) | Step::AnyKey | Step::Decimal(_) | Step::Method(_) => Yields::NoTimes,
        }
    }
}
