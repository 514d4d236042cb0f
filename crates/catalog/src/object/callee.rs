//! The functions that aggregates, operators and casts are made of, and how stored SQL names users' functions.

use crate::ids::ObjectId;

/// Stored SQL names a user's routine by this prefix and its oid, so that a new name or schema changes no text.
pub const ROUTINE_MARK: &str = "\0routine ";

/// A function that an object calls.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Callee {
    /// A built-in function. The types of its arguments choose among those of the name.
    BuiltIn(String),
    /// A user's function.
    Routine(ObjectId),
}

impl Callee {
    /// The name that means this function under any search path. Records hold it, too.
    pub fn name(&self) -> String {
        match self {
            Callee::BuiltIn(name) => name.clone(),
            Callee::Routine(id) => format!("{ROUTINE_MARK}{}", id.0),
        }
    }

    /// The inverse of [`Callee::name`].
    pub fn named(name: &str) -> Callee {
        Callee::marked(name).map_or_else(|| Callee::BuiltIn(name.to_owned()), Callee::Routine)
    }

    /// The user's function that a name of stored SQL means.
    pub fn marked(name: &str) -> Option<ObjectId> {
        name.strip_prefix(ROUTINE_MARK)?.parse().ok().map(ObjectId)
    }

    /// The user's function, if it is one.
    pub fn routine(&self) -> Option<ObjectId> {
        match self {
            Callee::BuiltIn(_) => None,
            Callee::Routine(id) => Some(*id),
        }
    }
}

/// The users' routines that an expression of a descriptor calls.
pub(crate) fn routines_in(text: &str) -> impl Iterator<Item = ObjectId> + '_ {
    let names = text.split(ROUTINE_MARK).skip(1);
    names.filter_map(|rest| rest.split_once('"')?.0.parse().ok().map(ObjectId))
}
