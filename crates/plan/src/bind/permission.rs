//! Who may do what: what a query needs is gathered for its runs; schema changes are looked at while they are planned, which is
//! when they run.

use meridian_catalog::{
    ColumnId, IndexId, ObjectId, Part, Privileges, SchemaId, Securable, TableId, TableRef, must_be_owner,
    permission_denied,
};
use meridian_datum::{Result, SqlError, SqlState};

use super::Binder;
use super::scope::ScopeColumn;
use crate::ddl::{AlterAction, Ddl, NewForeignKey};
use crate::logical::{ColId, ColSet, Rel};
use crate::needs::{Access, Need};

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
            own.map_or(ColumnId(u32::MAX), |own| ColumnId(own as u32 + 1))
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
        self.reached.push(Reached { access, columns, ranges, is_read: true, views });
    }

    /// The same of a table.
    pub(super) fn reach_table(&mut self, table: &TableRef, cols: &[ColId]) {
        self.reach(table.id.into(), columns_of(table), cols);
    }

    /// What was reached last is the target of a write, which is noted by itself.
    pub(super) fn reached_as_target(&mut self) {
        self.reached.pop();
    }

    /// Notes the target of a write; what it needs besides is added to what is returned.
    pub(super) fn reach_target(&mut self, table: &TableRef) -> usize {
        let (views, owner) = self.written_through();
        let access = Access { owner, ..self.access(table.id.into()) };
        let columns = columns_of(table);
        self.reached.push(Reached { access, columns, ranges: Vec::new(), is_read: false, views });
        self.reached.len() - 1
    }

    fn access(&self, object: ObjectId) -> Access {
        let owner = self.acting_as.clone();
        Access { object, select: None, insert: None, update: None, whole: Privileges::NONE, owner }
    }

    /// Expressions know the target's columns by these identities, too.
    pub(super) fn target_known_as(&mut self, target: usize, cols: &[ColId]) {
        self.reached[target].ranges.push(cols.to_vec());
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

    /// Locked rows need the right to change some column of them, and pass the policies for UPDATE.
    pub(super) fn reach_locked(&mut self, rel: &mut Rel, of: Option<&ColSet>) -> Result<()> {
        let mut locked = Vec::new();
        let cols = rel.all_cols();
        let is_locked = |c: &ColId| cols.contains(*c) && of.is_none_or(|of| of.contains(*c));
        for reached in self.reached.iter_mut().filter(|r| r.is_read) {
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
    pub(super) fn unasked<T>(&mut self, bind: impl FnOnce(&mut Self) -> T) -> T {
        let (mut read, first_own) = (self.read.clone(), self.next_col);
        let bound = bind(self);
        read.extend(self.read.iter().filter(|col| *col >= first_own));
        self.read = read;
        bound
    }

    /// Notes that the statement names a column.
    pub(super) fn note_read(&mut self, column: &ScopeColumn) {
        column.expr.collect_cols(&mut self.read);
        self.read_origins.insert(column.origin);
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
        let is_read =
            |at: &usize| reached.ranges.iter().any(|r| r.get(*at).is_some_and(|c| self.read.contains(*c)));
        (0..reached.columns.len()).filter(is_read).map(|at| reached.columns[at]).collect()
    }

    /// `true` if a write reads a column of its target, so that the policies for SELECT apply.
    pub(super) fn reads_target(&self, target: usize) -> bool {
        !self.columns_read(&self.reached[target]).is_empty()
    }

    /// Refuses a schema that a name mentions, unless the role may look into it. Every look-up of a qualified name comes
    /// here; stored SQL names objects by id, and the search path has no closed schemas.
    pub(super) fn check_schema(&self, schema: &str) -> Result<()> {
        self.authority().check_schema(self.ctx.snapshot, self.ctx.database, schema)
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
        let (outer, first) = (self.invoker.replace(role.to_owned()), self.needs.len());
        let bound = self.as_owner(role, bind);
        let needs = self.needs.split_off(first);
        self.needs.extend(needs.into_iter().map(|need| Need::Of(role.to_owned(), Box::new(need))));
        self.invoker = outer;
        bound
    }

    /// Refuses an object that the role lacks a privilege on.
    pub(super) fn may_use(&self, id: ObjectId, wanted: Privileges) -> Result<()> {
        let snapshot = self.ctx.snapshot;
        if self.authority().may(snapshot, id, Part::Whole).has(wanted) {
            return Ok(());
        }
        let (kind, name, _) = snapshot.owned(id).unwrap_or_default();
        Err(permission_denied(kind, name))
    }

    /// Refuses a definition with a type that the role may not use: one that the statement names, or one of a new table.
    fn may_use_types(&self, ddl: &Ddl) -> Result<()> {
        let mut types = self.types_used.borrow().clone();
        match ddl {
            Ddl::CreateTable(table) | Ddl::CreateTableAs { table, .. } => {
                types.extend(table.columns.iter().filter_map(|c| Some(ObjectId(c.ty.user_type()?.oid))));
            }
            Ddl::CreateObject(_) | Ddl::ReplaceObject(_) | Ddl::AlterTable { .. } => {}
            _ => return Ok(()),
        }
        types.retain(|id| matches!(self.ctx.snapshot.object(*id), Some(meridian_catalog::Object::Type(_))));
        types.into_iter().try_for_each(|id| self.may_use(id, Privileges::USAGE))
    }

    /// All that the statement needs to be allowed.
    pub(crate) fn finish_needs(&mut self) -> Vec<Need> {
        let mut needs = std::mem::take(&mut self.needs);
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
        needs
    }

    pub(super) fn owner_of(&self, id: ObjectId) -> Result<()> {
        let snapshot = self.ctx.snapshot;
        let who = self.authority();
        match snapshot.owned(id) {
            Some((kind, name, owner)) if !who.is(owner) => Err(must_be_owner(kind, name)),
            _ => Ok(()),
        }
    }

    pub(super) fn may_create(&self, id: ObjectId) -> Result<()> {
        match self.ctx.snapshot.database(self.ctx.database).filter(|_| id == SchemaId::TEMPORARY.into()) {
            Some(database) => self.may_use(database.id.into(), Privileges::TEMPORARY).map_err(|_| {
                let message =
                    format!("permission denied to create temporary tables in database \"{}\"", database.name);
                SqlError::new(SqlState::INSUFFICIENT_PRIVILEGE, message)
            }),
            None => self.may_use(id, Privileges::CREATE),
        }
    }

    /// Refuses a foreign key to a table that the role may not refer to.
    fn may_refer(&self, key: &NewForeignKey) -> Result<()> {
        let Some(parent) = &key.parent else { return Ok(()) };
        let columns: Vec<ColumnId> = key.referenced.iter().map(|o| parent.columns[*o].id).collect();
        let (who, snapshot, id) = (self.authority(), self.ctx.snapshot, parent.id.into());
        let may = who.may(snapshot, id, Part::Whole).has(Privileges::REFERENCES);
        if may || who.may_with_columns(snapshot, id, &columns, Privileges::REFERENCES) {
            return Ok(());
        }
        Err(permission_denied("table", &parent.name))
    }

    /// Refuses a DROP of what is somebody else's. Who owns a schema may drop what is in it.
    pub(super) fn may_drop(&self, roots: &[ObjectId]) -> Result<()> {
        let who = self.authority();
        let snapshot = self.ctx.snapshot;
        for &id in roots {
            let in_own = self.schema_of(id).is_some_and(|schema| who.owns(snapshot, schema.into()));
            if !in_own {
                self.owner_of(id)?;
            }
        }
        Ok(())
    }

    /// Refuses a schema change that the role may not make. DROP has looked at its objects, GRANT and the statements about
    /// roles and owners at theirs.
    pub(crate) fn permit(&self, ddl: &Ddl) -> Result<()> {
        let who = self.authority();
        if who.is_superuser() {
            return Ok(());
        }
        self.may_use_types(ddl)?;
        let denied = |message: &'static str| Err(SqlError::new(SqlState::INSUFFICIENT_PRIVILEGE, message));
        let owns_index = |table: &TableRef, id: IndexId| {
            let name = table.index(id).map_or("", |i| i.name.as_str());
            if who.is(&table.owner) { Ok(()) } else { Err(must_be_owner("index", name)) }
        };
        match ddl {
            Ddl::CreateDatabase { .. } if !who.attributes.create_db => {
                denied("permission denied to create database")
            }
            Ddl::DropDatabase { database, .. } => self.owner_of((*database).into()),
            Ddl::CreateSchema { database, .. } => self.may_create((*database).into()),
            Ddl::RenameSchema { schema, .. } => {
                self.owner_of(schema.id.into())?;
                self.may_create(schema.database.into())
            }
            Ddl::Comment { object, .. } => self.owner_of(*object),
            Ddl::Extensions { database, .. } => self.may_create((*database).into()),
            Ddl::Regions { database, .. } => self.owner_of((*database).into()),
            Ddl::Locality { table: object, .. } | Ddl::Placement { object, .. } => self.owner_of(*object),
            Ddl::AlterDomain(altered) => self.owner_of(altered.before.id()),
            Ddl::AlterSequence { sequence, .. } => self.owner_of(sequence.head.id),
            Ddl::CreateObject(meridian_catalog::Object::Cast(cast)) => self.may_define_cast(cast),
            Ddl::CreateObject(object) => {
                let mut schemas =
                    [object.head().schema].into_iter().chain(super::range_type::multirange_schema(object));
                schemas.try_for_each(|schema| self.may_create(schema.into()))
            }
            Ddl::ReplaceObject(object) => {
                self.owner_of(object.id())?;
                let schema = object.head().schema;
                if self.schema_of(object.id()) == Some(schema) {
                    Ok(())
                } else {
                    self.may_create(schema.into())
                }
            }
            Ddl::CreateTable(table) | Ddl::CreateTableAs { table, .. } => {
                self.may_create(table.schema.into())?;
                table.foreign_keys.iter().try_for_each(|key| self.may_refer(key))?;
                table.partition.as_ref().map_or(Ok(()), |(parent, _)| self.owner_of((*parent).into()))?;
                table.interleave.as_ref().map_or(Ok(()), |i| self.owner_of(i.parent.into()))
            }
            Ddl::Truncate { tables, .. } => tables.iter().try_for_each(|t| {
                let may = who.may(self.ctx.snapshot, t.id.into(), Part::Whole);
                // The privilege on a partitioned table covers its partitions.
                let is_covered =
                    t.partition.as_ref().is_some_and(|p| tables.iter().any(|other| other.id == p.parent));
                let is_allowed = is_covered || may.has(Privileges::TRUNCATE);
                if is_allowed { Ok(()) } else { Err(permission_denied(Securable::Table.word(), &t.name)) }
            }),
            Ddl::CreateIndex { table, .. } | Ddl::Refresh { table, .. } => self.owner_of(table.id.into()),
            Ddl::DropIndex { indexes } => indexes.iter().try_for_each(|(t, id)| owns_index(t, *id)),
            Ddl::RenameIndex { table, index, .. } => owns_index(table, *index),
            Ddl::AlterTable { table, actions } => {
                self.owner_of(table.id.into())?;
                actions.iter().try_for_each(|action| match action {
                    AlterAction::SetSchema { schema } => self.may_create((*schema).into()),
                    AlterAction::AddForeignKey(key) => self.may_refer(key),
                    AlterAction::Attach { parent, .. } | AlterAction::Detach { parent } => {
                        self.owner_of(parent.id.into())
                    }
                    _ => Ok(()),
                })
            }
            Ddl::Several(changes) => changes.iter().try_for_each(|change| self.permit(change)),
            Ddl::Nothing
            | Ddl::CreateDatabase { .. }
            | Ddl::Drop(_)
            | Ddl::DropOwned { .. }
            | Ddl::ChangeOwner { .. }
            | Ddl::Grant(_)
            | Ddl::Secure { .. }
            | Ddl::Triggers { .. }
            | Ddl::Hint { .. }
            | Ddl::Roles(_) => Ok(()),
        }
    }

    /// Refuses LOCK TABLE unless the role has one of the privileges that are `enough`.
    pub(super) fn may_lock(&self, table: &TableRef, enough: Privileges) -> Result<()> {
        let may = self.authority().may(self.ctx.snapshot, table.id.into(), Part::Whole);
        if may.common(enough).is_empty() { Err(permission_denied("table", &table.name)) } else { Ok(()) }
    }

    /// Whether the role may have statistics of a table gathered: its owner, and that of the database.
    pub(super) fn may_maintain(&self, table: &TableRef) -> bool {
        let who = self.authority();
        let database = self.ctx.snapshot.database(self.ctx.database);
        who.is(&table.owner) || database.is_some_and(|d| who.is(&d.owner))
    }

    /// The tables without those that the role may not maintain, which a notice names.
    pub(super) fn maintained(&mut self, tables: Vec<TableRef>, verb: &str) -> Vec<TableRef> {
        let (own, others): (Vec<_>, Vec<_>) = tables.into_iter().partition(|t| self.may_maintain(t));
        for table in others {
            let name = &table.name;
            self.notices.push(format!("skipping \"{name}\" --- only table or database owner can {verb} it"));
        }
        own
    }
}
