//! Extensions: what they bring is built in, or they are not available.
//!
//! CREATE EXTENSION makes it visible in a schema of one database. Types and functions lie there as far as names and dumps are
//! concerned. An extension with types has a number, and the types have those behind it ([`DataType::extension`]).

use meridian_datum::DataType;
use meridian_datum::func::extension_of_function;

use crate::ids::{ObjectId, SchemaId};
use crate::role::RoleId;
use crate::snapshot::CatalogSnapshot;

/// An extension whose functions are there in every database.
#[derive(Clone, Copy, Debug)]
pub struct Extension {
    /// Its name.
    pub name: &'static str,
    /// The version whose functions these are.
    pub version: &'static str,
    /// What PostgreSQL says of it.
    pub comment: &'static str,
    /// Its functions that can be called without CREATE EXTENSION. Those of others are told by [`extension_of_function`].
    pub functions: &'static [&'static str],
    /// The number of one that every database has from the start. Dumps leave out what has a number below those of users.
    pub oid: Option<u32>,
    /// What refers to it among the objects of a catalog: the number before those of its types.
    pub object: u32,
}

/// The extension that has the schema `meridian`: dumps leave out what belongs to one.
pub const OWN: u32 = 13_400;

const fn extension(
    name: &'static str,
    version: &'static str,
    object: u32,
    comment: &'static str,
) -> Extension {
    Extension { name, version, comment, functions: &[], oid: None, object }
}

/// All of them, by name.
pub const EXTENSIONS: &[Extension] = &[
    extension("adminpack", "2.1", 16_140, "administrative functions for PostgreSQL"),
    extension("bloom", "1.0", 16_280, "bloom access method - signature file based index"),
    extension("btree_gin", "1.3", 16_300, "support for indexing common datatypes in GIN"),
    extension("btree_gist", "1.7", 16_310, "support for indexing common datatypes in GiST"),
    extension("citext", "1.6", 16_200, "data type for case-insensitive character strings"),
    extension("cube", "1.5", 16_050, "data type for multidimensional cubes"),
    extension("dblink", "1.2", 16_150, "connect to other PostgreSQL databases from within a database"),
    extension("earthdistance", "1.2", 16_060, "calculate great-circle distances on the surface of the Earth"),
    extension("fuzzystrmatch", "1.1", 16_250, "determine similarities and distance between strings"),
    extension("hstore", "1.8", 16_210, "data type for storing sets of (key, value) pairs"),
    extension(
        "intarray",
        "1.5",
        16_240,
        "functions, operators, and index support for 1-D arrays of integers",
    ),
    extension("lo", "1.1", 16_270, "Large Object maintenance"),
    extension("ltree", "1.2", 16_230, "data type for hierarchical tree-like structures"),
    Extension { oid: Some(OWN), ..extension("meridian", "1.0", 16_320, "what the cluster tells of itself") },
    extension("moddatetime", "1.0", 16_160, "functions for tracking last modification time"),
    extension(crate::cron::PG_CRON, "1.6", 16_190, "Job scheduler for PostgreSQL"),
    extension(
        "pg_stat_statements",
        "1.10",
        16_290,
        "track planning and execution statistics of all SQL statements executed",
    ),
    extension("pg_trgm", "1.6", 16_330, "text similarity measurement and index searching based on trigrams"),
    Extension {
        functions: &["digest", "gen_random_bytes", "hmac"],
        ..extension("pgcrypto", "1.3", 16_340, "cryptographic functions")
    },
    Extension { oid: Some(13_563), ..extension("plpgsql", "1.0", 16_350, "PL/pgSQL procedural language") },
    extension("tablefunc", "1.0", 16_170, "functions that manipulate whole tables, including crosstab"),
    extension("tsm_system_rows", "1.0", 16_260, "TABLESAMPLE method which accepts number of rows as a limit"),
    extension("unaccent", "1.1", 16_360, "text search dictionary that removes accents"),
    Extension {
        functions: &[
            "uuid_generate_v1",
            "uuid_generate_v1mc",
            "uuid_generate_v3",
            "uuid_generate_v4",
            "uuid_generate_v5",
            "uuid_nil",
            "uuid_ns_dns",
            "uuid_ns_oid",
            "uuid_ns_url",
            "uuid_ns_x500",
        ],
        ..extension("uuid-ossp", "1.1", 16_370, "generate universally unique identifiers (UUIDs)")
    },
    extension("vector", "0.8.1", 16_220, "vector data type and ivfflat and hnsw access methods"),
];

/// The extension that a function comes from.
pub fn extension_of(function: &str) -> Option<&'static Extension> {
    let name = extension_of_function(function);
    EXTENSIONS.iter().find(|e| e.functions.contains(&function) || name == Some(e.name))
}

/// The extension that a type comes with.
pub fn extension_of_type(ty: &DataType) -> Option<&'static Extension> {
    let number = ty.extension()?;
    EXTENSIONS.iter().find(|e| e.object == number)
}

/// The types of an extension, without the arrays over them.
pub fn types_of(extension: &'static Extension) -> impl Iterator<Item = &'static DataType> {
    DataType::all_scalars().iter().filter(|ty| ty.extension() == Some(extension.object))
}

/// What an object of a catalog is if it is an extension, or a type of one.
pub fn describe_extension(id: ObjectId) -> Option<String> {
    if let Some(extension) = EXTENSIONS.iter().find(|e| e.object == id.0) {
        return Some(format!("extension {}", extension.name));
    }
    if let Some(name) = crate::trigger_function_name(id) {
        return Some(format!("function {name}()"));
    }
    let ty = DataType::from_oid(id.0, -1).filter(|ty| ty.extension().is_some())?;
    Some(format!("type {ty}"))
}

/// The extension that a reference leads to, or to a type of it, if that is of no use before it is made.
pub fn needed_extension(to: ObjectId) -> Option<&'static Extension> {
    let object = meridian_datum::extension_with(to.0)?;
    EXTENSIONS.iter().find(|e| e.object == object && e.functions.is_empty())
}

impl CatalogSnapshot {
    /// The schema that an extension was made in, in a database of this name.
    pub fn extension_schema(&self, database: &str, extension: &Extension) -> Option<SchemaId> {
        self.database(database)?.notes.extensions.get(extension.name).copied()
    }

    /// The role that may drop or move an extension of a database.
    pub fn extension_owner(&self, database: &str, extension: &Extension) -> RoleId {
        let made_in = self.database(database).filter(|_| extension.oid.is_none());
        made_in.map_or(RoleId::ROOT, |database| {
            let recorded = database.notes.extension_owners.get(extension.name).copied();
            recorded.unwrap_or_else(|| self.roles().id_of(&database.owner))
        })
    }
}

/// The beginning of a name in stored SQL that is the name of such a function. The extension's schema may have another name by the
/// time that somebody reads it.
pub const FUNCTION_MARK: &str = "\0function ";

/// The extensions whose functions an expression of a descriptor calls.
pub(crate) fn extensions_in(text: &str) -> impl Iterator<Item = ObjectId> + '_ {
    let names = text.split("\"\0function ").skip(1);
    names.filter_map(|rest| extension_of(rest.split_once('"')?.0).map(|e| ObjectId(e.object)))
}

/// Stored SQL has this comment, with the name of an extension, before the operators and set-returning functions
/// of that extension: `a /*extension:citext*/= b`. Without a schema, they would be missing in a dump, or mean others.
/// The mark is a comment so that earlier releases read the text, too.
pub(crate) const EXTENSION_MARK: &str = "/*extension:";

impl Extension {
    /// The extension that must be made before it.
    pub fn requires(&self) -> Option<&'static str> {
        (self.name == "earthdistance").then_some("cube")
    }

    /// Its built-in function for triggers.
    pub fn trigger_function(&self) -> Option<ObjectId> {
        crate::trigger_function_named(if self.name == "lo" { "lo_manage" } else { self.name })
    }

    /// `true` if the extension has a function of this name in PostgreSQL, whether or not it can be called here.
    pub fn declares(&self, function: &str) -> bool {
        self.declared(function).is_some()
    }

    /// The name, if the extension [declares](Self::declares) it.
    pub fn declared(&self, function: &str) -> Option<&'static str> {
        let mut paragraphs = include_str!("extension_functions.txt").split("\n\n").map(str::split_whitespace);
        paragraphs
            .find_map(|mut words| (words.next() == Some(self.name)).then_some(words))?
            .find(|word| *word == function)
    }

    /// One of its operators or set-returning functions in stored SQL.
    pub fn marked(&self, name: &str) -> String {
        format!("{EXTENSION_MARK}{}*/{name}", self.name)
    }
}

/// The mark at the start of a text: its extension, the name behind it, and the length of both.
pub(crate) fn mark_at(text: &str) -> Option<(&'static Extension, &str, usize)> {
    let marked = text.split([' ', '\n', '(']).next()?;
    let (extension, name) = marked.strip_prefix(EXTENSION_MARK)?.split_once("*/")?;
    let extension = EXTENSIONS.iter().find(|e| e.name == extension)?;
    (!name.contains('/')).then_some((extension, name, marked.len()))
}

/// The text without such marks. Names for whose extension `schema` gives one are qualified by it.
pub fn with_schemas(text: &str, schema: &dyn Fn(&Extension) -> Option<String>) -> String {
    let (mut out, quoted) = (text.to_owned(), crate::stored_oids::quoted(text));
    for (at, _) in
        text.rmatch_indices(EXTENSION_MARK).filter(|(at, _)| !quoted.iter().any(|range| range.contains(at)))
    {
        let Some((extension, name, length)) = mark_at(&text[at..]) else { continue };
        let shown = match schema(extension) {
            // Only a subquery has a blank behind its parenthesis.
            None if name == "=" && text[at + length..].starts_with(" ANY ( ") => {
                out.replace_range(at..at + length + " ANY".len(), "IN");
                continue;
            }
            None => name.to_owned(),
            Some(schema) if name.starts_with(char::is_alphabetic) => format!("{schema}.{name}"),
            Some(schema) => format!("OPERATOR({schema}.{name})"),
        };
        out.replace_range(at..at + length, &shown);
    }
    out
}
