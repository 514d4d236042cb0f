//! Whether the existing functions that a restore borrows are those under which the backup's rows were checked.
//!
//! A restore validates nothing. Under another function, two rows could share the entry of a unique index, violate a
//! valid check, or lie in the wrong partition.

use meridian_datum::{Result, SqlError, SqlState};

use super::choose::Chooser;
use crate::ids::{DatabaseId, ObjectId, TableId};
use crate::notes::Part;
use crate::object::{Atomic, Object, RoutineDesc};
use crate::references::Reference;
use crate::snapshot::CatalogSnapshot;

impl Chooser<'_> {
    /// Refuses an existing function with another definition, if a constraint of what is made reaches it.
    pub(super) fn check_routines(&self, into: DatabaseId) -> Result<()> {
        for reference in self.choice.made.iter().flat_map(|id| self.proofs_of(*id)) {
            let Some(called @ Object::Routine(_)) = self.old.object(reference.to.0) else { continue };
            for id in &self.old.reach(called.id()).definitions {
                let Some(object @ Object::Routine(old)) = self.old.object(*id) else { continue };
                let is_near = self.old.database_of(object) == self.old.database_of(called);
                let there = self.existing_routine(old, into).filter(|_| is_near);
                if there.is_some_and(|there| definition(self.old, old) != definition(self.now, there)) {
                    let name = &old.head.name;
                    let message =
                        format!("function \"{name}\" already exists, and is another one than in the backup");
                    return Err(SqlError::new(SqlState::DUPLICATE_OBJECT, message)
                        .with_detail(format!(
                            "A constraint of \"{}\" relies on it.",
                            self.name(reference.from.0.0)
                        ))
                        .with_hint(
                            "Rename the function first, or restore the whole database under another name.",
                        ));
                }
            }
        }
        Ok(())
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
        let schema = self.now.schema(into, &self.old.schema_by_id(old.head.schema)?.name)?.id;
        let types = |r: &RoutineDesc| r.inputs().map(|p| p.ty.to_string()).collect::<Vec<_>>();
        self.now.routines_in(schema, &old.head.name).map(|r| &**r).find(|r| types(r) == types(old))
    }
}

/// All that decides a function's results, without the oids, which differ between databases.
fn definition(catalog: &CatalogSnapshot, routine: &RoutineDesc) -> impl PartialEq + use<> {
    let (text, refs) = match &routine.atomic {
        Some(Atomic::Bound(sql)) => (&sql.text, &sql.refs[..]),
        _ => (&routine.body, &[][..]),
    };
    let name = |id: ObjectId| catalog.owned(id).map(|(_, name, _)| name.to_owned());
    let mut pieces = text.split('\0');
    let mut body = vec![(None, pieces.next().unwrap_or_default().to_owned())];
    for piece in pieces {
        let marked = piece.strip_prefix("routine ").or_else(|| piece.strip_prefix("type "));
        let oid = marked
            .and_then(|rest| rest.split_once('"'))
            .and_then(|(oid, rest)| Some((oid.parse().ok()?, rest)));
        body.push(
            oid.map_or_else(
                || (None, piece.to_owned()),
                |(oid, rest)| (name(ObjectId(oid)), rest.to_owned()),
            ),
        );
    }
    let named: Vec<_> = refs.iter().map(|(id, _)| name(*id)).collect();
    let parameters: Vec<_> = routine.parameters.iter().map(|p| p.name.clone()).collect();
    (body, named, parameters, routine.language, routine.is_strict, routine.settings.clone())
}
