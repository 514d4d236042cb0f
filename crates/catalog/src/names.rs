//! The names that no statement gives: of indexes, constraints and sequences, and of the arrays over types.

use meridian_datum::PostgresVersion;

use crate::objects::NAME_BYTES_MAX;
use crate::{CatalogSnapshot, Object, ObjectId, Relation, SchemaId, TableId};

/// An identifier as PostgreSQL keeps it: its first 63 bytes, without a split character.
pub fn truncated(name: &str) -> &str {
    &name[..name.floor_char_boundary(NAME_BYTES_MAX)]
}

/// The stored name that an identifier stands for. Release 0.5 stored the names of roles and databases uncut, and
/// statements can only give their beginning. A beginning that several names share stands for none of them.
pub(crate) fn whole_name<'n>(word: &'n str, stored: impl Iterator<Item = &'n String>) -> &'n str {
    if word.len() + size_of::<char>() <= NAME_BYTES_MAX {
        return word;
    }
    let mut fitting = stored.filter(|name| truncated(name) == word);
    match (fitting.next(), fitting.next()) {
        (Some(only), None) => only.as_str(),
        _ => word,
    }
}

/// Generates a name like `t_a_b_key`, cut to the maximum length, with a number added if it is taken.
pub fn choose_name(table: &str, columns: &[String], label: &str, taken: &dyn Fn(&str) -> bool) -> String {
    let columns = columns.join("_");
    let numbered = (1u32..).map(|n| cut_name(table, &columns, &format!("{label}{n}")));
    std::iter::once(cut_name(table, &columns, label))
        .chain(numbered)
        .find(|n| !taken(n))
        .expect("there are more numbers than names")
}

/// Builds `table_columns_label`, shortening the longer of the first two parts until the name fits.
fn cut_name<'a>(mut table: &'a str, mut columns: &'a str, label: &str) -> String {
    let separators = if columns.is_empty() { 1 } else { 2 };
    while table.len() + columns.len() + label.len() + separators > NAME_BYTES_MAX {
        let longer = if table.len() > columns.len() { &mut table } else { &mut columns };
        let mut chars = longer.chars();
        chars.next_back();
        *longer = chars.as_str();
    }
    if separators == 1 { format!("{table}_{label}") } else { format!("{table}_{columns}_{label}") }
}

/// The names of the types whose array may have this name: `mood` for `_mood`, `__mood` and `_mood_1`.
pub fn element_names(array: &str) -> impl Iterator<Item = &str> {
    let underscores = array.len() - array.trim_start_matches('_').len();
    let numbered = array.strip_prefix('_').and_then(|rest| rest.rsplit_once('_'));
    let numbered = numbered.filter(|(_, number)| number.parse::<u32>().is_ok()).map(|(name, _)| name);
    (1..=underscores).map(move |skipped| &array[skipped..]).chain(numbered)
}

impl CatalogSnapshot {
    fn has_type(&self, schema: SchemaId, name: &str) -> bool {
        self.type_in(schema, name).is_some()
            || matches!(
                self.relation_in(schema, name),
                Some(Relation::Table(_) | Relation::Object(Object::View(_)))
            )
    }

    /// The schema of a user's type or of a row type.
    pub fn schema_of_type(&self, oid: u32) -> Option<SchemaId> {
        let table = || self.table(TableId(oid)).map(|table| table.schema);
        self.object(ObjectId(oid)).map(|object| object.head().schema).or_else(table)
    }

    /// `pg_type.typname` of the array over a type: `_name`, unless a type has that name.
    pub fn array_type_name(&self, schema: SchemaId, element: &str, version: PostgresVersion) -> String {
        let is_taken = |name: &str| self.has_type(schema, name);
        // PostgreSQL 16 adds a number, where earlier releases add underscores.
        if version.is_18() {
            let mut numbered = (1u32..).map(|number| format!("_{element}_{number}"));
            let is_free = |name: &String| !is_taken(name) && !is_taken(&name[1..]);
            let plain = Some(format!("_{element}")).filter(|name| !is_taken(name));
            return plain.or_else(|| numbered.find(is_free)).unwrap_or_default();
        }
        // Types whose names differ only in leading underscores take the free names in turn, the shortest first.
        let (mut name, mut waiting) = (element.trim_start_matches('_').to_owned(), 0);
        loop {
            if !is_taken(&name) && name != element {
                if waiting == 1 && name.len() > element.len() {
                    return name;
                }
                waiting -= usize::from(waiting > 0);
            } else if name.len() <= element.len() {
                waiting += 1;
            }
            name.insert(0, '_');
        }
    }

    /// The type whose array has this name under either version, so that stored SQL means the same under both.
    pub fn array_element_name<'n>(&self, schema: SchemaId, array: &'n str) -> Option<&'n str> {
        [PostgresVersion::V15, PostgresVersion::V18].into_iter().find_map(|version| {
            element_names(array).find(|name| {
                self.has_type(schema, name) && self.array_type_name(schema, name, version) == array
            })
        })
    }
}
