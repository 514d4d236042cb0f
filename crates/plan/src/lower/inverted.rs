//! Inverted indexes: which conditions ask for tokens.
//!
//! An entry says that a row has a token, and the rows that are found are looked at again with all conditions. So anything that
//! narrows them is good enough: a conjunction needs one part that can be searched for, a disjunction all of them.

use meridian_catalog::IndexDesc;
use meridian_datum::collation::ICU_PATTERN;
use meridian_datum::inverted::Class;
use meridian_datum::{DataType, Result};

use super::access::types_of;
use super::spans::is_value;
use super::{Lowerer, plan};
use crate::collated;
use crate::expr::Expr;
use crate::logical::{ColId, ColSet, Conjuncts, Get, Order};
use crate::optimize::{Guide, strip_relabel};
use crate::physical::{InvertedScan, Operator, Plan, Scan, Sought, Spans};

/// What some conditions ask of an inverted index, and which of them do.
pub(super) struct Search {
    sought: Sought,
    pub(super) used: Vec<usize>,
}

/// `None` where no condition can be searched for. In the conditions, the index's expressions are columns.
pub(super) fn search(get: &Get, index: &IndexDesc, conds: &Conjuncts, guide: &Guide) -> Option<Search> {
    let columns: Vec<(ColId, &Class)> =
        index.token_classes(&get.table).into_iter().map(|(o, class)| (get.col(o), class)).collect();
    let own = ColSet::from_cols(get.cols.iter().chain(&get.virtuals).copied());
    let terms = Terms { columns, own, takes_patterns: guide.enabled.has(crate::PlanMethod::PatternSearch) };
    let found = conds.iter().enumerate().filter_map(|(at, c)| Some((at, terms.of(c)?)));
    let (used, parts): (Vec<usize>, Vec<Sought>) = found.unzip();
    (!parts.is_empty()).then(|| Search { sought: joined(parts, Sought::All), used })
}

fn joined(mut parts: Vec<Sought>, many: fn(Vec<Sought>) -> Sought) -> Sought {
    if parts.len() == 1 { parts.swap_remove(0) } else { many(parts) }
}

/// What can be searched for in an index.
struct Terms<'a> {
    /// The index's columns, in their places.
    columns: Vec<(ColId, &'a Class)>,
    /// All columns of the table: the values that are searched for do not depend on them.
    own: ColSet,
    /// Regular expressions and lists are searched for too.
    takes_patterns: bool,
}

impl Terms<'_> {
    fn of(&self, e: &Expr) -> Option<Sought> {
        match e {
            Expr::And(parts) => {
                let parts: Vec<Sought> = parts.iter().filter_map(|part| self.of(part)).collect();
                (!parts.is_empty()).then(|| joined(parts, Sought::All))
            }
            Expr::Or(arms) => arms.iter().map(|arm| self.of(arm)).collect::<Option<_>>().map(Sought::Any),
            Expr::Call { function, args }
                if self.takes_patterns || !matches!(function.def.name, "~" | "~*") =>
            {
                let [a, b] = args.as_slice() else { return None };
                let operator = function.def.name;
                // Equal values of two types may have different tokens.
                if operator == "=" && !a.ty().is_array() && !is_relabelled(&a.ty(), &b.ty()) {
                    return None;
                }
                self.term(a, operator, b).or_else(|| self.term(b, turned(operator)?, a))
            }
            // An element of an array: the array contains it.
            Expr::AnyAll { all: false, function, left, array } if function.def.name == "=" => {
                let ty = DataType::array(left.ty());
                let (from, to) = (array.ty().element()?, left.ty());
                let query = Expr::Array { elements: vec![(**left).clone()], ty };
                if is_relabelled(&from, &to) { self.term(array, "@>", &query) } else { None }
            }
            // `LIKE ANY` and `@> ANY` of a list are disjunctions.
            Expr::AnyAll { all: false, function, left, array } if self.takes_patterns => {
                let ty = array.ty().element()?;
                // A collation's mark on the list belongs to each of its patterns.
                let (array, is_marked) = match &**array {
                    Expr::Call { function, args } if std::ptr::eq(function.def, &ICU_PATTERN) => {
                        (&args[0], true)
                    }
                    other => (other, false),
                };
                let queries: Vec<Expr> = match array {
                    Expr::Array { elements, .. } if !elements.iter().any(|e| e.ty().is_array()) => {
                        elements.clone()
                    }
                    other => other
                        .as_const()?
                        .expect_array()?
                        .elements()
                        .iter()
                        .map(|v| Expr::Const(v.clone(), ty.clone()))
                        .collect(),
                };
                let marked = |query: Expr| {
                    if is_marked { collated::call(&ICU_PATTERN, vec![query], ty.clone()) } else { query }
                };
                let terms =
                    queries.into_iter().map(marked).map(|query| self.term(left, function.def.name, &query));
                terms.collect::<Option<Vec<_>>>().filter(|terms| !terms.is_empty()).map(Sought::Any)
            }
            _ => None,
        }
    }

    fn term(&self, column: &Expr, operator: &'static str, query: &Expr) -> Option<Sought> {
        let column = match without_relabelling(column) {
            // A `citext` has the trigrams of its text, but its token for `=` is another one.
            Expr::Cast { input, from, to: DataType::Text, .. }
                if operator != "=" && from.info().name == "citext" && from.extension().is_some() =>
            {
                &**input
            }
            other => other,
        };
        let Expr::Column { index, .. } = column else { return None };
        let place = self
            .columns
            .iter()
            .position(|(col, class)| col == index && class.operators.contains(&operator))?;
        let is_known = is_value(query) && !query.cols().intersects(&self.own);
        is_known.then(|| Sought::Term { place, operator, query: query.clone() })
    }
}

/// The operator that says the same with its sides exchanged.
fn turned(operator: &str) -> Option<&'static str> {
    Some(match operator {
        "@>" => "<@",
        "<@" => "@>",
        "&&" => "&&",
        "=" => "=",
        // A query of full-text search may stand on either side.
        "@@" => "@@",
        _ => return None,
    })
}

/// The expression under casts that change no value, of arrays, too.
fn without_relabelling(e: &Expr) -> &Expr {
    match strip_relabel(e) {
        // A place on the earth is a cube.
        Expr::Cast { input, from, to, .. }
            if (from.info().name, to.info().name) == ("earth", "cube") && from.extension().is_some() =>
        {
            input
        }
        Expr::Cast { input, from, to, .. } => match (from.element(), to.element()) {
            (Some(from), Some(to)) if is_relabelled(&from, &to) => without_relabelling(input),
            _ => e,
        },
        other => other,
    }
}

/// Whether values of one type have the same tokens as those of the other that are equal.
fn is_relabelled(from: &DataType, to: &DataType) -> bool {
    let text = |t: &DataType| matches!(t, DataType::Text | DataType::Varchar(_) | DataType::Name);
    from.same_type(to) || text(from) && text(to) || from.is_integer() && to.is_integer()
}

/// Whether the rows come in an order: that of the primary key, whichever tokens they have.
pub(super) fn has_order(get: &Get, wanted: &[Order]) -> bool {
    let key = &get.table.primary.columns;
    let is_ascending =
        |c: &meridian_catalog::IndexColumn| c.direction == meridian_catalog::Direction::Ascending;
    let is_next = |(o, column): (&Order, &meridian_catalog::IndexColumn)| {
        get.ordinal(o.col) == Some(get.table.ordinal(column.column)) && !o.descending
    };
    // Behind a whole key nothing is left to order.
    !wanted.is_empty() && key.iter().all(is_ascending) && wanted.iter().zip(key).all(is_next)
}

impl Lowerer<'_> {
    /// What yields the primary keys of the rows that may be meant.
    pub(super) fn inverted_scan(
        &mut self,
        get: &Get,
        index: &IndexDesc,
        search: Search,
        conds: &Conjuncts,
        ordered: bool,
        rows: f64,
    ) -> Result<Plan> {
        let columns = get.table.locator_ordinals();
        let types = types_of(get, &columns);
        let whole = Scan {
            alias: get.alias.clone(),
            likely: None,
            read: self.est.table_rows(&get.table),
            table: get.table.clone(),
            index: get.table.primary.id,
            spans: Spans::All,
            columns,
            filter: self.region_filter(get, conds)?,
            reverse: false,
            ordered,
            limit: None,
            locking: get.locking,
            for_update: get.for_update,
            ships: self.est.guide.enabled.has(crate::PlanMethod::Fragments),
        };
        let scan = InvertedScan { index: index.id, sought: self.sought(search.sought)?, whole };
        Ok(plan(Operator::InvertedScan(Box::new(scan)), types, rows))
    }

    fn sought(&mut self, sought: Sought) -> Result<Sought> {
        let mut each = |parts: Vec<Sought>| -> Result<Vec<Sought>> {
            parts.into_iter().map(|part| self.sought(part)).collect()
        };
        Ok(match sought {
            Sought::All(parts) => Sought::All(each(parts)?),
            Sought::Any(parts) => Sought::Any(each(parts)?),
            Sought::Term { place, operator, query } => {
                Sought::Term { place, operator, query: self.expr(&query, &[])? }
            }
            Sought::Nearest { .. } => unreachable!("no condition asks for what is near"),
        })
    }
}
