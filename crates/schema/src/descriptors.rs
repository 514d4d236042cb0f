//! Changes of descriptors alone: no row is looked at, so that they are the same inside a block and outside.

use std::collections::BTreeSet;
use std::sync::Arc;

use meridian_catalog::{
    CatalogChange, CatalogSnapshot, DatabaseDesc, DatabaseId, Notes, Object, ObjectId, PUBLIC_OWNER, Part,
    SchemaDesc, SchemaId, Securable, TableId, TableRef, TypeKind,
};
use meridian_datum::{Result, SqlError};
use meridian_exec::outdated_plan;
use meridian_plan::ddl::{Ddl, Dropped};

use crate::interleave::move_together;
use crate::{DdlServices, roles, without_members};

impl DdlServices {
    /// Changes of descriptors alone, on a catalog.
    pub(crate) async fn simple_changes(
        &self,
        ddl: &Ddl,
        catalog: &CatalogSnapshot,
    ) -> Result<Vec<CatalogChange>> {
        Ok(match ddl {
            Ddl::CreateTable(table) => self.create_table(table, catalog).await?,
            Ddl::CreateDatabase { name, owner, regions, hints, .. } => {
                self.check_regions(None, regions.as_ref()).await?;
                let id = DatabaseId(self.allocate().await?);
                let public = SchemaId(self.allocate().await?);
                let owner = owner.clone().unwrap_or_else(|| self.owner.to_string());
                vec![
                    CatalogChange::CreateDatabase(DatabaseDesc {
                        id,
                        name: name.clone(),
                        owner,
                        notes: Notes { regions: regions.clone(), hints: hints.clone(), ..Notes::default() },
                    }),
                    CatalogChange::CreateSchema(SchemaDesc {
                        id: public,
                        database: id,
                        name: "public".to_owned(),
                        owner: PUBLIC_OWNER.to_owned(),
                        notes: Notes::default(),
                    }),
                ]
            }
            Ddl::DropDatabase { database, .. } => {
                let snapshot = catalog;
                let schemas: Vec<SchemaId> = snapshot.database_schemas(*database).map(|s| s.id).collect();
                let dropped: Vec<TableRef> = snapshot.database_tables(*database).cloned().collect();
                let objects = snapshot.database_objects(*database);
                let mut changes: Vec<CatalogChange> =
                    objects.map(|o| CatalogChange::DropObject(o.id())).collect();
                changes.extend(self.drop_tables(&dropped).await?);
                changes.extend(schemas.into_iter().map(CatalogChange::DropSchema));
                changes.extend(self.drop_large_objects(*database).await?);
                changes.push(CatalogChange::DropDatabase(*database));
                changes
            }
            Ddl::CreateSchema { database, name, owner, .. } => {
                let owner = owner.clone().unwrap_or_else(|| self.owner.to_string());
                let mut notes = Notes::default();
                // Without a stored list, this name would open the schema to everybody.
                if name == "public" {
                    notes
                        .grants
                        .insert(Part::Whole, Securable::Schema.default_list(catalog.roles().id_of(&owner)));
                }
                vec![CatalogChange::CreateSchema(SchemaDesc {
                    id: SchemaId(self.allocate().await?),
                    database: *database,
                    name: name.clone(),
                    owner,
                    notes,
                })]
            }
            Ddl::RenameDatabase { database, name } => {
                let old = DatabaseDesc::clone(catalog.database_by_id(*database).ok_or_else(outdated_plan)?);
                vec![CatalogChange::ReplaceDatabase(DatabaseDesc { name: name.clone(), ..old })]
            }
            Ddl::RenameSchema { schema, name } => {
                let mut renamed = SchemaDesc { name: name.clone(), ..schema.clone() };
                // The default list depends on this name, so the present list is stored.
                if schema.name == "public" || name == "public" {
                    let list =
                        catalog.access_list(schema.id.into(), Part::Whole).ok_or_else(outdated_plan)?;
                    renamed.notes.grants.insert(Part::Whole, list);
                }
                vec![CatalogChange::ReplaceSchema(renamed)]
            }
            Ddl::Comment { object, part, text } => {
                let mut notes = catalog.notes(*object).ok_or_else(outdated_plan)?.clone();
                notes.comment(*part, text.clone());
                catalog.annotated(*object, notes).into_iter().collect()
            }
            Ddl::Grant(granted) => roles::grant(catalog, granted)?,
            Ddl::ChangeOwner { objects, owner, from } => {
                let mut changes = roles::change_owner(catalog, objects, owner)?;
                roles::reassign_extensions(catalog, &self.mandate.database, (from, owner), &mut changes);
                changes
            }
            // Its objects have been dropped in an earlier step.
            Ddl::DropOwned { roles, members, .. } => {
                let mut changes = roles::forget_roles(catalog, &self.mandate.database, roles);
                changes.extend(self.role_changes(members, catalog).await?);
                changes
            }
            Ddl::Secure { table, security } => {
                let mut notes = catalog.notes(*table).ok_or_else(outdated_plan)?.clone();
                notes.security = security.clone();
                let policies: BTreeSet<u32> = security.policies.iter().map(|p| p.oid).collect();
                notes.comments.retain(|part, _| match part {
                    Part::Policy(oid) => policies.contains(oid),
                    _ => true,
                });
                for policy in notes.security.policies.iter_mut().filter(|p| p.oid == 0) {
                    policy.oid = self.allocate().await?;
                }
                notes.revocations += 1;
                catalog.annotated(*table, notes).into_iter().collect()
            }
            Ddl::Triggers { table, triggers, switched, skips_keys, skipped_keys } => {
                let mut notes = catalog.notes(*table).ok_or_else(outdated_plan)?.clone();
                notes.triggers.clone_from(triggers);
                notes.switched.clone_from(switched);
                notes.skips_keys = *skips_keys;
                notes.skipped_keys.clone_from(skipped_keys);
                let known: BTreeSet<u32> = triggers.iter().map(|t| t.oid).collect();
                notes.comments.retain(|part, _| match part {
                    Part::Trigger(oid) => known.contains(oid),
                    _ => true,
                });
                for trigger in notes.triggers.iter_mut().filter(|t| t.oid == 0) {
                    trigger.oid = self.allocate().await?;
                }
                // Whoever writes on an older version would not call them.
                notes.revocations += 1;
                catalog.annotated(*table, notes).into_iter().collect()
            }
            Ddl::Hint { table, hints } => {
                let mut notes = catalog.notes(*table).ok_or_else(outdated_plan)?.clone();
                notes.hints.clone_from(hints);
                catalog.annotated(*table, notes).into_iter().collect()
            }
            Ddl::Locality { table, locality } => {
                let old = catalog.table(TableId(table.0)).ok_or_else(outdated_plan)?;
                let is_on_every_node = catalog.puts_on_every_node(Some(locality), catalog.regions_of(old));
                move_together(catalog, *table, Part::Whole, |notes| {
                    // Older plans of the table and of its children would lock other keys.
                    notes.revocations += u64::from(notes.is_on_every_node != is_on_every_node);
                    (notes.locality, notes.is_on_every_node) = (Some(locality.clone()), is_on_every_node);
                })?
            }
            Ddl::Placement { object, part, placement } => {
                if let Some(placement) = placement {
                    self.check_placement(placement).await?;
                    crate::regions::check_residence(catalog, *object, placement)?;
                }
                move_together(catalog, *object, *part, |notes| {
                    notes.placements.remove(part);
                    notes.placements.extend(placement.clone().map(|placement| (*part, placement)));
                })?
            }
            Ddl::Regions { database, regions, .. } => {
                let mut notes = catalog.notes((*database).into()).ok_or_else(outdated_plan)?.clone();
                self.check_regions(notes.regions.as_ref(), regions.as_ref()).await?;
                Box::pin(self.check_autonomy(notes.regions.as_ref(), regions.as_ref())).await?;
                notes.regions.clone_from(regions);
                catalog.annotated((*database).into(), notes).into_iter().collect()
            }
            Ddl::Extensions { database, extensions } => {
                let mut notes = catalog.notes((*database).into()).ok_or_else(outdated_plan)?.clone();
                notes.extension_owners.retain(|name, _| extensions.contains_key(name));
                // An older node would drop the owners when it next writes the descriptor.
                if catalog.has(meridian_types::Gate::Sql6) {
                    let new = extensions.keys().filter(|name| !notes.extensions.contains_key(*name));
                    let owner = catalog.roles().id_of(&self.owner);
                    notes.extension_owners.extend(new.map(|name| (name.clone(), owner)));
                }
                notes.extensions.clone_from(extensions);
                catalog.annotated((*database).into(), notes).into_iter().collect()
            }
            Ddl::Roles(changes) => self.role_changes(changes, catalog).await?,
            Ddl::Drop(dropped) => self.drop_all(dropped, catalog).await?,
            Ddl::CreateObject(object) => {
                let mut object = object.clone();
                let home = if object.is_temporary() { SchemaId::TEMPORARY } else { object.head().schema };
                let head = object.head_mut();
                head.id = self.allocate_table(home).await?.into();
                head.owner = self.owner.to_string();
                if let Object::Type(ty) = &mut object {
                    let ty = Arc::make_mut(ty);
                    ty.array_oid = self.allocate().await?;
                    if let TypeKind::Composite(composite) = &mut ty.kind {
                        composite.relation = self.allocate().await?;
                    }
                    if let TypeKind::Range(range) = &mut ty.kind
                        && let Some((schema, name)) = range.new_multirange.take()
                    {
                        range.multirange = self.allocate_table(schema).await?.into();
                        let head =
                            meridian_catalog::Head { id: range.multirange, schema, name, ..ty.head.clone() };
                        let (array_oid, kind) = (self.allocate().await?, TypeKind::Multirange(ty.head.id));
                        let many =
                            Object::Type(Arc::new(meridian_catalog::TypeDesc { head, array_oid, kind }));
                        return Ok(vec![
                            CatalogChange::CreateObject(object),
                            CatalogChange::CreateObject(many),
                        ]);
                    }
                }
                vec![CatalogChange::CreateObject(object)]
            }
            // A table becomes a view under the same id, by which other objects already refer to it.
            Ddl::ReplaceObject(view) if catalog.table(TableId(view.id().0)).is_some() => vec![
                CatalogChange::RemoveTable(TableId(view.id().0)),
                CatalogChange::CreateObject(view.clone()),
            ],
            Ddl::ReplaceObject(object) => vec![CatalogChange::ReplaceObject(object.clone())],
            Ddl::AlterSequence { sequence, restart } => vec![self.alter_sequence(sequence, *restart).await?],
            Ddl::RenameIndex { table, index, name } => {
                let mut desc = table.next();
                if *index == desc.primary.id {
                    desc.primary.name = name.clone();
                } else if let Some(i) = desc.indexes.iter_mut().find(|i| i.id == *index) {
                    i.name = name.clone();
                }
                vec![CatalogChange::ReplaceTable(Box::new(desc))]
            }
            _ => return Err(SqlError::internal("this change is not one of descriptors alone")),
        })
    }

    pub(crate) async fn drop_all(
        &self,
        dropped: &Dropped,
        catalog: &CatalogSnapshot,
    ) -> Result<Vec<CatalogChange>> {
        if let Some(refusal) = &dropped.refusal {
            // A job may have been undone between the plan and the wait for it.
            let is_gone = |&(id, part): &(ObjectId, Part)| {
                catalog.table(TableId(id.0)).is_some_and(|table| match part {
                    Part::Index(index) => table.index(index).is_none(),
                    Part::Constraint(oid) => table.constraint_name(oid).is_none(),
                    _ => false,
                })
            };
            return Err(if dropped.parts.iter().any(is_gone) { outdated_plan() } else { refusal.clone() });
        }
        let mut changes = self.drop_tables(&dropped.tables).await?;
        changes.extend(dropped.objects.iter().map(|o| CatalogChange::DropObject(o.id())));
        let mut parts = dropped.parts.as_slice();
        while let Some(&(id, _)) = parts.first() {
            let (own, others) = parts.split_at(parts.partition_point(|(other, _)| *other <= id));
            if matches!(catalog.object(id), Some(Object::Publication(_))) {
                changes.extend(without_members(catalog, own));
                parts = others;
                continue;
            }
            if let Some(mut object) = catalog.object(id).cloned() {
                own.iter().for_each(|(_, part)| object.remove(*part));
                changes.push(CatalogChange::ReplaceObject(object));
                parts = others;
                continue;
            }
            let table = catalog.table(TableId(id.0)).ok_or_else(outdated_plan)?;
            // The plan does not see another block's scaffold. Its successor would lack its sources, or its index a
            // column, and fail the check of the descriptor.
            let loses_column = own.iter().any(|(_, part)| matches!(part, Part::Column(_)));
            let at_risk = (loses_column || table.successor.is_some()).then_some(table.id);
            let block = self.scaffolding.block.as_ref().and_then(|scaffolds| scaffolds.job());
            crate::scaffold::wait_for_others(at_risk, catalog, block)?;
            let mut next = table.next();
            own.iter().for_each(|(_, part)| next.remove(*part));
            for index in table.indexes.iter().filter(|i| next.index(i.id).is_none()) {
                changes.push(self.clean_table_later(table, Some(index.id)).await?);
            }
            changes.push(CatalogChange::ReplaceTable(Box::new(next)));
            parts = others;
        }
        let is_dropped = |schema: &SchemaId| dropped.schemas.contains(schema);
        for database in catalog.databases().filter(|d| d.notes.extensions.values().any(is_dropped)) {
            let mut notes = database.notes.clone();
            notes.extensions.retain(|_, schema| !is_dropped(schema));
            notes.extension_owners.retain(|name, _| notes.extensions.contains_key(name));
            changes.extend(catalog.annotated(database.id.into(), notes));
        }
        changes.extend(dropped.schemas.iter().copied().map(CatalogChange::DropSchema));
        Ok(changes)
    }

    /// Descriptors of dropped tables, which give up their names, and the removal of their rows. Until old versions are
    /// collected, the tables can be read as of a time before.
    pub(crate) async fn drop_tables(&self, tables: &[TableRef]) -> Result<Vec<CatalogChange>> {
        let now = self.timestamp()?;
        let mut changes = Vec::with_capacity(tables.len() * 2);
        for table in tables {
            let mut desc = table.next();
            desc.dropped_at = Some(now);
            changes.push(CatalogChange::ReplaceTable(Box::new(desc)));
            changes.push(self.clean_table_later(table, None).await?);
        }
        Ok(changes)
    }
}
