//! Triggers judge a merged write on the rows of their own moment.
//!
//! ```text
//!   the rows before the write ── steps up to a statement ──┬── further steps ── ... ── deferred triggers
//!                                                          └── its rows, with their triggers; undone
//! ```
//! A trigger thus finds the transaction's earlier statements, and neither its later ones nor its own effects. Only a
//! statement with a row in [doubt](Doubt) runs again. The whole rehearsal is undone, and the merged rows stay.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::slice::from_ref;
use std::sync::{Arc, LazyLock};

use futures::future::BoxFuture;
use meridian_available::merge::RowStamps;
use meridian_catalog::{TableDesc, TriggerEvent};
use meridian_datum::{Result, SqlError, SqlState};
use meridian_types::Key;

use super::authors::Role;
use super::conflicts::Conflict;
use super::guards::{Deed, Guard, Guards};
use super::reconcile::with_settings_of;
use super::record::{RowRecord, Values, WriteRecord};
use super::steps::{Batch, Edits, Step};
use super::table::{self, Current, Outcome, TableMerger, differing};
use super::triggers::{Caller, RowChange, has_row_triggers, has_row_triggers_for, undone};
use super::turn::Turn;
use crate::Deferred;
use crate::context::{Environment, Statement};
use crate::dml::{TableRow, duplicate_key};

/// A client's statement in a transaction that has left the modes of constraints alone.
static PLAIN: LazyLock<Batch> = LazyLock::new(Batch::default);

/// A reason for which triggers must judge a row again.
pub(super) enum Doubt {
    /// The row is not as the write saw it.
    Changed,
    /// The write may lack the effects of a newer trigger. The conflict is listed if those of older ones stand in.
    NewGuards(Box<Conflict>),
    /// An insertion has become an update, and the write has no effects of triggers for it.
    LacksUpdate,
}

impl Doubt {
    /// The doubt about an insertion that has become an update.
    pub(super) fn of_meeting(row: &RowRecord) -> Doubt {
        if row.has_triggered { Doubt::Changed } else { Doubt::LacksUpdate }
    }
}

/// The change that the merge has made to one row.
pub(super) struct Fate {
    pub(super) old: Option<TableRow>,
    pub(super) new: Option<TableRow>,
    /// The ordinals of the assigned columns.
    pub(super) assigned: Vec<usize>,
    /// The new row of DO UPDATE before its triggers have edited it.
    pub(super) proposed: Option<TableRow>,
    /// The position of one of the row's authors, for a write without batches.
    pub(super) author: Option<u32>,
    pub(super) doubt: Option<Doubt>,
}

impl Fate {
    pub(super) fn new(old: Option<&TableRow>, new: Option<&TableRow>, doubt: Option<Doubt>) -> Fate {
        Fate {
            old: old.cloned(),
            new: new.cloned(),
            assigned: Vec::new(),
            proposed: None,
            author: None,
            doubt,
        }
    }
}

/// Fates by the table and the key of their record, and by whether the transaction has inserted the row.
pub(super) type Fates = BTreeMap<(u32, Key, bool), Fate>;

/// A step with the rows that it comes to at this turn.
struct Change<'a> {
    old: Option<TableRow>,
    new: Option<TableRow>,
    assigned: Vec<usize>,
    author: Option<u32>,
    /// `None` for a row that the transaction has inserted and deleted.
    fate: Option<&'a Fate>,
    edits: Option<&'a Edits>,
}

impl<'a> Change<'a> {
    /// The whole fate in one step.
    fn of(fate: &'a Fate, author: Option<u32>) -> Change<'a> {
        let (old, new, assigned) = (fate.old.clone(), fate.new.clone(), fate.assigned.clone());
        Change { old, new, assigned, author, fate: Some(fate), edits: None }
    }

    fn rows(&self) -> RowChange<'_> {
        RowChange { old: self.old.as_ref(), new: self.new.as_ref(), assigned: &self.assigned }
    }

    fn doubt(&self) -> Option<&'a Doubt> {
        self.fate?.doubt.as_ref()
    }
}

/// A [`Batch`] at this turn.
struct Act<'a> {
    /// `None` where deferred triggers begin to run.
    merger: Option<&'a TableMerger>,
    /// The batch's `start` and `depth`.
    statement: (usize, u32),
    batch: &'a Batch,
    changes: Vec<Change<'a>>,
}

/// A change whose triggers run.
#[derive(Clone, Copy)]
struct Firing<'a> {
    merger: &'a TableMerger,
    batch: &'a Batch,
    change: &'a Change<'a>,
}

impl Firing<'_> {
    /// The table and the event. The changes of a statement that agree in both share their transition tables.
    fn write(self) -> (u32, u32) {
        (self.merger.table().id.0, self.change.rows().event() as u32)
    }
}

/// The state of a rehearsal between its statements.
#[derive(Default)]
struct Progress<'a> {
    /// The number of acts whose rows are written.
    acts: usize,
    deferred: Vec<(Firing<'a>, Arc<Guard>, Caller)>,
    /// The conflicts to list, by their table and key.
    listed: BTreeMap<(u32, &'a str), &'a Conflict>,
}

/// A write whose rows are merged, and whose foreign keys are not yet settled.
pub(super) struct Rehearsal<'a> {
    pub(super) stmt: &'a Statement,
    pub(super) write: &'a WriteRecord,
    /// In the order of the write's tables.
    pub(super) mergers: &'a [Arc<TableMerger>],
    pub(super) guards: &'a Guards,
    pub(super) turn: &'a Turn,
    pub(super) fates: &'a Fates,
}

impl<'a> Rehearsal<'a> {
    /// Returns the conflicts to list.
    ///
    /// # Errors
    /// A trigger fails in its [`Caller`]. The write lacks the effects of a trigger (55000 or 23505), or its batches
    /// (54000).
    pub(super) async fn run(&self) -> Result<Vec<Conflict>> {
        let is_in_doubt = |merger: &Arc<TableMerger>| {
            has_row_triggers(merger.table()) && self.fates_of(merger).any(|fate| fate.doubt.is_some())
        };
        if !self.mergers.iter().any(is_in_doubt) {
            return Ok(Vec::new());
        }
        let acts = if self.write.batches.is_empty() { self.one_statement()? } else { self.resolve().await? };
        undone(self.stmt, [], self.play(&acts)).await
    }

    fn fates_of(&self, merger: &TableMerger) -> impl Iterator<Item = &'a Fate> + use<'a> {
        let table = merger.table().id.0;
        self.fates.iter().filter(move |((of, ..), _)| *of == table).map(|(_, fate)| fate)
    }

    /// The acts of a write without batches. Any order of its rows will do, unless some are the effects of others.
    fn one_statement(&self) -> Result<Vec<Act<'a>>> {
        if self.write.tables.iter().flat_map(|written| &written.rows).any(|row| row.has_triggered) {
            let message = "the write has too many changes for its triggers to judge it again";
            return Err(SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message));
        }
        let mut acts = Vec::new();
        for merger in self.mergers {
            for event in [TriggerEvent::Delete, TriggerEvent::Update, TriggerEvent::Insert] {
                let changes = self.fates_of(merger).map(|fate| Change::of(fate, fate.author));
                let changes = changes.filter(|change| change.rows().event() == event).collect();
                acts.push(Act { merger: Some(merger), statement: (0, 0), batch: &PLAIN, changes });
            }
        }
        Ok(acts)
    }

    /// Applies the steps of each row to the row that the merge has found. The last step leads to the merged row.
    async fn resolve(&self) -> Result<Vec<Act<'a>>> {
        let mut acts = Vec::with_capacity(self.write.batches.len());
        let (fates, mut rows) = (self.fates_by_row()?, HashMap::<u32, TableRow>::new());
        for batch in &self.write.batches {
            self.stmt.checkpoint().await?;
            let (table, mut changes) = (self.table(batch.table), Vec::new());
            for (step, (merger, next_column)) in batch.steps.iter().filter_map(|step| Some((step, table?))) {
                let Some(&(fate, has_met)) = fates.get(&step.row) else { continue };
                // An insertion that has met a row changes it once, whatever the transaction has done to its own.
                if has_met && !step.is_last {
                    continue;
                }
                if let Some(fate) = fate.filter(|_| has_met) {
                    changes.push(Change::of(fate, batch.author));
                    continue;
                }
                let old = rows.remove(&step.row).or_else(|| fate?.old.clone());
                let new = match step.is_last {
                    true => fate.and_then(|fate| fate.new.clone()),
                    false => {
                        let row = self.row_after(merger, next_column, step, old.clone());
                        Some(with_settings_of(self.stmt, &merger.table().owner, row).await?)
                    }
                };
                rows.extend(new.clone().filter(|_| !step.is_last).map(|new| (step.row, new)));
                let (assigned, edits) = (ordinals(merger.table(), &batch.assigned), step.edits.as_ref());
                changes.push(Change { old, new, assigned, author: batch.author, fate, edits });
            }
            let statement = (acts.len().min(batch.start as usize), batch.depth);
            acts.push(Act { merger: table.map(|(merger, _)| merger), statement, batch, changes });
        }
        Ok(acts)
    }

    /// A table's merger, and the first column that is newer than the write.
    fn table(&self, id: u32) -> Option<(&'a TableMerger, u32)> {
        let at = self.write.tables.iter().position(|written| written.id == id)?;
        Some((&self.mergers[at], self.write.tables[at].next_column))
    }

    /// Each row's fate, and whether it is an insertion that has met a row. A row that the merge has left alone is missing.
    fn fates_by_row(&self) -> Result<HashMap<u32, (Option<&'a Fate>, bool)>> {
        let (mut inserted, mut fates) = (BTreeSet::new(), HashMap::new());
        for batch in &self.write.batches {
            let Some((merger, _)) = self.table(batch.table) else { continue };
            inserted
                .extend(batch.steps.iter().filter(|_| batch.is(TriggerEvent::Insert)).map(|step| step.row));
            for step in batch.steps.iter().filter(|step| step.is_last) {
                let is_inserted = inserted.contains(&step.row);
                if is_inserted && batch.is(TriggerEvent::Delete) {
                    fates.insert(step.row, (None, false));
                } else if let Some(fate) = self.fates.get(&(batch.table, merger.key(&step.key)?, is_inserted))
                {
                    fates.insert(step.row, (Some(fate), is_inserted && fate.old.is_some()));
                }
            }
        }
        Ok(fates)
    }

    /// The row that a step leaves, which is not its last one.
    async fn row_after(
        &self,
        merger: &TableMerger,
        next_column: u32,
        step: &Step,
        old: Option<TableRow>,
    ) -> Result<TableRow> {
        let owner = self.stmt.as_role(&merger.table().owner);
        let Some(row) = old else {
            let inserted = RowRecord { key: step.key.clone(), new: step.new.clone(), ..RowRecord::default() };
            return merger.create(&owner, &inserted, next_column, self.turn).await;
        };
        let merged = self.assign(merger, merger.fill(row, &step.moves_to)?, &step.old, &step.new).await?;
        merger.finish(merged, self.turn)
    }

    /// Merges values into a row without stamps, so that none of them loses.
    async fn assign(
        &self,
        merger: &TableMerger,
        row: TableRow,
        old: &Values,
        new: &Values,
    ) -> Result<Current> {
        let mut merged = Current { row, stamps: RowStamps::default() };
        let change = table::Change { key: &Values::new(), old, new, seen: &RowStamps::default() };
        let owner = self.stmt.as_role(&merger.table().owner);
        merger.merge(&owner, change, &mut merged, self.turn, &mut Vec::new()).await?;
        Ok(merged)
    }

    /// The new row of a change before its BEFORE triggers have edited it.
    async fn proposed(&self, merger: &TableMerger, change: &Change<'_>) -> Result<Option<TableRow>> {
        let proposed = change.fate.and_then(|fate| fate.proposed.as_ref());
        let Some(mut row) = proposed.or(change.new.as_ref()).cloned() else { return Ok(None) };
        let Some(edits) = change.edits else { return Ok(Some(row)) };
        if let Some(old) = &change.old {
            let ids: Vec<u32> = edits.unassigned.iter().chain(edits.new.keys()).copied().collect();
            for at in ordinals(merger.table(), &ids) {
                row[at].clone_from(&old[at]);
            }
        }
        let merged = self.assign(merger, merger.fill(row, &edits.given)?, &edits.old, &edits.new);
        Ok(Some(with_settings_of(self.stmt, &merger.table().owner, merged).await?.row))
    }

    async fn play<'p>(&self, acts: &'p [Act<'p>]) -> Result<Vec<Conflict>> {
        for merger in self.mergers {
            self.put(merger, self.fates_of(merger).map(|fate| (fate.new.as_ref(), fate.old.as_ref())))
                .await?;
        }
        let (mut ends, mut doubted) = (BTreeMap::new(), BTreeSet::new());
        for (at, act) in acts.iter().enumerate() {
            let Some(merger) = act.merger else { continue };
            ends.insert(act.statement, at);
            let is_in_doubt = |change: &Change<'_>| {
                change.doubt().is_some() && has_row_triggers_for(merger.table(), change.rows().event())
            };
            doubted.extend(act.changes.iter().any(is_in_doubt).then_some(act.statement));
        }
        let (mut progress, mut played) = (Progress::default(), BTreeMap::new());
        for (start, depth) in doubted {
            // The statements of a function have run with the statement that has called it.
            if played.get(&depth).is_some_and(|end| start <= *end) {
                continue;
            }
            let end = ends[&(start, depth)];
            played.insert(depth, end);
            self.advance(acts, start, &mut progress).await?;
            // Deeper acts are the effects of the triggers that now run again.
            let own: Vec<_> = acts[start..=end].iter().filter(|act| act.statement.1 == depth).collect();
            Box::pin(self.play_statement(&own, &mut progress)).await?;
        }
        if !progress.deferred.is_empty() {
            self.advance(acts, acts.len(), &mut progress).await?;
            // At the end of the transaction no trigger waits any longer.
            let end = Batch { all_wait: Some(false), author: self.write.last_author, ..Batch::default() };
            self.call_deferred(&end, &mut progress).await?;
        }
        Ok(progress.listed.into_values().cloned().collect())
    }

    /// Writes the rows of the acts before `end`, without their triggers.
    async fn advance(&self, acts: &[Act<'_>], end: usize, progress: &mut Progress<'_>) -> Result<()> {
        for act in &acts[std::mem::replace(&mut progress.acts, end)..end] {
            match act.merger {
                Some(merger) => self.put_changes(merger, &act.changes).await?,
                None => self.call_deferred(act.batch, progress).await?,
            }
        }
        Ok(())
    }

    /// Writes the rows of one statement with their triggers, and undoes all of that.
    async fn play_statement<'p>(&self, acts: &[&'p Act<'p>], progress: &mut Progress<'p>) -> Result<()> {
        let mut guards = BTreeMap::new();
        for (merger, act) in acts.iter().filter_map(|act| Some((act.merger?, act))) {
            for change in &act.changes {
                if let Entry::Vacant(entry) = guards.entry((merger.table().id, change.author)) {
                    entry.insert(self.guard(merger, change.author)?);
                }
            }
        }
        let caller_of = |Firing { merger, change, .. }: Firing<'_>| {
            let guard = guards[&(merger.table().id, change.author)].as_ref()?;
            Some((guard.clone(), guard.caller(self.stmt, merger.table(), change.rows().event())?))
        };
        let all: Vec<&Guard> = guards.values().flatten().map(Arc::as_ref).collect();
        undone(self.stmt, all, async {
            let mut firings = Vec::new();
            let mut written = BTreeMap::<_, [Vec<TableRow>; 2]>::new();
            for act in acts {
                let Some(merger) = act.merger else { continue };
                for changes in act.changes.chunks(rows_at_once(merger, &act.changes)) {
                    for change in changes {
                        let firing = Firing { merger, batch: act.batch, change };
                        let Some((_, mut caller)) = caller_of(firing) else { continue };
                        let new = self.proposed(merger, change).await?;
                        caller.place(act.batch, act.batch.actions);
                        caller.before(RowChange { new: new.as_ref(), ..change.rows() }).await?;
                        let [old, new] = written.entry(firing.write()).or_default();
                        old.extend(change.old.clone());
                        new.extend(change.new.clone());
                        self.check_effects(firing, &caller, progress)?;
                        firings.push(firing);
                    }
                    self.put_changes(merger, changes).await?;
                }
            }
            // The AFTER triggers of an action's rows run in the statement that has caused it.
            let actions = acts.iter().map(|act| act.batch.actions).min().unwrap_or_default();
            // Without batches, a row has no author if an action has changed it, and its cause is not recorded.
            let only_user = if self.write.batches.is_empty() { self.write.only_user() } else { None };
            for firing in firings {
                let Some((guard, mut caller)) = caller_of(firing) else { continue };
                let is_cause = |batch: &&Batch| {
                    batch.start == firing.batch.start && batch.actions == actions && !batch.steps.is_empty()
                };
                let cause = match firing.batch.actions > actions {
                    true => {
                        acts.iter().map(|act| act.batch).rfind(is_cause).and_then(|batch| self.user_of(batch))
                    }
                    false => only_user.filter(|_| firing.change.author.is_none()),
                };
                if let Some(user) = cause {
                    caller.act_as(user.name(&self.stmt.catalog)?);
                }
                caller.place(firing.batch, actions);
                caller.after(firing.change.rows(), &written[&firing.write()]).await?;
                self.check_effects(firing, &caller, progress)?;
                if caller.has_deferred() {
                    progress.deferred.push((firing, guard, caller));
                }
            }
            Ok(())
        })
        .await
    }

    /// Calls the deferred triggers that the modes of this moment let go.
    async fn call_deferred(&self, moment: &Batch, progress: &mut Progress<'_>) -> Result<()> {
        let mut deferred = std::mem::take(&mut progress.deferred);
        for (.., caller) in &mut deferred {
            caller.place(moment, 0);
            if let Some(user) = self.user_of(moment) {
                caller.act_as(user.name(&self.stmt.catalog)?);
            }
        }
        let guards: Vec<&Guard> = deferred.iter().map(|(_, guard, _)| &**guard).collect();
        undone(self.stmt, guards, async {
            for (firing, _, caller) in &deferred {
                caller.deferred().await?;
                self.check_effects(*firing, caller, progress)?;
            }
            Ok(())
        })
        .await?;
        deferred.retain(|(.., caller)| caller.has_deferred());
        progress.deferred = deferred;
        Ok(())
    }

    fn user_of(&self, batch: &Batch) -> Option<&'a Role> {
        Some(&self.write.authors.get(batch.author? as usize)?.user)
    }

    fn guard(&self, merger: &TableMerger, author: Option<u32>) -> Result<Option<Arc<Guard>>> {
        let Some(author) = self.write.author(&self.stmt.catalog, merger.table(), author) else {
            return Ok(None);
        };
        self.guards.of(self.stmt, merger.table(), author, Deed::Firing)
    }

    /// Rejects the write, or lists a row, if triggers have had effects that the write may lack.
    fn check_effects<'p>(
        &self,
        firing: Firing<'p>,
        caller: &Caller,
        progress: &mut Progress<'p>,
    ) -> Result<()> {
        let (Firing { merger, change, .. }, (has_written, has_effects)) = (firing, caller.writes());
        match (change.doubt(), &change.old) {
            (Some(Doubt::NewGuards(conflict)), _) if has_effects && firing.batch.has_triggered => {
                progress.listed.insert((merger.table().id.0, &conflict.key), conflict);
                Ok(())
            }
            (Some(Doubt::NewGuards(_)), _) if has_effects => {
                let name = &merger.table().name;
                let message = format!("the write lacks the effects of a newer trigger of table \"{name}\"");
                Err(SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message))
            }
            (Some(Doubt::LacksUpdate), Some(met)) if has_written => {
                Err(duplicate_key(self.stmt, merger.table(), &merger.writer.primary, met))
            }
            _ => Ok(()),
        }
    }

    async fn put_changes(&self, merger: &TableMerger, changes: &[Change<'_>]) -> Result<()> {
        self.put(merger, changes.iter().map(|change| (change.old.as_ref(), change.new.as_ref()))).await
    }

    /// Replaces old rows by new ones. Its statement keeps all that it queues or logs to itself.
    fn put<'r>(
        &'r self,
        merger: &'r TableMerger,
        rows: impl Iterator<Item = (Option<&'r TableRow>, Option<&'r TableRow>)>,
    ) -> BoxFuture<'r, Result<()>> {
        let mut out = Outcome::default();
        for (old, new) in rows {
            let (removed, added) = match old.and(new) {
                Some(_) => (&mut out.old, &mut out.new),
                None => (&mut out.removed, &mut out.added),
            };
            removed.extend(old.cloned());
            added.extend(new.cloned());
        }
        let env = Environment { deferred: Deferred::default(), ..self.stmt.within(Vec::new()) };
        let role = &merger.table().owner;
        let mut stage = Statement::new(self.stmt.planned.clone(), env).as_role(role);
        stage.turn.clone_from(&self.stmt.turn);
        Box::pin(async move { with_settings_of(self.stmt, role, merger.put(&stage, &out)).await })
    }
}

/// The ordinals of those of these columns that still exist.
fn ordinals(table: &TableDesc, ids: &[u32]) -> Vec<usize> {
    (0..table.columns.len()).filter(|at| ids.contains(&table.columns[*at].id.0)).collect()
}

/// A BEFORE trigger finds the earlier rows of its statement written, unless the rows may trade unique values.
fn rows_at_once(merger: &TableMerger, changes: &[Change<'_>]) -> usize {
    let may_trade = |change: &Change<'_>| {
        let (Some(old), Some(new)) = (&change.old, &change.new) else { return false };
        let changed = differing(merger.table(), from_ref(old), from_ref(new));
        !merger.writer.exclusions.is_empty()
            || merger.writer.unique_indexes().any(|index| index.is_constrained_by(&changed))
    };
    if changes.iter().any(may_trade) { changes.len() } else { 1 }
}
