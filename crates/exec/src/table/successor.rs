//! What becomes of a row while its table is on the way to another storage.
//!
//! Whoever writes a row writes its successor, too, and whoever removes it removes that. So the successor has to be the same
//! whenever it is made, of the row alone: expressions are read with the settings of the session that made the change, and
//! what is random is drawn from a source that begins with the row's primary key.

use std::sync::Arc;

use meridian_catalog::{CatalogSnapshot, Regions, Successor, TableDesc};
use meridian_datum::{DateStyle, Datum, EvalContext, Result, SqlError, SqlState, TimeZone};
use meridian_plan::partition::PARTITION_CHECK;
use meridian_plan::{Expr, plan_successor};

use super::writer::IndexWriter;
use crate::eval::{Row, Scope};

/// Converts a table's rows to those of its successor. Built once for each copy of the descriptor.
#[derive(Clone, Debug)]
pub(crate) struct RowConverter(Arc<Conversion>);

#[derive(Debug)]
struct Conversion {
    successor: Successor,
    schema: String,
    /// By ordinal of the successor, over the row.
    values: Vec<Expr>,
    /// Over the successor.
    checks: Vec<(String, Expr)>,
    /// Ordinals of the successor that must not be NULL.
    not_null: Vec<usize>,
    eval: EvalContext,
    /// The row's primary key, where values are random.
    key: Option<IndexWriter>,
    /// The ordinal of the successor's region, with the name and the regions of its database.
    regions: Option<(usize, String, Regions)>,
}

/// Why a row is converted for the successor: a statement writes it, or a backfill has read it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Occasion {
    Written,
    Found,
}

/// A number for some bytes, the same in every build of every node.
fn digest(seed: u64, bytes: &[u8]) -> u64 {
    let mut state = seed ^ bytes.len() as u64;
    for chunk in bytes.chunks(8) {
        let mut word = [0; 8];
        word[..chunk.len()].copy_from_slice(chunk);
        // The finaliser of SplitMix64.
        state = (state ^ u64::from_le_bytes(word)).wrapping_add(0x9e37_79b9_7f4a_7c15);
        state = (state ^ (state >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        state = (state ^ (state >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        state ^= state >> 31;
    }
    state
}

impl RowConverter {
    pub(super) fn of(
        catalog: &CatalogSnapshot,
        table: &TableDesc,
        successor: &Successor,
    ) -> Result<RowConverter> {
        successor.memo.get_or_make(|| RowConverter::bind(catalog, table, successor))
    }

    fn bind(catalog: &CatalogSnapshot, table: &TableDesc, successor: &Successor) -> Result<RowConverter> {
        let mut eval = EvalContext::new(TimeZone::parse(&successor.time_zone)?, successor.now, 0)
            .with_postgres_version(successor.postgres_version);
        *eval.date_style = DateStyle::parse(&successor.date_style, DateStyle::default()).unwrap_or_default();
        let exprs = plan_successor(catalog, table, successor, &eval)?;
        let refuses =
            successor.table.columns.iter().enumerate().filter(|(_, c)| !c.nullable || c.refuses_null);
        let key = exprs.values.iter().any(Expr::is_volatile);
        let database =
            catalog.schema_by_id(table.schema).and_then(|schema| catalog.database_by_id(schema.database));
        let regions = successor.table.region_ordinal().zip(database);
        Ok(RowConverter(Arc::new(Conversion {
            regions: regions.and_then(|(at, database)| {
                Some((at, database.name.clone(), database.notes.regions.clone()?))
            }),
            successor: successor.clone(),
            schema: catalog.schema_name(table).to_owned(),
            not_null: refuses.map(|(at, _)| at).collect(),
            eval,
            key: key.then(|| IndexWriter::new(catalog, table, &table.primary)).transpose()?,
            values: exprs.values,
            checks: exprs.checks,
        })))
    }

    /// The table that it makes rows of.
    pub(crate) fn table(&self) -> &TableDesc {
        &self.0.successor.table
    }

    /// A row's successor.
    ///
    /// # Errors
    /// Those of its expressions; 23502 and 23514 where the new table would not have the row.
    pub(super) fn make(&self, row: &[Datum], occasion: Occasion) -> Result<Vec<Datum>> {
        let Conversion { values, checks, not_null, eval, key, .. } = &*self.0;
        // The writer of a pending commit timestamp waits for a change that computes with it.
        let converted = values.iter().zip(&self.table().columns).filter(|(_, c)| !c.ty.is_commit_timestamp());
        crate::commit_timestamp::check_rows("A schema change", converted.map(|(e, _)| e), &[row])?;
        let own = key.as_ref().map(|key| self.chance(key, row)).transpose()?;
        let scope = Scope::of_row_in(own.as_ref().unwrap_or(eval));
        let new = values.iter().map(|e| scope.datum(e, Row::Values(row))).collect::<Result<Vec<_>>>()?;
        if let Some(&column) = not_null.iter().find(|&&c| new[c].is_null()) {
            return Err(self.has_null(column, occasion));
        }
        if let Some((at, database, regions)) = &self.0.regions
            && let Some(region) = new[*at].expect_str()
        {
            regions.check_name(database, region)?;
        }
        for (name, condition) in checks {
            if Scope::of_row_in(eval).datum(condition, Row::Values(&new))?.expect_bool() == Some(false) {
                return Err(self.violates(name, occasion));
            }
        }
        Ok(new)
    }

    /// What is random for a row.
    fn chance(&self, key: &IndexWriter, row: &[Datum]) -> Result<EvalContext> {
        let Conversion { successor, eval, .. } = &*self.0;
        let key = key.key(row)?;
        let (seed, stream) =
            (digest(successor.seed, key.as_bytes()), digest(!successor.seed, key.as_bytes()));
        let mut own = EvalContext::with_stream(eval.time_zone.clone(), successor.now, seed, stream)
            .with_postgres_version(successor.postgres_version);
        *own.date_style = *eval.date_style;
        Ok(own)
    }

    /// Ordinals of the successor that an update of these ordinals of the row may change.
    pub(super) fn changed(&self, changed: &[usize]) -> Vec<usize> {
        let reads =
            |e: &Expr| e.any(&mut |e| matches!(e, Expr::Column { index, .. } if changed.contains(index)));
        let values = &self.0.values;
        // The columns share one random source, and the inputs of one expression may decide how much it draws.
        let draws_anew = self.moves(changed) || values.iter().any(|e| e.is_volatile() && reads(e));
        let differs = |e: &Expr| reads(e) || draws_anew && e.is_volatile();
        values.iter().enumerate().filter(|(_, e)| differs(e)).map(|(at, _)| at).collect()
    }

    /// Whether an update may give rows another primary key.
    fn moves(&self, changed: &[usize]) -> bool {
        self.0.key.as_ref().is_some_and(|key| key.is_constrained_by(changed))
    }

    #[cold]
    fn has_null(&self, column: usize, occasion: Occasion) -> SqlError {
        let (table, column) = (&self.table().name, &self.table().columns[column].name);
        let message = match occasion {
            Occasion::Written => format!(
                "null value in column \"{column}\" of relation \"{table}\" violates not-null constraint"
            ),
            Occasion::Found => format!("column \"{column}\" of relation \"{table}\" contains null values"),
        };
        SqlError::new(SqlState::NOT_NULL_VIOLATION, message)
            .with_table(self.0.schema.as_str(), table.clone())
            .with_column(column.clone())
    }

    #[cold]
    fn violates(&self, check: &str, occasion: Occasion) -> SqlError {
        if let Some((column, _)) = check
            .strip_prefix(meridian_catalog::NOT_NULL_CHECK)
            .and_then(|name| self.table().column_by_name(name))
        {
            return self.has_null(column, occasion);
        }
        let table = &self.table().name;
        if check == PARTITION_CHECK {
            let message = match occasion {
                Occasion::Written => {
                    format!("new row for relation \"{table}\" violates partition constraint")
                }
                Occasion::Found => {
                    format!("partition constraint of relation \"{table}\" is violated by some row")
                }
            };
            return SqlError::new(SqlState::CHECK_VIOLATION, message)
                .with_table(self.0.schema.as_str(), table.clone());
        }
        let message = match occasion {
            Occasion::Written => {
                format!("new row for relation \"{table}\" violates check constraint \"{check}\"")
            }
            Occasion::Found => {
                format!("check constraint \"{check}\" of relation \"{table}\" is violated by some row")
            }
        };
        SqlError::new(SqlState::CHECK_VIOLATION, message)
            .with_table(self.0.schema.as_str(), table.clone())
            .with_constraint(check)
    }
}
