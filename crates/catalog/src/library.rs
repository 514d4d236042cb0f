//! The libraries of `tablefunc` and `dblink`, whose functions are built in.
//!
//! As in PostgreSQL, CREATE EXTENSION runs a script that declares them in `LANGUAGE C`, and users may declare more
//! functions over the same symbols. So they are ordinary routines for views, privileges and backups. A routine's body
//! is its symbol.

use crate::ids::ObjectId;
use crate::object::{Language, Object, RoutineDesc};
use crate::snapshot::CatalogSnapshot;

/// A built-in function behind a routine in `LANGUAGE C`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Symbol {
    /// `normal_rand`
    NormalRand,
    /// `crosstab` that fills its columns from the left.
    Crosstab,
    /// `crosstab` with a query for the categories.
    CrosstabByCategory,
    /// `connectby`
    ConnectBy,
    /// `connectby` with an order of siblings.
    ConnectByOrdered,
    /// `dblink_connect`
    LinkConnect,
    /// `dblink_disconnect`
    LinkDisconnect,
    /// `dblink`
    LinkQuery,
    /// `dblink_exec`
    LinkExecute,
    /// `dblink_get_connections`
    LinkNames,
}

/// Each symbol with its library and its name.
const SYMBOLS: [(Symbol, &str, &str); 10] = [
    (Symbol::NormalRand, "tablefunc", "normal_rand"),
    (Symbol::Crosstab, "tablefunc", "crosstab"),
    (Symbol::CrosstabByCategory, "tablefunc", "crosstab_hash"),
    (Symbol::ConnectBy, "tablefunc", "connectby_text"),
    (Symbol::ConnectByOrdered, "tablefunc", "connectby_text_serial"),
    (Symbol::LinkConnect, "dblink", "dblink_connect"),
    (Symbol::LinkDisconnect, "dblink", "dblink_disconnect"),
    (Symbol::LinkQuery, "dblink", "dblink_record"),
    (Symbol::LinkExecute, "dblink", "dblink_exec"),
    (Symbol::LinkNames, "dblink", "dblink_get_connections"),
];

/// The names of the routines and types that the script of each extension makes.
const MEMBERS: [(&str, &str); 2] = [
    (
        "tablefunc",
        "normal_rand crosstab crosstab2 crosstab3 crosstab4 connectby tablefunc_crosstab_2 tablefunc_crosstab_3 \
         tablefunc_crosstab_4",
    ),
    ("dblink", "dblink dblink_connect dblink_disconnect dblink_exec dblink_get_connections"),
];

impl Symbol {
    /// The symbol of this name, and its library.
    pub fn named(name: &str) -> Option<(Symbol, &'static str)> {
        SYMBOLS.iter().find(|(.., own)| *own == name).map(|(symbol, library, _)| (*symbol, *library))
    }
}

impl RoutineDesc {
    /// The symbol and the library of a routine in `LANGUAGE C`.
    pub fn symbol(&self) -> Option<(Symbol, &'static str)> {
        if self.language == Language::C { Symbol::named(&self.body) } else { None }
    }
}

impl CatalogSnapshot {
    /// The routines and types that an extension's script has made in a database. Only DROP EXTENSION drops them.
    pub fn library_members(&self, database: &str, extension: &str) -> Vec<ObjectId> {
        let schema = self.database(database).and_then(|d| d.notes.extensions.get(extension).copied());
        let names = MEMBERS.iter().find(|(own, _)| *own == extension);
        let (Some(schema), Some((_, names))) = (schema, names) else { return Vec::new() };
        let mut members = Vec::new();
        for name in names.split_whitespace() {
            let routines = self.routines_in(schema, name).filter(|r| r.language == Language::C);
            members.extend(routines.map(|r| r.head.id));
            if name.starts_with("tablefunc_") {
                members.extend(self.type_in(schema, name).map(Object::id));
            }
        }
        members
    }
}
