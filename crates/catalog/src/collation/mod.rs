//! Collations: their names, and which one a database, a type or a column has.
//!
//! Hints and stored SQL name a predefined collation by its name, and a user's by a mark with its oid.

mod key;
mod locale;
pub mod predefined;

use std::collections::BTreeMap;

use meridian_datum::collation::Collator;
use meridian_datum::{DataType, TypeCategory};

pub use self::key::KeyCollation;
pub(crate) use self::key::{CollatorRecord, KeyCollationRecord};
pub use self::locale::Locale;
use crate::hint::Hint;
use crate::ids::{ColumnId, FIRST_USER_OID, ObjectId, SchemaId};
use crate::notes::{Notes, Part};
use crate::object::{Head, Object};
use crate::references::{Bond, Reference};
use crate::{CatalogSnapshot, DatabaseDesc, TableDesc};

/// The oid of the collation that stands for the database's.
pub const DEFAULT: u32 = 100;
/// The oid of `"C"`.
pub const C: u32 = 950;

/// The database that CREATE DATABASE starts from, and that tools connect to when they know no other.
pub const TEMPLATE: &str = "template1";

/// The name of the empty template. It is no database here, and none may take its name.
pub const EMPTY_TEMPLATE: &str = "template0";

pub(crate) const MARK: &str = "\0collation ";

/// The name in a COLLATE clause that marks a stored expression: within it, `"C"` has the cases and classes of ASCII.
/// Without the mark it has Unicode's, which the indexes and rows of release 0.3 rely on.
pub const ASCII_CASES: &str = "\0ascii cases";

/// The clause that ends an expression with the mark [`ASCII_CASES`].
pub const ASCII_CASES_CLAUSE: &str = " COLLATE \"\0ascii cases\"";

/// A stored text without that clause, which clients do not see.
pub fn without_cases(text: &str) -> String {
    text.replace(ASCII_CASES_CLAUSE, "")
}

/// The definition of a collation that every database has.
pub fn predefined_locale(oid: u32) -> Option<&'static Locale> {
    predefined::by_oid(oid).map(|found| &found.locale)
}

/// A collation that a user has made.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CollationDesc {
    /// Name, owner and so on.
    pub head: Head,
    /// Its definition.
    pub locale: Locale,
}

/// The rules of a collation.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Collation {
    /// Its order; `None` is that of the bytes.
    pub collator: Option<Collator>,
    /// By whose rules letters change their case: a collator's name, or ASCII's. `None` is Unicode's simple mapping.
    pub cases: Option<&'static str>,
    /// Its provider is ICU, whose classes of characters differ from libc's.
    pub is_icu: bool,
}

/// How hints and stored SQL name a collation.
pub fn stored_name(oid: u32) -> String {
    predefined::by_oid(oid).map_or_else(|| format!("{MARK}{oid}"), |found| found.name.clone())
}

/// The inverse of [`stored_name`].
pub fn stored_oid(name: &str) -> Option<u32> {
    name.strip_prefix(MARK).map_or_else(|| predefined::named(name), |oid| oid.parse().ok())
}

/// `true` if COLLATE may stand behind values of the type.
pub fn is_collatable(ty: &DataType) -> bool {
    match ty {
        DataType::Text | DataType::Varchar(_) | DataType::Char(_) | DataType::Name => true,
        DataType::Array(element) => is_collatable(element),
        DataType::User(user) => user.base().is_some_and(is_collatable),
        DataType::Plain(_) => ty.category() == TypeCategory::String,
        _ => false,
    }
}

/// The users' collations that a stored text names.
pub(crate) fn named_in(text: &str) -> impl Iterator<Item = ObjectId> + '_ {
    text.split(MARK).skip(1).filter_map(|rest| rest.split('"').next()?.parse().ok().map(ObjectId))
}

fn reference(from: (ObjectId, Part), oid: u32) -> Option<Reference> {
    (oid >= FIRST_USER_OID).then_some(Reference {
        from,
        to: (ObjectId(oid), Part::Whole),
        bond: Bond::Normal,
    })
}

impl Notes {
    /// The collation that a domain, or a column of a relation, names.
    pub fn collation(&self, part: Part) -> Option<u32> {
        stored_oid(self.hints.get(&(part, Hint::Collation))?)
    }

    /// Gives a part a collation by its stored name, or that of its type.
    pub fn set_collation(&mut self, part: Part, name: Option<String>) {
        self.hints.remove(&(part, Hint::Collation));
        self.hints.extend(name.map(|name| ((part, Hint::Collation), name)));
    }
}

impl Head {
    /// The stored name of the collation of a composite type's field, by its position.
    pub fn field_collation(&self, at: usize) -> Option<String> {
        self.notes.collation(Part::Column(ColumnId(at as u32 + 1))).map(stored_name)
    }

    /// Sets the collations of all fields of a composite type, or of all columns of a view.
    pub fn set_field_collations(&mut self, names: Vec<Option<String>>) {
        self.notes.hints.retain(|(_, hint), _| *hint != Hint::Collation);
        for (name, number) in names.into_iter().zip(1..) {
            self.notes.set_collation(Part::Column(ColumnId(number)), name);
        }
    }

    /// The references of a domain or a composite type to its collations.
    pub(crate) fn collation_references(&self) -> impl Iterator<Item = Reference> + '_ {
        let named = self.notes.hints.iter().filter(|((_, hint), _)| *hint == Hint::Collation);
        named.filter_map(|(_, name)| reference((self.id, Part::Whole), stored_oid(name)?))
    }
}

impl TableDesc {
    pub(crate) fn collation_references(&self) -> impl Iterator<Item = Reference> + '_ {
        let columns = self.columns.iter().filter_map(|c| {
            let user = if self.materialized.is_some() { Part::Whole } else { Part::Column(c.id) };
            Some((user, self.notes.collation(Part::Column(c.id))?))
        });
        let keys =
            self.indexes.iter().flat_map(|i| i.columns.iter().map(|c| (Part::Index(i.id), c.collation)));
        let partitions = self.partitioning.iter().flat_map(|p| &p.collations).map(|c| (Part::Whole, *c));
        let named =
            keys.chain(partitions).filter_map(|(part, c)| Some((part, c.filter(|c| c.is_named)?.oid)));
        columns.chain(named).filter_map(|(part, oid)| reference((self.id.into(), part), oid))
    }
}

impl DatabaseDesc {
    /// `true` if anybody who may create databases may copy it, and nobody may drop it.
    pub fn is_template(&self) -> bool {
        self.notes
            .hints
            .get(&(Part::Whole, Hint::Template))
            .map_or(self.name == TEMPLATE, |value| value == "true")
    }

    /// The locale of its default collation.
    pub fn locale(&self) -> Locale {
        let stored = self.notes.hints.get(&(Part::Whole, Hint::Locale));
        stored.map_or_else(Locale::of_cluster, |text| Locale::from_hint(text))
    }

    /// Its default collation.
    pub fn collation(&self) -> Collation {
        if !self.notes.hints.contains_key(&(Part::Whole, Hint::Locale)) {
            return Collation::default();
        }
        self.locale().as_default().unwrap_or_default()
    }
}

impl Locale {
    /// Makes it the locale of the database with these hints.
    pub fn put_into(&self, hints: &mut BTreeMap<(Part, Hint), String>) {
        if *self != Locale::of_cluster() {
            hints.insert((Part::Whole, Hint::Locale), self.to_hint());
        }
    }
}

impl CatalogSnapshot {
    /// The schema and the name of a collation.
    pub fn collation_name(&self, oid: u32) -> Option<(&str, &str)> {
        let schema = self.object(ObjectId(oid)).and_then(|own| self.schema_by_id(own.head().schema));
        Some((schema.map_or("pg_catalog", |schema| &schema.name), self.collation(oid)?.0))
    }

    /// The name and the definition of a collation.
    pub fn collation(&self, oid: u32) -> Option<(&str, &Locale)> {
        match self.object(ObjectId(oid)) {
            Some(Object::Collation(own)) => Some((&own.head.name, &own.locale)),
            _ => predefined::by_oid(oid).map(|found| (found.name.as_str(), &found.locale)),
        }
    }

    /// A user's collation in a schema.
    pub fn collation_in(&self, schema: SchemaId, name: &str) -> Option<&Object> {
        self.objects_with(crate::directory::of_name(name))
            .find(|o| matches!(o, Object::Collation(c) if c.head.schema == schema && c.head.name == name))
    }

    /// The collation that a name means for a user with this search path.
    pub fn find_collation(
        &self,
        database: &str,
        path: &[String],
        user: &str,
        name: &[String],
    ) -> Option<u32> {
        let (own, qualifier) = name.split_last()?;
        let within = |schema: &str| match schema {
            "pg_catalog" => stored_oid(own),
            _ => Some(self.collation_in(self.schema(self.database(database)?.id, schema)?.id, own)?.id().0),
        };
        if let Some(schema) = qualifier.last() {
            return within(schema);
        }
        let first = path.iter().all(|schema| schema != "pg_catalog").then_some("pg_catalog");
        first.into_iter().chain(path.iter().map(|s| if s == "$user" { user } else { s })).find_map(within)
    }

    /// The collation of values of a type; 0 if it has none.
    pub fn type_collation(&self, ty: &DataType) -> u32 {
        match ty {
            DataType::Name => C,
            DataType::Array(element) => self.type_collation(element),
            DataType::User(user) => user.base().map_or(0, |base| {
                let own = self.notes(ObjectId(user.oid)).and_then(|notes| notes.collation(Part::Whole));
                own.unwrap_or_else(|| self.type_collation(base))
            }),
            _ if is_collatable(ty) => DEFAULT,
            _ => 0,
        }
    }

    /// The collation of a column of the relation with these notes; 0 if it has none.
    pub fn column_collation(&self, notes: &Notes, column: ColumnId, ty: &DataType) -> u32 {
        notes.collation(Part::Column(column)).unwrap_or_else(|| self.type_collation(ty))
    }

    /// The default collation of the database that a schema is in.
    pub fn default_collation(&self, schema: SchemaId) -> Option<Collation> {
        Some(self.database_by_id(self.schema_by_id(schema)?.database)?.collation())
    }
}
