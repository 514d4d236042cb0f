//! Sets of columns, and the columns that expressions read.

use std::collections::HashMap;

use super::ColId;
use crate::expr::Expr;

/// A set of columns, with a bit for each id.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct ColSet {
    /// The ids below 64. Planning makes many sets, and most statements need no allocation for them.
    first: u64,
    rest: Vec<u64>,
}

impl ColSet {
    pub(crate) fn new() -> Self {
        ColSet::default()
    }

    pub(crate) fn from_cols(cols: impl IntoIterator<Item = ColId>) -> Self {
        let mut s = ColSet::new();
        s.extend(cols);
        s
    }

    pub(crate) fn insert(&mut self, c: ColId) {
        if c < 64 {
            self.first |= 1 << c;
            return;
        }
        let words = c / 64;
        if self.rest.len() < words {
            self.rest.resize(words, 0);
        }
        self.rest[words - 1] |= 1 << (c % 64);
    }

    pub(crate) fn extend(&mut self, cols: impl IntoIterator<Item = ColId>) {
        for c in cols {
            self.insert(c);
        }
    }

    fn word(&self, at: usize) -> u64 {
        if at == 0 { self.first } else { self.rest.get(at - 1).copied().unwrap_or(0) }
    }

    pub(crate) fn contains(&self, c: ColId) -> bool {
        self.word(c / 64) & (1 << (c % 64)) != 0
    }

    pub(crate) fn union(&mut self, other: &ColSet) {
        self.first |= other.first;
        if self.rest.len() < other.rest.len() {
            self.rest.resize(other.rest.len(), 0);
        }
        for (a, b) in self.rest.iter_mut().zip(&other.rest) {
            *a |= b;
        }
    }

    pub(crate) fn is_subset(&self, other: &ColSet) -> bool {
        (0..=self.rest.len()).all(|at| self.word(at) & !other.word(at) == 0)
    }

    pub(crate) fn intersects(&self, other: &ColSet) -> bool {
        self.first & other.first != 0 || self.rest.iter().zip(&other.rest).any(|(a, b)| a & b != 0)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.first == 0 && self.rest.iter().all(|w| *w == 0)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = ColId> + '_ {
        (0..self.rest.len() + 1).flat_map(move |at| {
            let rests = std::iter::successors(Some(self.word(at)), |rest| Some(rest & rest.wrapping_sub(1)));
            rests.take_while(|rest| *rest != 0).map(move |rest| at * 64 + rest.trailing_zeros() as usize)
        })
    }
}

impl Expr {
    /// Adds the columns that the expression reads, with those that are free in its subqueries.
    pub(crate) fn collect_cols(&self, out: &mut ColSet) {
        match self {
            Expr::Column { index, .. } => out.insert(*index),
            Expr::Unplanned(u) => {
                u.left.iter().for_each(|e| e.collect_cols(out));
                let mut free = u.rel.free_cols();
                if let Some(c) = &u.condition {
                    let mut in_condition = ColSet::new();
                    c.collect_cols(&mut in_condition);
                    let own = ColSet::from_cols(u.left_cols.iter().chain(&u.cols).copied());
                    for c in in_condition.iter().filter(|c| !own.contains(*c)) {
                        free.insert(c);
                    }
                }
                out.union(&free);
            }
            _ => self.for_each_child(&mut |c| c.collect_cols(out)),
        }
    }

    /// The columns that the expression reads.
    pub(crate) fn cols(&self) -> ColSet {
        let mut s = ColSet::new();
        self.collect_cols(&mut s);
        s
    }

    /// `true` if the value is the same throughout the statement, and needs no subquery.
    pub(crate) fn is_fixed(&self) -> bool {
        self.is_row_independent() && self.is_pure()
    }

    /// The parts of a conjunction, or the expression itself.
    pub fn conjuncts(&self) -> &[Expr] {
        match self {
            Expr::And(parts) => parts,
            single => std::slice::from_ref(single),
        }
    }

    /// The column, if the expression is just that.
    pub(crate) fn as_column(&self) -> Option<ColId> {
        if let Expr::Column { index, .. } = self { Some(*index) } else { None }
    }

    /// `true` if the expression runs a routine or a subquery for each row.
    pub(crate) fn runs_code(&self) -> bool {
        self.any(&mut |e| match e {
            Expr::Routine { .. } => true,
            Expr::Unplanned(u) => !u.rel.free_cols().is_empty(),
            Expr::Call { function, .. } => function.def.is_costly(),
            _ => false,
        })
    }

    /// `true` if the expression takes far longer for a row than reading the row does.
    pub(crate) fn is_slow(&self) -> bool {
        const SLOW: [&str; 7] =
            ["to_tsvector", "ts_", "regexp_", "similarity", "word_similarity", "levenshtein", "sha"];
        let is_listed = |name: &str| SLOW.iter().any(|start| name.starts_with(start));
        self.runs_code()
            || self.any(&mut |e| matches!(e, Expr::Call { function, .. } if is_listed(function.def.name)))
    }

    /// Replaces columns, in subqueries too.
    pub(crate) fn substitute(&mut self, map: &HashMap<ColId, Expr>) {
        match self {
            Expr::Column { index, .. } => {
                if let Some(e) = map.get(index) {
                    *self = e.clone();
                }
            }
            Expr::Unplanned(u) => {
                u.left.iter_mut().for_each(|e| e.substitute(map));
                if let Some(c) = &mut u.condition {
                    c.substitute(map);
                }
                u.rel.for_each_expr_mut(&mut |e| e.substitute(map));
            }
            _ => self.for_each_child_mut(&mut |c| c.substitute(map)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_on_both_sides_of_a_word_are_kept_apart() {
        let ids = [0, 63, 64, 127, 128, 300];
        let mut all = ColSet::new();
        for id in ids {
            let one = ColSet::from_cols([id]);
            assert!(!one.is_empty() && !all.contains(id) && !all.intersects(&one) && !one.is_subset(&all));
            all.union(&one);
            assert!(all.contains(id) && all.intersects(&one) && one.is_subset(&all));
        }
        assert_eq!(all.iter().collect::<Vec<_>>(), ids);
    }
}
