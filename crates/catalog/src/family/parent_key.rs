//! `INTERLEAVE IN PARENT` as a foreign key.

use crate::{
    CatalogSnapshot, ForeignKeyDesc, Interleave, KeyAction, Matching, ObjectId, Part, TableDesc, TableId,
    Timing, interleave_name,
};

impl Interleave {
    /// The foreign key that asks the same of the rows of `table` and `parent`.
    pub fn foreign_key(self, table: &TableDesc, parent: &TableDesc, oid: u32) -> ForeignKeyDesc {
        let key = |of: &TableDesc| {
            of.primary.columns.iter().take(self.shared_columns).map(|c| c.column).collect::<Vec<_>>()
        };
        ForeignKeyDesc {
            oid,
            name: interleave_name(table),
            columns: key(table),
            parent: parent.id,
            referenced: key(parent),
            equalities: parent.equalities(&key(parent)),
            flags: None,
            matching: Matching::Simple,
            on_update: KeyAction::NoAction,
            on_delete: if self.cascade { KeyAction::Cascade } else { KeyAction::NoAction },
            set_columns: Vec::new(),
            timing: Timing::Immediate,
            validated: true,
            enforced: true,
            has_period: false,
            is_unindexed: false,
            interleaves: true,
        }
    }
}

impl CatalogSnapshot {
    /// The foreign key that makes a table a child of its parent: it was created `IN PARENT`, and both still lie in one
    /// family. Once either has left, the key is an ordinary one.
    pub fn parent_key<'t>(&self, table: &'t TableDesc) -> Option<&'t ForeignKeyDesc> {
        let family = table.family()?;
        table
            .declared_parent_key()
            .filter(|key| self.table(key.parent).is_some_and(|p| p.family() == Some(family)))
    }

    /// The part that an object loses if something is dropped that its `part` needs. A child goes with its parent.
    pub fn part_lost(&self, (id, part): (ObjectId, Part)) -> Part {
        let key = self.table(TableId(id.0)).and_then(|table| self.parent_key(table));
        if key.is_some_and(|key| part == Part::Constraint(key.oid)) { Part::Whole } else { part }
    }
}

impl TableDesc {
    /// The foreign key of the clause `INTERLEAVE IN PARENT` with which a family's table was created. Its parent may have
    /// left the family since: see [`CatalogSnapshot::parent_key`].
    pub fn declared_parent_key(&self) -> Option<&ForeignKeyDesc> {
        self.foreign_keys.iter().find(|key| key.interleaves)
    }

    /// A free name for the foreign key of `INTERLEAVE IN PARENT`.
    pub fn parent_key_name(&self) -> String {
        const NAME_BYTES_MAX: usize = 63;
        let named = |number: usize| {
            let suffix =
                if number == 0 { "_parent_fkey".to_owned() } else { format!("_parent_fkey{number}") };
            let mut name = self.name.clone();
            while name.len() + suffix.len() > NAME_BYTES_MAX {
                name.pop();
            }
            name + &suffix
        };
        let keys = self.foreign_keys.iter().map(|key| &key.name);
        let taken: Vec<&String> = keys
            .chain(self.checks.iter().map(|c| &c.name))
            .chain(self.all_indexes().map(|i| &i.name))
            .collect();
        (0..=taken.len()).map(named).find(|name| !taken.contains(&name)).unwrap_or_default()
    }

    /// Adds the result of [`Interleave::foreign_key`]. A declared key that asks the same serves instead.
    pub fn add_parent_key(&mut self, key: ForeignKeyDesc) {
        let is_same = |own: &&mut ForeignKeyDesc| {
            (own.parent, &own.columns, &own.referenced) == (key.parent, &key.columns, &key.referenced)
                && (own.on_delete, own.timing, own.enforced) == (key.on_delete, key.timing, true)
        };
        if let Some(declared) = self.foreign_keys.iter_mut().find(is_same) {
            declared.interleaves = true;
        } else {
            let name = self.parent_key_name();
            self.foreign_keys.push(ForeignKeyDesc { name, ..key });
        }
    }
}
