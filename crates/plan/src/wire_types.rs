//! Types that clients are told in more detail than expressions have them.

use meridian_catalog::{CatalogSnapshot, ColumnId, TableId};
use meridian_datum::DataType;

use crate::PlanContext;
use crate::bind::{Binder, BoundQuery, OutCol};
use crate::expr::Expr;
use crate::logical::{ColId, Rel};

/// The parameters and result columns whose type on the wire is not the one in the plan, by their position.
#[derive(Clone, Debug, Default)]
pub struct WireTypes {
    /// Parameters that are cast to a domain. Drivers choose a codec by the domain's oid.
    pub(crate) params: Vec<(usize, DataType)>,
    /// See [`WireTypes::modified_param`].
    pub(crate) modified: Vec<(usize, DataType)>,
    /// Columns of times, with their precision, and arrays of domains.
    columns: Vec<(usize, DataType)>,
}

impl WireTypes {
    pub(crate) fn of_result(query: &BoundQuery, binder: &Binder<'_>, ctx: &PlanContext<'_>) -> Self {
        let catalog = ctx.snapshot;
        let of_domain =
            |c: &OutCol| domain_array(&binder.declared_result(c)?, ctx.postgres_version().is_18());
        let detailed = |c: &OutCol| match c.ty.element().as_ref().unwrap_or(&c.ty) {
            DataType::Time | DataType::Timestamp | DataType::TimestampTz | DataType::Interval => {
                let declared = stored_type(catalog, c.origin).or_else(|| cast_type(&query.rel, c.col))?;
                (declared.of_values() == c.ty && !declared.is_domain()).then_some(declared)
            }
            _ => None,
        };
        let columns = query
            .columns
            .iter()
            .enumerate()
            .filter_map(|(at, c)| Some((at, of_domain(c).or_else(|| detailed(c))?)))
            .collect();
        WireTypes { columns, ..WireTypes::default() }
    }

    /// The type to describe for a parameter whose values have the type `planned`.
    pub fn param(&self, at: usize, planned: &DataType) -> DataType {
        listed(&self.params, at).unwrap_or(planned).clone()
    }

    /// The base type, with its modifier, of the domain that has given a parameter its type. A value is input of that
    /// domain: the fields of an interval say what its numbers count, and no cast cuts a string that is too long.
    #[inline]
    pub fn modified_param(&self, at: usize) -> Option<&DataType> {
        listed(&self.modified, at)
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

/// The array of a domain that describes a column of the type `declared`, if any.
///
/// Many drivers leave an array of a type unknown to them as text, so programs under version 15 rely on the base type.
/// No array of a built-in type describes elements that are arrays.
fn domain_array(declared: &DataType, is_18: bool) -> Option<DataType> {
    match declared {
        DataType::User(domain) => domain_array(domain.base()?, is_18),
        DataType::Array(element) if element.is_domain() && (is_18 || element.base().is_array()) => {
            Some(declared.clone())
        }
        _ => None,
    }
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
