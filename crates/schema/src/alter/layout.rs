//! The descriptor of a table that gets, loses or changes its region column.

use meridian_catalog::{CatalogSnapshot, IndexDesc, IndexId, Locality, Part, quote_ident};
use meridian_datum::{Batch, DataType, Result};
use meridian_plan::Expr;
use meridian_plan::ddl::NewRowRegion;

use super::Alteration;

impl Alteration {
    pub(super) fn hide_region(&mut self, slot: usize) -> Result<()> {
        let column = self.column_mut(slot)?;
        (column.hidden, column.default) = (true, Some("gateway_region()".to_owned()));
        Ok(())
    }

    pub(super) fn set_layout(
        &mut self,
        locality: Option<Locality>,
        region: Option<&NewRowRegion>,
        copied: Option<usize>,
    ) -> Result<()> {
        self.leave_old_layout();
        self.table.notes.locality = locality;
        self.table.row_region = region.map(|region| region.with_ids(&self.ids()));
        if region.is_none() {
            self.table.indexes.iter_mut().for_each(|index| index.is_global = false);
        }
        if let (Some(region), Some(index)) = (region, copied) {
            let text = quote_ident(&self.column_mut(index)?.name);
            self.slots[region.column].using = Some((Expr::Column { index, ty: DataType::Text }, Some(text)));
        }
        Ok(())
    }

    /// Release 0.3 has the region in a hidden primary key, and the user's key in an index beside it.
    fn leave_old_layout(&mut self) {
        if self.old.row_region.is_some() || self.old.hidden_region().is_none() {
            return;
        }
        let Some(key) = self.old.key_index().cloned() else {
            // The row id is left.
            self.table.primary.columns.remove(0);
            return;
        };
        self.table.indexes.retain(|index| index.id != key.id);
        self.table.notes.pass_on(Part::Index(key.id), Part::Index(IndexId::PRIMARY));
        self.table.primary = IndexDesc { id: IndexId::PRIMARY, ..key };
    }

    /// Refuses rewritten rows whose region is none of their database's. No search would find them.
    pub(super) fn check_regions(&self, catalog: &CatalogSnapshot, slots: &Batch) -> Result<()> {
        let Some(region) = self.table.row_region.as_ref().filter(|_| self.rewrites) else { return Ok(()) };
        let Some(slot) = self.ids().iter().position(|id| *id == region.column) else { return Ok(()) };
        for row in 0..slots.len() {
            if let Some(name) = slots.get(slot, row).expect_str() {
                catalog.check_region_of(&self.table, name)?;
            }
        }
        Ok(())
    }
}
