//! `ctid`, `xmin` and `xmax`: system columns of PostgreSQL that programs use, by what they use them for.
//!
//! | column | use | what it is here |
//! |---|---|---|
//! | `ctid` | names a row: `DELETE ... WHERE ctid IN (SELECT ctid ... LIMIT 1000)` | made of the primary key or the row id |
//! | `xmin` | tells whether a row has changed: `UPDATE ... WHERE id = 1 AND xmin = $1` | made of the update mark, or else of the values |
//! | `xmax` | tells what `INSERT ... ON CONFLICT ... RETURNING xmax = 0` has inserted | not 0 for a row that was there |
//!
//! `xmin` is no transaction's number, so [some uses](super::xmin) of it are refused.
//!
//! `cmin` and `cmax` are 0. The rows of system catalogs and sequences are computed, and their `ctid` and `xmin` are made of
//! all their values.

use std::sync::Arc;

use meridian_catalog::{CatalogSnapshot, ObjectId, TableDesc, TableId, virtual_tables};
use meridian_datum::plain::KeyShape;
use meridian_datum::{
    CastContext, DataType, Datum, EvalContext, ResolvedFunction, Result, lookup_function, lookup_operator,
    parse_text,
};
use meridian_types::Gate;

use super::Binder;
use super::scope::{FromScope, ScopeColumn, ScopeTable};
use super::text::{Choice, TableColumn};
use super::update_mark::mark_of;
use crate::expr::Expr;

const CTID: &str = "meridian_low_ctid";
const SHORT_CTID: &str = "meridian_short_ctid";
const ROW_CTID: &str = "meridian_low_row_ctid";
const SHORT_ROW_CTID: &str = "meridian_short_row_ctid";
const OLD_CTID: &str = "meridian_ctid";
const OLD_ROW_CTID: &str = "meridian_row_ctid";
/// Compares for `>=` and `<`, from cluster version 6 on.
pub(crate) const TID_CUT: &str = "meridian_tid_cut";
const TID_RANK: &str = "meridian_tid_rank";
pub(super) const TID_COMPARE: &str = "bttidcmp";
pub(super) const ROW_VERSION: &str = "meridian_row_version";
pub(super) const MARKED_VERSION: &str = "meridian_marked_version";
const XMAX: &str = "xmax";

/// The function that makes a row's `ctid` of its key.
pub fn ctid_function(catalog: &CatalogSnapshot, table: &TableDesc) -> &'static str {
    let (of_key, of_row_id) = match (catalog.has(Gate::Sql6), catalog.has(Gate::Sql5)) {
        (true, _) => (CTID, ROW_CTID),
        (false, true) => (SHORT_CTID, SHORT_ROW_CTID),
        (false, false) => (OLD_CTID, OLD_ROW_CTID),
    };
    if table.has_row_id() { of_row_id } else { of_key }
}

/// For a function that makes a `ctid` of an integer, the function that gives that integer back.
pub(crate) fn inverse_of_ctid(function: &str) -> Option<&'static str> {
    match function {
        CTID => Some("meridian_low_ctid_key"),
        SHORT_CTID => Some("meridian_short_ctid_key"),
        ROW_CTID => Some("meridian_low_row_ctid_key"),
        SHORT_ROW_CTID => Some("meridian_short_row_ctid_key"),
        OLD_CTID => Some("meridian_ctid_key"),
        OLD_ROW_CTID => Some("meridian_row_ctid_key"),
        _ => None,
    }
}

pub(super) fn is_ctid(e: &Expr) -> bool {
    matches!(e, Expr::Call { function, .. } if inverse_of_ctid(function.def.name).is_some())
}

/// For a `ctid` of the present numbering, the shape of its key and the key's first column.
pub(crate) fn key_of_ctid(e: &Expr) -> Option<(KeyShape, &Expr)> {
    let Expr::Call { function, args } = e else { return None };
    let shape = match function.def.name {
        CTID => KeyShape::of(&args.iter().map(Expr::ty).collect::<Vec<_>>()),
        ROW_CTID => KeyShape::RowId,
        _ => return None,
    };
    Some((shape, args.first()?))
}

/// `true` for `<`, `<=`, `>` and `>=` on `tid`.
fn orders_tids(function: &ResolvedFunction) -> bool {
    matches!(function.def.name, "<" | "<=" | ">" | ">=")
        && matches!(&function.arg_types[0], ty @ DataType::Plain(_) if ty.info().name == "tid")
}

/// Whether stored rows have a column of this name without a definition.
pub(super) fn is_system_column(name: &str) -> bool {
    matches!(name, "tableoid" | "ctid" | "xmin" | XMAX | "cmin" | "cmax")
}

fn built_in(name: &str) -> DataType {
    DataType::from_name(name).expect("a built-in type")
}

pub(super) fn call(function: &str, args: Vec<Expr>) -> Result<Expr> {
    let types: Vec<DataType> = args.iter().map(Expr::ty).collect();
    Ok(Expr::Call { function: Arc::new(lookup_function(function, &types)?), args })
}

/// `true` for a cast of an `xid` to an integer. A table's `xmin` and `xmax` had the type `oid` in earlier releases, so
/// stored SQL has such casts. They go through that type.
pub(super) fn is_cast_through_oid(from: &DataType, to: &DataType) -> bool {
    matches!(from, DataType::Plain(_))
        && from.info().name == "xid"
        && matches!(to, DataType::Int4 | DataType::Int8)
}

/// 0 of a type, or NULL on the missing side of an outer join, where `never_null` is NULL.
fn zero(never_null: &Expr, ty: DataType) -> Result<Expr> {
    let is_there = Expr::IsNull { input: Box::new(never_null.clone()), negated: true };
    let zero = Expr::Const(parse_text(&EvalContext::default(), "0", &ty)?, ty.clone());
    Ok(Expr::Case { branches: vec![(is_there, zero)], otherwise: Box::new(Expr::null(ty.clone())), ty })
}

/// A system column of a catalog table or a sequence. Their first column is never NULL.
fn of_computed_row(table: &ScopeTable, name: &str) -> Result<Expr> {
    let values: Vec<Expr> = table.columns.iter().filter(|c| !c.hidden).map(|c| c.expr.clone()).collect();
    match name {
        "ctid" => call("meridian_computed_ctid", values),
        "xmin" => {
            let input = Box::new(call(ROW_VERSION, values)?);
            Ok(Expr::Cast { input, from: DataType::Oid, to: built_in("xid"), context: CastContext::Explicit })
        }
        XMAX => zero(&values[0], built_in("xid")),
        _ => zero(&values[0], built_in("cid")),
    }
}

impl FromScope {
    /// Gives the target of ON CONFLICT an `xmax` that is 1 if the row `existed`.
    pub(super) fn expose_existed(&mut self, existed: Expr) {
        let number = |n: u32| Expr::Const(meridian_datum::plain::xid_value(n), built_in("xid"));
        let expr = Expr::Case {
            branches: vec![(existed, number(1))],
            otherwise: Box::new(number(0)),
            ty: built_in("xid"),
        };
        let column = ScopeColumn { name: XMAX.into(), expr, hidden: true, origin: (0, 0) };
        self.tables[0].columns.push(column.clone());
        self.columns.push((column, 0));
    }
}

impl Binder<'_> {
    /// Adds a condition on the key to `ctid = value` if the key is one integer, so that no scan is needed.
    pub(super) fn with_key_of_ctid(&mut self, condition: Expr, at: u32) -> Result<Expr> {
        // A definition must read back as the same tree, although its text has `=` for a list of one `ctid`.
        if self.findings.is_none()
            && let Expr::Call { function, args } = &condition
            && let [Expr::Call { function: left, args: key }, value @ (Expr::Const(..) | Expr::Param { .. })] =
                args.as_slice()
            && function.def.name == "="
            && let Some(inverse) = inverse_of_ctid(left.def.name)
            && let [key] = key.as_slice()
            && key.ty().is_integer()
        {
            let sought = self.call_named(inverse, vec![value.clone()], at)?;
            return Ok(Expr::And(vec![self.operator("=", key.clone(), sought, at)?, condition]));
        }
        Ok(condition)
    }

    /// Makes `<`, `<=`, `>` and `>=` on `tid` find a wide `ctid` in a range of pages. The `ctid`s of two rows keep the
    /// order of ORDER BY.
    pub(super) fn by_pages(&mut self, comparison: Expr, at: u32) -> Result<Expr> {
        if let Expr::Call { function, args } = &comparison
            && orders_tids(function)
            && !args.iter().all(is_ctid)
        {
            self.draft.ranged_ctids.extend(args.iter().filter(|arg| is_ctid(arg)).cloned());
            let mut args = args.clone();
            let (compare, symbol) = match function.def.name {
                symbol if !self.ctx.snapshot.has(Gate::Sql6) => ("meridian_tid_order", symbol),
                symbol @ (">=" | "<") => (TID_CUT, symbol),
                symbol => {
                    args.reverse();
                    (TID_CUT, if symbol == "<=" { ">=" } else { "<" })
                }
            };
            let order = self.call_named(compare, args, at)?;
            return self.operator(symbol, order, Expr::Const(Datum::Int(0), DataType::Int4), at);
        }
        Ok(comparison)
    }

    /// The same for ANY, ALL, `bttidcmp` and the operators' functions. These never fail, because programs also use them
    /// to go through a table with both kinds of rows. `outer` is the left operand of a comparison with a subquery.
    pub(super) fn ranked_by_pages(&mut self, comparison: Expr, outer: Option<&Expr>) -> Result<Expr> {
        let (function, left, right) = match &comparison {
            Expr::Call { function, args } if args.len() == 2 => (function, &args[0], &args[1]),
            Expr::AnyAll { function, left, array, .. } => (function, &**left, &**array),
            _ => return Ok(comparison),
        };
        let symbol = function.def.name;
        // An index must find its older entries again, and a definition must read back as the same tree.
        let is_kept = self.nesting.in_definition || self.findings.is_some();
        if !(orders_tids(function) || symbol == TID_COMPARE)
            || is_kept
            || (is_ctid(left) && is_ctid(right))
            || !self.ctx.snapshot.has(Gate::Sql6)
        {
            return Ok(comparison);
        }
        let ctid = [outer.unwrap_or(left), right].into_iter().find(|operand| is_ctid(operand));
        self.draft.ranged_ctids.extend(ctid.cloned());
        let only_wide = Expr::bool(matches!(ctid.and_then(key_of_ctid), Some((KeyShape::Wide, _))));
        if symbol == TID_COMPARE {
            return call(TID_RANK, vec![left.clone(), right.clone(), only_wide]);
        }
        // `left < right` holds if `right` ranks above `left`, that is if 0 is less than that rank.
        let function = Arc::new(lookup_operator(symbol, Some(&DataType::Int4), &DataType::Int4)?);
        let zero = Expr::Const(Datum::Int(0), DataType::Int4);
        let args = vec![right.clone(), left.clone(), only_wide];
        Ok(match &comparison {
            Expr::AnyAll { all, .. } => {
                let array = Box::new(call("meridian_tid_ranks", args)?);
                Expr::AnyAll { all: *all, function, left: Box::new(zero), array }
            }
            _ => Expr::Call { function, args: vec![zero, call(TID_RANK, args)?] },
        })
    }

    /// Prepares the input of a cast. Programs find a row's page as `(ctid::text::point)[0]`, which must be the page that
    /// ranges and sizes give a wide `ctid`.
    pub(super) fn with_page_of_ctid(&self, mut expr: Expr, to: &DataType) -> Result<Expr> {
        if let Expr::Cast { input, .. } = &mut expr
            && is_ctid(input)
            && matches!(to, DataType::Plain(_))
            && to.info().name == "point"
            && self.findings.is_none()
            && self.ctx.snapshot.has(Gate::Sql6)
        {
            **input = call("meridian_tid_on_page", vec![(**input).clone()])?;
        }
        Ok(expr)
    }

    /// A system column of a table in FROM; `None` where the name is none, or the relation stores no rows of its own.
    pub(super) fn system_column(&mut self, table: &ScopeTable, name: &str) -> Result<Option<Expr>> {
        let is_stored = |table: &ScopeTable| table.columns.iter().any(|c| c.hidden && &*c.name == "tableoid");
        if !is_system_column(name) || !is_stored(table) {
            return Ok(None);
        }
        let oid = table.columns.first().map_or(0, |c| c.origin.0);
        let Some(desc) = self.ctx.snapshot.table(TableId(oid)) else {
            let is_computed = self.ctx.snapshot.sequence(ObjectId(oid)).is_some()
                || virtual_tables().any(|table| table.oid == oid && !table.is_view);
            return is_computed.then(|| of_computed_row(table, name)).transpose();
        };
        if desc.partitioning.is_some() && desc.has_row_id() {
            return Ok(None);
        }
        // Descendants with a primary key have no row id that could stand in for the parent's.
        let is_expanded =
            table.columns.iter().any(|c| &*c.name == "tableoid" && matches!(c.expr, Expr::Column { .. }));
        if is_expanded
            && desc.has_row_id()
            && self.ctx.snapshot.descendants(desc.id).iter().any(|t| !t.has_row_id())
        {
            return Ok(None);
        }
        let mut args: Vec<Expr> =
            desc.key_ordinals().into_iter().map(|ordinal| table.columns[ordinal].expr.clone()).collect();
        let Some(first) = args.first() else { return Ok(None) };
        let function = match name {
            "ctid" => {
                if !self.ctx.snapshot.has(Gate::Sql6) {
                    self.effects.note_use(ObjectId::CTIDS);
                }
                ctid_function(self.ctx.snapshot, desc)
            }
            "xmin" => {
                let mark = mark_of(table)?;
                // A commit timestamp may still be pending. The mark of such a row names its writer anyway.
                let counts = |at: &usize| mark.is_none() || !desc.columns[*at].ty.is_commit_timestamp();
                // The stamps of a row change when its write is committed, although its values stay.
                let values = (0..desc.columns.len().min(table.columns.len()))
                    .filter(|at| !desc.columns[*at].is_stamps());
                let hashed = desc.key_ordinals().into_iter().chain(values).filter(counts);
                args = hashed.map(|at| table.columns[at].expr.clone()).collect();
                self.draft.xmins.note_named();
                if args.is_empty() {
                    args.extend(mark.clone());
                }
                let mut version = call(ROW_VERSION, args)?;
                if let Some(mark) = mark {
                    version = call(MARKED_VERSION, vec![version, mark])?;
                }
                let (input, context) = (Box::new(version), CastContext::Assignment);
                return Ok(Some(Expr::Cast { input, from: DataType::Oid, to: built_in("xid"), context }));
            }
            XMAX => return zero(first, built_in("xid")).map(Some),
            _ => return zero(first, built_in("cid")).map(Some),
        };
        call(function, args).map(Some)
    }

    /// The same by its name alone, among the tables of one query level.
    pub(super) fn find_system_column(
        &mut self,
        from: &FromScope,
        name: &str,
        position: u32,
    ) -> Result<Option<Expr>> {
        let mut found = None;
        for table in from.tables.iter().filter(|t| !t.invisible) {
            let Some(expr) = self.system_column(table, name)? else { continue };
            self.chose(|| Choice::Column(TableColumn::system(table, name, &expr)));
            if found.replace(expr).is_some() {
                return Err(super::scope::ambiguous(name, position));
            }
        }
        Ok(found)
    }
}
