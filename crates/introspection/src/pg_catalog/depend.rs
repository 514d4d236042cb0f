//! The rows of `pg_depend` for users' objects.
//!
//! Descriptors state the references that DROP follows. PostgreSQL lists more: what an object is a part of, its schema,
//! and the columns that its own expressions read. Those are derived here.

use std::collections::HashSet;

use meridian_catalog::objects::identity_sequences;
use meridian_catalog::{
    Bond, CatalogSnapshot, ColumnId, FIRST_USER_OID, IndexDesc, Language, Object, ObjectId, Part,
    PartitionKey, Reference, Returns, RoutineDesc, SchemaId, Sql, TableDesc, TableId, TableRef, TypeDesc,
    ViewDesc, default_oid, row_type, rule_oid,
};
use meridian_datum::DataType;

use super::collations::COLLATION;
use super::constraints::{self, Constraint, Kind, mentioned};
use super::dependencies::{Address, CONSTRAINT, DEFAULT, POLICY, REWRITE, TRIGGER, TYPE, address};
use super::descriptions::PROC;
use super::relations::{columns, index_collation, listed, shown_default};
use super::{CLASS_OID, Context, NAMESPACE, key_triggers, partitions};

/// `pg_language` in `pg_class`.
const LANGUAGE: u32 = 2612;

/// The dependent object, the referenced one, and the letter of `deptype`.
pub(crate) type Dependency = (Address, Address, char);

const NORMAL: char = 'n';
const AUTO: char = 'a';
const INTERNAL: char = 'i';

/// The dependencies of the objects that the context shows.
pub(super) fn of_all(ctx: Context<'_>) -> Vec<Dependency> {
    let tables = ctx.tables().flat_map(|(table, _)| of_table(ctx, table));
    tables.chain(ctx.objects().flat_map(|object| of_object(ctx, object))).collect()
}

/// The dependencies of a table and its parts.
pub(crate) fn of_table(ctx: Context<'_>, table: &TableRef) -> Vec<Dependency> {
    let mut graph = Graph { ctx, edges: Vec::new() };
    graph.table(table);
    graph.finish()
}

/// The dependencies of any other object and its parts.
pub(crate) fn of_object(ctx: Context<'_>, object: &Object) -> Vec<Dependency> {
    let mut graph = Graph { ctx, edges: Vec::new() };
    graph.object(object);
    graph.finish()
}

fn relation(oid: u32) -> Address {
    (CLASS_OID, oid, 0)
}

fn column(table: &TableDesc, id: ColumnId) -> Address {
    (CLASS_OID, table.id.0, table.attnum(id))
}

/// The columns of the table among an index's key and included columns.
fn plain_columns(index: &IndexDesc) -> Vec<ColumnId> {
    let all = index.columns.iter().map(|c| c.column).chain(index.storing.iter().copied());
    all.filter(|id| index.expressions.iter().all(|e| e.id != *id)).collect()
}

/// The primary keys that a view of an earlier release may rely on: all whose columns stand behind a GROUP BY. A key too
/// many only makes a dump define the view later.
fn unstated_keys(snapshot: &CatalogSnapshot, query: &Sql) -> Vec<u32> {
    let Some((_, rest)) = query.text.split_once("GROUP BY").filter(|_| !query.states_keys()) else {
        return Vec::new();
    };
    let is_grouped = |column| {
        query
            .refs
            .iter()
            .position(|r| *r == column)
            .is_some_and(|number| rest.contains(&format!("\"\0 {number}\"")))
    };
    let key_of = |(id, _): &(ObjectId, Part)| {
        let key = snapshot.table(TableId(id.0))?.key_index()?;
        key.constraint_oid.filter(|_| key.columns.iter().all(|c| is_grouped((*id, Part::Column(c.column)))))
    };
    query.refs.iter().filter(|(_, part)| *part == Part::Whole).filter_map(key_of).collect()
}

/// Collects the dependencies of one descriptor.
struct Graph<'a> {
    ctx: Context<'a>,
    edges: Vec<Dependency>,
}

impl Graph<'_> {
    /// Each dependency once. As in PostgreSQL, a dependency on a column replaces that on its whole relation.
    fn finish(mut self) -> Vec<Dependency> {
        let of_columns = self.edges.iter().filter(|(_, to, kind)| to.2 != 0 && *kind == NORMAL);
        let mut seen: HashSet<Dependency> =
            of_columns.map(|(from, to, kind)| (*from, relation(to.1), *kind)).collect();
        self.edges.retain(|edge| seen.insert(*edge));
        self.edges
    }

    fn add(&mut self, from: Address, to: Address, kind: char) {
        self.edges.push((from, to, kind));
    }

    fn in_schema(&mut self, object: Address, schema: SchemaId) {
        self.add(object, (NAMESPACE, schema.0, 0), NORMAL);
    }

    /// A part of a partition that stands for a part of its parent.
    fn of_partition(&mut self, own: Address, parents: u32, partition: &TableDesc) {
        self.add(own, (own.0, parents, 0), 'P');
        self.add(own, relation(partition.id.0), 'S');
    }

    /// Built-in types and collations are never listed.
    fn typed(&mut self, from: Address, ty: &DataType, collation: u32) {
        if ty.polymorphic().is_none() && ty.named_oid().is_some() {
            self.add(from, (TYPE, ty.oid(), 0), NORMAL);
        }
        self.collated(from, collation);
    }

    fn collated(&mut self, from: Address, collation: u32) {
        if collation >= FIRST_USER_OID {
            self.add(from, (COLLATION, collation, 0), NORMAL);
        }
    }

    /// References that a descriptor states. Those of a view's query belong to its rule.
    fn stated(&mut self, references: impl IntoIterator<Item = Reference>, is_view: bool) {
        let snapshot = self.ctx.scope.snapshot;
        for r in references {
            let from = match r.from {
                (id, Part::Whole) if is_view => Some((REWRITE, rule_oid(id), 0)),
                from => address(snapshot, from),
            };
            // A built-in function of a trigger has no descriptor, and would be taken for a relation.
            let to = address(snapshot, r.to).filter(|to| to.0 != CLASS_OID || to.1 >= FIRST_USER_OID);
            let kind = match r.bond {
                Bond::Normal => NORMAL,
                Bond::Auto => AUTO,
                Bond::Internal => INTERNAL,
            };
            self.edges.extend(from.zip(to).map(|(from, to)| (from, to, kind)));
        }
    }

    fn row_type(&mut self, id: u32) {
        self.add((TYPE, id, 0), relation(id), INTERNAL);
        self.add((TYPE, id | row_type::ARRAY, 0), (TYPE, id, 0), INTERNAL);
    }

    fn rule(&mut self, id: ObjectId, query: &Sql) {
        let rule = (REWRITE, rule_oid(id), 0);
        self.add(rule, relation(id.0), INTERNAL);
        // Before PostgreSQL 16 the rule names its view as OLD and NEW.
        if !self.ctx.scope.session.postgres_version().is_18() {
            self.add(rule, relation(id.0), NORMAL);
        }
        for key in unstated_keys(self.ctx.scope.snapshot, query) {
            self.add(rule, (CONSTRAINT, key, 0), NORMAL);
        }
    }

    fn table(&mut self, t: &TableRef) {
        let (snapshot, whole) = (self.ctx.scope.snapshot, relation(t.id.0));
        self.in_schema(whole, t.schema);
        self.row_type(t.id.0);
        if let Some(view) = &t.materialized {
            self.rule(t.id.into(), &view.query);
        }
        for c in columns(t) {
            self.typed(column(t, c.id), &c.ty, snapshot.column_collation(&t.notes, c.id, &c.ty));
            let Some(text) = shown_default(c) else { continue };
            let default = (DEFAULT, default_oid(t.id.into(), c.id), 0);
            self.add(default, column(t, c.id), if c.generated { INTERNAL } else { AUTO });
            if c.generated {
                mentioned(text, t).into_iter().for_each(|id| self.add(default, column(t, id), NORMAL));
            }
        }
        for s in identity_sequences(t) {
            self.add(relation(s.oid), column(t, s.column.id), INTERNAL);
        }
        for key in t.partitioning.iter().flat_map(|partitioning| &partitioning.keys) {
            let ids = match key {
                PartitionKey::Column(id) => vec![*id],
                PartitionKey::Expression { text, .. } => mentioned(text, t),
            };
            ids.into_iter().for_each(|id| self.add(column(t, id), whole, INTERNAL));
        }
        listed(t).for_each(|index| self.index(t, index));
        constraints::of(snapshot, t).iter().for_each(|c| self.constraint(t, c));
        for own in constraints::not_nulls(self.ctx, t) {
            self.add((CONSTRAINT, own.oid, 0), column(t, own.column.id), AUTO);
        }
        self.triggers(t);
        for policy in &t.notes.security.policies {
            self.add((POLICY, policy.oid, 0), whole, AUTO);
        }
        // The types of columns and the parents of foreign keys are listed above, and more exactly.
        let is_listed = |r: &Reference| match r.from.1 {
            Part::Column(_) => !matches!(snapshot.object(r.to.0), Some(Object::Routine(_))),
            Part::Constraint(oid) => t.foreign_keys.iter().any(|key| key.oid == oid),
            _ => false,
        };
        self.stated(t.references().into_iter().filter(|r| !is_listed(r)), t.materialized.is_some());
    }

    fn index(&mut self, t: &TableRef, index: &IndexDesc) {
        let (snapshot, own) = (self.ctx.scope.snapshot, relation(index.oid));
        if index.constraint_oid.is_none() && !t.is_key(index) {
            self.on_columns(own, t, &plain_columns(index));
        }
        for text in index.expressions.iter().map(|e| &e.text).chain(&index.predicate) {
            mentioned(text, t).into_iter().for_each(|id| self.add(own, column(t, id), AUTO));
        }
        index.columns.iter().for_each(|c| self.collated(own, index_collation(snapshot, t, c)));
        // Dumps make the index of a partitioned table before those of its partitions by these.
        if let Some((_, parents)) = snapshot.index_of_parent(t, index.id) {
            self.of_partition(own, parents.oid, t);
        }
    }

    /// An index or a constraint goes with each of its columns, or with its table if it has none.
    fn on_columns(&mut self, own: Address, t: &TableDesc, ids: &[ColumnId]) {
        ids.iter().for_each(|id| self.add(own, column(t, *id), AUTO));
        if ids.is_empty() {
            self.add(own, relation(t.id.0), AUTO);
        }
    }

    fn constraint(&mut self, t: &TableRef, c: &Constraint<'_>) {
        let own = (CONSTRAINT, c.oid, 0);
        if let Kind::Primary(index) | Kind::Unique(index) | Kind::Exclusion(index, _) = &c.kind {
            self.add(relation(index.oid), own, INTERNAL);
            self.on_columns(own, t, &plain_columns(index));
        } else {
            self.on_columns(own, t, &c.kind.columns(t));
        }
        if let Kind::Check(_) = &c.kind {
            c.kind.columns(t).into_iter().for_each(|id| self.add(own, column(t, id), NORMAL));
        }
        if let Kind::Foreign { parent, key } = &c.kind {
            key.referenced.iter().for_each(|id| self.add(own, column(parent, *id), NORMAL));
            if let Some(index) = parent.key_for(key, &key.referenced) {
                self.add(own, relation(index.oid), NORMAL);
            }
        }
        for trigger in key_triggers::of_key(self.ctx, t, c) {
            self.add((TRIGGER, trigger.oid, 0), own, INTERNAL);
        }
        if let Some(parents) = partitions::parent_of(self.ctx, t, c).filter(|oid| *oid != 0) {
            self.of_partition(own, parents, t);
        }
    }

    fn triggers(&mut self, t: &TableRef) {
        let snapshot = self.ctx.scope.snapshot;
        for (trigger, parents) in snapshot.listed_triggers(t) {
            let own = (TRIGGER, trigger.oid, 0);
            self.add(own, relation(t.id.0), AUTO);
            if snapshot.object(trigger.function).is_some() {
                self.add(own, (PROC, trigger.function.0, 0), NORMAL);
            }
            let read = trigger.condition.iter().flat_map(|text| mentioned(text, t));
            trigger.columns.iter().copied().chain(read).for_each(|id| self.add(own, column(t, id), NORMAL));
            if parents != 0 {
                self.of_partition(own, parents, t);
            } else if trigger.constraint.is_some() {
                self.add((CONSTRAINT, trigger.oid, 0), own, INTERNAL);
                self.add((CONSTRAINT, trigger.oid, 0), relation(t.id.0), AUTO);
            }
        }
    }

    fn object(&mut self, object: &Object) {
        let whole = (object.id(), Part::Whole);
        let Some(own) = address(self.ctx.scope.snapshot, whole) else { return };
        if object.database().is_none() {
            self.in_schema(own, object.head().schema);
        }
        match object {
            Object::View(view) => self.view(view),
            Object::Type(ty) => self.user_type(ty),
            Object::Routine(routine) => return self.routine(routine, object.references()),
            Object::Publication(publication) => {
                let goes_with =
                    |id| Reference { from: (whole.0, Part::Member(id)), to: whole, bond: Bond::Auto };
                self.stated(publication.members().map(goes_with), false);
            }
            _ => {}
        }
        // A composite type depends on others by its fields.
        if !matches!(object, Object::Type(ty) if ty.relation().is_some()) {
            self.stated(object.references(), matches!(object, Object::View(_)));
        }
    }

    fn view(&mut self, view: &ViewDesc) {
        let (snapshot, id) = (self.ctx.scope.snapshot, view.head.id);
        self.row_type(id.0);
        self.rule(id, &view.query);
        for (c, number) in view.columns.iter().zip(1..) {
            let own = (CLASS_OID, id.0, number);
            self.typed(own, &c.ty, snapshot.column_collation(&view.head.notes, ColumnId(number), &c.ty));
            if c.default.is_some() {
                self.add((DEFAULT, default_oid(id, ColumnId(number)), 0), own, AUTO);
            }
        }
        if !view.head.notes.triggers.is_empty() {
            self.triggers(&view.as_table().into());
        }
    }

    fn user_type(&mut self, ty: &TypeDesc) {
        let (snapshot, own, array) =
            (self.ctx.scope.snapshot, (TYPE, ty.head.id.0, 0), (TYPE, ty.array_oid, 0));
        self.add(array, own, INTERNAL);
        let collation = snapshot.user_type(ty.head.id.0).map_or(0, |ty| snapshot.type_collation(&ty));
        self.collated(own, collation);
        self.collated(array, collation);
        for check in ty.domain().into_iter().flat_map(|domain| &domain.checks) {
            self.add((CONSTRAINT, ty.check_oid(&check.name), 0), own, AUTO);
        }
        if let Some(name) = ty.not_null_name().filter(|_| self.ctx.scope.session.postgres_version().is_18()) {
            self.add((CONSTRAINT, ty.check_oid(&name), 0), own, AUTO);
        }
        let Some(fields) = ty.relation() else { return };
        self.add(relation(fields), own, INTERNAL);
        for (field, number) in ty.fields().iter().zip(1..) {
            let collation = snapshot.column_collation(&ty.head.notes, ColumnId(number), &field.ty);
            self.typed((CLASS_OID, fields, number), &field.ty, collation);
        }
    }

    fn routine(&mut self, routine: &RoutineDesc, mut references: Vec<Reference>) {
        let own = (PROC, routine.head.id.0, 0);
        let result = match &routine.returns {
            Returns::Value(ty) => Some(ty.clone()),
            Returns::RowOf(id) => self.ctx.scope.snapshot.user_type(id.0),
            _ => None,
        };
        let in_body =
            |id: ObjectId| routine.bound_body().is_some_and(|body| body.refs.iter().any(|r| r.0 == id));
        for ty in routine.parameters.iter().map(|p| &p.ty).chain(&result) {
            self.typed(own, ty, 0);
            references.retain(|r| Some(r.to.0.0) != ty.named_oid() || in_body(r.to.0));
        }
        if routine.language == Language::PlPgSql && routine.aggregate.is_none() {
            self.add(own, (LANGUAGE, super::routines::PL_PG_SQL, 0), NORMAL);
        }
        self.stated(references, false);
    }
}
