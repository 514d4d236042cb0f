//! The schema changes of an open transaction (docs/decisions/0072).
//!
//! They stay in memory until the commit, so the transaction needs the lock on the version record only then.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use async_trait::boxed;
use meridian_keys::JobId;
use meridian_kv_api::{KvTxn, Locking};
use meridian_types::Gate;
use rpds::{RedBlackTreeMapSync, VectorSync};

use super::apply::{NameEntry, names_of};
use super::claims::{Claims, differing};
use super::holds::Holds;
use super::{
    CatalogChange, CatalogError, CatalogStore, CatalogVersion, Descriptor, DroppedTable, ObjectKind, corrupt,
    descriptor_key,
};
use crate::descriptor::TableDesc;
use crate::ids::{DatabaseId, SchemaId, TableId};
use crate::job::{JobWork, gather_removals};
use crate::role::{RoleDesc, RoleId, Roles};
use crate::snapshot::{CatalogSnapshot, Relation};

/// Uncommitted changes, and the catalog that results from them. Cheap to clone, for savepoints.
#[derive(Clone, Debug)]
pub struct Draft {
    base: Arc<CatalogSnapshot>,
    catalog: Arc<CatalogSnapshot>,
    /// The changes in order. Each step leaves a consistent catalog.
    steps: VectorSync<Vec<CatalogChange>>,
    /// The outcome of all steps; `None` for what they have dropped.
    descriptors: RedBlackTreeMapSync<u32, Option<Descriptor>>,
    roles: RedBlackTreeMapSync<String, Option<RoleDesc>>,
    claims: Claims,
    /// A change can invalidate plans of other sessions, so the commit needs an announced activation.
    pub concerns_plans: bool,
    /// The tables that the changes only annotate, while another statement has their claims and scaffolds.
    pub passed: Vec<TableId>,
    /// The holds of a job that begins with these changes.
    taken: Holds,
    /// The job of the transaction's scaffolds, which the transaction itself does not see.
    scaffold_job: Option<JobId>,
    /// Counts the transaction's changes of tables that may have scaffolds. A savepoint returns to its count.
    pub table_changes: usize,
    /// Lets the node know the homes of the transaction's new storage.
    reservations: VectorSync<crate::Reservation>,
    source: Source,
}

/// Where a draft's changes come from, which decides what they rely on.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Source {
    /// The statements of a transaction, each planned on the draft so far.
    Block,
    /// A lone statement that was planned on this version, or else a job's step. A job is not planned again: the
    /// version of its table is its only precondition.
    Lone { planned_on: Option<u64> },
}

impl Draft {
    /// A draft without changes.
    pub fn new(base: Arc<CatalogSnapshot>) -> Self {
        Draft {
            catalog: base.clone(),
            base,
            steps: VectorSync::new_sync(),
            descriptors: RedBlackTreeMapSync::new_sync(),
            roles: RedBlackTreeMapSync::new_sync(),
            claims: Claims::default(),
            concerns_plans: false,
            passed: Vec::new(),
            taken: Holds::default(),
            scaffold_job: None,
            table_changes: 0,
            reservations: VectorSync::new_sync(),
            source: Source::Block,
        }
    }

    /// The draft of a lone statement or of a job's step. Nothing is planned on it, so [`Draft::catalog`] stays `base`.
    pub fn lone(base: Arc<CatalogSnapshot>, changes: Vec<CatalogChange>, planned_on: Option<u64>) -> Self {
        let (claims, source) = (Claims::of(&changes, &base), Source::Lone { planned_on });
        Draft { claims, source, steps: VectorSync::new_sync().push_back(changes), ..Draft::new(base) }
    }

    /// Lets a job begin with these holds. It waits for the open transactions that have changed what it is to hold.
    pub fn take(&mut self, holds: Holds) {
        self.claims.add(&Claims::needing(&holds.objects()));
        self.taken = holds;
    }

    /// The holds of the job that begins with the draft.
    pub fn taken(&self) -> &Holds {
        &self.taken
    }

    /// `true` if there is nothing to store.
    pub fn is_empty(&self) -> bool {
        self.steps.is_empty() && self.scaffold_job.is_none()
    }

    /// Keeps a reservation for as long as the changes so far.
    pub fn keep(&mut self, reservation: crate::Reservation) {
        self.reservations.push_back_mut(reservation);
    }

    /// The job of the transaction's scaffolds.
    pub fn scaffold_job(&self) -> Option<JobId> {
        self.scaffold_job
    }

    /// Makes the scaffolds of a job the transaction's own. They are hidden from it, and its commit removes them.
    pub fn own_scaffolds(&mut self, job: JobId) {
        if self.scaffold_job.replace(job) != Some(job) {
            self.concerns_plans = true;
            self.catalog = Arc::new(self.over(&self.base));
        }
    }

    /// The tables of `base` that have an own scaffold and that no step has changed, without that scaffold.
    fn bared(&self, base: &CatalogSnapshot) -> Vec<TableDesc> {
        let tables = self.scaffold_job.into_iter().flat_map(|job| base.scaffolded_by(job));
        tables.filter(|t| !self.descriptors.contains_key(&t.id.0)).map(|t| t.without_scaffold()).collect()
    }

    /// The catalog with the changes.
    pub fn catalog(&self) -> &Arc<CatalogSnapshot> {
        &self.catalog
    }

    /// The claims of all steps.
    pub fn claims(&self) -> &Claims {
        &self.claims
    }

    /// The claims that the commit locks.
    pub fn locks(&self) -> Claims {
        self.claims.without(&self.passed)
    }

    /// `true` if a step has changed the table, and has not passed its claims.
    pub fn has_claimed(&self, table: TableId) -> bool {
        self.descriptors.contains_key(&table.0) && !self.passed.contains(&table)
    }

    /// Adds a step with its claims. The tables that it changes are no longer `passed`.
    ///
    /// # Errors
    /// A name is taken, or a table is not the one that its change was made for. The draft is then unchanged.
    pub fn apply(&mut self, changes: Vec<CatalogChange>, claims: &Claims) -> Result<(), CatalogError> {
        assert_eq!(self.source, Source::Block, "a lone draft has one step");
        super::gated::check(&changes, |gate| self.catalog.has(gate))?;
        let (mut next, mut roles) = (BTreeMap::new(), BTreeMap::new());
        for change in &changes {
            match change {
                CatalogChange::CreateRole(role) | CatalogChange::ReplaceRole(role) => {
                    roles.insert(role.name.clone(), Some((**role).clone()));
                }
                CatalogChange::DropRole(name) => {
                    roles.insert(name.clone(), None);
                }
                CatalogChange::ReplaceTable(table) => {
                    let id = table.id.0;
                    let found = match next.get(&id) {
                        Some(Some(Descriptor::Table(earlier))) => Some(earlier.version),
                        _ => self
                            .catalog
                            .table(table.id)
                            .or(self.catalog.dropped_table(table.id))
                            .map(|t| t.version),
                    };
                    let found = found.ok_or(CatalogError::Gone { kind: ObjectKind::Relation, id })?;
                    if found + 1 != table.version {
                        return Err(CatalogError::Outdated {
                            id,
                            expected: table.version.saturating_sub(1),
                            found,
                        });
                    }
                }
                _ => {}
            }
            if let Some((id, new)) = change.descriptor() {
                // The transaction must see what others will read: without memos of the old descriptor, for example.
                let new = new.map(|new| Descriptor::decode(&new.encode(0))).transpose();
                next.insert(id, new.map_err(|e| corrupt(&descriptor_key(id).encode(), &e))?);
            }
        }
        self.check_names(&next)?;
        let mut catalog = changed(&self.catalog, 1, next.iter());
        if !roles.is_empty() {
            catalog = catalog.with_roles(self.catalog.roles().changed(roles.clone()));
            roles.into_iter().for_each(|(name, role)| self.roles.insert_mut(name, role));
        }
        self.catalog = Arc::new(catalog);
        self.passed.retain(|id| !next.contains_key(&id.0));
        next.into_iter().for_each(|(id, new)| self.descriptors.insert_mut(id, new));
        self.claims.add(claims);
        self.steps.push_back_mut(changes);
        Ok(())
    }

    fn check_names(&self, next: &BTreeMap<u32, Option<Descriptor>>) -> Result<(), CatalogError> {
        let mut taken = BTreeSet::new();
        for descriptor in next.values().flatten() {
            for name in names_of(descriptor) {
                let is_held = self.holder(descriptor, &name).is_some_and(|id| !next.contains_key(&id));
                if is_held || !taken.insert(name.key().encode()) {
                    return Err(CatalogError::Duplicate { kind: name.kind, name: name.name });
                }
            }
        }
        Ok(())
    }

    /// The id of the descriptor that has a name which `wanting` is to get.
    fn holder(&self, wanting: &Descriptor, name: &NameEntry) -> Option<u32> {
        let catalog = &self.catalog;
        Some(match wanting {
            Descriptor::Database(_) => catalog.database(&name.name)?.id.0,
            Descriptor::Schema(_) => catalog.schema(DatabaseId(name.parent), &name.name)?.id.0,
            Descriptor::Object(new) if name.kind != ObjectKind::Relation => {
                let mut alike = catalog
                    .objects_with(crate::directory::of_name(&new.head().name))
                    .filter(|o| o.head().schema.0 == name.parent && o.head().name == new.head().name);
                alike.find(|o| ObjectKind::of(o) == name.kind && o.unique_name() == name.name)?.id().0
            }
            _ => match catalog.relation_in(SchemaId(name.parent), &name.name)? {
                Relation::Table(table) | Relation::Index(table, _) => table.id.0,
                Relation::Object(object) => object.id().0,
                Relation::Virtual(_) => return None,
            },
        })
    }

    fn over(&self, base: &CatalogSnapshot) -> CatalogSnapshot {
        let bared: BTreeMap<u32, Option<Descriptor>> =
            self.bared(base).into_iter().map(|t| (t.id.0, Some(Descriptor::Table(Box::new(t))))).collect();
        let catalog = changed(base, self.steps.len() as u64, self.descriptors.iter().chain(&bared));
        let roles = self.roles.iter().map(|(name, role)| (name.clone(), role.clone())).collect();
        if self.roles.is_empty() { catalog } else { catalog.with_roles(base.roles().changed(roles)) }
    }

    /// Lays the changes over another catalog, which has passed [`Draft::check`].
    pub fn rebase(&mut self, base: &Arc<CatalogSnapshot>) {
        if !Arc::ptr_eq(&self.base, base) {
            self.catalog = if self.is_empty() { base.clone() } else { Arc::new(self.over(base)) };
            self.base = base.clone();
        }
    }

    /// Checks that the changes, which are right on `base`, are right on `newest` too.
    ///
    /// # Errors
    /// [`CatalogError::Overtaken`] if a version in between conflicts with them.
    pub fn check(&self, base: &CatalogSnapshot, newest: &CatalogSnapshot) -> Result<(), CatalogError> {
        if self.source == (Source::Lone { planned_on: None })
            || self.is_empty()
            || base.version() == newest.version()
        {
            return Ok(());
        }
        let overtaken = CatalogError::Overtaken { planned_on: base.version(), found: newest.version() };
        if self.breaks_roles(base.roles(), newest.roles()) {
            return Err(overtaken);
        }
        if self.source != Source::Block {
            self.claims.check(base, newest)?;
            return if self.names_lost_role(base, newest) { Err(overtaken) } else { Ok(()) };
        }
        let plain = (base.without_scaffolds(), newest.without_scaffolds());
        let (base, newest) = (plain.0.as_deref().unwrap_or(base), plain.1.as_deref().unwrap_or(newest));
        self.claims.check(base, newest)?;
        // One side has dropped or renamed a role, and the other has given it something.
        let roles =
            base.roles().differing(newest.roles()).chain(base.roles().differing(self.catalog.roles()));
        let is_orphaning = roles.filter_map(|id| base.roles().get(id)).any(|role| {
            (lacks_role(newest, role) && self.descriptors.keys().any(|id| self.catalog.names_role(*id, role)))
                || (lacks_role(&self.catalog, role)
                    && differing(base, newest).iter().any(|id| newest.names_role(*id, role)))
        });
        // A new publication may cover a new table, whose rows the transaction has not logged.
        let misses_rows = newest.has_publications() && {
            let after = self.over(newest);
            !self.descriptors.keys().all(|id| self.catalog.logs_the_same(&after, TableId(*id)))
        };
        // One side has changed a database's regions, and the other a table whose rows lie in them.
        let is_by_row = |catalog: &CatalogSnapshot, other: &CatalogSnapshot, id: &u32| {
            catalog.table(TableId(*id)).is_some_and(|table| !base.has_same_row_regions(other, table))
        };
        let misses_regions = self.descriptors.keys().any(|id| is_by_row(&self.catalog, newest, id))
            || (base.differs_in_regions(&self.catalog)
                && differing(base, newest).iter().any(|id| is_by_row(newest, &self.catalog, id)));
        if is_orphaning || misses_rows || misses_regions {
            return Err(overtaken);
        }
        Ok(())
    }

    /// `true` if the steps and the changes after `base` are each right for the roles, but not together: two new roles
    /// share an id, or a new membership leads to a dropped role or closes a circle. A role's id follows from its name,
    /// so the members of a dropped role would become those of the next one with that name.
    fn breaks_roles(&self, base: &Roles, newest: &Roles) -> bool {
        let mut changed: Vec<RoleId> = base.differing(newest).collect();
        if changed.is_empty() {
            return false;
        }
        let mut rows: BTreeMap<String, Option<RoleDesc>> = BTreeMap::new();
        for change in self.steps.iter().flatten() {
            match change {
                CatalogChange::CreateRole(role) | CatalogChange::ReplaceRole(role) => {
                    rows.insert(role.name.clone(), Some((**role).clone()));
                }
                CatalogChange::DropRole(name) => {
                    rows.insert(name.clone(), None);
                }
                _ => {}
            }
        }
        if rows.is_empty() {
            return false;
        }
        let own: Vec<RoleId> = rows.values().flatten().map(|role| role.id).collect();
        if own.iter().any(|id| base.get(*id).is_none() && newest.get(*id).is_some()) {
            return true;
        }
        changed.extend(own);
        let both = newest.changed(rows);
        changed.into_iter().filter_map(|id| both.get(id)).any(|role| {
            let was_in =
                |of: RoleId| base.get(role.id).is_some_and(|old| old.memberships.iter().any(|m| m.of == of));
            let mut joined = role.memberships.iter().map(|m| m.of).filter(|of| !was_in(*of));
            joined.any(|of| both.get(of).is_none() || both.closure(of, false).contains(&role.id))
        })
    }

    /// `true` if a step gives an object or a privilege to a role that was dropped or renamed after `base`.
    fn names_lost_role(&self, base: &CatalogSnapshot, newest: &CatalogSnapshot) -> bool {
        let changed = base.roles().differing(newest.roles()).filter_map(|id| base.roles().get(id));
        changed.filter(|role| lacks_role(newest, role)).any(|role| {
            let mut written = self.steps.iter().flatten().filter_map(|change| change.descriptor()?.1);
            written.any(|new| new.names_role(role))
        })
    }

    /// The steps as they apply to `newest`.
    fn steps_on(&self, newest: &CatalogSnapshot) -> Vec<Vec<CatalogChange>> {
        let mut steps: Vec<Vec<CatalogChange>> = self.steps.iter().cloned().collect();
        if self.source == Source::Block {
            self.replace_scaffolds(&mut steps, newest);
        }
        if newest.has(Gate::Migrations5) {
            gather_removals(&mut steps);
        }
        steps
    }

    /// Adapts the steps to `newest`, where the transaction's scaffolds have used up versions and numbers.
    fn replace_scaffolds(&self, steps: &mut Vec<Vec<CatalogChange>>, newest: &CatalogSnapshot) {
        let bared = self.bared(newest);
        steps.push(bared.iter().map(|table| CatalogChange::ReplaceTable(Box::new(table.next()))).collect());
        for change in steps.iter_mut().flatten() {
            if let CatalogChange::ReplaceTable(table) = change
                && let Some(stored) = newest.table(table.id)
                && let Some(scaffold) = stored.scaffold.as_ref().filter(|s| Some(s.job) == self.scaffold_job)
            {
                (table.version, table.quiet_changes) = (table.version + scaffold.versions, 0);
                table.next_column = table.next_column.max(stored.next_column);
                table.next_index = table.next_index.max(stored.next_index);
            }
        }
        steps.iter_mut().for_each(|step| step.retain(|change| !self.cleans_kept_index(change)));
    }

    /// All changes that [`Draft::store`] would write on `newest`.
    pub fn changes_on(&self, newest: &CatalogSnapshot) -> Vec<CatalogChange> {
        self.steps_on(newest).into_iter().flatten().collect()
    }

    /// `true` for the clean-up of an index that one step has dropped, and that a later step has taken back.
    fn cleans_kept_index(&self, change: &CatalogChange) -> bool {
        let CatalogChange::SetJob(job) = change else { return false };
        let JobWork::Clean { storage, index: Some(index), .. } = job.work else { return false };
        let table = job.table.and_then(|id| self.catalog.table(id));
        table.is_some_and(|table| table.storage == storage && table.index(index).is_some())
    }

    /// Writes the changes as one version, and returns it. The caller has locked the version record, and has checked the
    /// draft against that version, which is `newest`. `complete` fills in what depends on the commit.
    #[boxed]
    pub async fn store(
        &self,
        txn: &dyn KvTxn,
        newest: &CatalogSnapshot,
        complete: &(dyn Fn(&mut CatalogChange) + Sync),
    ) -> Result<CatalogVersion, CatalogError> {
        let mut steps = self.steps_on(newest);
        steps.iter_mut().flatten().for_each(complete);
        let drops: Vec<_> = steps
            .iter()
            .flatten()
            .filter_map(|change| DroppedTable::writes(change, newest))
            .flatten()
            .collect();
        if !drops.is_empty() && newest.has(Gate::Migrations5) {
            txn.write(drops).await?;
        }
        if let Source::Lone { planned_on } = self.source {
            return CatalogStore::apply_planned(txn, planned_on, steps.remove(0)).await;
        }
        let (mut stored, log) = CatalogStore::read_version(txn, Locking::EXCLUSIVE).await?;
        stored.version += 1;
        let mut changed = super::journal::Difference::default();
        for step in steps {
            changed.add(super::apply::apply(txn, stored.version, None, step).await?);
        }
        changed.store(txn, stored, log).await?;
        Ok(stored)
    }
}

/// `true` if the role is dropped, or has another name.
fn lacks_role(catalog: &CatalogSnapshot, role: &RoleDesc) -> bool {
    catalog.roles().named(&role.name).is_none_or(|found| found.id != role.id)
}

/// `catalog` after so many steps, which have left these descriptors. Tables keep their statistics.
fn changed<'d>(
    catalog: &CatalogSnapshot,
    steps: u64,
    descriptors: impl Iterator<Item = (&'d u32, &'d Option<Descriptor>)>,
) -> CatalogSnapshot {
    let next = descriptors.map(|(id, new)| (*id, new.clone(), catalog.shared_statistics(TableId(*id))));
    catalog.changed(catalog.version() + steps, catalog.read_at(), next.collect())
}
