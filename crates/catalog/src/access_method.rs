//! How an index keeps its entries.

use meridian_datum::inverted::{Class, Method};
use meridian_datum::plain::near::Lists;

use crate::descriptor::{IndexDesc, TableDesc};

/// What `CREATE INDEX ... USING` names.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum AccessMethod {
    /// An entry for each row, in the order of the key.
    #[default]
    Btree,
    /// An entry for each token of a row's values: an inverted index. Its columns have no order.
    Gin,
    /// An entry for each part of the line or plane that a row's values lie in. EXCLUDE USING gist has the entries of
    /// [`AccessMethod::Btree`].
    Gist,
    /// The same.
    SpGist,
    /// The entries of [`AccessMethod::Btree`], of one column.
    Hash,
    /// The entries of [`AccessMethod::Btree`]. PostgreSQL has a summary of each part of the table.
    Brin,
    /// An entry for each vector, in the list of those near it.
    Hnsw,
    /// The same. pgvector has two structures for what is one here.
    Ivfflat,
    /// An entry for each column of a row. PostgreSQL has a signature of each row.
    Bloom,
}

impl AccessMethod {
    /// Those that every database has.
    pub const ALL: [AccessMethod; 6] = [
        AccessMethod::Btree,
        AccessMethod::Hash,
        AccessMethod::Gist,
        AccessMethod::Gin,
        AccessMethod::Brin,
        AccessMethod::SpGist,
    ];

    /// Its name in statements.
    pub fn name(self) -> &'static str {
        match self {
            AccessMethod::Btree => "btree",
            AccessMethod::Gin => "gin",
            AccessMethod::Gist => "gist",
            AccessMethod::SpGist => "spgist",
            AccessMethod::Hash => "hash",
            AccessMethod::Brin => "brin",
            AccessMethod::Hnsw => "hnsw",
            AccessMethod::Ivfflat => "ivfflat",
            AccessMethod::Bloom => "bloom",
        }
    }

    /// Its row of `pg_am`.
    pub fn oid(self) -> u32 {
        match self {
            AccessMethod::Btree => 403,
            AccessMethod::Gin => 2742,
            AccessMethod::Gist => 783,
            AccessMethod::SpGist => 4000,
            AccessMethod::Hash => 405,
            AccessMethod::Brin => 3580,
            // Next to the type, which comes with the extension, too.
            AccessMethod::Hnsw => 16_223,
            AccessMethod::Ivfflat => 16_224,
            AccessMethod::Bloom => 16_281,
        }
    }

    /// What takes values apart for it, in an index that is no constraint.
    pub fn inverted(self) -> Option<Method> {
        match self {
            AccessMethod::Gin => Some(Method::Gin),
            AccessMethod::Gist => Some(Method::Gist),
            AccessMethod::SpGist => Some(Method::SpGist),
            AccessMethod::Bloom => Some(Method::Bloom),
            _ => None,
        }
    }
}

/// What an index of vectors knows of them.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct NearDesc {
    /// The lists that its entries are in.
    pub lists: Lists,
    /// `WITH (lists = n)`
    pub said: Option<u32>,
}

impl IndexDesc {
    /// Whether its entries begin with a token, which is no column: one of a row's, or the number of a list.
    pub fn is_inverted(&self) -> bool {
        self.token_method().is_some() || self.near.is_some()
    }

    /// Whether its method, classes or operators are unknown to nodes of cluster version 2.
    pub fn has_later_method(&self, table: &TableDesc) -> bool {
        let is_later = |at| self.token_class(table, at).is_some_and(Class::needs_version_3);
        matches!(self.excluded, Some(crate::Excluded::Operators(..)))
            || self.method == AccessMethod::Brin && self.columns.iter().any(|c| c.class.is_some())
            || self.is_inverted() && (!self.storing.is_empty() || (0..self.columns.len()).any(is_later))
    }

    /// Whether it has a class for a type that nodes of cluster version 5 cannot take apart by it.
    pub(crate) fn has_class_of_version_6(&self, table: &TableDesc) -> bool {
        let is_later = |at: usize| {
            let ty = table.part_type(table.ordinal(self.columns[at].column));
            self.token_class(table, at).is_some_and(|class| class.needs_version_6(ty))
        };
        self.token_method().is_some() && (0..self.columns.len()).any(is_later)
    }

    fn token_method(&self) -> Option<Method> {
        self.method.inverted().filter(|_| self.excluded.is_none())
    }

    /// The columns of an inverted index, as ordinals, with what takes their values apart. None for other indexes.
    ///
    /// # Panics
    /// When a column's type has no operator class: [`TableDesc::fault`] tells of such a descriptor.
    pub fn token_classes(&self, table: &TableDesc) -> Vec<(usize, &'static Class)> {
        if self.token_method().is_none() {
            return Vec::new();
        }
        let class = |at| self.token_class(table, at).expect("the column of an inverted index has a class");
        let ordinals = table.index_ordinals(self);
        ordinals.into_iter().enumerate().map(|(at, ordinal)| (ordinal, class(at))).collect()
    }

    fn token_class(&self, table: &TableDesc, at: usize) -> Option<&'static Class> {
        let ty = table.part_type(table.ordinal(self.columns[at].column));
        match self.columns[at].class {
            Some(oid) => Class::by_oid(oid).filter(|class| class.takes(ty)),
            None => Class::default_of(self.token_method()?, ty),
        }
    }

    /// What an inverted index promises and does not hold, if anything. Its columns exist.
    pub(crate) fn inverted_fault(&self, table: &TableDesc) -> Option<String> {
        if !self.is_inverted() {
            return None;
        }
        let name = &self.name;
        if self.unique || self.constraint_oid.is_some() {
            return Some(format!("index {name}: one of tokens is no constraint"));
        }
        if self.near.is_some() {
            return (self.columns.len() != 1).then(|| format!("index {name}: lists are of one column"));
        }
        // What a user's type is shows only among the other descriptors.
        let is_known = |at: &usize| {
            let ty = table.part_type(table.ordinal(self.columns[*at].column));
            ty.user_type().is_none()
        };
        let mut columns = (0..self.columns.len()).filter(is_known);
        let without = columns.find(|at| self.token_class(table, *at).is_none())?;
        Some(format!("index {name}: column {} has no operator class", without + 1))
    }
}
