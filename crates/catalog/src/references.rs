//! Who needs whom.
//!
//! References are read off the descriptors. The other direction is worked out when it is first asked for, and carried over to
//! later snapshots. It is stored nowhere, so that the two can't disagree.

use crate::object::routines_in;
use std::collections::HashMap;

use meridian_datum::DataType;
use meridian_datum::inverted::Class;
use rpds::HashTrieMapSync;

use crate::descriptor::TableDesc;
use crate::extensions::extensions_in;
use crate::ids::{FIRST_USER_OID, ObjectId, TableId};
use crate::notes::Part;
use crate::partition::PartitionKey;
use crate::snapshot::CatalogSnapshot;
use crate::store::CodecError;
use crate::stored_oids;
use crate::types::types_in;

/// What becomes of an object when what it refers to is dropped (`pg_depend.deptype`).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Bond {
    /// It stops the DROP, or goes with CASCADE.
    Normal = 1,
    /// It goes with it.
    Auto = 2,
    /// It is a part of it, and does not go without.
    Internal = 3,
}

impl Bond {
    pub(crate) fn from_record(number: u32) -> Result<Bond, CodecError> {
        match number {
            1 => Ok(Bond::Normal),
            2 => Ok(Bond::Auto),
            3 => Ok(Bond::Internal),
            value => Err(CodecError::Unknown { field: "bond", value: u64::from(value) }),
        }
    }
}

/// An object that needs another, or a part of one.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Reference {
    /// What needs.
    pub from: (ObjectId, Part),
    /// What is needed.
    pub to: (ObjectId, Part),
    /// How much.
    pub bond: Bond,
}

impl Reference {
    /// False from a stored object to a temporary one. Each session has other objects under these ids, so such a reference,
    /// which earlier releases could store, binds none of them.
    pub fn holds(&self) -> bool {
        self.from.0.is_temporary() || !self.to.0.is_temporary()
    }
}

/// The references of a stored expression: to each type, extension, routine and relation that it names. Every descriptor
/// with such a text calls this, so that DROP, restores and the order of dumps agree.
pub(crate) fn of_text(from: (ObjectId, Part), text: &str) -> impl Iterator<Item = Reference> + '_ {
    let constants = stored_oids::objects(text).filter(move |id| id.0 >= FIRST_USER_OID && *id != from.0);
    let named = types_in(text)
        .chain(extensions_in(text))
        .chain(routines_in(text))
        .chain(crate::collation::named_in(text))
        .chain(constants);
    named.map(move |to| Reference { from, to: (to, Part::Whole), bond: Bond::Normal })
}

impl TableDesc {
    /// What the table needs.
    pub fn references(&self) -> Vec<Reference> {
        let whole = (self.id.into(), Part::Whole);
        let parent = self.interleave.map(|i| Reference {
            from: whole,
            to: (i.parent.into(), Part::Whole),
            bond: Bond::Normal,
        });
        let partitioned = self.partition.as_ref().map(|p| Reference {
            from: whole,
            to: (p.parent.into(), Part::Whole),
            bond: Bond::Auto,
        });
        let keys = self.foreign_keys.iter().map(|k| Reference {
            from: (self.id.into(), Part::Constraint(k.oid)),
            to: (k.parent.into(), Part::Whole),
            bond: Bond::Normal,
        });
        let types = self.columns.iter().filter_map(|c| {
            Some(Reference {
                from: (self.id.into(), Part::Column(c.id)),
                to: (ObjectId(c.ty.named_oid()?), Part::Whole),
                bond: Bond::Normal,
            })
        });
        let mut texts: Vec<(Part, &str)> = Vec::new();
        for key in self.partitioning.iter().flat_map(|p| &p.keys) {
            if let PartitionKey::Expression { text, .. } = key {
                texts.push((Part::Whole, text));
            }
        }
        // The sequence of an identity depends on its column, and not the other way round.
        let defaults = self.columns.iter().filter(|c| c.identity.is_none());
        texts.extend(defaults.filter_map(|c| Some((Part::Default(c.id), c.default.as_deref()?))));
        texts.extend(self.checks.iter().map(|c| (Part::Constraint(c.oid), c.expr.as_str())));
        texts.extend(
            self.notes.triggers.iter().filter_map(|t| Some((Part::Trigger(t.oid), t.condition.as_deref()?))),
        );
        for i in &self.indexes {
            let expressions = i.expressions.iter().map(|e| e.text.as_str());
            texts.extend(expressions.chain(i.predicate.as_deref()).map(|text| (Part::Index(i.id), text)));
        }
        let classes = self.indexes.iter().flat_map(|i| {
            let from = (self.id.into(), Part::Index(i.id));
            let extensions = i.columns.iter().filter_map(|c| Class::by_oid(c.class?)?.extension());
            extensions.map(move |to| Reference { from, to: (ObjectId(to), Part::Whole), bond: Bond::Normal })
        });
        let named = texts.into_iter().flat_map(|(part, text)| of_text((self.id.into(), part), text));
        let policies = self.notes.security.policies.iter().flat_map(|policy| {
            let from = (self.id.into(), Part::Policy(policy.oid));
            policy.using.iter().chain(&policy.check).flat_map(move |condition| condition.references(from))
        });
        // It goes with its own table anyway.
        let policies = policies.filter(|r| r.to != (self.id.into(), Part::Whole));
        let triggers = self.notes.triggers.iter().map(|trigger| Reference {
            from: (self.id.into(), Part::Trigger(trigger.oid)),
            to: (trigger.function, Part::Whole),
            bond: Bond::Normal,
        });
        let query = self.materialized.iter().flat_map(|m| m.query.references((self.id.into(), Part::Whole)));
        parent
            .into_iter()
            .chain(partitioned)
            .chain(self.notes.lineage.references(self.id))
            .chain(keys)
            .chain(types)
            .chain(classes)
            .chain(self.collation_references())
            .chain(self.merge_references())
            .chain(named)
            .chain(query)
            .chain(policies)
            .chain(triggers)
            .collect()
    }
}

/// The references of a catalog, by what they lead to.
#[derive(Clone, Debug, Default)]
pub(crate) struct Users(HashTrieMapSync<ObjectId, Vec<Reference>>);

impl Users {
    pub(crate) fn of(snapshot: &CatalogSnapshot) -> Self {
        let tables = snapshot.tables().flat_map(|t| t.references());
        let objects = snapshot.objects().flat_map(|o| o.references());
        // Types go with the extension that brings them.
        let types = DataType::all_scalars().iter().filter_map(|ty| {
            Some(Reference {
                from: (ObjectId(ty.oid()), Part::Whole),
                to: (ObjectId(ty.extension()?), Part::Whole),
                bond: Bond::Auto,
            })
        });
        let mut users: HashMap<ObjectId, Vec<Reference>> = HashMap::new();
        for reference in tables.chain(objects).chain(types).filter(Reference::holds) {
            users.entry(reference.to.0).or_default().push(reference);
        }
        Users(users.into_iter().collect())
    }

    /// The references of `after`, which differs from `before` in these descriptors, in the order that [`Users::of`] gives.
    pub(crate) fn changed(&self, before: &CatalogSnapshot, after: &CatalogSnapshot, ids: &[u32]) -> Self {
        let stated = |snapshot: &CatalogSnapshot, id: u32| match snapshot.table(TableId(id)) {
            Some(table) => table.references(),
            None => snapshot.object(ObjectId(id)).map(|o| o.references()).unwrap_or_default(),
        };
        let place = |r: &Reference| {
            (after.table(TableId(r.from.0.0)).is_none(), after.object(r.from.0).is_none(), r.from.0)
        };
        // Thousands of tables may leave one list, which is then passed only once.
        let (mut gone, mut added) =
            (HashMap::<ObjectId, HashMap<ObjectId, Vec<Reference>>>::new(), Vec::new());
        for (old, new) in
            ids.iter().map(|id| (stated(before, *id), stated(after, *id))).filter(|(old, new)| old != new)
        {
            old.into_iter()
                .for_each(|r| gone.entry(r.to.0).or_default().entry(r.from.0).or_default().push(r));
            added.extend(new);
        }
        let mut users = self.0.clone();
        for (target, gone) in gone {
            let Some(same) = users.get_mut(&target) else { continue };
            same.retain(|other| gone.get(&other.from.0).is_none_or(|gone| !gone.contains(other)));
            if same.is_empty() {
                users.remove_mut(&target);
            }
        }
        for new in added.into_iter().filter(Reference::holds) {
            match users.get_mut(&new.to.0) {
                Some(same) => same.insert(same.partition_point(|other| place(other) <= place(&new)), new),
                None => users.insert_mut(new.to.0, vec![new]),
            }
        }
        Users(users)
    }

    pub(crate) fn get(&self, of: ObjectId) -> &[Reference] {
        self.0.get(&of).map_or(&[], Vec::as_slice)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::{customers, log, orders, snapshot};
    use crate::store::Descriptor;

    #[test]
    fn users_that_are_carried_over_are_those_that_are_worked_out_anew() {
        let parent = customers().id;
        let child = |id: u32| {
            let table = TableDesc { id: TableId(id), name: format!("t{id}"), ..orders() };
            (id, Some(Descriptor::Table(Box::new(table))), None)
        };
        let mut catalog = snapshot();
        let at_first = catalog.users(parent.into()).len();
        let steps = [
            vec![child(90_002)],
            vec![child(90_001), child(90_003)],
            vec![(90_002, None, None), (log().id.0, None, None)],
        ];
        for (step, children) in steps.into_iter().zip([1, 3, 2]) {
            catalog = catalog.changed(catalog.version() + 1, catalog.read_at(), step);
            assert_eq!(catalog.users(parent.into()), Users::of(&catalog).get(parent.into()));
            assert_eq!(catalog.users(parent.into()).len(), at_first + children);
        }
    }
}
