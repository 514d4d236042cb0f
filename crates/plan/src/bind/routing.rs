//! Plans the way from a written row to its partition.
//!
//! A write binds all partitions, unless it is sure which of them its rows reach: a DELETE, an UPDATE that moves no row,
//! and an INSERT whose keys are known. `enable_early_pruning = off` binds all, and is the tests' oracle.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use meridian_catalog::{ColumnDesc, ObjectId, PartitionKey, Reader, TableId, TableRef, TriggerTime};
use meridian_datum::{Datum, Result};

use super::Binder;
use super::partition::{is_shared, row_id};
use super::stored::partition_key;
use crate::expr::Expr;
use crate::logical::Rel;
use crate::modify::{Check, InsertSource, Modify, ModifyAction};
use crate::partition::{Below, Leaf, Level, PARTITION_KEPT, Routing};

/// For each partitioned table, the places in its map of the partitions that a write reaches.
pub(super) type Reached = BTreeMap<TableId, BTreeSet<usize>>;

/// The routing to all partitions of a table, where it depends on the catalog alone.
struct SharedRouting {
    routing: Arc<Routing>,
    uses: BTreeSet<ObjectId>,
}

/// The partitions that `rel` reads.
pub(super) fn partitions_read(rel: &Rel) -> Reached {
    fn collect(rel: &Rel, reached: &mut Reached) {
        if let Rel::Get(get) = rel {
            for place in get.places.iter().flat_map(|places| places.iter()) {
                let of = place.map.partitions()[place.at].0.partition.as_ref();
                reached.entry(of.expect("a map holds partitions").parent).or_default().insert(place.at);
            }
        }
        rel.for_each_input(&mut |input| collect(input, reached));
    }
    let mut reached = Reached::new();
    collect(rel, &mut reached);
    reached
}

impl Binder<'_> {
    /// The routing to all partitions. `updates` is `true` for ON CONFLICT DO UPDATE.
    pub(crate) fn routing(&mut self, table: &TableRef, updates: bool) -> Result<Arc<Routing>> {
        if table.partitioning.is_none() {
            return self.family_routing(table);
        }
        let snapshot = self.ctx.snapshot;
        if !updates && snapshot.table(table.id).is_some_and(|known| Arc::ptr_eq(known, table)) {
            let shared = snapshot.derived.get_or_make((table.id.0, 0), || self.shared_routing(table))?;
            if let Some(SharedRouting { routing, uses }) = &*shared {
                self.effects.uses.retain(|id| !uses.contains(id));
                self.effects.only_types.retain(|id| !uses.contains(id));
                self.effects.uses.extend(uses);
                return Ok(routing.clone());
            }
        }
        self.routing_within(table, updates, None)
    }

    /// `None` if a partition has checks, since these are bound under the session's role and settings.
    fn shared_routing(&self, table: &TableRef) -> Result<Option<SharedRouting>> {
        if self.ctx.snapshot.partition_tree(table.id).iter().any(|below| !below.write_checks().is_empty()) {
            return Ok(None);
        }
        let mut binder = Binder::new(self.ctx, "");
        let routing = binder.routing_within(table, false, None)?;
        Ok(Some(SharedRouting { routing, uses: binder.effects.uses.iter().copied().collect() }))
    }

    /// The routing of an UPDATE or, without `assignments`, a DELETE, whose rows come from the partitions `read`.
    pub(super) fn routing_of_read(
        &mut self,
        table: &TableRef,
        read: &Reached,
        assignments: Option<&[(usize, Expr)]>,
    ) -> Result<Arc<Routing>> {
        if self.prunes_early(table) {
            let routing = self.routing_within(table, false, Some(read))?;
            if !assignments.is_some_and(|assignments| self.may_move(table, &routing, assignments)) {
                return Ok(routing);
            }
        }
        self.routing(table, false)
    }

    /// Whether an UPDATE may take a row out of its partition.
    fn may_move(&self, table: &TableRef, routing: &Routing, assignments: &[(usize, Expr)]) -> bool {
        let may_change = |e: &Expr| {
            e.as_column().is_some_and(|at| {
                is_computed(&table.columns[at]) || assignments.iter().any(|(assigned, _)| *assigned == at)
            })
        };
        let has_trigger = |leaf: &Leaf| {
            let triggers = self.ctx.snapshot.triggers(&leaf.write.table);
            triggers.iter().any(|trigger| trigger.is_of_rows && trigger.time == TriggerTime::Before)
        };
        let mut keys = routing.levels().flat_map(|level| &level.keys);
        keys.any(|key| key.runs_code() || key.any(&mut |e| may_change(e)))
            || routing.leaves.iter().any(has_trigger)
    }

    /// The routing of an INSERT. `row` has an expression over `input` for each column.
    pub(super) fn routing_of_new(
        &mut self,
        table: &TableRef,
        input: &Rel,
        row: &[Expr],
        updates: bool,
    ) -> Result<Arc<Routing>> {
        match self.partitions_of_values(table, input, row) {
            Some(reached) => self.routing_within(table, updates, Some(&reached)),
            None => self.routing(table, updates),
        }
    }

    /// The partitions of the rows of VALUES, if all their keys are known. No trigger may move a new row.
    fn partitions_of_values(&self, root: &TableRef, input: &Rel, row: &[Expr]) -> Option<Reached> {
        let (Rel::Values { cols, rows }, true) = (input, self.prunes_early(root)) else { return None };
        let mut reached = Reached::new();
        for values in rows {
            let mut table = root.clone();
            while let Some(partitioning) = &table.partitioning {
                let known = |part: &PartitionKey| {
                    let PartitionKey::Column(id) = part else { return None };
                    let (at, column) = root.column_by_name(&table.columns[table.ordinal(*id)].name)?;
                    let given = cols.iter().position(|col| Some(*col) == row[at].as_column());
                    self.known_value(given.map_or(&row[at], |given| &values[given]))
                        .filter(|_| !is_computed(column))
                };
                let key: Vec<Datum> = partitioning.keys.iter().map(known).collect::<Option<_>>()?;
                let map = self.partition_map(&table).ok()?;
                let at = map.find(&key)?;
                reached.entry(table.id).or_default().insert(at);
                table = map.partitions()[at].0.clone();
            }
        }
        Some(reached)
    }

    fn routing_within(
        &mut self,
        table: &TableRef,
        updates: bool,
        reached: Option<&Reached>,
    ) -> Result<Arc<Routing>> {
        let mut leaves = Vec::new();
        let root = self.routing_level(table, table, (updates, reached), &mut leaves)?;
        Ok(Arc::new(Routing::new(Some(root), table.columns.len(), Vec::new(), leaves)))
    }

    fn routing_level(
        &mut self,
        root: &TableRef,
        table: &TableRef,
        (updates, reached): (bool, Option<&Reached>),
        leaves: &mut Vec<Leaf>,
    ) -> Result<Level> {
        let snapshot = self.ctx.snapshot;
        let d = super::definition::definition_of(snapshot, root);
        let texts = table.partitioning.as_ref().map(|p| p.texts(table)).unwrap_or_default();
        let keys = texts.iter().map(|text| partition_key(snapshot, &d, text));
        let keys = keys.collect::<Result<_>>()?;
        let map = self.partition_map(table)?;
        let wanted: Vec<usize> = match reached {
            Some(reached) => reached.get(&table.id).into_iter().flatten().copied().collect(),
            None => (0..map.partitions().len()).collect(),
        };
        let mut below = BTreeMap::new();
        for at in wanted {
            let (partition, _) = &map.partitions()[at];
            self.effects.note_table(partition);
            if partition.partitioning.is_some() {
                let level = self.routing_level(root, partition, (updates, reached), leaves)?;
                below.insert(at, Below::Level(Box::new(level)));
            } else {
                below.insert(at, Below::Leaf(leaves.len()));
                leaves.push(self.leaf(root, partition, updates)?);
            }
        }
        Ok(Level { table: table.clone(), map, keys, below })
    }

    pub(super) fn leaf(&mut self, root: &TableRef, table: &TableRef, updates: bool) -> Result<Leaf> {
        let snapshot = self.ctx.snapshot;
        let mut texts = table.write_checks();
        if updates {
            let own = snapshot.partition_condition(table, Reader::Planner)?;
            texts.extend(own.map(|text| (PARTITION_KEPT.to_owned(), text)));
        }
        let mut checks = Vec::with_capacity(texts.len());
        for (name, text) in texts {
            let condition = self.without_column_privileges(|b| b.table_condition(table, &text))?;
            checks.push(Check { name, condition, of_view: false });
        }
        let mut concerned: Vec<_> = table.enforced_keys().map(|k| k.parent).collect();
        concerned.extend(snapshot.keys_to_rows(table).into_iter().map(|(child, _)| child.id));
        concerned.iter().for_each(|id| self.effects.note_use((*id).into()));
        let write = Modify {
            table: table.clone(),
            action: ModifyAction::Insert { source: InsertSource::Rows(Vec::new()), on_conflict: None },
            checks,
            returning: None,
            returns_old: None,
            parent: table.interleave.and_then(|i| snapshot.table(i.parent).cloned()),
            children: snapshot.children(table.id).cloned().collect(),
            has_keys: !concerned.is_empty() || !snapshot.triggers(table).is_empty(),
            routing: None,
        };
        Ok(Leaf { write, columns: places(root, table) })
    }
}

/// Whether the writer, and not the statement, may give a column its value.
fn is_computed(column: &ColumnDesc) -> bool {
    column.generated || column.hidden
}

/// For each column of a partition the place in a row of the table above.
fn places(root: &TableRef, leaf: &TableRef) -> Vec<Option<usize>> {
    let row_id = row_id(leaf);
    let place = |(at, column): (usize, &ColumnDesc)| match row_id {
        Some(own) if own == at => Some(root.columns.len() + 1),
        _ => root.columns.iter().position(|c| is_shared(root, c) && c.name == column.name),
    };
    leaf.columns.iter().enumerate().map(place).collect()
}
