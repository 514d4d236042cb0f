//! TRUNCATE.

use meridian_catalog::{Relation, TableRef};
use meridian_datum::{Result, SqlError, SqlState};

use super::DdlBinder;
use crate::bind::{At, undefined_table};
use crate::ddl::Ddl;
use crate::parse::ddl::Truncate;

fn has_children(parent: &TableRef, child: &TableRef) -> SqlError {
    SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, "cannot truncate a table with interleaved tables in it")
        .with_detail(format!("table {} is interleaved in table {}", child.name, parent.name))
        .with_hint("Truncate the interleaved tables at the same time, or use TRUNCATE ... CASCADE.")
}

impl DdlBinder<'_> {
    pub(super) fn truncate(&mut self, t: &Truncate) -> Result<Ddl> {
        let mut tables = Vec::new();
        for n in &t.tables {
            let parts = &n.name.parts;
            match self.resolver.find_relation(parts)? {
                Some(Relation::Table(table)) if table.materialized.is_none() => {
                    if table.partitioning.is_some() && n.only {
                        let message = "cannot truncate only a partitioned table";
                        return Err(SqlError::new(SqlState::WRONG_OBJECT_TYPE, message).with_hint(
                            "Do not specify the ONLY keyword, or use TRUNCATE ONLY on the partitions directly.",
                        ));
                    }
                    self.may_use(table.id.into(), meridian_catalog::Privileges::TRUNCATE)?;
                    let below = if n.only { Vec::new() } else { self.ctx.snapshot.descendants(table.id) };
                    tables.push(table);
                    tables.extend(below.into_iter().cloned());
                }
                None if t.if_exists => {}
                None => return Err(undefined_table(parts).at(n.name.position)),
                Some(_) => {
                    let name = parts.last().map_or("", String::as_str);
                    return Err(SqlError::new(
                        SqlState::WRONG_OBJECT_TYPE,
                        format!("\"{name}\" is not a table"),
                    ));
                }
            }
        }
        let tables = self.resolver.with_partitions(tables);
        let tables = self.with_referring(tables, t.cascade)?;
        let tables = self.resolver.with_partitions(tables);
        let tables = self.with_children(tables, t.cascade)?;
        let columns = tables.iter().flat_map(|t| t.columns.iter().map(|c| (t.id, c.id)));
        let sequences =
            columns.filter(|_| t.restart_identity).flat_map(|(t, c)| self.ctx.snapshot.sequences_of(t, c));
        let (restart, restart_identity) = (sequences.cloned().collect(), t.restart_identity);
        Ok(if tables.is_empty() { Ddl::Nothing } else { Ddl::Truncate { tables, restart, restart_identity } })
    }

    /// Adds the tables whose foreign keys refer to these, transitively. Fails without CASCADE if any is missing.
    fn with_referring(&mut self, mut all: Vec<TableRef>, cascade: bool) -> Result<Vec<TableRef>> {
        let mut next = 0;
        while let Some(parent) = all.get(next).cloned() {
            next += 1;
            for (child, key) in self.ctx.snapshot.keys_to_rows(&parent) {
                if all.iter().any(|t| t.id == child.id) {
                    continue;
                }
                if !cascade && self.ctx.snapshot.parent_key(child).is_some_and(|own| own.oid == key.oid) {
                    return Err(has_children(&parent, child));
                }
                if !cascade {
                    let message = "cannot truncate a table referenced in a foreign key constraint";
                    return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message)
                        .with_detail(format!("Table \"{}\" references \"{}\".", child.name, parent.name))
                        .with_hint(format!(
                            "Truncate table \"{}\" at the same time, or use TRUNCATE ... CASCADE.",
                            child.name
                        )));
                }
                // The privilege on a parent covers only the children that are reached through it.
                if child.partition.is_none() {
                    self.may_use(child.id.into(), meridian_catalog::Privileges::TRUNCATE)?;
                }
                self.effects.notices.push(format!("truncate cascades to table \"{}\"", child.name));
                all.push(child.clone());
            }
        }
        Ok(all)
    }

    /// Adds the interleaved children in the same way, and sorts children before their parents.
    fn with_children(&self, tables: Vec<TableRef>, cascade: bool) -> Result<Vec<TableRef>> {
        let mut all = tables;
        let mut next = 0;
        while next < all.len() {
            let parent = all[next].clone();
            for child in self.ctx.snapshot.children(parent.id) {
                if all.iter().any(|t| t.id == child.id) {
                    continue;
                }
                if !cascade {
                    return Err(has_children(&parent, child));
                }
                all.push(child.clone());
            }
            next += 1;
        }
        all.sort_by_key(|t| std::cmp::Reverse(self.depth(t)));
        Ok(all)
    }
}
