//! A WITH query that reads an enclosing row or a work table, and calls volatile functions.
//!
//! Its rows vary from run to run, so the statement cannot store them once. A copy for each reader would repeat the
//! calls. So each run of the query that owns it collects its rows in an array, and the readers take that apart.

use meridian_datum::DataType;

use super::Binder;
use super::query::{BoundQuery, OutCol};
use super::scope::{CteSource, Scope};
use super::subquery::unplanned;
use crate::expr::Expr;
use crate::logical::{ColId, Rel, UnplannedKind};
use crate::physical::{JoinKind, SetFunction};

#[derive(Clone, Debug)]
pub(crate) struct CorrelatedWith {
    bound: BoundQuery,
    /// The column that holds the rows.
    array: ColId,
    has_one_reader: bool,
}

impl CorrelatedWith {
    fn row(&self) -> Expr {
        Expr::Row(self.bound.columns.iter().map(|c| Expr::column(c.col, c.ty.clone())).collect())
    }

    fn array_type(&self) -> DataType {
        DataType::array(self.row().ty())
    }
}

impl Scope<'_> {
    /// `true` if a reader in this scope may run several times in one run of the query that defines `name`.
    fn repeats_reader_of(&self, name: &str) -> bool {
        let is_recursive = self.ctes.values().any(|cte| matches!(cte.source, CteSource::Work { .. }));
        !self.ctes.contains_key(name)
            && (is_recursive
                || self.from.tables.iter().any(|table| !table.invisible)
                || self.parent.is_some_and(|parent| parent.repeats_reader_of(name)))
    }
}

impl Binder<'_> {
    pub(super) fn correlated_with(&mut self, bound: BoundQuery, uses: usize) -> CteSource {
        let array = self.draft.new_col();
        CteSource::Correlated(Box::new(CorrelatedWith { bound, array, has_one_reader: uses <= 1 }))
    }

    /// The relation and the columns of one reader.
    pub(super) fn read_correlated(
        &mut self,
        with: &CorrelatedWith,
        name: &str,
        scope: &Scope<'_>,
    ) -> (Rel, Vec<ColId>) {
        let own: Vec<ColId> = with.bound.columns.iter().map(|c| c.col).collect();
        // A single read makes only the calls of the rows that it takes.
        if with.has_one_reader && !scope.repeats_reader_of(name) {
            return self.copy_with_new_cols(&with.bound.rel, &own);
        }
        let cols = self.draft.new_cols(own.len());
        for (col, column) in cols.iter().zip(&with.bound.columns) {
            self.draft.note_record(*col, &Expr::column(column.col, column.ty.clone()));
        }
        self.copy_collations(&own, &cols);
        let function = SetFunction::Given(with.bound.columns.iter().map(|c| c.ty.clone()).collect());
        let args = vec![Expr::column(with.array, with.array_type())];
        (Rel::Function { function, args, ordinality: false, cols: cols.clone() }, cols)
    }

    /// Puts the arrays that a query reads in front of it. `scope` has its WITH list.
    pub(super) fn with_correlated_rows(&mut self, mut query: BoundQuery, scope: &Scope<'_>) -> BoundQuery {
        let mut all = Vec::new();
        for cte in scope.ctes.values() {
            if let CteSource::Correlated(with) = &cte.source {
                all.push(with);
            }
        }
        // A later WITH query may read an earlier one, so the earlier array lies further outside.
        all.sort_by_key(|with| std::cmp::Reverse(with.array));
        for with in all {
            if !query.rel.free_cols().contains(with.array) {
                continue;
            }
            let (col, row) = (self.draft.new_col(), with.row());
            let columns = vec![OutCol::typed(String::new(), col, row.ty(), (0, 0))];
            let rel = Rel::Project { input: Box::new(with.bound.rel.clone()), exprs: vec![(col, row)] };
            let array = unplanned(UnplannedKind::Array, BoundQuery { rel, columns }, with.array_type(), None);
            let rows = Rel::Project { input: Box::new(Rel::single_row()), exprs: vec![(with.array, array)] };
            let exprs =
                query.rel.typed_cols().into_iter().map(|(col, ty)| (col, Expr::column(col, ty))).collect();
            let (left, right) = (Box::new(rows), Box::new(query.rel));
            let join = Rel::Join { kind: JoinKind::Inner, left, right, on: Vec::new(), lateral: true };
            query.rel = Rel::Project { input: Box::new(join), exprs };
        }
        query
    }
}
