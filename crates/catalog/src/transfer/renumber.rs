//! Descriptors with other numbers.
//!
//! Each descriptor is taken apart whole, so that a field that is added to one does not compile until it is clear whether it
//! holds a number. They are descriptors as they were read: users' types in them are nothing but numbers yet.

use crate::collation::{self, CollationDesc, KeyCollation};
use crate::inheritance::Lineage;
use crate::object::{Atomic, Callee, CastDesc, OperatorDesc, ROUTINE_MARK};
use crate::row_type;
use std::collections::BTreeMap;
use std::sync::Arc;

use meridian_datum::{DataType, Field};

use crate::descriptor::{
    CheckDesc, ColumnDesc, DatabaseDesc, ExpressionDesc, IndexDesc, Interleave, SchemaDesc, TableDesc,
};
use crate::family::Family;
use crate::foreign_key::ForeignKeyDesc;
use crate::hint::Hint;
use crate::ids::{DatabaseId, ObjectId, SchemaId, TableId};
use crate::notes::{Notes, Part};
use crate::object::{
    CompositeDesc, DomainDesc, Head, Materialized, Member, Object, Parameter, PublicationDesc, Returns,
    RoutineDesc, SequenceDesc, Sql, TypeDesc, TypeKind, ViewColumn, ViewDesc,
};
use crate::objects::is_derived;
use crate::partition::{PartitionKey, PartitionOf, Partitioning, listed_parts, parts_text};
use crate::policy::{PolicyDesc, RowSecurity};
use crate::privilege::{AccessList, Grant};
use crate::role::RoleId;
use crate::store::Descriptor;
use crate::stored_oids;
use crate::trigger::TriggerDesc;

/// Gives numbers in place of others.
pub(super) struct Renumber<'a> {
    /// Of databases, schemas, objects, constraints and so on, which share one range.
    pub(super) id: &'a dyn Fn(u32) -> u32,
    pub(super) role: &'a dyn Fn(RoleId) -> RoleId,
}

/// The text behind the zero byte of a marker for a user's type.
const TYPE: &str = "\"\0type ";

impl Renumber<'_> {
    pub(super) fn descriptor(&self, descriptor: Descriptor) -> Descriptor {
        match descriptor {
            Descriptor::Database(d) => {
                let DatabaseDesc { id, name, owner, notes } = d;
                let id = DatabaseId((self.id)(id.0));
                Descriptor::Database(DatabaseDesc { id, name, owner, notes: self.notes(notes) })
            }
            Descriptor::Schema(s) => {
                let SchemaDesc { id, database, name, owner, notes } = s;
                let database = DatabaseId((self.id)(database.0));
                let (id, notes) = (self.schema(id), self.notes(notes));
                Descriptor::Schema(SchemaDesc { id, database, name, owner, notes })
            }
            Descriptor::Table(t) => Descriptor::Table(Box::new(self.table(*t))),
            Descriptor::Object(o) => Descriptor::Object(self.object(o)),
        }
    }

    fn schema(&self, id: SchemaId) -> SchemaId {
        SchemaId((self.id)(id.0))
    }

    fn of_object(&self, id: ObjectId) -> ObjectId {
        ObjectId((self.id)(id.0))
    }

    fn of_table(&self, id: TableId) -> TableId {
        TableId((self.id)(id.0))
    }

    fn ty(&self, ty: DataType) -> DataType {
        match &ty {
            DataType::User(t) if !ty.is_system_row() && !ty.is_commit_timestamp() => {
                assert!(ty.is_unresolved(), "a descriptor is renumbered as it was read");
                let array = t.oid & row_type::ARRAY;
                DataType::unresolved((self.id)(t.oid & !array) | array)
            }
            _ => ty,
        }
    }

    /// SQL text, which names types and relations by their numbers.
    fn text(&self, text: String) -> String {
        let renumbered = |oid: u32, ty: &DataType| {
            if matches!(ty, DataType::RegRole) {
                return (self.role)(RoleId(oid)).0.to_string();
            }
            let array = if matches!(ty, DataType::RegType) { oid & row_type::ARRAY } else { 0 };
            ((self.id)(oid & !array) | array).to_string()
        };
        let text = stored_oids::with_names(&text, &renumbered).into_owned();
        self.marked(self.marked(self.marked(text, TYPE), ROUTINE_MARK), collation::MARK)
    }

    fn collation(&self, of_key: &mut Option<KeyCollation>) {
        if let Some(own) = of_key.as_mut().filter(|c| c.oid >= crate::ids::FIRST_USER_OID) {
            own.oid = (self.id)(own.oid);
        }
    }

    /// The text with the numbers behind a mark renumbered.
    fn marked(&self, text: String, mark: &str) -> String {
        if !text.contains(mark) {
            return text;
        }
        let mut parts = text.split(mark);
        let mut out = parts.next().unwrap_or_default().to_owned();
        for part in parts {
            out.push_str(mark);
            let digits = part.len() - part.trim_start_matches(|c: char| c.is_ascii_digit()).len();
            match part[..digits].parse() {
                Ok(oid) => out.extend([&(self.id)(oid).to_string(), &part[digits..]]),
                Err(_) => out.push_str(part),
            }
        }
        out
    }

    fn sql(&self, sql: Sql) -> Sql {
        let Sql { text, refs, mut origins, memo } = sql;
        for (relation, _) in origins.iter_mut().filter(|(id, _)| id.0 >= crate::ids::FIRST_USER_OID) {
            *relation = self.of_object(*relation);
        }
        let refs = refs.into_iter().map(|(object, part)| (self.of_object(object), self.part(part)));
        Sql { text: self.text(text), refs: refs.collect(), origins, memo }
    }

    fn part(&self, part: Part) -> Part {
        match part {
            Part::Constraint(oid) if !is_derived(oid) => Part::Constraint((self.id)(oid)),
            Part::Policy(oid) => Part::Policy((self.id)(oid)),
            Part::Trigger(oid) => Part::Trigger((self.id)(oid)),
            Part::Member(id) => Part::Member(self.of_object(id)),
            Part::Whole | Part::Column(_) | Part::Default(_) | Part::Index(_) | Part::Constraint(_) => part,
        }
    }

    fn access(&self, list: AccessList) -> AccessList {
        let grant = |Grant { to, by, privileges, options }: Grant| Grant {
            to: (self.role)(to),
            by: (self.role)(by),
            privileges,
            options,
        };
        AccessList(list.0.into_iter().map(grant).collect())
    }

    fn notes(&self, notes: Notes) -> Notes {
        let Notes {
            lineage: Lineage { parents, of_type },
            comments,
            grants,
            defaults,
            security,
            triggers,
            switched,
            extensions,
            extension_owners,
            hints,
            revocations,
            barriers,
            skips_keys,
            skipped_keys,
            write_barriers: _,
            conversions: _,
            nested_storage,
            walks: _,
            dropped_columns,
            regions,
            locality,
            is_on_every_node,
            placements,
        } = notes;
        let RowSecurity { enabled, forced, policies } = security;
        let defaults = defaults.into_iter();
        Notes {
            comments: comments.into_iter().map(|(part, text)| (self.part(part), text)).collect(),
            grants: grants.into_iter().map(|(part, list)| (self.part(part), self.access(list))).collect(),
            defaults: defaults.map(|((r, kind), l)| (((self.role)(r), kind), self.access(l))).collect(),
            security: RowSecurity {
                enabled,
                forced,
                policies: policies.into_iter().map(|policy| self.policy(policy)).collect(),
            },
            lineage: Lineage {
                parents: parents.into_iter().map(|id| self.of_table(id)).collect(),
                of_type: of_type.map(|id| self.of_object(id)),
            },
            triggers: triggers.into_iter().map(|trigger| self.trigger(trigger)).collect(),
            switched: switched.into_iter().map(|(oid, enabled)| ((self.id)(oid), enabled)).collect(),
            extensions: extensions.into_iter().map(|(name, schema)| (name, self.schema(schema))).collect(),
            extension_owners: extension_owners.into_iter().map(|(name, r)| (name, (self.role)(r))).collect(),
            hints: hints
                .into_iter()
                .map(|((part, hint), text)| {
                    let text = match hint {
                        Hint::Parts => parts_text(
                            listed_parts(&text).map(|(table, index)| ((self.id)(table), (self.id)(index))),
                        ),
                        _ => text,
                    };
                    ((self.part(part), hint), self.marked(self.marked(text, collation::MARK), ROUTINE_MARK))
                })
                .collect(),
            revocations,
            barriers,
            skips_keys,
            skipped_keys: skipped_keys.into_iter().map(self.id).collect(),
            write_barriers: 0,
            conversions: 0,
            nested_storage,
            walks: Default::default(),
            dropped_columns,
            regions,
            locality,
            is_on_every_node,
            placements,
        }
    }

    fn policy(&self, policy: PolicyDesc) -> PolicyDesc {
        let PolicyDesc { oid, name, command, permissive, roles, using, check } = policy;
        PolicyDesc {
            oid: (self.id)(oid),
            name,
            command,
            permissive,
            roles: roles.into_iter().map(self.role).collect(),
            using: using.map(|sql| self.sql(sql)),
            check: check.map(|sql| self.sql(sql)),
        }
    }

    fn trigger(&self, trigger: TriggerDesc) -> TriggerDesc {
        let function = self.of_object(trigger.function);
        let condition = trigger.condition.clone().map(|text| self.text(text));
        TriggerDesc { oid: (self.id)(trigger.oid), function, condition, ..trigger }
    }

    fn column(&self, column: ColumnDesc) -> ColumnDesc {
        let default = column.default.clone().map(|text| self.text(text));
        ColumnDesc { ty: self.ty(column.ty.clone()), default, ..column }
    }

    fn index(&self, mut index: IndexDesc) -> IndexDesc {
        index.columns.iter_mut().for_each(|c| self.collation(&mut c.collation));
        let expression = |e: ExpressionDesc| {
            let ExpressionDesc { id, name, text, ty, is_call } = e;
            ExpressionDesc { id, name, text: self.text(text), ty: self.ty(ty), is_call }
        };
        IndexDesc {
            oid: (self.id)(index.oid),
            constraint_oid: index.constraint_oid.map(self.id),
            expressions: index.expressions.into_iter().map(expression).collect(),
            predicate: index.predicate.map(|text| self.text(text)),
            family: index.family.map(|family| Family { id: self.of_table(family.id), ..family }),
            ..index
        }
    }

    fn table(&self, table: TableDesc) -> TableDesc {
        let TableDesc {
            id,
            storage,
            schema,
            name,
            owner,
            columns,
            primary,
            indexes,
            checks,
            foreign_keys,
            interleave,
            successor,
            scaffold: _,
            row_region,
            storage_parameters,
            materialized,
            partition,
            partitioning,
            next_column,
            next_index,
            notes,
            version,
            quiet_changes,
            valid_from,
            dropped_at,
        } = table;
        assert!(
            successor.is_none() && dropped_at.is_none(),
            "a table is carried as it is when nothing changes it"
        );
        let check = |CheckDesc { oid, name, expr, validated, enforced }: CheckDesc| CheckDesc {
            oid: (self.id)(oid),
            name,
            expr: self.text(expr),
            validated,
            enforced,
        };
        let key = |key: ForeignKeyDesc| ForeignKeyDesc {
            oid: (self.id)(key.oid),
            parent: self.of_table(key.parent),
            // Backups have no flags.
            flags: None,
            ..key
        };
        let of_key = |key: PartitionKey| match key {
            PartitionKey::Column(id) => PartitionKey::Column(id),
            PartitionKey::Expression { text, ty, is_call } => {
                PartitionKey::Expression { text: self.text(text), ty: self.ty(ty), is_call }
            }
        };
        let (new_id, mut notes) = (self.of_table(id), self.notes(notes));
        notes.nested_storage = (notes.nested_storage == Some(storage)).then(|| self.of_table(storage));
        // The numbers of NOT NULL constraints follow from the table's.
        for column in &columns {
            let [old, new] =
                [id, new_id].map(|table| Part::Constraint(crate::not_null::not_null_oid(table, column.id)));
            let comment = notes.comments.remove(&old);
            notes.comments.extend(comment.map(|text| (new, text)));
        }
        TableDesc {
            id: new_id,
            storage: self.of_table(storage),
            schema: self.schema(schema),
            name,
            owner,
            columns: columns.into_iter().map(|column| self.column(column)).collect(),
            primary: self.index(primary),
            indexes: indexes.into_iter().map(|index| self.index(index)).collect(),
            checks: checks.into_iter().map(check).collect(),
            foreign_keys: foreign_keys.into_iter().map(key).collect(),
            interleave: interleave.map(|i| Interleave { parent: self.of_table(i.parent), ..i }),
            successor: None,
            scaffold: None,
            row_region,
            storage_parameters,
            materialized: materialized.map(|m| {
                let Materialized { query, is_populated } = *m;
                Box::new(Materialized { query: self.sql(query), is_populated })
            }),
            partition: partition.map(|p| {
                let PartitionOf { parent, bound } = *p;
                Box::new(PartitionOf { parent: self.of_table(parent), bound })
            }),
            partitioning: partitioning.map(|p| {
                let Partitioning { strategy, keys, mut collations } = *p;
                collations.iter_mut().for_each(|c| self.collation(c));
                Box::new(Partitioning { strategy, keys: keys.into_iter().map(of_key).collect(), collations })
            }),
            next_column,
            next_index,
            notes,
            version,
            quiet_changes,
            valid_from,
            dropped_at: None,
        }
    }

    fn head(&self, head: Head) -> Head {
        let Head { id, schema, name, owner, notes } = head;
        Head { id: self.of_object(id), schema: self.schema(schema), name, owner, notes: self.notes(notes) }
    }

    fn object(&self, object: Object) -> Object {
        match object {
            Object::View(v) => Object::View(Arc::new(self.view(Arc::unwrap_or_clone(v)))),
            Object::Sequence(s) => Object::Sequence(Arc::new(self.sequence(Arc::unwrap_or_clone(s)))),
            Object::Type(t) => Object::Type(Arc::new(self.user_type(Arc::unwrap_or_clone(t)))),
            Object::Routine(r) => Object::Routine(Arc::new(self.routine(Arc::unwrap_or_clone(r)))),
            Object::EventTrigger(t) => {
                let t = Arc::unwrap_or_clone(t);
                let (head, function) = (self.head(t.head), self.of_object(t.function));
                Object::EventTrigger(Arc::new(crate::object::EventTriggerDesc { head, function, ..t }))
            }
            Object::Publication(p) => {
                Object::Publication(Arc::new(self.publication(Arc::unwrap_or_clone(p))))
            }
            Object::Collation(c) => {
                let CollationDesc { head, locale } = Arc::unwrap_or_clone(c);
                Object::Collation(Arc::new(CollationDesc { head: self.head(head), locale }))
            }
            Object::TextSearch(s) => {
                let crate::SearchDesc { head, mut definition } = Arc::unwrap_or_clone(s);
                for mapping in
                    definition.mappings.iter_mut().filter(|m| m.dictionary >= crate::ids::FIRST_USER_OID)
                {
                    mapping.dictionary = (self.id)(mapping.dictionary);
                }
                Object::TextSearch(Arc::new(crate::SearchDesc { head: self.head(head), definition }))
            }
            Object::Operator(o) => {
                let OperatorDesc { head, operands, result, function, planning } = Arc::unwrap_or_clone(o);
                Object::Operator(Arc::new(OperatorDesc {
                    head: self.head(head),
                    operands: operands.into_iter().map(|ty| self.ty(ty)).collect(),
                    result: self.ty(result),
                    function: self.callee(&function),
                    planning,
                }))
            }
            Object::Statistics(s) => {
                let s = Arc::unwrap_or_clone(s);
                let (head, table) = (self.head(s.head), self.of_table(s.table));
                let expressions = s.expressions.into_iter().map(|sql| self.sql(sql)).collect();
                Object::Statistics(Arc::new(crate::object::StatisticsDesc { head, table, expressions, ..s }))
            }
            Object::Cast(c) => {
                let CastDesc { head, from, to, context, function } = Arc::unwrap_or_clone(c);
                let function = function.map(|function| self.callee(&function));
                let (head, from, to) = (self.head(head), self.ty(from), self.ty(to));
                Object::Cast(Arc::new(CastDesc { head, from, to, context, function }))
            }
        }
    }

    fn view(&self, view: ViewDesc) -> ViewDesc {
        let ViewDesc { head, columns, query, check_option, base, options } = view;
        let column = |ViewColumn { name, ty, source, default }: ViewColumn| ViewColumn {
            name,
            ty: self.ty(ty),
            source,
            default: default.map(|text| self.text(text)),
        };
        ViewDesc {
            head: self.head(head),
            columns: columns.into_iter().map(column).collect(),
            query: self.sql(query),
            check_option,
            base: base.map(|id| self.of_object(id)),
            options,
        }
    }

    fn sequence(&self, sequence: SequenceDesc) -> SequenceDesc {
        let owned_by = sequence.owned_by.map(|(table, column, bond)| (self.of_table(table), column, bond));
        let counter = sequence.counter.map(|id| self.of_object(id));
        SequenceDesc { head: self.head(sequence.head), owned_by, counter, ..sequence }
    }

    fn user_type(&self, ty: TypeDesc) -> TypeDesc {
        let TypeDesc { head, array_oid, kind } = ty;
        let field = |f: Field| Field::new(f.name, self.ty(f.ty));
        let kind = match kind {
            TypeKind::Enum(labels) => TypeKind::Enum(labels),
            TypeKind::Range(range) => {
                TypeKind::Range(crate::RangeDesc { multirange: self.of_object(range.multirange), ..range })
            }
            TypeKind::Multirange(range) => TypeKind::Multirange(self.of_object(range)),
            TypeKind::Domain(domain) => {
                let DomainDesc { base, not_null, not_null_name, default, ignores_base_default, mut checks } =
                    domain;
                checks.iter_mut().for_each(|check| check.expr = self.text(std::mem::take(&mut check.expr)));
                let default = default.map(|text| self.text(text));
                TypeKind::Domain(DomainDesc {
                    base: self.ty(base),
                    not_null,
                    not_null_name,
                    default,
                    ignores_base_default,
                    checks,
                })
            }
            TypeKind::Composite(CompositeDesc { relation, fields, dropped }) => {
                TypeKind::Composite(CompositeDesc {
                    relation: (self.id)(relation),
                    fields: fields.into_iter().map(field).collect(),
                    dropped,
                })
            }
        };
        let before = TypeDesc { head, array_oid: (self.id)(array_oid), kind };
        let mut after = TypeDesc { head: self.head(before.head.clone()), ..before.clone() };
        // The numbers of a domain's checks follow from its own.
        let renumbered: BTreeMap<u32, u32> = match &after.kind {
            TypeKind::Domain(domain) => {
                let not_null = before.not_null_name();
                let checks = domain.checks.iter().map(|check| &check.name).chain(&not_null);
                checks.map(|name| (before.check_oid(name), after.check_oid(name))).collect()
            }
            _ => BTreeMap::new(),
        };
        let comments = std::mem::take(&mut after.head.notes.comments).into_iter();
        after.head.notes.comments = comments
            .map(|(part, text)| match part {
                Part::Constraint(oid) => (Part::Constraint(*renumbered.get(&oid).unwrap_or(&oid)), text),
                _ => (part, text),
            })
            .collect();
        after
    }

    fn publication(&self, publication: PublicationDesc) -> PublicationDesc {
        let PublicationDesc { head, all_tables, tables, schemas, changes, via_root, sends_generated } =
            publication;
        let member = |Member { table, columns, filter }: Member| Member {
            table: self.of_table(table),
            columns,
            filter: filter.map(|sql| self.sql(sql)),
        };
        let mut tables: Vec<Member> = tables.into_iter().map(member).collect();
        tables.sort_by_key(|member| member.table);
        PublicationDesc {
            head: self.head(head),
            all_tables,
            tables,
            schemas: schemas.into_iter().map(|id| self.schema(id)).collect(),
            changes,
            via_root,
            sends_generated,
        }
    }

    fn callee(&self, callee: &Callee) -> Callee {
        callee.routine().map_or_else(|| callee.clone(), |id| Callee::Routine(self.of_object(id)))
    }

    fn routine(&self, routine: RoutineDesc) -> RoutineDesc {
        let parameter = |Parameter { name, ty, mode, default }: Parameter| Parameter {
            name,
            ty: self.ty(ty),
            mode,
            default: default.map(|text| self.text(text)),
        };
        let returns = match routine.returns {
            Returns::Value(ty) => Returns::Value(self.ty(ty)),
            Returns::RowOf(id) => Returns::RowOf(self.of_object(id)),
            Returns::EventTrigger => Returns::EventTrigger,
            Returns::Trigger => Returns::Trigger,
        };
        let mut aggregate = routine.aggregate;
        if let Some(aggregate) = &mut aggregate {
            aggregate.states_mut().for_each(|ty| *ty = self.ty(ty.clone()));
            aggregate.callees_mut().into_iter().for_each(|callee| *callee = self.callee(callee));
        }
        RoutineDesc {
            aggregate,
            atomic: routine.atomic.map(|atomic| match atomic {
                Atomic::Bound(sql) => Atomic::Bound(self.sql(sql)),
                Atomic::Text(named) => Atomic::Text(named.into_iter().map(|id| self.of_object(id)).collect()),
            }),
            head: self.head(routine.head),
            parameters: routine.parameters.into_iter().map(parameter).collect(),
            returns,
            ..routine
        }
    }
}
