//! What becomes of keys that have changed: constraints are looked at, and rows follow their parents.

use std::collections::BTreeSet;
use std::sync::Arc;

use meridian_catalog::{KeyAction, Reader, TableRef, TriggerEvent};
use meridian_datum::{CastContext, Datum, Result, SqlError, SqlState, cast};
use meridian_kv_api::Locking;
use meridian_plan::modify::{Check, InsertSource, Modify, ModifyAction};
use meridian_plan::partition::PARTITION_CHECK;
use meridian_plan::{Expr, Operator, Plan, PlanContext, plan_check, plan_default, plan_domain_check};

use super::link::{Finder, Link, Side};
use super::{moving, turn};
use crate::context::Statement;
use crate::dml::{Changes, Pace, TableRow, Target, Triggers};
use crate::eval::Row;
use crate::table::unfinished_change;

/// Keys of a foreign key that a write has touched.
#[derive(Debug)]
pub(crate) struct KeyEvent {
    pub(crate) link: Arc<Link>,
    pub(crate) cause: Cause,
    pub(crate) keys: Vec<KeyChange>,
}

/// How a key was touched.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Cause {
    /// Rows refer to it, and no parent had it.
    Referring,
    /// The parent that had it is gone.
    Removed,
    /// Or has another one.
    Changed,
}

impl Cause {
    /// Whose values the keys are.
    pub(super) fn side(self) -> Side {
        if self == Cause::Referring { Side::Child } else { Side::Parent }
    }
}

/// A key, and the one that the parent has instead.
#[derive(Debug)]
pub(crate) struct KeyChange {
    /// A parent's key may be followed by its region: see [`Link::key_with_region`].
    pub(crate) key: Vec<Datum>,
    pub(crate) next: Option<Vec<Datum>>,
}

impl KeyChange {
    pub(super) fn old_keys(changes: &[KeyChange]) -> Vec<&[Datum]> {
        changes.iter().map(|change| &change.key[..]).collect()
    }
}

impl KeyEvent {
    /// Whether rows of the child follow their parent, which they do as the child's owner.
    pub(crate) fn writes(&self) -> bool {
        self.action().writes()
    }

    pub(super) fn action(&self) -> KeyAction {
        match self.cause {
            Cause::Referring => KeyAction::NoAction,
            Cause::Removed => self.link.key().on_delete,
            Cause::Changed => self.link.key().on_update,
        }
    }

    /// Does what the constraint asks for.
    pub(crate) async fn follow(self, stmt: &Statement) -> Result<()> {
        // A trigger of the child can keep a row from following its parent, and so make it an orphan.
        let may_stay = self.link.keeps_flags()
            && self.writes()
            && stmt.catalog.triggers(self.link.child()).iter().any(|trigger| trigger.is_of_rows);
        let left = may_stay
            .then(|| (self.link.clone(), self.keys.iter().map(|k| k.key.clone()).collect::<Vec<_>>()));
        self.act(stmt).await?;
        match left {
            Some((link, keys)) => Box::pin(link.flag_referred(stmt, keys)).await,
            None => Ok(()),
        }
    }

    async fn act(mut self, stmt: &Statement) -> Result<()> {
        let action = self.action();
        let reused = match &stmt.turn {
            Some(turn) if self.cause != Cause::Referring => {
                Box::pin(self.at_turn(stmt, turn.own_rows())).await?
            }
            _ => Vec::new(),
        };
        if self.writes() && self.link.is_unfinished() {
            // The key may never come to exist, so the statement waits for the outcome if any row would follow.
            let finder = self.link.finder(stmt)?;
            let referred = referred_to(stmt, &finder, Locking::SHARED, self.keys).await?;
            return if referred.is_empty() { Ok(()) } else { Err(unfinished_change(self.link.child())) };
        }
        if self.writes() {
            let child = self.link.child().id;
            stmt.lock_for_writing(child.into()).await?;
        }
        let deletes = (action, self.cause) == (KeyAction::Cascade, Cause::Removed);
        if self.writes()
            && let Some(declared) = moving::origin(&stmt.catalog, &self.link, action, deletes)
        {
            return Box::pin(moving::follow(stmt, self, action, declared)).await;
        }
        let KeyEvent { link, cause, keys } = self;
        if action == KeyAction::NoAction {
            let mut keys: Vec<Vec<Datum>> = keys.into_iter().map(|k| k.key).collect();
            keys.sort_unstable();
            keys.dedup_by(|a, b| link.is_same_key(a, b));
            let broken = broken_by(stmt, &link, cause, keys).await?;
            return match broken.first() {
                None => Ok(()),
                Some(_) if stmt.deferred.waits((link.key().oid, link.key().timing)) => {
                    stmt.deferred.add(&link, cause, broken);
                    Ok(())
                }
                Some(key) => Err(violation(stmt, &link, cause, key)),
            };
        }
        let finder = link.finder(stmt)?;
        if action == KeyAction::Restrict {
            let referred = referred_to(stmt, &finder, Locking::SHARED, keys).await?;
            return referred.first().map_or(Ok(()), |k| Err(violation(stmt, &link, cause, &k.key)));
        }
        let (event, set) = match (action, cause) {
            (KeyAction::Cascade, Cause::Removed) => (TriggerEvent::Delete, &[][..]),
            (_, Cause::Removed) => (TriggerEvent::Update, link.key().set_on_delete()),
            _ => (TriggerEvent::Update, &link.key().columns[..]),
        };
        let changed: Vec<usize> = set.iter().map(|id| link.child().ordinal(*id)).collect();
        let triggers = Triggers::of(stmt, link.child());
        if let Some(triggers) = &triggers {
            Box::pin(triggers.before_statement(stmt, event, &changed)).await?;
        }
        stmt.nested_writes.hold_rows();
        let mut memory = stmt.memory.reservation();
        let mut found = finder.rows(stmt, &keys, &mut memory).await?;
        if let Some(turn) = &stmt.turn {
            turn::select_followers(
                stmt,
                turn.own_rows(),
                (&*link, cause, event),
                &keys,
                &reused,
                &mut found,
            )?;
        }
        let has_rows = found.iter().any(|rows| !rows.is_empty());
        if has_rows && stmt.catalog.has_publications() {
            stmt.catalog.check_replica_identity(link.child(), event == TriggerEvent::Delete)?;
        }
        if has_rows {
            let setter = (!deletes).then(|| Setter::new(stmt, action, link.child(), &changed)).transpose()?;
            Box::pin(write_children(stmt, (&link, &finder), setter, &keys, found)).await?;
        }
        if let Some(triggers) = &triggers {
            Box::pin(triggers.after_statement(stmt, event, &changed)).await?;
        }
        if has_rows && action == KeyAction::SetDefault {
            // A row whose default is the old key is as it was, so that nobody has looked for its parent.
            let keys = keys.into_iter().map(|k| k.key).collect();
            let broken = broken_by(stmt, &link, cause, keys).await?;
            return broken.first().map_or(Ok(()), |key| Err(violation(stmt, &link, cause, key)));
        }
        Ok(())
    }
}

/// Deletes rows whose parents are gone.
pub(crate) async fn delete_children(stmt: &Statement, child: &TableRef, rows: Vec<TableRow>) -> Result<()> {
    let plan = delete_of(stmt, child)?;
    let changes = Changes { old: rows, ..Changes::default() };
    Target::of_action(stmt, &plan, &[])?.apply(changes, &[], &mut Vec::new()).await.map(drop)
}

/// Computes the values that an action gives to columns of referring rows.
pub(super) struct Setter<'a> {
    action: KeyAction,
    table: &'a TableRef,
    changed: &'a [usize],
    defaults: Vec<Expr>,
    /// The ordinals of changed columns that have a domain, each with its check. A default checks its own value.
    domains: Vec<(usize, Expr)>,
}

impl<'a> Setter<'a> {
    pub(super) fn new(
        stmt: &Statement,
        action: KeyAction,
        table: &'a TableRef,
        changed: &'a [usize],
    ) -> Result<Self> {
        let default = |o: &usize| {
            with_context(stmt, |ctx| plan_default(ctx, &stmt.owner_of(table), table, &table.columns[*o]))
        };
        let defaults = changed.iter().filter(|_| action == KeyAction::SetDefault).map(default);
        let mut domains = Vec::new();
        for &ordinal in changed {
            let ty = table.part_type(ordinal);
            if action != KeyAction::SetDefault && ty.is_domain() {
                let check = with_context(stmt, |ctx| plan_domain_check(ctx, &stmt.owner_of(table), ty))?;
                domains.push((ordinal, check));
            }
        }
        Ok(Setter { action, table, changed, defaults: defaults.collect::<Result<_>>()?, domains })
    }

    /// The row after the action.
    pub(super) async fn apply(
        &self,
        stmt: &Statement,
        link: &Link,
        change: &KeyChange,
        row: &[Datum],
    ) -> Result<TableRow> {
        let mut next = row.to_vec();
        for (at, &ordinal) in self.changed.iter().enumerate() {
            next[ordinal] = match (self.action, &change.next) {
                (KeyAction::SetDefault, _) => stmt.ctx().constant(&self.defaults[at]).await?,
                (KeyAction::Cascade, Some(key)) => {
                    let (from, to) = (link.parent().part_type(link.to()[at]), self.table.part_type(ordinal));
                    cast(&stmt.eval, key[at].clone(), &from.base(), &to.base(), CastContext::Assignment)?
                }
                _ => Datum::Null,
            };
        }
        for (ordinal, check) in &self.domains {
            stmt.ctx().value(check, Row::Values(std::slice::from_ref(&next[*ordinal]))).await?;
        }
        Ok(next)
    }
}

/// Updates the rows that were `found` for each key, or deletes them if there is no `setter`.
async fn write_children(
    stmt: &Statement,
    (link, finder): (&Link, &Finder<'_>),
    setter: Option<Setter<'_>>,
    keys: &[KeyChange],
    found: Vec<Vec<TableRow>>,
) -> Result<()> {
    let plan = match &setter {
        Some(setter) => update_of(stmt, link.child(), setter.changed)?,
        None => delete_of(stmt, link.child())?,
    };
    let defaults = setter.as_ref().map(|setter| setter.defaults.as_slice()).unwrap_or_default();
    let target = Target::of_action(stmt, &plan, defaults)?;
    // A default may read the rows that have got theirs.
    let is_by_row = target.pace == Pace::Row && !defaults.is_empty();
    // In PostgreSQL each key's action is a statement, which finds the rows as earlier triggers have left them.
    let is_by_key = keys.len() > 1 && target.triggers_may_write_own_table() && !takes_later_key(keys);
    let mut changes = Changes::default();
    for (change, mut rows) in keys.iter().zip(found) {
        if is_by_key {
            target.apply(std::mem::take(&mut changes), &[], &mut Vec::new()).await?;
            stmt.nested_writes.release_rows();
            stmt.nested_writes.hold_rows();
            let mut memory = stmt.memory.reservation();
            rows = finder.rows(stmt, std::slice::from_ref(change), &mut memory).await?.remove(0);
        }
        for row in rows {
            if let Some(setter) = &setter {
                let new = setter.apply(stmt, link, change, &row).await?;
                if let Some(own) = stmt.turn.as_ref().and_then(|turn| turn.own_rows()) {
                    own.note_follower(link.child(), [&row[..], &new[..]], link.key().oid, setter.changed);
                }
                changes.new.push(new);
            }
            changes.old.push(row);
            if is_by_row {
                target.apply(std::mem::take(&mut changes), &[], &mut Vec::new()).await?;
            }
        }
    }
    let is_unique = |setter: &Setter<'_>| {
        target.writer.unique_indexes().any(|index| index.is_constrained_by(setter.changed))
    };
    if setter.as_ref().is_some_and(is_unique) && takes_later_key(keys) {
        return target.apply_traded(changes).await;
    }
    target.apply(changes, &[], &mut Vec::new()).await.map(drop)
}

/// `true` if a parent has taken the key that a later one gives up. Its children would follow both.
fn takes_later_key(keys: &[KeyChange]) -> bool {
    let mut taken: BTreeSet<&[Datum]> = BTreeSet::new();
    keys.iter().any(|KeyChange { key, next }| {
        let Some(next) = next else { return false };
        let is_taken = taken.contains(&key[..next.len()]);
        taken.insert(next);
        is_taken
    })
}

fn no_input() -> Plan {
    Plan { op: Operator::Values { rows: Vec::new() }, types: Vec::new().into(), rows: 0.0 }
}

/// The UPDATE of an action. Its assignments only tell triggers and indexes which columns change.
pub(super) fn update_of(stmt: &Statement, table: &TableRef, changed: &[usize]) -> Result<Modify> {
    let assignments = changed.iter().map(|at| (*at, Expr::Const(Datum::Null, table.part_type(*at).clone())));
    let action = ModifyAction::Update { input: no_input(), assignments: assignments.collect() };
    Ok(Modify { action, ..nested(stmt, table, true)? })
}

/// The DELETE of an action.
pub(super) fn delete_of(stmt: &Statement, table: &TableRef) -> Result<Modify> {
    Ok(Modify { action: ModifyAction::Delete { input: no_input() }, ..nested(stmt, table, false)? })
}

pub(crate) fn with_context<T>(stmt: &Statement, f: impl FnOnce(&PlanContext<'_>) -> Result<T>) -> Result<T> {
    f(&PlanContext {
        snapshot: &stmt.catalog,
        database: stmt.session.database(),
        user: &stmt.session.user(),
        // Cascades and merges bind a table's definitions as its owner, who may never have been a role.
        is_unlisted: stmt.session.is_unlisted() || stmt.session.owner().is_some(),
        session_user: &meridian_datum::Observed::new(&*stmt.session.user()),
        row_security: true,
        self_grant: Default::default(),
        rights_version: Default::default(),
        search_path: &stmt.session.search_path(),
        unquoted_body: None,
        is_built_in_body: false,
        param_types: &[],
        eval: &stmt.eval,
        variables: &meridian_plan::NO_VARIABLES,
        random_serials: false,
        reverses_sequences: false,
        checks_bodies: false,
        body_rules: Default::default(),
        steering: Default::default(),
    })
}

/// A write to a table that no statement has written.
pub(crate) fn nested(stmt: &Statement, table: &TableRef, has_new_rows: bool) -> Result<Modify> {
    let mut checks = Vec::new();
    for (name, text) in table.write_checks().into_iter().filter(|_| has_new_rows) {
        let condition = with_context(stmt, |ctx| plan_check(ctx, &stmt.owner_of(table), table, &text))?;
        checks.push(Check { name, condition, of_view: false });
    }
    if has_new_rows && let Some(text) = stmt.catalog.partition_condition(table, Reader::Planner)? {
        let condition = with_context(stmt, |ctx| plan_check(ctx, &stmt.owner_of(table), table, &text))?;
        checks.push(Check { name: PARTITION_CHECK.to_owned(), condition, of_view: false });
    }
    Ok(Modify {
        table: table.clone(),
        action: ModifyAction::Insert { source: InsertSource::Rows(Vec::new()), on_conflict: None },
        checks,
        returning: None,
        returns_old: None,
        parent: table.interleave.and_then(|i| stmt.catalog.table(i.parent).cloned()),
        children: stmt.catalog.children(table.id).cloned().collect(),
        has_keys: true,
        routing: None,
    })
}

/// Those of the parents' keys to which rows refer.
pub(super) async fn referred_to(
    stmt: &Statement,
    finder: &Finder<'_>,
    locking: Locking,
    keys: Vec<KeyChange>,
) -> Result<Vec<KeyChange>> {
    let found = finder.are_referred_to(stmt, Side::Parent, &KeyChange::old_keys(&keys), locking).await?;
    Ok(keys.into_iter().zip(found).filter(|(_, is)| *is).map(|(key, _)| key).collect())
}

/// Those of the keys that break the constraint: some row refers to them, and no parent has them.
pub(super) async fn broken_by(
    stmt: &Statement,
    link: &Link,
    cause: Cause,
    keys: Vec<Vec<Datum>>,
) -> Result<Vec<Vec<Datum>>> {
    let side = cause.side();
    // What is likely to settle it comes first.
    let keys = match side {
        Side::Child => {
            let (mut orphans, whole): (Vec<_>, Vec<_>) =
                keys.into_iter().partition(|key| link.mixes_nulls(key));
            orphans.extend(link.without_parent(stmt, side, whole).await?);
            orphans
        }
        Side::Parent if link.key().has_period => return Box::pin(link.still_needed(stmt, keys)).await,
        Side::Parent => keys,
    };
    if keys.is_empty() {
        return Ok(keys);
    }
    let finder = link.finder(stmt)?;
    let values: Vec<&[Datum]> = keys.iter().map(Vec::as_slice).collect();
    let found = finder.are_referred_to(stmt, side, &values, Locking::SHARED).await?;
    let keys: Vec<Vec<Datum>> = keys.into_iter().zip(found).filter(|(_, is)| *is).map(|(k, _)| k).collect();
    match side {
        Side::Parent if !keys.is_empty() => {
            let referred = keys.len();
            let broken = link.without_parent(stmt, side, keys).await?;
            if let Some(used) = stmt.deferred.used_rights().filter(|_| broken.len() < referred) {
                used.note_handed_over(link.key().oid);
            }
            Ok(broken)
        }
        _ => Ok(keys),
    }
}

/// 23503.
#[cold]
pub(super) fn violation(stmt: &Statement, link: &Link, cause: Cause, key: &[Datum]) -> SqlError {
    let (child, parent) = (link.child(), link.parent());
    if link.is_unfinished() {
        return unfinished_change(child);
    }
    if cause == Cause::Referring && link.mixes_nulls(key) {
        return link.mixed(stmt);
    }
    let text = link.text(stmt, cause.side(), key);
    if cause == Cause::Referring {
        let detail = format!("{text} is not present in table \"{}\".", parent.name);
        return link.refused(stmt).with_detail(detail);
    }
    let action = if cause == Cause::Removed { link.key().on_delete } else { link.key().on_update };
    // PostgreSQL 18 tells RESTRICT from NO ACTION.
    if action == KeyAction::Restrict && stmt.eval.postgres_version().is_18() {
        let message = format!(
            "update or delete on table \"{}\" violates RESTRICT setting of foreign key constraint \"{}\" on table \"{}\"",
            parent.name,
            link.key().name,
            child.name
        );
        return SqlError::new(SqlState::RESTRICT_VIOLATION, message)
            .with_detail(format!("{text} is referenced from table \"{}\".", child.name))
            .with_table(stmt.catalog.schema_name(child), child.name.clone())
            .with_constraint(link.key().name.clone());
    }
    let rule = match link.key() {
        key if key.interleaves => "interleaving of".to_owned(),
        key => format!("foreign key constraint \"{}\" on", key.name),
    };
    let message =
        format!("update or delete on table \"{}\" violates {rule} table \"{}\"", parent.name, child.name);
    SqlError::new(SqlState::FOREIGN_KEY_VIOLATION, message)
        .with_detail(format!("{text} is still referenced from table \"{}\".", child.name))
        .with_table(stmt.catalog.schema_name(child), child.name.clone())
        .with_constraint(link.key().name.clone())
}
