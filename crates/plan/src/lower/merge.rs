//! Merge joins. Where both sides come in the order of their keys anyway, a merge needs no hash table, and leaves the order to what
//! is above. Nothing is sorted for one unless hash joins are switched off.

use meridian_datum::Result;

use super::join::{Pair, is_plain, output};
use super::rel::sorted;
use super::{Lowered, Lowerer, lost_column, plan, position};
use crate::expr::Expr;
use crate::logical::{ColId, Order, Rel};
use crate::optimize::{Input, strip_relabel};
use crate::physical::{JoinKind, MergeJoin, Operator};
use crate::steering::{EnabledMethods, PlanMethod};

/// The rows of one key of the right side have to fit into memory, which a hash join does not ask for.
const ROWS_OF_A_KEY: f64 = 1_000.0;

/// A merge join whose sides are not planned yet.
pub(super) struct Merging {
    kind: JoinKind,
    /// Columns of the left and of the right side.
    keys: Vec<(ColId, ColId)>,
    /// The left side has the fewer rows of a key, so that it is the one to be held.
    is_turned: bool,
    /// The sides are sorted where they have to be.
    pub(super) is_forced: bool,
}

fn ascending(col: ColId) -> Order {
    Order { col, descending: false, nulls_first: false }
}

impl Merging {
    /// The orders that the left and the right side need.
    pub(super) fn orders(&self) -> (Vec<Order>, Vec<Order>) {
        self.keys.iter().map(|(l, r)| (ascending(*l), ascending(*r))).unzip()
    }
}

impl Lowered {
    /// A side that was asked for an order which the other one does not have.
    pub(super) fn in_any_order(mut self) -> Lowered {
        fn forget(op: &mut Operator) {
            match op {
                Operator::Filter { input, .. } | Operator::Project { input, .. } => forget(&mut input.op),
                Operator::Scan(scan) => scan.ordered = false,
                _ => {}
            }
        }
        forget(&mut self.plan.op);
        Lowered { ordered: false, ..self }
    }
}

impl Lowerer<'_> {
    /// The merge join to be tried, if any.
    pub(super) fn merging(
        &self,
        kind: JoinKind,
        (left, right): (&Rel, &Rel),
        pairs: &[Pair],
        enabled: EnabledMethods,
    ) -> Option<Merging> {
        let is_forced = !enabled.has(PlanMethod::HashJoin);
        if pairs.is_empty()
            || !enabled.has(PlanMethod::MergeJoin)
            || !matches!(kind, JoinKind::Inner | JoinKind::Left | JoinKind::Semi | JoinKind::Anti)
            || !(is_forced || (is_plain(left) && is_plain(right)))
        {
            return None;
        }
        let column = |e: &Expr, side: &Rel| match strip_relabel(e) {
            Expr::Column { index, .. } if side.col_set().contains(*index) => Some(*index),
            _ => None,
        };
        let keys = pairs.iter().map(|(l, r)| column(l, left).zip(column(r, right)));
        let mut keys: Vec<(ColId, ColId)> = keys.collect::<Option<_>>()?;
        keys.sort_by_key(|(l, _)| {
            let sides = [left];
            let (get, ordinal) = Input::Rels(&sides).origin(*l)?;
            get.table.key_ordinals().iter().position(|o| *o == ordinal)
        });
        let of_left = self.rows_of_a_key(left, keys.iter().map(|(l, _)| *l));
        let of_right = self.rows_of_a_key(right, keys.iter().map(|(_, r)| *r));
        let is_turned = kind == JoinKind::Inner && of_left < of_right;
        let held = if is_turned { of_left } else { of_right };
        (is_forced || held <= ROWS_OF_A_KEY).then_some(Merging { kind, keys, is_turned, is_forced })
    }

    /// How many rows of a table have the most frequent key; any number for what is no table, or where nobody has counted.
    fn rows_of_a_key(&self, rel: &Rel, cols: impl Iterator<Item = ColId>) -> f64 {
        match rel {
            Rel::Filter { input, .. } | Rel::Guard { input } => self.rows_of_a_key(input, cols),
            Rel::Get(get) => {
                self.est.most_of_a_key(get, &cols.filter_map(|col| get.ordinal(col)).collect::<Vec<_>>())
            }
            _ => f64::MAX,
        }
    }

    pub(super) fn merge(
        &mut self,
        merging: Merging,
        (l, r): (Lowered, Lowered),
        rest: &[Expr],
        (asked, rows): (&[Order], f64),
    ) -> Result<Lowered> {
        let (left_order, right_order) = merging.orders();
        let Merging { kind, mut keys, is_turned, .. } = merging;
        let is_key = |(order, (l, r)): (&Order, &(ColId, ColId))| {
            *order == ascending(*l) || (kind == JoinKind::Inner && *order == ascending(*r))
        };
        let ordered = (1..=keys.len()).contains(&asked.len()) && asked.iter().zip(&keys).all(is_key);
        let (mut l, mut r) = (sorted(l, &left_order), sorted(r, &right_order));
        if is_turned {
            std::mem::swap(&mut l, &mut r);
            keys.iter_mut().for_each(|(l, r)| std::mem::swap(l, r));
        }
        let at = |side: &Lowered, col| position(&side.cols, col).ok_or_else(|| lost_column(col));
        let keys = keys.into_iter().map(|(a, b)| Ok((at(&l, a)?, at(&r, b)?))).collect::<Result<_>>()?;
        let both: Vec<ColId> = l.cols.iter().chain(&r.cols).copied().collect();
        let on = self.conjunction(rest, &both)?;
        let (types, cols) = output(kind, &l, &r);
        let node = MergeJoin { kind, left: l.plan, right: r.plan, keys, on };
        Ok(Lowered { plan: plan(Operator::MergeJoin(Box::new(node)), types, rows), cols, ordered })
    }
}
