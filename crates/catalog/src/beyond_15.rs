//! The features of descriptors that `pg_dump` cannot learn of from the catalog of PostgreSQL 15.
//!
//! A feature that stands in a printed definition, which the dump copies, is not among them. Each answer completes the
//! sentence "It has ...".

use crate::not_null::not_null_oid;
use crate::{
    AccessList, DatabaseDesc, Notes, Object, Part, RoleDesc, Securable, SubscriptionOptions, TableDesc,
};

const NEWER_LOCALE: &str = "ICU rules or the locale provider builtin";

const NAMED_NOT_NULL: &str = "a NOT NULL constraint whose name is not the default";

const COMMENTED_NOT_NULL: &str = "a comment on a NOT NULL constraint";

/// `true` if PostgreSQL 18 gives a NOT NULL constraint this name by itself, apart from a number at its end.
fn is_default_name(name: &str, of: &str, column: &[String]) -> bool {
    name.trim_end_matches(|c: char| c.is_ascii_digit())
        == crate::names::choose_name(of, column, "not_null", &|_| false)
}

/// The first feature that is there.
fn first<const N: usize>(features: [(bool, &'static str); N]) -> Option<&'static str> {
    features.into_iter().find_map(|(is_there, feature)| is_there.then_some(feature))
}

impl TableDesc {
    /// A feature that a dump under version 15 would lose.
    pub fn beyond_15(&self) -> Option<&'static str> {
        let has_own_name = |column: &crate::ColumnDesc| {
            let own = column.not_null.as_ref().filter(|own| !own.is_only_inherited);
            let name = own.and_then(|own| own.name.as_deref());
            name.is_some_and(|name| !is_default_name(name, &self.name, std::slice::from_ref(&column.name)))
        };
        let has_comment = |column: &crate::ColumnDesc| {
            column.has_not_null()
                && self.notes.comments.contains_key(&Part::Constraint(not_null_oid(self.id, column.id)))
        };
        first([
            // One line for each feature.
            (self.has_virtual_columns(), "a virtual generated column"),
            (self.indexes.iter().any(crate::IndexDesc::is_temporal), "a key WITHOUT OVERLAPS"),
            (
                self.columns
                    .iter()
                    .filter_map(|c| c.not_null.as_ref())
                    .any(|own| own.not_valid || own.no_inherit),
                "a NOT NULL constraint that is NOT VALID or NO INHERIT",
            ),
            (self.columns.iter().any(has_own_name), NAMED_NOT_NULL),
            (self.columns.iter().any(has_comment), COMMENTED_NOT_NULL),
        ])
    }
}

impl Object {
    /// A feature that a dump under version 15 would lose.
    pub fn beyond_15(&self) -> Option<&'static str> {
        let not_null_name = match self {
            Object::Type(ty) => ty.domain().and_then(|domain| domain.not_null_name.as_deref()),
            _ => None,
        };
        let not_null = match self {
            Object::Type(ty) => ty.not_null_name().map(|name| Part::Constraint(ty.check_oid(&name))),
            _ => None,
        };
        first([
            // One line for each feature.
            (
                not_null_name.is_some_and(|name| !is_default_name(name, &self.head().name, &[])),
                NAMED_NOT_NULL,
            ),
            (not_null.is_some_and(|part| self.head().notes.comments.contains_key(&part)), COMMENTED_NOT_NULL),
            (matches!(self, Object::Publication(p) if p.sends_generated), "publish_generated_columns"),
            (matches!(self, Object::Collation(own) if own.locale.is_beyond_15()), NEWER_LOCALE),
        ])
    }
}

impl DatabaseDesc {
    /// A feature that a dump under version 15 would lose.
    pub fn beyond_15(&self) -> Option<&'static str> {
        first([
            // One line for each feature.
            (self.locale().is_beyond_15(), NEWER_LOCALE),
        ])
    }
}

impl Notes {
    /// A privilege or a default privilege that a dump under version 15 would lose.
    pub fn beyond_15(&self) -> Option<&'static str> {
        let mut lists = self.grants.values().chain(self.defaults.values());
        first([
            (lists.any(AccessList::grants_maintain), "a grant of MAINTAIN"),
            (
                self.defaults.keys().any(|(_, kind)| *kind == Securable::LargeObject),
                "default privileges on large objects",
            ),
        ])
    }
}

impl SubscriptionOptions {
    /// An option that a dump under version 15 would lose.
    pub fn beyond_15(&self) -> Option<&'static str> {
        first([
            (self.skips_replicated, "origin = none"),
            (self.runs_as_table_owner, "run_as_owner = false"),
            (self.is_delegated, "an owner that is no superuser"),
        ])
    }
}

impl RoleDesc {
    /// A feature of its memberships that a dump under version 15 would lose.
    pub fn beyond_15(&self) -> Option<&'static str> {
        let mut memberships = self.memberships.iter();
        memberships.find_map(|m| {
            first([
                (!m.may_set, "a membership WITH SET FALSE"),
                (
                    m.is_inherited_by(self.attributes) != self.attributes.inherit,
                    "a membership with its own INHERIT",
                ),
                (m.of.since().is_18(), "a membership in a role that PostgreSQL 15 lacks"),
            ])
        })
    }
}
