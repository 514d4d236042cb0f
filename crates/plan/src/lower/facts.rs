//! The constraints that conditions put on the key columns of an index.

use meridian_datum::{ArrayValue, DataType, Datum};
use meridian_tuning::tunable;

use super::spans::is_value;
use crate::PlanMethod;
use crate::bounds::{Pattern, network_ends, text_after, time_bound};
use crate::expr::Expr;
use crate::logical::{ColId, Get};
use crate::optimize::{Guide, strip_relabel};

tunable! {
    /// A longer list becomes an array, so that its plan has one span.
    const LIST_MAX: usize = 64, small = 2;
}

/// A constraint that a condition puts on one column.
#[derive(Clone, Debug)]
pub(super) enum Fact {
    Equal(Expr),
    In(Vec<Expr>),
    AnyOf(Expr),
    Null,
    NotNull,
    /// A bound, and whether it is inclusive.
    Lower(Expr, bool),
    Upper(Expr, bool),
    /// The upper bound of the texts that begin with a value.
    Prefix(Expr),
}

/// A fact together with the condition that it came from.
#[derive(Clone)]
pub(super) struct Known {
    pub(super) col: ColId,
    pub(super) fact: Fact,
    /// Position among the conditions.
    pub(super) cond: usize,
    /// The fact says all that the condition does.
    pub(super) exact: bool,
}

/// The column of a condition, its facts, and whether they are exact.
type Found = (ColId, Vec<Fact>, bool);

/// Finds facts about some columns of a table.
pub(super) struct Facts<'a> {
    pub(super) get: &'a Get,
    pub(super) keys: &'a [ColId],
    pub(super) guide: &'a Guide,
}

impl Facts<'_> {
    /// The facts of conditions, which are numbered from `first`.
    pub(super) fn of_all<'e>(&self, conds: impl IntoIterator<Item = &'e Expr>, first: usize) -> Vec<Known> {
        let mut out = Vec::new();
        for (cond, e) in (first..).zip(conds) {
            if let Some((col, facts, exact)) = self.of(e) {
                out.extend(facts.into_iter().map(|fact| Known { col, fact, cond, exact }));
            }
        }
        out
    }

    pub(super) fn derives(&self) -> bool {
        self.guide.enabled.has(PlanMethod::DerivedBounds)
    }

    /// The key column that an expression is, and whether its keys compare exactly as its values do.
    fn column(&self, e: &Expr) -> Option<(ColId, bool)> {
        match strip_relabel(e) {
            Expr::Column { index, ty } if self.keys.contains(index) => {
                Some((*index, !matches!(ty, DataType::Char(_))))
            }
            _ => None,
        }
    }

    fn is_value(&self, e: &Expr) -> bool {
        is_value(e) && !e.any(&mut |e| e.as_column().is_some_and(|col| self.get.ordinal(col).is_some()))
    }

    fn of(&self, e: &Expr) -> Option<Found> {
        let is = |input: &Expr, fact: Fact| self.column(input).map(|(col, _)| (col, vec![fact], true));
        match e {
            Expr::Call { function, args } => {
                if let Some((kind, text, pattern)) = Pattern::of(e) {
                    return self.pattern(kind, text, pattern);
                }
                let [a, b] = args.as_slice() else { return None };
                let (operator, turned) = match function.def.name {
                    "<<" | "<<=" => return self.subnet(a, b),
                    ">>" | ">>=" => return self.subnet(b, a),
                    "=" => ("=", "="),
                    "<" | "~<~" => ("<", ">"),
                    "<=" | "~<=~" => ("<=", ">="),
                    ">" | "~>~" => (">", "<"),
                    ">=" | "~>=~" => (">=", "<="),
                    _ => return None,
                };
                let is_alike = comparable(&function.arg_types);
                self.comparison(a, operator, b, is_alike).or_else(|| self.comparison(b, turned, a, is_alike))
            }
            Expr::InSet { input, set, negated: false, .. } => {
                let ((col, exact), ty) = (self.column(input)?, input.ty());
                let fact = if LIST_MAX.is_exceeded_by(set.len()) && !ty.is_array() {
                    let array = Datum::Array(ArrayValue::new(ty.clone(), set.to_vec()).into());
                    Fact::AnyOf(Expr::Const(array, DataType::array(ty)))
                } else {
                    Fact::In(set.iter().map(|value| Expr::Const(value.clone(), ty.clone())).collect())
                };
                Some((col, vec![fact], exact))
            }
            Expr::AnyAll { all: false, function, left, array }
                if function.def.name == "=" && comparable(&function.arg_types) =>
            {
                let (col, exact) = self.column(left)?;
                self.is_value(array).then(|| (col, vec![Fact::AnyOf((**array).clone())], exact))
            }
            Expr::IsNull { input, negated } => is(input, if *negated { Fact::NotNull } else { Fact::Null }),
            Expr::IsBool { input, value, negated: false } => is(input, Fact::Equal(Expr::bool(*value))),
            Expr::Column { .. } => is(e, Fact::Equal(Expr::bool(true))),
            Expr::Not(input) => is(input, Fact::Equal(Expr::bool(false))),
            Expr::Or(arms) => self.list(arms),
            _ => None,
        }
    }

    /// `is_alike`: the value can be encoded as a key of the column.
    fn comparison(&self, column: &Expr, operator: &str, value: &Expr, is_alike: bool) -> Option<Found> {
        let (col, exact) = self.column(column).filter(|_| self.is_value(value))?;
        if is_alike {
            let fact = match operator {
                "=" => Fact::Equal(value.clone()),
                "<" | "<=" => Fact::Upper(value.clone(), operator == "<="),
                _ => Fact::Lower(value.clone(), operator == ">="),
            };
            return Some((col, vec![fact], exact));
        }
        let mut facts = Vec::new();
        if !operator.starts_with('<') {
            facts.push(Fact::Lower(time_bound(value, &column.ty(), false)?, true));
        }
        if !operator.starts_with('>') {
            facts.push(Fact::Upper(time_bound(value, &column.ty(), true)?, true));
        }
        self.derives().then_some((col, facts, false))
    }

    fn subnet(&self, address: &Expr, network: &Expr) -> Option<Found> {
        let (col, _) = self.column(address).filter(|_| self.derives() && self.is_value(network))?;
        let (first, last) = network_ends(network).filter(|_| address.ty() == network.ty())?;
        Some((col, vec![Fact::Lower(first, true), Fact::Upper(last, true)], false))
    }

    fn pattern(&self, kind: Pattern, text: &Expr, pattern: &Expr) -> Option<Found> {
        let (col, _) = self.column(text).filter(|_| self.derives() && self.is_value(pattern))?;
        let mut first = pattern;
        while let Expr::Call { function, args } = first
            && matches!(function.def.name, "||" | "concat")
        {
            first = args.first()?;
        }
        // A pattern without a prefix reads the whole index, where an index of trigrams would find its rows.
        let table = &self.get.table;
        let has_prefix = match self.guide.value(pattern) {
            Some(value) => !kind.prefix(&value).is_empty(),
            None => {
                let mut inverted =
                    table.indexes.iter().filter(|index| index.is_inverted()).flat_map(|index| &index.columns);
                !matches!(first, Expr::Const(Datum::Text(start), _) if start.starts_with(['%', '_']))
                    && !inverted.any(|part| self.get.col(table.ordinal(part.column)) == col)
            }
        };
        let start = kind.prefix_of(pattern);
        let end = match start.as_const().and_then(Datum::expect_str).and_then(text_after) {
            Some(after) => Fact::Upper(Expr::Const(Datum::text(after), DataType::Text), false),
            None => Fact::Prefix(start.clone()),
        };
        has_prefix.then(|| (col, vec![Fact::Lower(start, true), end], false))
    }

    /// `a = 1 OR a = 2` is a list.
    fn list(&self, arms: &[Expr]) -> Option<Found> {
        let (mut values, mut column) = (Vec::new(), None);
        for arm in arms {
            let (col, mut facts, exact) = self.of(arm)?;
            match facts.pop().filter(|_| exact && *column.get_or_insert(col) == col)? {
                Fact::Equal(value) => values.push(value),
                Fact::In(list) => values.extend(list),
                _ => return None,
            }
        }
        let ty = values.first()?.ty();
        let ty = if ty.is_integer() { DataType::Int8 } else { ty };
        let is_element = |value: &Expr| value.ty() == ty || value.ty().is_integer() && ty.is_integer();
        let fact = if LIST_MAX.is_exceeded_by(values.len()) && !ty.is_array() && values.iter().all(is_element)
        {
            Fact::AnyOf(Expr::Array { elements: values, ty: DataType::array(ty) })
        } else {
            Fact::In(values)
        };
        Some((column?, vec![fact], true))
    }
}

/// `true` if both operands have the same representation, so the value can be encoded as a key of the column.
pub(super) fn comparable(types: &[DataType]) -> bool {
    let integer = |t: &DataType| t.is_integer() || matches!(t, DataType::Oid);
    let text = |t: &DataType| matches!(t, DataType::Text | DataType::Varchar(_) | DataType::Name);
    let [a, b] = types else { return false };
    a.same_type(b) && a.is_comparable() && !matches!(a, DataType::Record)
        || integer(a) && integer(b)
        || text(a) && text(b)
}
