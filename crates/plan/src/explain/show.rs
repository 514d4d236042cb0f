//! Expressions as text.

use std::sync::Arc;

use meridian_catalog::{IndexId, TableDesc};
use meridian_datum::{DataType, Datum, to_text};

use super::Explainer;
use super::outline::{CUT, take};
use crate::expr::{Expr, Subquery, SubqueryKind};
use crate::physical::Sought;

/// Bytes of a computed column's name, beyond which its position is shown. Names contain the names below them, so they
/// can double at each operator.
const NAME_BYTES_MAX: usize = 8192;
/// The same in an outline.
const OUTLINE_NAME_BYTES_MAX: usize = 200;

impl Explainer<'_> {
    /// The number of a subquery, by which the expression refers to the node of its plan.
    fn subplan(&self, subquery: &Subquery) -> usize {
        let mut all = self.subplans.borrow_mut();
        let known = all.iter().position(|(plan, _)| Arc::ptr_eq(plan, &subquery.plan));
        1 + known.unwrap_or_else(|| {
            all.push((subquery.plan.clone(), false));
            all.len() - 1
        })
    }

    /// Gives the subqueries of an expression their nodes, without showing it.
    pub(super) fn note_subplans(&self, e: &Expr) {
        if let Expr::Subquery(subquery) = e {
            self.subplan(subquery);
        }
        e.for_each_child(&mut |child| self.note_subplans(child));
    }

    fn constant(&self, d: &Datum, ty: &DataType) -> String {
        match d {
            _ if self.outline.is_some() => "_".to_owned(),
            Datum::Null => "NULL".to_owned(),
            Datum::Bool(b) => b.to_string(),
            Datum::Int(i) => i.to_string(),
            _ => {
                let text = to_text(&self.eval, d, ty).replace('\'', "''");
                match ty {
                    DataType::Numeric(_) => text,
                    DataType::Unknown => format!("'{text}'"),
                    _ => format!("'{text}'::{ty}"),
                }
            }
        }
    }
}

/// The expression with columns by name.
pub(super) fn show(x: &Explainer<'_>, e: &Expr, names: &[String]) -> String {
    let sub = |e: &Expr| show(x, e, names);
    if let Some(left) = &x.outline {
        match e {
            _ if !take(&left.terms) => return CUT.to_owned(),
            // A literal is a parameter in one plan of a statement, and a constant in another.
            Expr::Param { .. } => return "_".to_owned(),
            _ => {}
        }
    }
    match e {
        Expr::Const(d, ty) => x.constant(d, ty),
        Expr::Column { index, .. } => {
            let most = if x.outline.is_some() { OUTLINE_NAME_BYTES_MAX } else { NAME_BYTES_MAX };
            names
                .get(*index)
                .filter(|name| name.len() <= most)
                .cloned()
                .unwrap_or_else(|| format!("#{index}"))
        }
        Expr::Outer { index, .. } => format!("@{index}"),
        Expr::Param { index, .. } => format!("${}", index + 1),
        Expr::Call { function, args } => {
            let name = function.def.name;
            let symbolic = !name.starts_with(|c: char| c.is_alphabetic() || c == '_');
            match (symbolic, args.as_slice()) {
                (true, [a, b]) => format!("({} {name} {})", sub(a), sub(b)),
                (true, [a]) => format!("({name} {})", sub(a)),
                _ => format!("{name}({})", list(x, args, names)),
            }
        }
        Expr::Session { function: meridian_introspection::CatalogFunction::CursorValue, .. } => {
            "CURRENT OF cursor".to_owned()
        }
        Expr::Session { function, args } => {
            format!("{}({})", format!("{function:?}").to_lowercase(), list(x, args, names))
        }
        Expr::Routine { routine, args } => {
            format!("{}({})", routine.desc.head.name, list(x, args, names))
        }
        Expr::Cast { input, to, .. } => format!("({})::{to}", sub(input)),
        Expr::Domain { input, rules } => format!("({})::{}", sub(input), rules.ty),
        Expr::And(parts) => joined(x, parts, " AND ", names),
        Expr::Or(parts) => joined(x, parts, " OR ", names),
        Expr::Not(inner) => format!("(NOT {})", sub(inner)),
        Expr::IsNull { input, negated } => format!("({} IS {}NULL)", sub(input), not(*negated)),
        Expr::IsBool { input, value, negated } => {
            format!("({} IS {}{})", sub(input), not(*negated), if *value { "TRUE" } else { "FALSE" })
        }
        Expr::IsDistinct { left, right, negated } => {
            format!("({} IS {}DISTINCT FROM {})", sub(left), not(*negated), sub(right))
        }
        Expr::Case { branches, otherwise, .. } => {
            let arms: Vec<String> =
                branches.iter().map(|(c, v)| format!("WHEN {} THEN {}", sub(c), sub(v))).collect();
            format!("CASE {} ELSE {} END", arms.join(" "), sub(otherwise))
        }
        Expr::Coalesce { args, .. } => format!("COALESCE({})", list(x, args, names)),
        Expr::Shared { input, .. } => sub(input),
        Expr::NullIf { value, equal } => format!("NULLIF({}, {})", sub(value), sub(equal)),
        Expr::Extremum { greatest, args, .. } => {
            format!("{}({})", if *greatest { "GREATEST" } else { "LEAST" }, list(x, args, names))
        }
        Expr::InSet { input, set, has_null, negated } => {
            let ty = input.ty();
            let mut shown: Vec<String> = set.iter().take(8).map(|d| x.constant(d, &ty)).collect();
            shown.extend(has_null.then(|| x.constant(&Datum::Null, &ty)));
            let more = if set.len() > 8 { ", ..." } else { "" };
            format!("({} {}IN ({}{more}))", sub(input), not(*negated), shown.join(", "))
        }
        Expr::AnyAll { all, function, left, array } => {
            let quantifier = if *all { "ALL" } else { "ANY" };
            format!("({} {} {quantifier} ({}))", sub(left), function.def.name, sub(array))
        }
        Expr::Array { elements, .. } => format!("ARRAY[{}]", list(x, elements, names)),
        Expr::Subscript { array, subscripts, .. } => {
            let places: Vec<String> = subscripts.iter().map(sub).collect();
            format!("{}[{}]", sub(array), places.join("]["))
        }
        Expr::Row(items) => format!("ROW({})", list(x, items, names)),
        Expr::Subquery(s) => {
            let kind = match s.kind {
                SubqueryKind::Scalar => "SubPlan",
                SubqueryKind::Exists => "EXISTS SubPlan",
                SubqueryKind::Any(_) => "ANY SubPlan",
                SubqueryKind::All(_) => "ALL SubPlan",
                SubqueryKind::Array => "ARRAY SubPlan",
            };
            // A change of a subquery's plan is one of the statement's, so an outline shows these too.
            if x.form.has_native_names() && x.outline.is_none() {
                format!("({kind} [{}])", list(x, &s.args, names))
            } else {
                format!("({kind} {})", x.subplan(s))
            }
        }
        Expr::Unplanned(_) => "(subquery)".to_owned(),
    }
}

/// What is searched for in an inverted index.
pub(super) fn sought(x: &Explainer<'_>, table: &TableDesc, index: IndexId, what: &Sought) -> String {
    let sub = |part: &Sought| sought(x, table, index, part);
    let joined =
        |parts: &[Sought], by: &str| format!("({})", parts.iter().map(sub).collect::<Vec<_>>().join(by));
    match what {
        Sought::All(parts) => joined(parts, " AND "),
        Sought::Any(parts) => joined(parts, " OR "),
        Sought::Term { place, operator, query } => {
            let index = table.index(index).expect("a plan's index exists");
            let column = table.part_name(table.ordinal(index.columns[*place].column));
            format!("({column} {operator} {})", show(x, query, &[]))
        }
        Sought::Nearest { query, .. } => {
            let index = table.index(index).expect("a plan's index exists");
            let column = table.part_name(table.ordinal(index.columns[0].column));
            let operator = index.near.as_ref().map_or("", |near| near.lists.distance().operator());
            format!("({column} {operator} {})", show(x, query, &[]))
        }
    }
}

pub(super) fn list(x: &Explainer<'_>, items: &[Expr], names: &[String]) -> String {
    items.iter().map(|e| show(x, e, names)).collect::<Vec<_>>().join(", ")
}

fn joined(x: &Explainer<'_>, parts: &[Expr], by: &str, names: &[String]) -> String {
    format!("({})", parts.iter().map(|e| show(x, e, names)).collect::<Vec<_>>().join(by))
}

fn not(negated: bool) -> &'static str {
    if negated { "NOT " } else { "" }
}
