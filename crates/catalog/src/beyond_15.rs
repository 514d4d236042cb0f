//! The features of descriptors that `pg_dump` cannot learn of from the catalog of PostgreSQL 15.
//!
//! A feature that stands in a printed definition, which the dump copies, is not among them. Each answer completes the
//! sentence "It has ...".

use crate::{DatabaseDesc, Object, TableDesc};

const NEWER_LOCALE: &str = "ICU rules or the locale provider builtin";

/// The first feature that is there.
fn first<const N: usize>(features: [(bool, &'static str); N]) -> Option<&'static str> {
    features.into_iter().find_map(|(is_there, feature)| is_there.then_some(feature))
}

impl TableDesc {
    /// A feature that a dump under version 15 would lose.
    pub fn beyond_15(&self) -> Option<&'static str> {
        first([
            // One line for each feature.
        ])
    }
}

impl Object {
    /// A feature that a dump under version 15 would lose.
    pub fn beyond_15(&self) -> Option<&'static str> {
        first([
            // One line for each feature.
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
