//! Types that clients are told in more detail than expressions have them.

use meridian_catalog::{CatalogSnapshot, ColumnId, TableId};
use meridian_datum::DataType;

use crate::bind::{BoundQuery, OutCol, row_of_columns};
use crate::expr::Expr;
use crate::logical::{ColId, Rel, UnplannedKind};

/// The parameters and result columns whose type on the wire is not the one in the plan, by their position.
#[derive(Clone, Debug, Default)]
pub struct WireTypes {
    /// Parameters that are cast to a domain. Drivers choose a codec by the domain's oid.
    pub(crate) params: Vec<(usize, DataType)>,
    /// Columns of type `record` or `record[]`, with their fields. The binary format names the type of each field, and
    /// a value does not tell `integer` from `bigint`, or `json` from `text`. Also times with their precision.
    columns: Vec<(usize, DataType)>,
}

impl WireTypes {
    pub(crate) fn of_result(query: &BoundQuery, catalog: &CatalogSnapshot) -> Self {
        let detailed = |c: &OutCol| match c.ty.element().as_ref().unwrap_or(&c.ty) {
            DataType::Record => column_type(&query.rel, c.col),
            DataType::Time | DataType::Timestamp | DataType::TimestampTz | DataType::Interval => {
                let declared = stored_type(catalog, c.origin).or_else(|| cast_type(&query.rel, c.col))?;
                (declared.of_values() == c.ty && !declared.is_domain()).then_some(declared)
            }
            _ => None,
        };
        let columns =
            query.columns.iter().enumerate().filter_map(|(at, c)| Some((at, detailed(c)?))).collect();
        WireTypes { params: Vec::new(), columns }
    }

    /// The type to describe for a parameter whose values have the type `planned`.
    pub fn param(&self, at: usize, planned: &DataType) -> DataType {
        listed(&self.params, at).unwrap_or(planned).clone()
    }

    /// The type by which a result column of the type `planned` is encoded. As in PostgreSQL, a domain has its base's.
    pub fn column(&self, at: usize, planned: &DataType) -> DataType {
        match listed(&self.columns, at).unwrap_or(planned) {
            ty @ DataType::User(_) => ty.base(),
            ty => ty.clone(),
        }
    }
}

fn listed(types: &[(usize, DataType)], at: usize) -> Option<&DataType> {
    types.iter().find(|(position, _)| *position == at).map(|(_, ty)| ty)
}

/// The type of a table's column, with its modifier.
fn stored_type(catalog: &CatalogSnapshot, (table, column): (u32, i16)) -> Option<DataType> {
    let id = ColumnId(u32::try_from(column).ok()?);
    catalog.table(TableId(table))?.columns.iter().find(|c| c.id == id).map(|c| c.ty.base())
}

/// The type of the cast that gives a column its values, with its modifier.
fn cast_type(rel: &Rel, col: ColId) -> Option<DataType> {
    meridian_datum::tick(1);
    match rel {
        Rel::Project { input, exprs } => match &exprs.iter().find(|(c, _)| *c == col)?.1 {
            Expr::Cast { to, .. } | Expr::Const(_, to) => Some(to.base()),
            Expr::Column { index, .. } => cast_type(input, *index),
            _ => None,
        },
        Rel::SetOp(_) | Rel::Recursive(_) => None,
        _ => {
            let mut found = None;
            rel.for_each_input(&mut |input| found = found.take().or_else(|| cast_type(input, col)));
            found
        }
    }
}

fn lacks_fields(ty: &DataType) -> bool {
    match ty {
        DataType::Array(element) => lacks_fields(element),
        other => *other == DataType::Record,
    }
}

fn array_of(ty: DataType) -> DataType {
    if ty.is_array() { ty } else { DataType::array(ty) }
}

/// The type that all of several values have. Records of one column need not agree.
fn agreed(mut types: impl Iterator<Item = Option<DataType>>) -> Option<DataType> {
    let first = types.next()??;
    types.all(|ty| ty.is_some_and(|ty| has_same_fields(&ty, &first))).then_some(first)
}

fn has_same_fields(a: &DataType, b: &DataType) -> bool {
    if let (DataType::Array(a), DataType::Array(b)) = (a, b) {
        return has_same_fields(a, b);
    }
    a.oid() == b.oid()
        && a.fields().len() == b.fields().len()
        && a.fields().iter().zip(b.fields()).all(|(a, b)| has_same_fields(&a.ty, &b.ty))
}

/// Follows a column to the constructor that makes its records.
fn column_type(rel: &Rel, col: ColId) -> Option<DataType> {
    meridian_datum::tick(1);
    match rel {
        Rel::Project { input, exprs } => value_type(input, &exprs.iter().find(|(c, _)| *c == col)?.1),
        Rel::Aggregate(groups) => match groups.aggs.iter().find(|(c, _)| *c == col) {
            Some((_, call)) if &*call.name == "array_agg" => {
                value_type(&groups.input, call.args.first()?).map(array_of)
            }
            _ => value_type(&groups.input, &groups.keys.iter().find(|(c, _)| *c == col)?.1),
        },
        Rel::SetOp(set) => {
            let at = set.cols.iter().position(|c| *c == col)?;
            let sides = [(&set.left, &set.left_cols), (&set.right, &set.right_cols)];
            agreed(sides.into_iter().map(|(side, cols)| column_type(side, cols[at])))
        }
        Rel::Recursive(_) => None,
        _ => {
            let mut found = None;
            rel.for_each_input(&mut |input| found = found.take().or_else(|| column_type(input, col)));
            found
        }
    }
}

fn value_type(input: &Rel, value: &Expr) -> Option<DataType> {
    match value.ty() {
        DataType::Unknown => return Some(DataType::Text),
        ty if !lacks_fields(&ty) => return Some(ty),
        _ => {}
    }
    match value {
        Expr::Row(items) => {
            let types = items.iter().map(|item| value_type(input, item).unwrap_or_else(|| item.ty()));
            let fields: Vec<_> = types.zip(1..).map(|(ty, n)| (format!("f{n}").into(), ty)).collect();
            Some(row_of_columns(&fields))
        }
        Expr::Column { index, .. } => column_type(input, *index),
        Expr::Array { elements, .. } => agreed(elements.iter().map(|e| value_type(input, e))).map(array_of),
        Expr::Unplanned(query) => {
            let ty = column_type(&query.rel, *query.cols.first()?)?;
            Some(if query.kind == UnplannedKind::Array { array_of(ty) } else { ty })
        }
        _ => None,
    }
}
