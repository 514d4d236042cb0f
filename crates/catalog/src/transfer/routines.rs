//! Whether the existing functions that a restore borrows are those under which the backup's rows were checked.
//!
//! A restore validates nothing. Under another function, two rows could share the entry of a unique index, violate a
//! valid check, or lie in the wrong partition.

use std::collections::BTreeSet;

use meridian_datum::{Result, SqlError, SqlState};

use super::choose::Chooser;
use crate::RoutineVolatility;
use crate::ids::{DatabaseId, ObjectId, TableId};
use crate::notes::Part;
use crate::object::{Atomic, Object, Parameter, Returns, RoutineDesc};
use crate::references::Reference;
use crate::snapshot::CatalogSnapshot;

impl Chooser<'_> {
    /// Refuses an existing function with another definition, if a constraint of the restored rows reaches it.
    pub(super) fn check_routines(&self, into: DatabaseId) -> Result<()> {
        let is_type = |id: &&u32| matches!(self.old.object(ObjectId(**id)), Some(Object::Type(_)));
        let mut open: Vec<u32> = self.choice.there.keys().filter(is_type).copied().collect();
        // A borrowed type brings the constraints of its base type, its elements and its fields.
        let mut borrowed_types = BTreeSet::new();
        while let Some(id) = open.pop() {
            if let Some(ty @ Object::Type(_)) = self.old.object(ObjectId(id))
                && borrowed_types.insert(id)
            {
                open.extend(ty.references().iter().map(|reference| reference.to.0.0));
            }
        }
        for reference in self.choice.made.iter().chain(&borrowed_types).flat_map(|id| self.proofs_of(*id)) {
            let Some(called @ Object::Routine(_)) = self.old.object(reference.to.0) else { continue };
            for id in &self.old.reach(called.id()).definitions {
                let Some(object @ Object::Routine(old)) = self.old.object(*id) else { continue };
                let is_near = self.old.database_of(object) == self.old.database_of(called);
                let there = self.existing_routine(old, into).filter(|_| is_near);
                if there.is_some_and(|there| definition(self.old, old) != definition(self.now, there)) {
                    let detail =
                        format!("A constraint of \"{}\" relies on it.", self.name(reference.from.0.0));
                    return Err(another_function(old).with_detail(detail));
                }
            }
        }
        Ok(())
    }

    /// The functions that an immutable one may call by name, and that the database lacks. A quoted body has no references,
    /// but the entries of an index cannot be computed without them.
    pub(super) fn missing_helpers(&self, id: u32, into: DatabaseId) -> Vec<u32> {
        let Some(caller @ Object::Routine(routine)) = self.old.object(ObjectId(id)) else {
            return Vec::new();
        };
        if routine.volatility != RoutineVolatility::Immutable {
            return Vec::new();
        }
        // A word may name a function by chance, so none is taken that needs a table or a view.
        let is_relation = |reference: &Reference| {
            self.old.table(TableId(reference.to.0.0)).is_some()
                || matches!(self.old.object(reference.to.0), Some(Object::View(_)))
        };
        let mut missing = Vec::new();
        for id in &self.old.reach(caller.id()).definitions {
            if let Some(object @ Object::Routine(helper)) = self.old.object(*id)
                && self.old.database_of(object) == self.old.database_of(caller)
                && self.existing_routine(helper, into).is_none()
                && !object.references().iter().any(is_relation)
            {
                missing.push(id.0);
            }
        }
        missing
    }

    /// The references of the parts that all rows or values are known to meet.
    fn proofs_of(&self, id: u32) -> Vec<Reference> {
        let Some(table) = self.old.table(TableId(id)) else {
            let ty = self.old.object(ObjectId(id)).filter(|object| matches!(object, Object::Type(_)));
            let references = ty.map(Object::references).unwrap_or_default();
            return references.into_iter().filter(|r| matches!(r.from.1, Part::Constraint(_))).collect();
        };
        let is_proof = |reference: &Reference| match reference.from.1 {
            Part::Index(id) => table.index(id).is_some_and(|index| index.unique || index.excluded.is_some()),
            Part::Constraint(oid) => table.checks.iter().any(|check| check.oid == oid && check.validated),
            Part::Whole => table.partitioning.is_some(),
            _ => false,
        };
        table.references().into_iter().filter(is_proof).collect()
    }

    /// The function of the database that has the schema, the name and the arguments of one in the backup.
    pub(super) fn existing_routine(&self, old: &RoutineDesc, into: DatabaseId) -> Option<&RoutineDesc> {
        // A restored table has a new row type, which no existing function takes.
        if old.inputs().filter_map(|p| p.ty.named_oid()).any(|oid| self.choice.made.contains(&oid)) {
            return None;
        }
        let types = |r: &RoutineDesc| r.inputs().map(|p| p.ty.to_string()).collect::<Vec<_>>();
        // The types of its arguments may have been renamed.
        let is_itself = |r: &RoutineDesc| {
            self.is_own
                && r.head.id == old.head.id
                && r.inputs().zip(old.inputs()).all(|(new, old)| {
                    new.ty
                        .named_oid()
                        .is_none_or(|oid| old.ty.named_oid() == Some(oid) && self.stays(oid, into))
                })
        };
        self.homes(old.head.schema, into).into_iter().find_map(|schema| {
            let mut named = self.now.routines_in(schema, &old.head.name).map(|r| &**r);
            named.find(|r| types(r) == types(old) || is_itself(r))
        })
    }
}

/// The error for an existing function that cannot stand for the backup's.
pub(super) fn another_function(routine: &RoutineDesc) -> SqlError {
    let name = &routine.head.name;
    let message = format!("function \"{name}\" already exists, and is another one than in the backup");
    SqlError::new(SqlState::DUPLICATE_OBJECT, message)
        .with_hint("Rename the function first, or restore the whole database under another name.")
}

fn name_of(catalog: &CatalogSnapshot, id: ObjectId) -> Option<String> {
    catalog.owned(id).map(|(_, name, _)| name.to_owned())
}

/// A stored text in pieces, with names in the place of oids, which differ between databases.
pub(super) fn without_oids(catalog: &CatalogSnapshot, text: &str) -> Vec<(Option<String>, String)> {
    let named = |piece: &str| {
        let marked =
            ["routine ", "type ", "collation "].into_iter().find_map(|mark| piece.strip_prefix(mark))?;
        let (oid, rest) = marked.split_once('"')?;
        Some((name_of(catalog, ObjectId(oid.parse().ok()?)), rest.to_owned()))
    };
    text.split('\0').map(|piece| named(piece).unwrap_or_else(|| (None, piece.to_owned()))).collect()
}

/// The kind of a routine and the types of its results. Every stored call relies on them.
pub(super) fn results(catalog: &CatalogSnapshot, routine: &RoutineDesc) -> (Vec<String>, [bool; 3]) {
    let returned = match &routine.returns {
        Returns::Value(ty) => ty.to_string(),
        Returns::RowOf(id) => name_of(catalog, *id).unwrap_or_default(),
        Returns::Trigger => "trigger".to_owned(),
        Returns::EventTrigger => "event_trigger".to_owned(),
    };
    let types = routine.outputs().map(|p| p.ty.to_string()).chain([returned]).collect();
    (types, [routine.is_procedure, routine.aggregate.is_some(), routine.returns_set])
}

/// All that decides a function's results.
fn definition(catalog: &CatalogSnapshot, routine: &RoutineDesc) -> impl PartialEq + use<> {
    let (text, refs) = match &routine.atomic {
        Some(Atomic::Bound(sql)) => (&sql.text, &sql.refs[..]),
        _ => (&routine.body, &[][..]),
    };
    let named: Vec<_> = refs.iter().map(|(id, _)| name_of(catalog, *id)).collect();
    let default = |p: &Parameter| p.default.as_deref().map(|text| without_oids(catalog, text));
    let parameters: Vec<_> = routine.parameters.iter().map(|p| (p.name.clone(), default(p))).collect();
    let (body, settings) = (without_oids(catalog, text), routine.settings.clone());
    (body, named, parameters, results(catalog, routine), routine.language, routine.is_strict, settings)
}
