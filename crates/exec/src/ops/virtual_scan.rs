//! Scans of virtual tables.
//!
//! A scan of the catalog whose condition fixes a key column has only those rows made. Otherwise, and after many such
//! lookups, the statement makes the whole table once and hashes it by the columns that its scans fix.

mod kept;

use std::collections::HashMap;
use std::sync::Arc;

use meridian_catalog::{VirtualSource, VirtualTable};
use meridian_datum::{Batch, Column, Datum, Result, SqlError};
use meridian_introspection::{Rows, virtual_rows_with};
use meridian_plan::Expr;
use parking_lot::Mutex;

use super::filter::keep;
use super::{BATCH_ROWS, Next, Operator, virtual_rows};
use crate::context::Ctx;

/// After so many lookups in one table, a statement is probably about the whole schema.
const LOOKUPS_MAX: usize = 128;
/// So many rows cost about as much as the lookup that makes them.
const ROWS_PER_LOOKUP: usize = 16;

/// Comparing a column with so many values costs about as much as hashing it.
const SEARCHES_MAX: usize = 8;

/// One statement's cached rows of catalog tables, by their oids.
#[derive(Default)]
pub(crate) struct CatalogRows {
    tables: Mutex<Vec<(u32, Made)>>,
    pub(crate) sums: tokio::sync::OnceCell<crate::monitors::Sums>,
}

#[derive(Default)]
struct Made {
    lookups: usize,
    /// The number of values that `all` was searched for.
    searches: usize,
    all: Option<Arc<Rows>>,
    /// Positions in `all`, by columns and by their values.
    hashed: HashMap<Vec<usize>, HashMap<Vec<Datum>, Vec<usize>>>,
}

impl CatalogRows {
    fn with<T>(&self, table: &VirtualTable, work: impl FnOnce(&mut Made) -> T) -> T {
        let mut tables = self.tables.lock();
        let at = tables.iter().position(|(oid, _)| *oid == table.oid).unwrap_or_else(|| {
            tables.push((table.oid, Made::default()));
            tables.len() - 1
        });
        work(&mut tables[at].1)
    }
}

/// A column of the table, and the values that the condition allows in it. None of them is NULL.
type Fixed = (usize, Vec<Datum>);

impl Made {
    /// The positions of the rows that may meet the condition, ascending.
    fn matches(&mut self, all: &Rows, fixed: &[Fixed]) -> Vec<usize> {
        let Some(((first, values), others)) = fixed.split_first() else { return (0..all.len()).collect() };
        self.searches += values.len().max(1);
        if self.searches <= SEARCHES_MAX {
            let has = |own: &Datum| {
                values.iter().any(|value| match (own, value) {
                    (Datum::Int(a), Datum::Int(b)) => a == b,
                    (Datum::Text(a), Datum::Text(b)) => a == b,
                    _ => false,
                })
            };
            return (0..all.len()).filter(|at| has(&all[*at][*first])).collect();
        }
        let single = || others.iter().filter(|(_, values)| values.len() == 1);
        let columns: Vec<usize> = single().map(|(column, _)| *column).chain([*first]).collect();
        let hashed = self.hashed.entry(columns).or_insert_with_key(|columns| {
            let mut hashed: HashMap<Vec<Datum>, Vec<usize>> = HashMap::new();
            for (at, row) in all.iter().enumerate() {
                hashed
                    .entry(columns.iter().map(|column| row[*column].clone()).collect())
                    .or_default()
                    .push(at);
            }
            hashed
        });
        let key = |value: &Datum| -> Vec<Datum> {
            single().map(|(_, one)| one[0].clone()).chain([value.clone()]).collect()
        };
        let mut found: Vec<usize> =
            values.iter().filter_map(|value| hashed.get(&key(value))).flatten().copied().collect();
        found.sort_unstable();
        found
    }
}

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
    /// Rows, and the positions of those that are still to be filtered.
    rows: Option<(Arc<Rows>, std::vec::IntoIter<usize>)>,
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
                self.value(array).await?.as_array().map_or_else(Vec::new, |a| a.elements().to_vec()),
            ),
            Expr::Call { function, args } if args.iter().all(Expr::is_oid_or_name) => {
                match (function.def.name, args.as_slice()) {
                    ("=", [a, b]) => {
                        let (column, value) = if a.is_row_independent() { (b, a) } else { (a, b) };
                        (column.unchanged_column()?, vec![self.value(value).await?])
                    }
                    (operator @ ("~" | "~~"), [column, pattern]) => {
                        let name = literal(operator, self.value(pattern).await?.as_str()?)?;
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

    /// Rows, and the positions of those that may meet the filter.
    async fn candidates(&self) -> Result<(Arc<Rows>, Vec<usize>)> {
        let (stmt, table) = (self.ctx.stmt, self.table);
        stmt.eval.note(meridian_datum::Input::VirtualTable);
        meridian_introspection::check_dump_of_catalog(table, &stmt.catalog, &*stmt.session)?;
        let every = |rows: Rows| {
            let positions = (0..rows.len()).collect();
            Ok((Arc::new(rows), positions))
        };
        if table.source != VirtualSource::Catalog {
            return every(virtual_rows(stmt, table).await?);
        }
        let fixed = self.fixed().await;
        let (lookups, all) = stmt.catalog_rows.with(table, |made| (made.lookups, made.all.clone()));
        let look_up = |(column, values): &Fixed| {
            virtual_rows_with(table, (*column, values), &stmt.catalog, &*stmt.session)
        };
        if all.is_none()
            && lookups < LOOKUPS_MAX
            && let Some(mut rows) = fixed.iter().find_map(look_up)
        {
            stmt.catalog_rows.with(table, |made| made.lookups += 1 + rows.len() / ROWS_PER_LOOKUP);
            crate::monitors::fill(stmt, table, &mut rows).await?;
            if fixed.iter().all(|(column, values)| crate::large_object::may_have(table, *column, values)) {
                rows.extend(crate::large_object::rows(stmt, table).await?);
            }
            return every(rows);
        }
        let all = match all {
            Some(all) => all,
            None => kept::whole(stmt, table).await?,
        };
        Ok(stmt.catalog_rows.with(table, |made| {
            // Another scan may have made the table meanwhile, and positions are about its copy.
            let all = made.all.get_or_insert(all).clone();
            let positions = made.matches(&all, &fixed);
            (all, positions)
        }))
    }

    fn next_batch(&mut self) -> Result<Option<Batch>> {
        let Some((rows, positions)) =
            self.rows.as_mut().filter(|(_, positions)| !positions.as_slice().is_empty())
        else {
            return Ok(None);
        };
        let types = self.columns.iter().map(|&c| &self.table.columns[c].ty);
        let mut batch = Batch::with_capacity(types, positions.len().min(BATCH_ROWS));
        for row in positions.take(BATCH_ROWS).map(|at| &rows[at]) {
            if self.columns.is_empty() {
                batch.push_empty_row();
                continue;
            }
            batch.push_with(|out: &mut [Column]| {
                for (c, &at) in out.iter_mut().zip(self.columns) {
                    c.push_ref(&row[at]);
                }
                Ok::<(), SqlError>(())
            })?;
        }
        Ok(Some(batch))
    }
}

impl Operator for VirtualScanOp<'_> {
    fn next(&mut self) -> Next<'_> {
        Box::pin(async move {
            if self.rows.is_none() {
                let (rows, positions) = self.candidates().await?;
                self.rows = Some((rows, positions.into_iter()));
            }
            while let Some(mut batch) = self.next_batch()? {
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
