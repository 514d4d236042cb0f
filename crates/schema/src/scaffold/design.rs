//! Derives a statement's scaffold from the block's descriptors.
//!
//! The job reads rows by the block's own descriptor, so its errors have the names that the user knows. Writers cannot:
//! they get the same indexes and constraints, translated to the stored descriptor. Both agree on the numbers of columns
//! and indexes, and thus on every entry.

use std::sync::Arc;

use meridian_catalog::{
    CatalogSnapshot, CheckDesc, ColumnDesc, ColumnId, ForeignKeyDesc, IndexDesc, IndexId, IndexState, Notes,
    Numbered, Object, ObjectId, Part, Scaffold, Source, Successor, TableDesc, TableId, TableRef, Transition,
    TypeKind, quote_ident,
};
use meridian_datum::{DataType, Datum};
use meridian_exec::table::TableWriter;
use meridian_keys::JobId;
use meridian_kv_api::txn_name;
use meridian_plan::ddl::{AlterAction, numbers_online, reads_whole_row, writers_wait};
use meridian_plan::with_columns_replaced;

use super::method::{Obstacle, Site, host_of};
use super::numbers::Numbering;
use crate::alter::Alteration;
use crate::replace;

/// One activation of a scaffold, and the work on rows that follows it.
pub(super) struct Stage {
    /// The stored descriptor with the scaffold. The job fills in its version and the job's id.
    pub(super) host: TableDesc,
    /// Other tables whose writers must learn of the scaffold's foreign keys.
    pub(super) parents: Vec<TableId>,
    /// The descriptor by which the job reads rows.
    pub(super) subject: TableRef,
    pub(super) work: Work,
}

/// What the job does with the rows in one stage.
pub(super) enum Work {
    /// Validates the constraints and fills the indexes that the transition adds.
    Parts(Box<Transition>),
    /// Stores the values of new serial and identity columns.
    Numbers(Numbering),
    /// Fills the subject's successor.
    Successor,
}

/// The stages of a change of `before`, the block's descriptor.
pub(super) fn stages(
    site: &Site<'_>,
    before: &TableDesc,
    actions: &[AlterAction],
    alteration: &Alteration,
) -> Result<Vec<Stage>, Obstacle> {
    let is_on_successor = before.storage != site.host.storage;
    let own_successor = site.host.successor.as_ref().filter(|_| site.host.scaffold.is_some());
    if is_on_successor && own_successor.is_none_or(|successor| successor.table.storage != before.storage) {
        // TRUNCATE, or a rewrite under a lock, has given the table a storage that other sessions do not write.
        return Err(Obstacle::Written(before.name.clone()));
    }
    if is_on_successor && alteration.rewrites {
        return Err(Obstacle::SecondRewrite);
    }
    if is_on_successor && own_successor.is_some_and(|successor| shortened(successor).next().is_some()) {
        // Other sessions would read the successor's values by the old attributes.
        return Err(Obstacle::Uncommitted);
    }
    let moves = is_on_successor || alteration.rewrites;
    if moves && !alteration.keys.is_empty() {
        return Err(Obstacle::KeyOnRewritten);
    }
    // A successor is a function of its row alone.
    if moves && actions.iter().any(|action| action.is_of_session() && !action.numbers_rows()) {
        return Err(Obstacle::OfSession);
    }
    let after = &alteration.table;
    let mut host = TableDesc::clone(&site.host);
    (host.next_column, host.next_index) =
        (after.next_column.max(host.next_column), after.next_index.max(host.next_index));
    let scaffold = host.scaffold.take().map_or_else(|| Scaffold::new(JobId::new(0)), |scaffold| *scaffold);
    let mut design =
        Design { host, scaffold: Scaffold { unfilled: Vec::new(), ..scaffold }, is_on_successor };
    let stages = if alteration.rewrites {
        let numbered = numbered_columns(site, before, actions, alteration)?;
        if (numbered.is_empty() && writers_wait(before, actions))
            || replace::needs_formats(site.services, alteration.conversions())
        {
            return Err(Obstacle::OfSession);
        }
        let mut successor = alteration.successor(site.services, &site.statement.catalog);
        if shortened(&successor).any(|id| site.statement.catalog.object(id) != site.committed.object(id)) {
            return Err(Obstacle::Uncommitted);
        }
        add_conditions(&mut successor.table, actions);
        let mut subject = before.clone();
        let mut stages = design.add_numbers(site, numbered, &mut subject, &mut successor);
        design.add_successor(before, successor.clone())?;
        let subject = Transition { before: subject, after: after.clone() }.replaced(successor);
        stages.push(design.stage(Vec::new(), subject, Work::Successor));
        stages
    } else {
        design.add_parts(site, actions, alteration)?
    };
    stages.iter().try_for_each(|stage| check_committed(site, &stage.host))?;
    Ok(stages)
}

/// The change's serial and identity columns, if a job can number the rows.
fn numbered_columns(
    site: &Site<'_>,
    before: &TableDesc,
    actions: &[AlterAction],
    alteration: &Alteration,
) -> Result<Vec<Numbered>, Obstacle> {
    let wanted = actions.iter().filter(|action| action.numbers_rows()).count();
    if wanted == 0 {
        return Ok(Vec::new());
    }
    let has_parent = |table: &TableDesc| table.partition.is_some() || !table.notes.lineage.parents.is_empty();
    if has_parent(before) || has_parent(&site.host) || site.committed.has_heirs(before.id) {
        return Err(Obstacle::Inherited);
    }
    let numbered = alteration.numbered();
    let is_kept = |numbered: &Numbered| alteration.table.columns.iter().any(|c| c.id == numbered.column);
    if !numbers_online(before, actions) || numbered.len() != wanted || !numbered.iter().all(is_kept) {
        return Err(Obstacle::OfSession);
    }
    // The job would wait for the block's own row locks, which outlast a rollback to a savepoint.
    let holds_rows = site.statement.deferred.footprint(|footprint| {
        footprint.locked().contains(&before.id.into()) || footprint.written().contains(&before.id)
    });
    if holds_rows { Err(Obstacle::Locked) } else { Ok(numbered) }
}

/// The composite types whose values lose attributes in a successor.
fn shortened(successor: &Successor) -> impl Iterator<Item = ObjectId> {
    let columns = successor.table.columns.iter().zip(&successor.sources);
    columns
        .filter(|(_, source)| matches!(source, Source::Fields(_)))
        .map(|(column, _)| ObjectId(column.ty.oid()))
}

/// Adds as checks the conditions that a change asks of all rows and does not keep, such as a partition's bound.
fn add_conditions(table: &mut TableDesc, actions: &[AlterAction]) {
    for action in actions {
        if let AlterAction::LookAtRows { name, text, .. } = action {
            let oid = u32::MAX - table.checks.len() as u32;
            table.checks.push(CheckDesc {
                oid,
                name: name.clone(),
                expr: text.clone(),
                validated: true,
                enforced: true,
            });
        }
    }
}

/// A stored descriptor while a scaffold is added to it.
struct Design {
    host: TableDesc,
    scaffold: Scaffold,
    /// An earlier statement has rewritten the table, so the parts go to the host's successor.
    is_on_successor: bool,
}

impl Design {
    fn target(&mut self) -> &mut TableDesc {
        match self.is_on_successor {
            true => &mut self.host.successor.as_mut().expect("the table is rewritten").table,
            false => &mut self.host,
        }
    }

    fn table(&self) -> TableDesc {
        TableDesc { scaffold: Some(Box::new(self.scaffold.clone())), ..self.host.clone() }
    }

    fn stage(&self, parents: Vec<TableId>, subject: TableDesc, work: Work) -> Stage {
        Stage { host: self.table(), parents, subject: Arc::new(subject), work }
    }

    /// The stage that validates and fills what `subject` has and `proven` lacks.
    fn stage_of_parts(&self, parents: Vec<TableId>, subject: TableDesc, proven: TableDesc) -> Stage {
        let transition = Transition { before: proven, after: subject.clone() };
        self.stage(parents, subject, Work::Parts(Box::new(transition)))
    }

    /// Hides the numbered columns in the host and in `subject`, and lets the successor copy them. Writers draw no
    /// number in the first stage, so the rows that were there get the lowest ones, in the order of their keys.
    fn add_numbers(
        &mut self,
        site: &Site<'_>,
        columns: Vec<Numbered>,
        subject: &mut TableDesc,
        successor: &mut Successor,
    ) -> Vec<Stage> {
        if columns.is_empty() {
            return Vec::new();
        }
        for Numbered { column, .. } in &columns {
            self.add_column(&successor.table, *column);
            subject.columns.push(self.host.columns[self.host.ordinal(*column)].clone());
            successor.sources[successor.table.ordinal(*column)] = Source::Same;
        }
        let work = |is_last| {
            Work::Numbers(Numbering {
                columns: columns.clone(),
                is_last,
                block: site.statement.txn.id().map(txn_name),
                lock_timeout: site.services.lock_timeout,
            })
        };
        let first = self.stage(Vec::new(), subject.clone(), work(false));
        self.scaffold.numbered.clone_from(&columns);
        vec![first, self.stage(Vec::new(), subject.clone(), work(true))]
    }

    /// Adds the indexes and constraints of a change that moves no row.
    fn add_parts(
        &mut self,
        site: &Site<'_>,
        actions: &[AlterAction],
        alteration: &Alteration,
    ) -> Result<Vec<Stage>, Obstacle> {
        let after = &alteration.table;
        (self.target().next_column, self.target().next_index) = (self.host.next_column, self.host.next_index);
        let mut subject = after.clone();
        for id in alteration.not_null_columns() {
            let Some(column) = subject.columns.iter_mut().find(|column| column.id == id) else { continue };
            (column.nullable, column.refuses_null) = (true, true);
            self.refuse_null(after, id);
        }
        add_conditions(&mut subject, actions);
        // The job validates and fills what `proven` lacks.
        let mut proven = subject.clone();
        for check in
            proven.checks.extract_if(.., |c| alteration.checks.iter().any(|(name, _)| *name == c.name))
        {
            self.add_check(after, &check.expr)?;
        }
        for index in proven.indexes.extract_if(.., |index| alteration.new_indexes.contains(&index.id)) {
            self.add_index(after, index)?;
        }
        let mut stages = Vec::new();
        // Writers can enforce a foreign key only once the indexes at both its ends are complete.
        if !alteration.new_indexes.is_empty() && !alteration.keys.is_empty() {
            stages.push(self.stage_of_parts(Vec::new(), subject, proven));
            (subject, proven) = (after.clone(), after.clone());
            self.scaffold.unfilled.clear();
        }
        let mut parents = Vec::new();
        for key in proven.foreign_keys.extract_if(.., |key| alteration.keys.contains(&key.oid)) {
            parents.extend(self.add_key(site, after, key)?.filter(|id| !parents.contains(id)));
        }
        stages.push(self.stage_of_parts(parents, subject, proven));
        Ok(stages)
    }

    /// Gives the target the column of `own` with this id, if the block has added it.
    fn add_column(&mut self, own: &TableDesc, id: ColumnId) {
        let Some(column) = own.columns.iter().find(|column| column.id == id) else { return };
        let target = self.target();
        let Err(at) = target.columns.binary_search_by_key(&id, |column| column.id) else { return };
        let hidden = ColumnDesc {
            id,
            name: format!("meridian scaffold {id}"),
            // A domain's rules were checked when the column was added.
            ty: column.ty.of_values(),
            nullable: true,
            refuses_null: false,
            not_null: None,
            is_virtual: false,
            default: None,
            identity: None,
            generated: false,
            missing: column.missing.clone(),
            hidden: true,
        };
        target.columns.insert(at, hidden);
        target.set_collation(id, own.collation(id));
        match self.host.successor.as_mut().filter(|_| self.is_on_successor) {
            Some(successor) => successor.sources.insert(at, missing_value(column)),
            None => self.scaffold.columns.push(id),
        }
    }

    fn refuse_null(&mut self, own: &TableDesc, id: ColumnId) {
        self.add_column(own, id);
        let column = self.target().columns.iter_mut().find(|column| column.id == id && column.accepts_null());
        let Some(column) = column else { return };
        column.refuses_null = true;
        if !self.is_on_successor {
            self.scaffold.not_null.push(id);
        }
    }

    /// Translates an expression over the columns of `own` to one over those of the target.
    fn translate(&mut self, own: &TableDesc, text: &str) -> Result<String, Obstacle> {
        // The target may lack a virtual column, or have another expression for it.
        let mut expand = |name: &str| {
            let (_, column) = own.column_by_name(name).filter(|(_, column)| column.is_virtual)?;
            Some(format!("(({})::{})", column.default.as_deref()?, column.ty.name_in_cast()))
        };
        let expanded = with_columns_replaced(text, &mut expand).map_err(|_| Obstacle::Uncommitted)?;
        let text = expanded.as_deref().unwrap_or(text);
        // A reference to the whole row would have the stored columns. Earlier releases have stored it as a bare name.
        let mut obstacle = reads_whole_row(own, text).then_some(Obstacle::Uncommitted);
        let mut replace = |name: &str| {
            let Some((_, column)) = own.column_by_name(name) else {
                obstacle = obstacle.take().or((name == own.name).then_some(Obstacle::Uncommitted));
                return None;
            };
            self.add_column(own, column.id);
            let target = self.target();
            let stored = &target.columns[target.ordinal(column.id)];
            let name = quote_ident(&stored.name);
            if !compare_alike(target, own, &[column.id]) {
                obstacle = Some(Obstacle::Retyped);
            }
            let ty = column.ty.of_values().without_modifier();
            Some(if stored.ty.of_values().same_type(&ty) {
                name.to_string()
            } else {
                format!("({name})::{}", ty.name_in_cast())
            })
        };
        let translated = with_columns_replaced(text, &mut replace).map_err(|_| Obstacle::Uncommitted)?;
        obstacle.map_or(Ok(translated.unwrap_or_else(|| text.to_owned())), Err)
    }

    fn add_check(&mut self, own: &TableDesc, text: &str) -> Result<(), Obstacle> {
        let expr = self.translate(own, text)?;
        // An equal text is another rule if the block has changed an object that it names.
        let references = self.target().references();
        let names_object =
            |oid| references.iter().any(|r| r.from.1 == Part::Constraint(oid) && r.to.0 != r.from.0);
        let checks = &mut self.target().checks;
        if checks.iter().any(|check| check.enforced && check.expr == expr && !names_object(check.oid)) {
            return Ok(());
        }
        // Writers try checks in the order of their names, so a committed one fails first.
        let (oid, name) = (u32::MAX - checks.len() as u32, format!("{}{}", char::MAX, checks.len()));
        checks.push(CheckDesc { oid, name: name.clone(), expr, validated: false, enforced: true });
        match self.host.successor.as_mut().filter(|_| self.is_on_successor) {
            Some(successor) => successor.checks.push(name),
            None => self.scaffold.constraints.push(oid),
        }
        Ok(())
    }

    fn add_index(&mut self, own: &TableDesc, mut index: IndexDesc) -> Result<(), Obstacle> {
        for id in index.columns.iter().map(|key| key.column).chain(index.storing.iter().copied()) {
            self.add_column(own, id);
        }
        for text in index.expressions.iter_mut().map(|e| &mut e.text).chain(&mut index.predicate) {
            *text = self.translate(own, text)?;
        }
        let id = index.id;
        let name = format!("meridian scaffold {id}");
        self.target().indexes.push(IndexDesc {
            name,
            is_internal: true,
            state: IndexState::WriteOnly,
            ..index
        });
        if !self.is_on_successor {
            self.scaffold.indexes.push(id);
            self.scaffold.unfilled.push(id);
        }
        Ok(())
    }

    /// Adds a foreign key unless writers enforce it already. Returns its parent, if that must learn of the key.
    fn add_key(
        &mut self,
        site: &Site<'_>,
        own: &TableDesc,
        key: ForeignKeyDesc,
    ) -> Result<Option<TableId>, Obstacle> {
        let (own_parent, mut parent) = if key.parent == own.id {
            (own, self.table())
        } else {
            let own_parent = site.statement.catalog.table(key.parent).ok_or(Obstacle::Uncommitted)?;
            let stored =
                host_of(&site.scaffolded, site.committed, key.parent).ok_or(Obstacle::Uncommitted)?;
            if stored.storage != own_parent.storage {
                return Err(Obstacle::KeyOnRewritten);
            }
            (&**own_parent, TableDesc::clone(&stored))
        };
        if !site.is_unchanged(own_parent) {
            return Err(Obstacle::Written(own_parent.name.clone()));
        }
        if self.host.foreign_keys.iter().any(|stored| stored.oid == key.oid) {
            return Ok(None);
        }
        key.columns.iter().for_each(|id| self.add_column(own, *id));
        parent.scaffold.iter_mut().for_each(|scaffold| scaffold.unfilled.clear());
        self.scaffold.constraints.push(key.oid);
        if parent.key_for(&key, &key.referenced).is_none()
            || (!key.is_unindexed && self.table().finder(&key).is_none())
        {
            return Err(Obstacle::Uncommitted);
        }
        if !compare_alike(&self.host, own, &key.columns)
            || !compare_alike(&parent, own_parent, &key.referenced)
        {
            return Err(Obstacle::Retyped);
        }
        let name = format!("meridian scaffold {}", key.oid);
        self.host.foreign_keys.push(ForeignKeyDesc { name, validated: false, ..key });
        Ok((parent.id != own.id).then_some(parent.id))
    }

    /// Adds the successor of the block's descriptor `own` as one of the stored descriptor.
    fn add_successor(&mut self, own: &TableDesc, mut successor: Successor) -> Result<(), Obstacle> {
        let Successor { table, sources, checks, .. } = &mut successor;
        for (column, source) in table.columns.iter_mut().zip(sources.iter_mut()) {
            let old = own.columns.iter().find(|old| old.id == column.id);
            let stored = self.host.columns.iter().find(|stored| stored.id == column.id);
            let stored = stored.filter(|stored| !self.scaffold.columns.contains(&stored.id));
            if column.is_virtual {
                *source = Source::Value(Datum::Null);
                continue;
            }
            *source = match (&*source, old, stored) {
                (Source::Same, Some(old), None) => missing_value(old),
                (Source::Same, Some(old), Some(stored)) if stored.ty != old.ty => {
                    Source::Using(self.translate(own, &quote_ident(&old.name))?)
                }
                // A new generated column reads the successor.
                (Source::Using(_), None, _) if column.generated => continue,
                (Source::Using(text), ..) => Source::Using(self.translate(own, text)?),
                (Source::Fields(text), ..) => Source::Fields(self.translate(own, text)?),
                (Source::Default | Source::Generated, ..) => continue,
                (source, ..) => source.clone(),
            };
            (column.default, column.generated) = (None, false);
        }
        // Writers need the successor's rows and entries only. Its other parts may name objects of the block.
        table.checks.retain(|check| checks.contains(&check.name));
        table.foreign_keys.clear();
        let (hints, locality) = (std::mem::take(&mut table.notes.hints), table.notes.locality.take());
        table.notes = Notes { hints, locality, ..Notes::default() };
        (table.schema, table.partition) = (self.host.schema, None);
        self.host.successor = Some(Box::new(successor));
        self.scaffold.has_successor = true;
        Ok(())
    }
}

/// The value of a column that the block has added, in the rows of other sessions.
fn missing_value(column: &ColumnDesc) -> Source {
    Source::Value(column.missing.clone().unwrap_or(Datum::Null))
}

/// `true` if these columns compare alike in both descriptors, and a cast between their types changes no value.
pub(crate) fn compare_alike(stored: &TableDesc, own: &TableDesc, columns: &[ColumnId]) -> bool {
    let type_in = |table: &TableDesc, id| table.columns.iter().find(|c| c.id == id).map(|c| c.ty.of_values());
    let is_text = |ty: &DataType| matches!(ty, DataType::Text | DataType::Varchar(_));
    columns.iter().all(|id| {
        let (Some(old), Some(new)) = (type_in(stored, *id), type_in(own, *id)) else { return false };
        let is_alike =
            old.same_type(&new) || (old.is_integer() && new.is_integer()) || (is_text(&old) && is_text(&new));
        is_alike && stored.collation(*id) == own.collation(*id)
    })
}

/// `false` if the block has renamed a label or an attribute within a type, so that other sessions convert its values to
/// another text.
fn is_spelt_alike(ty: &DataType, own: &CatalogSnapshot, committed: &CatalogSnapshot) -> bool {
    let mut open: Vec<ObjectId> = ty.user_type().map(|ty| ObjectId(ty.oid)).into_iter().collect();
    while let Some(id) = open.pop() {
        let (Some(stored @ Object::Type(old)), Some(Object::Type(new))) =
            (committed.object(id), own.object(id))
        else {
            continue;
        };
        let is_alike = match (&old.kind, &new.kind) {
            (TypeKind::Enum(old), TypeKind::Enum(new)) => {
                old.iter().all(|label| new.iter().any(|kept| kept == label))
            }
            (TypeKind::Composite(old), TypeKind::Composite(new)) => {
                old.fields.iter().map(|field| &field.name).eq(new.fields.iter().map(|field| &field.name))
            }
            _ => true,
        };
        if !is_alike {
            return false;
        }
        open.extend(stored.references().iter().map(|reference| reference.to.0).filter(|inner| *inner != id));
    }
    true
}

/// Checks that other sessions can maintain a scaffold: all that it names is committed, and means what it does in the block.
fn check_committed(site: &Site<'_>, host: &TableDesc) -> Result<(), Obstacle> {
    let (own, committed): (&CatalogSnapshot, _) = (&site.statement.catalog, site.committed);
    let all = |table: &TableDesc| {
        let mut references = table.references();
        references.extend(table.successor.iter().flat_map(|successor| successor.table.references()));
        references
    };
    let known = all(&site.host);
    let is_key = |part: Part| host.foreign_keys.iter().any(|key| part == Part::Constraint(key.oid));
    // A function's body may call other functions, and read any table.
    let routines_agree = || {
        let changed = own.changed_since(committed).into_iter().filter_map(|id| own.object(ObjectId(id)));
        let mut routines = changed.filter(|object| matches!(object, Object::Routine(_)));
        !site.has_written(&meridian_keys::user_span())
            && routines
                .all(|routine| routine.id().is_temporary() || committed.object(routine.id()) == Some(routine))
    };
    let agrees = |id: ObjectId| {
        let columns =
            |catalog: &CatalogSnapshot| catalog.table(TableId(id.0)).map(|t| t.without_scaffold().columns);
        own.object(id) == committed.object(id)
            && columns(own) == columns(committed)
            && (!matches!(own.object(id), Some(Object::Routine(_))) || routines_agree())
    };
    // A successor has the table's references, and computes their expressions anew.
    let of_successor = host.successor.iter().flat_map(|successor| successor.table.references());
    let is_routine = |id: &ObjectId| matches!(own.object(*id), Some(Object::Routine(_)));
    let is_sound = of_successor.map(|r| r.to.0).filter(is_routine).all(agrees)
        && host.columns.iter().all(|column| is_spelt_alike(&column.ty, own, committed))
        && all(host).iter().all(|r| known.contains(r) || is_key(r.from.1) || agrees(r.to.0))
        && host.fault().is_none()
        && TableWriter::ignoring_lock(committed, host).is_ok();
    if is_sound { Ok(()) } else { Err(Obstacle::Uncommitted) }
}

/// The storages and indexes that `current` has and `restored` lacks.
pub(super) fn unused<'t>(
    current: &'t TableDesc,
    restored: &TableDesc,
) -> Vec<(&'t TableDesc, Option<IndexId>)> {
    let lost = |table: &'t TableDesc, kept: &TableDesc| -> Vec<(&'t TableDesc, Option<IndexId>)> {
        table.indexes.iter().filter(|i| kept.index(i.id).is_none()).map(|i| (table, Some(i.id))).collect()
    };
    let mut unused = lost(current, restored);
    match (&current.successor, &restored.successor) {
        (Some(successor), Some(kept)) => unused.extend(lost(&successor.table, &kept.table)),
        (Some(successor), None) => unused.push((&successor.table, None)),
        (None, _) => {}
    }
    unused
}
