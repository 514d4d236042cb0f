//! The layout of an altered table: it joins a family, stays in it, or leaves (docs/decisions/0192).

use meridian_catalog::{CatalogChange, CatalogSnapshot, Family, IndexId, Notes, TableDesc};
use meridian_datum::Result;
use meridian_exec::outdated_plan;
use meridian_plan::ddl::{AlterAction, FamilyChange};

use super::Alteration;
use crate::DdlServices;
use crate::interleave::{family_to_join, place_like};

impl Alteration {
    /// Decides where the new storage lies, or else the new indexes. It follows all other changes of the descriptor.
    pub(super) async fn lay_out(
        &mut self,
        services: &DdlServices,
        catalog: &CatalogSnapshot,
        actions: &[AlterAction],
    ) -> Result<()> {
        if !self.rewrites {
            self.table.lay_out_indexes(IndexId(self.old.next_index));
            return Ok(());
        }
        let family = match actions {
            [AlterAction::SetFamily(change)] => {
                self.unnest(services, catalog).await?;
                self.family_after(services, catalog, *change).await?
            }
            _ => self.old.family_kept_by(&self.table),
        };
        if family.is_none() || family != self.old.family() {
            self.table.foreign_keys.iter_mut().for_each(|key| key.interleaves = false);
        }
        self.table.lay_out(family);
        Ok(())
    }

    async fn family_after(
        &mut self,
        services: &DdlServices,
        catalog: &CatalogSnapshot,
        change: FamilyChange,
    ) -> Result<Option<Family>> {
        Ok(match change {
            FamilyChange::Leave => None,
            FamilyChange::Found => {
                let id = services.allocate_table(self.table.schema).await?;
                Some(Family { id, tenant_columns: self.table.primary.columns.len() })
            }
            FamilyChange::Join(member) => {
                let member = catalog.table(member).ok_or_else(outdated_plan)?;
                // The new version conflicts with a change of the family's placement that misses this table.
                self.related
                    .push(CatalogChange::ReplaceTable(Box::new(member.next_with(member.notes.clone()))));
                self.release_former_children(catalog);
                Some(family_to_join(catalog, &self.table, member)?)
            }
        })
    }

    /// Clears the marks of the children that the table has left behind, which would count again if it rejoined them.
    fn release_former_children(&mut self, catalog: &CatalogSnapshot) {
        for (child, key) in catalog.keys_to(self.table.id) {
            if key.interleaves && catalog.parent_key(child).is_none() {
                let mut next = child.next_with(child.notes.clone());
                next.foreign_keys.iter_mut().for_each(|key| key.interleaves = false);
                self.related.retain(|c| !matches!(c, CatalogChange::ReplaceTable(t) if t.id == child.id));
                self.related.push(CatalogChange::ReplaceTable(Box::new(next)));
            }
        }
    }

    /// Takes a nested table out of its parent. It keeps its place, and a foreign key that its rows already meet.
    async fn unnest(&mut self, services: &DdlServices, catalog: &CatalogSnapshot) -> Result<()> {
        let Some(nesting) = self.table.interleave.take() else { return Ok(()) };
        let parent = catalog.table(nesting.parent).ok_or_else(outdated_plan)?;
        let key = nesting.foreign_key(&self.table, parent, services.allocate().await?);
        self.table.add_parent_key(key);
        let root = catalog.nest_root(parent);
        place_like(&mut self.table, root);
        let notes = Notes { nested_storage: Some(root.storage), ..root.notes.clone() };
        self.related.push(CatalogChange::ReplaceTable(Box::new(root.next_with(notes))));
        Ok(())
    }

    /// Gives a new family the id that it had in an earlier attempt, whose rows lie under it.
    pub(crate) fn adopt_family(&mut self, actions: &[AlterAction], earlier: &TableDesc) {
        if matches!(actions, [AlterAction::SetFamily(FamilyChange::Found)])
            && let Some((new, old)) = self.table.family().zip(earlier.family())
        {
            self.table.lay_out(Some(Family { id: old.id, ..new }));
        }
    }
}
