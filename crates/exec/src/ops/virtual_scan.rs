//! Scans of virtual tables.
//!
//! A scan of the catalog reads the whole table if an earlier statement has left it. Otherwise a condition that fixes a key
//! column has only those rows made. Without one, and after many such lookups, the statement makes the whole table once.
//! The built-in rows of the largest tables are a whole of their own, which a schema change leaves in place.

mod kept;
mod whole;

use std::sync::Arc;

use meridian_catalog::{CatalogSnapshot, FIRST_USER_OID, VIRTUAL_SCHEMAS, VirtualSource, VirtualTable};
use meridian_datum::{Batch, Column, Datum, Result};
use meridian_introspection::{Rows, has_permanent_rows, virtual_rows_with};
use meridian_plan::Expr;
use meridian_tuning::tunable;
use parking_lot::Mutex;
use tokio::sync::OnceCell;

use self::whole::{Extent, Fixed, Whole};
use super::filter::keep;
use super::{BATCH_ROWS, Next, Operator, virtual_rows};
use crate::context::Ctx;
use crate::large_object;

tunable! {
    /// So many lookups cost about as much as making the built-in rows of a table.
    const LOOKUPS_FREE: usize = 32, small = 2;
}
/// A lookup costs about as much as making the rows of so many tables among all.
const TABLES_PER_LOOKUP: usize = 4;
/// So many rows cost about as much as the lookup that makes them.
const ROWS_PER_LOOKUP: usize = 16;

/// One statement's cached rows of catalog tables.
#[derive(Default)]
pub(crate) struct CatalogRows {
    /// By the oids of the tables.
    tables: Mutex<Vec<((u32, Extent), Made)>>,
    /// The rows that large objects add to `pg_description`.
    comments: OnceCell<Rows>,
    pub(crate) sums: OnceCell<crate::monitors::Sums>,
    pub(super) shard_map: OnceCell<super::families::ShardMap>,
}

#[derive(Clone, Default)]
struct Made {
    lookups: usize,
    all: Option<Arc<Whole>>,
}

impl CatalogRows {
    fn with<T>(&self, key: (u32, Extent), work: impl FnOnce(&mut Made) -> T) -> T {
        let mut tables = self.tables.lock();
        let at = tables.iter().position(|(known, _)| *known == key).unwrap_or_else(|| {
            tables.push((key, Made::default()));
            tables.len() - 1
        });
        work(&mut tables[at].1)
    }
}

/// Whether so many lookups cost less than making a whole table.
fn are_few(lookups: usize, catalog: &CatalogSnapshot) -> bool {
    !LOOKUPS_FREE.is_exceeded_by(lookups.saturating_sub(catalog.table_count() / TABLES_PER_LOOKUP))
}

/// Whether a condition allows no system schema. Rows about built-in objects name no other.
fn is_about_users(table: &VirtualTable, (column, values): &Fixed) -> bool {
    let is_system = |value: &Datum| match value {
        Datum::Int(own) => VIRTUAL_SCHEMAS.iter().any(|(_, oid)| i64::from(*oid) == *own),
        Datum::Text(own) => VIRTUAL_SCHEMAS.iter().any(|(name, _)| *name == &**own),
        _ => true,
    };
    table.names_schema(*column) && !values.iter().any(is_system)
}

/// Whether a condition allows only the oids of users' objects in a key.
fn has_users_oids(table: &VirtualTable, (column, values): &Fixed) -> bool {
    let is_users = |value: &Datum| matches!(value, Datum::Int(oid) if *oid >= i64::from(FIRST_USER_OID));
    table.is_key(*column) && values.iter().all(is_users)
}

/// Rows, and the positions of those that are still to be filtered.
type Candidates = (Arc<Rows>, std::vec::IntoIter<usize>);

/// The only text that a pattern matches, if it has no wildcard. `psql` and JDBC name tables so.
fn literal(operator: &str, pattern: &str) -> Option<String> {
    if operator == "~" {
        let name = pattern.strip_prefix("^(")?.strip_suffix(")$")?;
        return name.chars().all(|c| c.is_alphanumeric() || c == '_').then(|| name.to_owned());
    }
    let (mut name, mut chars) = (String::new(), pattern.chars());
    while let Some(c) = chars.next() {
        name.push(match c {
            '%' | '_' => return None,
            '\\' => chars.next()?,
            c => c,
        });
    }
    Some(name)
}

/// A catalog or cluster table.
pub(super) struct VirtualScanOp<'a> {
    ctx: Ctx<'a>,
    table: &'a VirtualTable,
    columns: &'a [usize],
    filter: Option<&'a Expr>,
    /// `None` before the first batch.
    rows: Option<Vec<Candidates>>,
}

impl<'a> VirtualScanOp<'a> {
    pub(super) fn new(
        ctx: Ctx<'a>,
        table: &'a VirtualTable,
        columns: &'a [usize],
        filter: Option<&'a Expr>,
    ) -> Self {
        VirtualScanOp { ctx, table, columns, filter, rows: None }
    }

    /// A value that is the same for all rows. An error is left to the filter, which raises it if a row gets that far.
    async fn value(&self, e: &Expr) -> Option<Datum> {
        if e.is_row_independent() && !e.is_volatile() { self.ctx.constant(e).await.ok() } else { None }
    }

    async fn fixed_by(&self, condition: &Expr) -> Option<Fixed> {
        let (column, mut values) = match condition {
            Expr::InSet { input, set, negated: false, .. } => (input.unchanged_column()?, set.to_vec()),
            Expr::AnyAll { all: false, function, left, array } if function.def.name == "=" => (
                left.unchanged_column()?,
                self.value(array).await?.expect_array().map_or_else(Vec::new, |a| a.elements().to_vec()),
            ),
            Expr::Call { function, args } if args.iter().all(Expr::is_oid_or_name) => {
                match (function.def.name, args.as_slice()) {
                    ("=", [a, b]) => {
                        let (column, value) = if a.is_row_independent() { (b, a) } else { (a, b) };
                        (column.unchanged_column()?, vec![self.value(value).await?])
                    }
                    (operator @ ("~" | "~~"), [column, pattern]) => {
                        let name = literal(operator, self.value(pattern).await?.expect_str()?)?;
                        (column.unchanged_column()?, vec![Datum::from(name)])
                    }
                    _ => return None,
                }
            }
            _ => return None,
        };
        values.retain(|value| !value.is_null());
        values
            .iter()
            .all(|value| matches!(value, Datum::Int(_) | Datum::Text(_)))
            .then(|| (self.columns[column], values))
    }

    /// The same for a disjunction about one column, which is what `IN` with parameters becomes.
    async fn fixed_by_any(&self, arms: &[Expr]) -> Option<Fixed> {
        let (column, mut values) = self.fixed_by(arms.first()?).await?;
        for arm in &arms[1..] {
            values.extend(self.fixed_by(arm).await.filter(|(other, _)| *other == column)?.1);
        }
        values.sort_unstable();
        values.dedup();
        Some((column, values))
    }

    /// The columns that the filter fixes: keys first, and among them oids, since many schemas may share a name.
    async fn fixed(&self) -> Vec<Fixed> {
        let conditions = match self.filter {
            Some(Expr::And(all)) => all.as_slice(),
            Some(one) => std::slice::from_ref(one),
            None => &[],
        };
        let mut fixed = Vec::new();
        for condition in conditions {
            let arms = if let Expr::Or(arms) = condition {
                arms.as_slice()
            } else {
                std::slice::from_ref(condition)
            };
            fixed.extend(self.fixed_by_any(arms).await);
        }
        fixed.sort_by_key(|(column, values)| {
            (!self.table.is_key(*column), values.len(), !self.table.columns[*column].ty.is_oid_like())
        });
        fixed
    }

    /// Which rows of the table the scan needs.
    async fn extent(&self, fixed: &[Fixed]) -> Result<Extent> {
        let (stmt, table) = (self.ctx.stmt, self.table);
        // Counters, fetched statistics and large objects change while the catalog stays the same.
        let mut changes = table.name.starts_with("pg_stat") || table.name.starts_with("pg_largeobject");
        if table.name == "pg_description"
            && fixed.iter().all(|(column, values)| large_object::may_have(table, *column, values))
        {
            let comments = stmt.catalog_rows.comments.get_or_try_init(|| large_object::rows(stmt, table));
            changes = !comments.await?.is_empty();
        }
        Ok(if changes {
            Extent::Changing
        } else if fixed.iter().any(|fixed| is_about_users(table, fixed)) {
            Extent::Users
        } else {
            Extent::All
        })
    }

    /// The built-in rows of a table that has permanent ones.
    async fn permanent(&self) -> Result<Arc<Whole>> {
        let (stmt, table, key) = (self.ctx.stmt, self.table, (self.table.oid, Extent::Permanent));
        let known = stmt.catalog_rows.with(key, |made| made.all.clone());
        let whole = match known.or_else(|| kept::find(stmt, table, Extent::Permanent)) {
            Some(whole) => whole,
            None => kept::make(stmt, table, Extent::Permanent).await?,
        };
        stmt.catalog_rows.with(key, |made| made.all = Some(whole.clone()));
        Ok(whole)
    }

    /// The rows that may meet the filter.
    async fn candidates(&self) -> Result<Vec<Candidates>> {
        let (stmt, table) = (self.ctx.stmt, self.table);
        stmt.eval.note(meridian_datum::Input::VirtualTable);
        meridian_introspection::check_dump_of_catalog(table, &stmt.catalog, &*stmt.session)?;
        for warning in meridian_introspection::warnings_of_dump(table, &stmt.catalog, &*stmt.session) {
            stmt.session.warn(warning);
        }
        let every = |rows: Rows| {
            let positions: Vec<usize> = (0..rows.len()).collect();
            Ok(vec![(Arc::new(rows), positions.into_iter())])
        };
        if table.source != VirtualSource::Catalog {
            return every(virtual_rows(stmt, table).await?);
        }
        let fixed = self.fixed().await;
        let extent = self.extent(&fixed).await?;
        let is_split = extent == Extent::All && has_permanent_rows(table);
        let extent = if is_split { Extent::Users } else { extent };
        let key = (table.oid, extent);
        let Made { lookups, mut all } = stmt.catalog_rows.with(key, |made| made.clone());
        if all.is_none() && lookups == 0 {
            all = kept::find(stmt, table, extent);
        }
        let look_up = |(column, values): &Fixed| {
            let are_few = are_few(lookups + values.len(), &stmt.catalog);
            let wanted = are_few.then_some((*column, values.as_slice()))?;
            virtual_rows_with(table, wanted, &stmt.catalog, &*stmt.session)
        };
        if all.is_none()
            && let Some(mut rows) = fixed.iter().find_map(look_up)
        {
            stmt.catalog_rows.with(key, |made| made.lookups += 1 + rows.len() / ROWS_PER_LOOKUP);
            if extent == Extent::Changing {
                crate::monitors::fill(stmt, table, &mut rows).await?;
                rows.extend(large_object::rows(stmt, table).await?);
            }
            return every(rows);
        }
        let all = match all {
            Some(all) => all,
            None => kept::make(stmt, table, extent).await?,
        };
        stmt.catalog_rows.with(key, |made| made.all = Some(all.clone()));
        let needs_built_ins = is_split && !fixed.iter().any(|fixed| has_users_oids(table, fixed));
        let built_in = if needs_built_ins { Some(self.permanent().await?) } else { None };
        let parts = built_in.into_iter().chain([all]);
        Ok(parts.map(|part| (part.rows.clone(), part.matches(&fixed).into_iter())).collect())
    }

    fn next_batch(&mut self) -> Option<Batch> {
        let (rows, positions) =
            self.rows.iter_mut().flatten().find(|(_, positions)| !positions.as_slice().is_empty())?;
        // The built-in rows are thousands, so tiny batches would slow every test that asks the catalog.
        let taken: Vec<usize> = positions.take(BATCH_ROWS.usual()).collect();
        let column = |&at: &usize| {
            let mut column = Column::with_capacity(&self.table.columns[at].ty, taken.len());
            taken.iter().for_each(|row| column.push_ref(&rows[*row][at]));
            column
        };
        Some(Batch::new(self.columns.iter().map(column).collect(), taken.len()))
    }
}

impl Operator for VirtualScanOp<'_> {
    fn next(&mut self) -> Next<'_> {
        Box::pin(async move {
            if self.rows.is_none() {
                self.rows = Some(self.candidates().await?);
            }
            while let Some(mut batch) = self.next_batch() {
                self.ctx.stmt.checkpoint().await?;
                if let Some(filter) = self.filter {
                    batch = keep(self.ctx, filter, batch).await?;
                }
                if !batch.is_empty() {
                    return Ok(Some(batch));
                }
            }
            Ok(None)
        })
    }
}
