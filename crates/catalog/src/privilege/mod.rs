//! Privileges: what roles may do with objects, by which grants.
//!
//! An access list is PostgreSQL's: entries of grantee, grantor, privileges, and those that the grantee may pass on. An object
//! without a list has the list of its kind, in which its owner may do everything ([`Securable::default_list`]). Lists are notes of
//! their objects ([`Notes`](crate::Notes)).

mod authority;
mod list;
mod maintain;
mod present;
#[cfg(test)]
mod tests;

use std::fmt;

use meridian_datum::PostgresVersion;

pub use authority::Authority;
pub use list::{AccessList, Grant, GrantChange, HasDependents, explode};
pub use present::Outdated;

/// A set of privileges.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct Privileges(pub u32);

/// Names and letters, in the order of the bits, which descriptors keep.
const NAMES: &[(&str, char)] = &[
    ("INSERT", 'a'),
    ("SELECT", 'r'),
    ("UPDATE", 'w'),
    ("DELETE", 'd'),
    ("TRUNCATE", 'D'),
    ("REFERENCES", 'x'),
    ("TRIGGER", 't'),
    ("EXECUTE", 'X'),
    ("USAGE", 'U'),
    ("CREATE", 'C'),
    ("TEMPORARY", 'T'),
    ("CONNECT", 'c'),
    ("MAINTAIN", 'm'),
];

impl Privileges {
    /// No privilege.
    pub const NONE: Privileges = Privileges(0);
    /// `INSERT`
    pub const INSERT: Privileges = Privileges(1);
    /// `SELECT`
    pub const SELECT: Privileges = Privileges(1 << 1);
    /// `UPDATE`
    pub const UPDATE: Privileges = Privileges(1 << 2);
    /// `DELETE`
    pub const DELETE: Privileges = Privileges(1 << 3);
    /// `TRUNCATE`
    pub const TRUNCATE: Privileges = Privileges(1 << 4);
    /// `REFERENCES`
    pub const REFERENCES: Privileges = Privileges(1 << 5);
    /// `TRIGGER`
    pub const TRIGGER: Privileges = Privileges(1 << 6);
    /// `EXECUTE`
    pub const EXECUTE: Privileges = Privileges(1 << 7);
    /// `USAGE`
    pub const USAGE: Privileges = Privileges(1 << 8);
    /// `CREATE`
    pub const CREATE: Privileges = Privileges(1 << 9);
    /// `TEMPORARY`
    pub const TEMPORARY: Privileges = Privileges(1 << 10);
    /// `CONNECT`
    pub const CONNECT: Privileges = Privileges(1 << 11);
    /// `MAINTAIN`
    pub const MAINTAIN: Privileges = Privileges(1 << 12);

    /// One privilege by its name, in any case.
    pub fn named(name: &str) -> Option<Privileges> {
        let name = if name.eq_ignore_ascii_case("temp") { "TEMPORARY" } else { name };
        let at = NAMES.iter().position(|(known, _)| known.eq_ignore_ascii_case(name))?;
        Some(Privileges(1 << at))
    }

    /// Each of them alone, in PostgreSQL's order.
    pub fn each(self) -> impl Iterator<Item = Privileges> {
        (0..NAMES.len()).map(|bit| Privileges(1 << bit)).filter(move |one| self.has(*one))
    }

    /// Whether all of `other` are among them.
    pub const fn has(self, other: Privileges) -> bool {
        self.0 & other.0 == other.0
    }

    /// Whether there are none.
    pub const fn is_empty(self) -> bool {
        self.0 == 0
    }

    /// Those of either.
    #[must_use]
    pub const fn and(self, other: Privileges) -> Privileges {
        Privileges(self.0 | other.0)
    }

    /// Those of both.
    #[must_use]
    pub const fn common(self, other: Privileges) -> Privileges {
        Privileges(self.0 & other.0)
    }

    /// Those that are not among `other`.
    #[must_use]
    pub const fn without(self, other: Privileges) -> Privileges {
        Privileges(self.0 & !other.0)
    }
}

impl fmt::Display for Privileges {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names: Vec<&str> = self.each().map(|one| NAMES[one.0.trailing_zeros() as usize].0).collect();
        f.write_str(&names.join(", "))
    }
}

/// A kind of thing that privileges are about.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Securable {
    /// A table or a view.
    Table = 1,
    /// A column of one.
    Column = 2,
    /// A sequence.
    Sequence = 3,
    /// A database.
    Database = 4,
    /// A schema.
    Schema = 5,
    /// A type.
    Type = 6,
    /// A function.
    Function = 7,
    /// A language.
    Language = 8,
    /// A tablespace.
    Tablespace = 9,
    /// A publication, which its owner alone has to do with.
    Publication = 10,
    /// A large object.
    LargeObject = 135,
}

impl Securable {
    /// The kind with this number.
    pub(crate) fn from_record(number: u32) -> Option<Securable> {
        use Securable as S;
        let all = [S::Table, S::Column, S::Sequence, S::Database, S::Schema, S::Type, S::Function];
        all.into_iter()
            .chain([S::Language, S::Tablespace, S::LargeObject])
            .find(|kind| *kind as u32 == number)
    }

    /// All privileges that there are on it.
    pub const fn all(self) -> Privileges {
        use Privileges as P;
        match self {
            Securable::Table => P(0x7f).and(P::MAINTAIN),
            Securable::Column => P::INSERT.and(P::SELECT).and(P::UPDATE).and(P::REFERENCES),
            Securable::Sequence => P::SELECT.and(P::UPDATE).and(P::USAGE),
            Securable::Database => P::CREATE.and(P::TEMPORARY).and(P::CONNECT),
            Securable::Schema => P::USAGE.and(P::CREATE),
            Securable::Type | Securable::Language => P::USAGE,
            Securable::Function => P::EXECUTE,
            Securable::Tablespace => P::CREATE,
            Securable::LargeObject => P::SELECT.and(P::UPDATE),
            Securable::Publication => P::NONE,
        }
    }

    /// The privileges that `GRANT ALL` gives on it. MAINTAIN is among them since PostgreSQL 17.
    pub const fn all_in(self, version: PostgresVersion) -> Privileges {
        if version.is_18() { self.all() } else { self.all().without(Privileges::MAINTAIN) }
    }

    /// What everybody may do with it unless somebody says otherwise.
    pub const fn of_public(self) -> Privileges {
        use Privileges as P;
        match self {
            Securable::Database => P::TEMPORARY.and(P::CONNECT),
            Securable::Type | Securable::Language => P::USAGE,
            Securable::Function => P::EXECUTE,
            _ => P::NONE,
        }
    }

    /// As messages and `acldefault` call it.
    pub fn word(self) -> &'static str {
        match self {
            Securable::Table => "table",
            Securable::Column => "column",
            Securable::Sequence => "sequence",
            Securable::Database => "database",
            Securable::Schema => "schema",
            Securable::Type => "type",
            Securable::Function => "function",
            Securable::Language => "language",
            Securable::Tablespace => "tablespace",
            Securable::LargeObject => "large object",
            Securable::Publication => "publication",
        }
    }

    /// The kind that `acldefault` calls by a letter.
    pub fn of_letter(letter: &str) -> Option<Securable> {
        Some(match letter {
            "r" => Securable::Table,
            "c" => Securable::Column,
            "s" => Securable::Sequence,
            "d" => Securable::Database,
            "n" => Securable::Schema,
            "T" => Securable::Type,
            "f" => Securable::Function,
            "l" => Securable::Language,
            "t" => Securable::Tablespace,
            "L" => Securable::LargeObject,
            _ => return None,
        })
    }
}

/// `42501`, in PostgreSQL's words.
#[cold]
pub fn permission_denied(kind: &str, name: &str) -> meridian_datum::SqlError {
    let message = format!("permission denied for {kind} {name}");
    meridian_datum::SqlError::new(meridian_datum::SqlState::INSUFFICIENT_PRIVILEGE, message)
}

/// `42501` for what only its owner may do.
#[cold]
pub fn must_be_owner(kind: &str, name: &str) -> meridian_datum::SqlError {
    let message = format!("must be owner of {kind} {name}");
    meridian_datum::SqlError::new(meridian_datum::SqlState::INSUFFICIENT_PRIVILEGE, message)
}
