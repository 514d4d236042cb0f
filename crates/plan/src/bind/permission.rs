//! Collects the privileges that a query or write needs. Plans are cached, so they are checked at each execution.

use std::collections::{BTreeMap, BTreeSet};

use meridian_catalog::{ColumnId, ObjectId, Part, Privileges, TableId, TableRef, permission_denied};
use meridian_datum::Result;

use super::Binder;
use super::scope::{ScopeColumn, ScopeTable};
use crate::logical::{ColId, ColSet, Rel};
use crate::needs::{Access, Need};

/// Stands for a column that has no grants of its own, so that the privilege on the whole relation is needed.
const UNGRANTED: ColumnId = ColumnId(u32::MAX);

/// A table or a view that the statement reaches, while it is bound.
#[derive(Clone, Debug)]
pub(crate) struct Reached {
    access: Access,
    /// Its columns' numbers.
    columns: Vec<ColumnId>,
    /// The identities under which expressions know them: a write knows a row as it was and as it will be.
    ranges: Vec<Vec<ColId>>,
    /// Rows are read, whether a column is mentioned or not.
    is_read: bool,
    /// A system column such as `tableoid` is read.
    reads_system_column: bool,
    /// The columns that the query of a view has read of it.
    read_within_view: Vec<ColumnId>,
    /// The views through which rows are written, from the one that the statement names down.
    views: Vec<ThroughView>,
}

/// A view on the way of a write to its table.
#[derive(Clone, Debug)]
pub(super) struct ThroughView {
    pub(super) view: ObjectId,
    /// As whom the view is written; `None` for the role that runs the statement.
    pub(super) owner: Option<String>,
    /// For each column of the view the table's, by ordinal.
    pub(super) ordinals: Vec<Option<usize>>,
}

impl ThroughView {
    /// The access to the view for a write to its table. `table.select` has columns of the view already.
    fn access(&self, table: &Access, columns: &[ColumnId]) -> Access {
        let own = |id: &ColumnId| {
            let at = columns.iter().position(|c| c == id);
            let own = self.ordinals.iter().position(|ordinal| ordinal.is_some() && *ordinal == at);
            // A column that the view does not show takes the privilege on the whole view.
            own.map_or(UNGRANTED, |own| ColumnId(own as u32 + 1))
        };
        let shown = |ids: &Option<Vec<ColumnId>>| ids.as_ref().map(|ids| ids.iter().map(own).collect());
        Access {
            object: self.view,
            select: table.select.clone(),
            insert: shown(&table.insert),
            update: shown(&table.update),
            whole: table.whole,
            owner: self.owner.clone(),
        }
    }
}

fn columns_of(table: &TableRef) -> Vec<ColumnId> {
    table.columns.iter().map(|c| c.id).collect()
}

impl Binder<'_> {
    /// Notes that rows of a table or a view are read under these identities.
    pub(super) fn reach(&mut self, object: ObjectId, columns: Vec<ColumnId>, cols: &[ColId]) {
        let access = self.access(object);
        let (ranges, views) = (vec![cols.to_vec()], Vec::new());
        self.effects.accesses.reached.push(Reached {
            access,
            columns,
            ranges,
            is_read: true,
            reads_system_column: false,
            read_within_view: Vec::new(),
            views,
        });
    }

    /// The same of a table.
    pub(super) fn reach_table(&mut self, table: &TableRef, cols: &[ColId]) {
        self.reach(table.id.into(), columns_of(table), cols);
    }

    /// Notes the target of a write; what it needs besides is added to what is returned.
    pub(super) fn reach_target(&mut self, table: &TableRef) -> usize {
        let (views, owner) = self.written_through();
        let access = Access { owner, ..self.access(table.id.into()) };
        let columns = columns_of(table);
        self.effects.accesses.reached.push(Reached {
            access,
            columns,
            ranges: Vec::new(),
            is_read: false,
            reads_system_column: false,
            read_within_view: Vec::new(),
            views,
        });
        self.effects.accesses.reached.len() - 1
    }

    fn access(&self, object: ObjectId) -> Access {
        let owner = self.acting_as.clone();
        Access { object, select: None, insert: None, update: None, whole: Privileges::NONE, owner }
    }

    /// Locked rows need the right to change some column of them, and pass the policies for UPDATE.
    pub(super) fn reach_locked(&mut self, rel: &mut Rel, of: Option<&ColSet>) -> Result<()> {
        let mut locked = Vec::new();
        let cols = rel.all_cols();
        let is_locked = |c: &ColId| cols.contains(*c) && of.is_none_or(|of| of.contains(*c));
        for reached in self.effects.accesses.reached.iter_mut().filter(|r| r.is_read) {
            if reached.ranges.iter().flatten().any(is_locked) {
                reached.access.update.get_or_insert_with(Vec::new);
                locked.push((reached.access.object, reached.access.owner.clone(), reached.ranges[0].clone()));
            }
        }
        for (id, role, cols) in locked {
            let Some(table) = self.ctx.snapshot.table(TableId(id.0)) else { continue };
            let outer = std::mem::replace(&mut self.acting_as, role);
            let guarded = self.guard_locked(table, rel, &cols);
            self.acting_as = outer;
            guarded?;
        }
        Ok(())
    }

    /// Binds what a view's query names: its owner must be allowed to, and not who reads the view.
    fn as_owner<T>(&mut self, owner: &str, bind: impl FnOnce(&mut Self) -> T) -> T {
        let outer = self.acting_as.replace(owner.to_owned());
        let bound = bind(self);
        self.acting_as = outer;
        bound
    }

    /// Binds what is about the table behind the view that is written, as whom the view writes to it.
    pub(super) fn behind_view<T>(&mut self, bind: impl FnOnce(&mut Self) -> T) -> T {
        let (_, role) = self.written_through();
        let outer = std::mem::replace(&mut self.acting_as, role);
        let bound = bind(self);
        self.acting_as = outer;
        bound
    }

    /// Binds a stored expression, such as a check or a policy. It reads the statement's rows without privileges, but its
    /// subqueries need them.
    pub(super) fn without_column_privileges<T>(&mut self, bind: impl FnOnce(&mut Self) -> T) -> T {
        let (mut read, first_own) = (self.effects.accesses.read.clone(), self.draft.next_col);
        let system: Vec<bool> = self.effects.accesses.reached.iter().map(|r| r.reads_system_column).collect();
        let bound = bind(self);
        self.effects.accesses.reached.iter_mut().zip(system).for_each(|(r, was)| r.reads_system_column = was);
        read.extend(self.effects.accesses.read.iter().filter(|col| *col >= first_own));
        self.effects.accesses.read = read;
        bound
    }

    /// Binds the query of a view with the rights that it has: its owner's, or with `security_invoker` those of the role
    /// that runs the statement, whatever views lie in between.
    pub(super) fn as_view<T>(
        &mut self,
        view: &meridian_catalog::ViewDesc,
        bind: impl FnOnce(&mut Self) -> T,
    ) -> T {
        let role = self.role_within(view);
        let outer = std::mem::replace(&mut self.acting_as, role);
        let bound = bind(self);
        self.acting_as = outer;
        bound
    }

    /// The role whose rights count within a view; `None` for the one that runs the statement.
    pub(super) fn role_within(&self, view: &meridian_catalog::ViewDesc) -> Option<String> {
        match super::view_query::is_set(view, "security_invoker") {
            true => self.invoker.clone(),
            false => Some(view.head.owner.clone()),
        }
    }

    /// Binds what runs as another role than the current one, functions included.
    pub(super) fn run_as<T>(&mut self, role: &str, bind: impl FnOnce(&mut Self) -> T) -> T {
        let (outer, first) = (self.invoker.replace(role.to_owned()), self.effects.needs.len());
        let bound = self.as_owner(role, bind);
        let needs = self.effects.needs.split_off(first);
        self.effects.needs.extend(needs.into_iter().map(|need| Need::Of(role.to_owned(), Box::new(need))));
        self.invoker = outer;
        bound
    }

    /// Refuses LOCK TABLE unless the role has one of the privileges that are `enough`.
    pub(super) fn may_lock(&self, table: &TableRef, enough: Privileges) -> Result<()> {
        let may = self.resolver.authority().may(self.ctx.snapshot, table.id.into(), Part::Whole);
        if may.common(enough).is_empty() { Err(permission_denied("table", &table.name)) } else { Ok(()) }
    }

    /// Whether the role may vacuum, analyze, cluster or reindex a table: its owner, that of the database, and a holder of
    /// MAINTAIN.
    pub(super) fn may_maintain(&self, table: &TableRef) -> bool {
        let who = self.resolver.authority();
        who.is(&table.owner)
            || self.owns_database()
            || who.may(self.ctx.snapshot, table.id.into(), Part::Whole).has(Privileges::MAINTAIN)
    }

    pub(super) fn owns_database(&self) -> bool {
        self.ctx.snapshot.database(self.ctx.database).is_some_and(|d| self.resolver.authority().is(&d.owner))
    }

    /// The tables without those that the role may not maintain, which a notice names.
    pub(super) fn maintained(&mut self, tables: Vec<TableRef>, verb: &str) -> Vec<TableRef> {
        let (own, others): (Vec<_>, Vec<_>) = tables.into_iter().partition(|t| self.may_maintain(t));
        for table in others {
            let name = &table.name;
            let message = match self.postgres_version().is_18() {
                true => format!("permission denied to {verb} \"{name}\", skipping it"),
                false => format!("skipping \"{name}\" --- only table or database owner can {verb} it"),
            };
            self.effects.tell(meridian_datum::SqlState::WARNING, message);
        }
        own
    }
}

/// The relations and columns that a statement reads and writes.
#[derive(Debug, Default)]
pub(super) struct Accesses {
    reached: Vec<Reached>,
    /// The columns that the statement mentions.
    pub(super) read: ColSet,
    /// The same columns by relation and number, since those of an updatable view have no `ColId` of their own.
    read_origins: BTreeSet<(u32, i16)>,
    /// For each view that is written through, the columns that its query reads from its base relation.
    pub(super) read_by_views: BTreeMap<ObjectId, Vec<ColumnId>>,
}

impl Accesses {
    /// Adds the accesses of a view's query or a policy.
    pub(super) fn absorb(&mut self, inner: Accesses) {
        self.reached.extend(inner.reached);
        self.read.union(&inner.read);
    }

    /// Adds the columns that a subquery with accesses of its own has read. Some may belong to the enclosing query.
    pub(super) fn absorb_reads(&mut self, inner: &Accesses) {
        self.read.union(&inner.read);
        self.read_origins.extend(&inner.read_origins);
    }

    /// The tables and views that have been reached so far, in that order.
    pub(super) fn reached(&self) -> impl ExactSizeIterator<Item = &Access> {
        self.reached.iter().map(|reached| &reached.access)
    }

    /// Ends the query of a view, which has reached all relations from the `first` on. The view's columns `cols` may have
    /// the ids of theirs, and from here on count as read only if the statement names them.
    pub(super) fn leave_view(&mut self, first: usize, cols: &[ColId]) {
        for at in first..self.reached.len() {
            let read = self.columns_read(&self.reached[at]);
            self.reached[at].read_within_view = read;
        }
        self.read = ColSet::from_cols(self.read.iter().filter(|col| !cols.contains(col)));
    }

    /// What was reached last is the target of a write, which is noted by itself.
    pub(super) fn reached_as_target(&mut self) {
        self.reached.pop();
    }

    /// Expressions know the target's columns by these identities, too.
    pub(super) fn target_known_as(&mut self, target: usize, cols: &[ColId]) {
        self.reached[target].ranges.push(cols.to_vec());
    }

    /// Expressions know the rows that were reached under `cols` by other identities, too.
    pub(super) fn also_known_as(&mut self, cols: &[ColId], others: &[ColId]) {
        let found = self.reached.iter_mut().rfind(|reached| reached.ranges.iter().any(|range| range == cols));
        found.into_iter().for_each(|reached| reached.ranges.push(others.to_vec()));
    }

    /// The target gets rows with values in these columns.
    pub(super) fn target_inserts(&mut self, target: usize, ordinals: impl Iterator<Item = usize>) {
        let reached = &mut self.reached[target];
        reached.access.insert = Some(ordinals.map(|o| reached.columns[o]).collect());
    }

    /// These columns of the target's rows are changed.
    pub(super) fn target_updates(&mut self, target: usize, ordinals: impl Iterator<Item = usize>) {
        let reached = &mut self.reached[target];
        reached.access.update = Some(ordinals.map(|o| reached.columns[o]).collect());
    }

    /// Rows of the target go.
    pub(super) fn target_deletes(&mut self, target: usize) {
        self.reached[target].access.whole = Privileges::DELETE;
    }

    /// Rows of the target are read, whether a column is mentioned or not.
    pub(super) fn target_is_read(&mut self, target: usize) {
        self.reached[target].is_read = true;
    }

    /// Notes that the statement names a system column of a table.
    pub(super) fn note_system_read(&mut self, table: &ScopeTable) {
        let Some(col) = table.columns.first().and_then(|column| column.expr.as_column()) else { return };
        for reached in self.reached.iter_mut().filter(|r| r.ranges.iter().any(|cols| cols.contains(&col))) {
            reached.reads_system_column = true;
        }
    }

    /// Notes that the statement names a column.
    pub(super) fn note_read(&mut self, column: &ScopeColumn) {
        column.expr.collect_cols(&mut self.read);
        self.read_origins.insert(column.origin);
    }

    /// Notes the columns of an expression that another binder has bound.
    pub(super) fn note_read_by(&mut self, expr: &crate::expr::Expr) {
        expr.collect_cols(&mut self.read);
    }

    /// The columns of a relation that have been named so far.
    pub(super) fn named_columns(&self, relation: ObjectId) -> Vec<ColumnId> {
        let own = self.read_origins.range((relation.0, 0)..=(relation.0, i16::MAX));
        own.map(|(_, number)| ColumnId(*number as u32)).collect()
    }

    /// The columns that the statement reads of the table or view that it names.
    fn columns_read(&self, reached: &Reached) -> Vec<ColumnId> {
        if let Some(named) = reached.views.first() {
            return self.named_columns(named.view);
        }
        let is_read = |at: &usize| {
            reached.ranges.iter().any(|r| r.get(*at).is_some_and(|c| self.read.contains(*c)))
                || reached.read_within_view.contains(&reached.columns[*at])
        };
        let named = (0..reached.columns.len()).filter(is_read).map(|at| reached.columns[at]);
        named.chain(reached.reads_system_column.then_some(UNGRANTED)).collect()
    }

    /// `true` if a write reads a column of its target, so that the policies for SELECT apply.
    pub(super) fn reads_target(&self, target: usize) -> bool {
        !self.columns_read(&self.reached[target]).is_empty()
    }

    /// Turns the accesses into the privileges that they require.
    pub(super) fn drain_into(&mut self, needs: &mut Vec<Need>) {
        for reached in std::mem::take(&mut self.reached) {
            let read = self.columns_read(&reached);
            let Reached { mut access, columns, is_read, views, .. } = reached;
            access.select = (is_read || !read.is_empty()).then_some(read);
            let mut accesses = Vec::with_capacity(views.len());
            for view in views {
                accesses.push(view.access(&access, &columns));
                // To read any column of a view, its owner must be allowed all that its query reads.
                access.select = access.select.and(self.read_by_views.get(&view.view).cloned());
            }
            for need in accesses.into_iter().chain([access]).map(Need::Rows) {
                if !needs.contains(&need) {
                    needs.push(need);
                }
            }
        }
    }
}
