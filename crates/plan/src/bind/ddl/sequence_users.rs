//! The objects that need a sequence which ALTER TABLE drops with its column or identity.
//!
//! Partitions and children usually lose their column in the same statement, so this looks at the whole bound statement.

use std::collections::BTreeSet;

use meridian_catalog::{ObjectId, Part, TableRef};
use meridian_datum::{Result, SqlError, SqlState};

use super::DdlBinder;
use crate::ddl::{AlterAction, Ddl};

type User = (ObjectId, Part);

impl DdlBinder<'_> {
    /// The statement, after a change that drops the users of the sequences that it drops.
    ///
    /// # Errors
    /// 2BP01 if there are users and `cascade` is false.
    pub(super) fn with_sequence_users(&mut self, ddl: Ddl, cascade: bool) -> Result<Ddl> {
        let changes = match &ddl {
            Ddl::Several(all) => all.as_slice(),
            one => std::slice::from_ref(one),
        };
        let (mut gone, mut altered) = (BTreeSet::<User>::new(), BTreeSet::new());
        let mut sequences = Vec::new();
        for change in changes {
            if let Ddl::AlterTable { table, actions } = change {
                altered.insert(ObjectId::from(table.id));
                gone.extend(actions.iter().flat_map(|action| removed_by(table, action)));
                sequences.extend(self.dropped_sequences(table, actions));
            }
        }
        let mut is_used = false;
        for &sequence in &sequences {
            let users = self.ctx.snapshot.users(sequence).iter().map(|user| user.from);
            for user in users.filter(|user| !gone.contains(user)) {
                // The statement's own changes of a table would undo the removal of a part of it.
                if !cascade || altered.contains(&user.0) {
                    let what = self.describe((sequence, Part::Whole));
                    let message = format!("cannot drop {what} because other objects depend on it");
                    return Err(SqlError::new(SqlState::DEPENDENT_OBJECTS_STILL_EXIST, message)
                        .with_detail(format!("{} depends on {what}", self.describe(user)))
                        .with_hint("Drop or change the dependent objects first."));
                }
                is_used = true;
            }
        }
        if !is_used {
            return Ok(ddl);
        }
        let mut dropped = self.with_users(&sequences, true)?;
        // The sequences themselves go with their columns.
        dropped.roots.clear();
        dropped.objects.retain(|o| !sequences.contains(&o.id()) && !gone.contains(&(o.id(), Part::Whole)));
        dropped.tables.retain(|table| !gone.contains(&(ObjectId::from(table.id), Part::Whole)));
        dropped.parts.retain(|part| !gone.contains(part));
        Ok(Ddl::Several(std::iter::once(Ddl::Drop(dropped)).chain(changes.iter().cloned()).collect()))
    }

    fn dropped_sequences(&self, table: &TableRef, actions: &[AlterAction]) -> Vec<ObjectId> {
        let (snapshot, mut found) = (self.ctx.snapshot, Vec::new());
        for (at, own) in table.columns.iter().enumerate() {
            for action in actions {
                match action {
                    AlterAction::DropColumn { column, .. } if *column == at => {
                        found.extend(snapshot.sequences_of(table.id, own.id).map(|s| s.head.id));
                    }
                    AlterAction::SetIdentity { column, identity: None, .. } if *column == at => {
                        found.extend(snapshot.identity_sequence(table.id, own.id).map(|s| s.head.id));
                    }
                    _ => {}
                }
            }
        }
        found
    }
}

/// The defaults and other objects that an action removes or replaces.
fn removed_by(table: &TableRef, action: &AlterAction) -> Vec<User> {
    match action {
        AlterAction::DropColumn { column, checks, .. } => {
            let default = table.columns.get(*column).map(|c| Part::Default(c.id));
            let checks =
                checks.iter().filter_map(|name| table.check_named(name)).map(|c| Part::Constraint(c.oid));
            checks.chain(default).map(|part| (ObjectId::from(table.id), part)).collect()
        }
        AlterAction::SetDefault { column, .. } => {
            let own = table.columns.get(*column);
            Vec::from_iter(own.map(|c| (ObjectId::from(table.id), Part::Default(c.id))))
        }
        AlterAction::DropUsers(dropped) => {
            let tables = dropped.tables.iter().map(|other| ObjectId::from(other.id));
            let wholes = tables.chain(dropped.objects.iter().map(|object| object.id()));
            wholes.map(|id| (id, Part::Whole)).chain(dropped.parts.iter().copied()).collect()
        }
        _ => Vec::new(),
    }
}
