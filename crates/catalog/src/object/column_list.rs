//! The list of column aliases behind an item of FROM, in stored SQL.
//!
//! SQL gives such aliases by position, and positions change when a table or a composite type gains or loses a column.
//! So the stored list names the columns by number, and becomes a list by position each time that it is bound or shown.

use std::collections::HashSet;
use std::fmt::Write;

use crate::ids::{ColumnId, ObjectId};
use crate::notes::Part;
use crate::snapshot::CatalogSnapshot;

/// The start of each entry in the mark.
const ENTRY: &str = "\0#";

/// A part of a [`ColumnList`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Listed {
    /// One column that belongs to no row type.
    Name(String),
    /// All columns that the relation or composite type `refs[reference]` has at the moment.
    Row {
        /// Its number among the references.
        reference: usize,
        /// The aliases; other columns have their own names. `None` leaves out a column that a join has merged.
        aliases: Vec<(ColumnId, Option<String>)>,
    },
    /// The list stops behind its last alias, unless a later column needs one. PostgreSQL prints a function's so.
    End,
    /// Begins a list that is no alias: it follows a `ROW(...)`, which is shown with a NULL for each listed column.
    Padding,
    /// Begins the list of a join that has an alias but no list. It is shown only if the join's names repeat.
    IfRepeated,
    /// One column that a join has merged, under the present name of `refs[n]`.
    Merged(usize),
}

/// A column of a list, with the stored column that it is, and whether its name is an alias.
type Entry = (String, Option<(ObjectId, ColumnId)>, bool);

/// The columns of an item of FROM, in order.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ColumnList(pub Vec<Listed>);

impl ColumnList {
    /// The quoted name that stands for the whole list: `"\0# 3\0#1=a\0#2\0#=n"`.
    pub fn mark(&self) -> String {
        let mut mark = String::new();
        for listed in &self.0 {
            match listed {
                Listed::Name(name) => mark.extend([ENTRY, "=", name]),
                Listed::End => mark.push_str(ENTRY),
                Listed::Padding => mark.extend([ENTRY, "+"]),
                Listed::IfRepeated => mark.extend([ENTRY, "?"]),
                Listed::Merged(reference) => mark.push_str(&format!("{ENTRY}&{reference}")),
                Listed::Row { reference, aliases } => {
                    let _ = write!(mark, "{ENTRY} {reference}");
                    for (column, alias) in aliases {
                        let _ = write!(mark, "{ENTRY}{}", column.0);
                        mark.extend(alias.iter().flat_map(|alias| ["=", alias]));
                    }
                }
            }
        }
        format!("\"{}\"", mark.replace('"', "\"\""))
    }

    /// The list that an unquoted name stands for. `None` for other names.
    pub fn of(name: &str) -> Option<ColumnList> {
        let mut list = Vec::new();
        for entry in name.strip_prefix(ENTRY)?.split(ENTRY) {
            if entry.is_empty() {
                list.push(Listed::End);
            } else if entry == "+" {
                list.push(Listed::Padding);
            } else if entry == "?" {
                list.push(Listed::IfRepeated);
            } else if let Some(reference) = entry.strip_prefix('&') {
                list.push(Listed::Merged(reference.parse().ok()?));
            } else if let Some(name) = entry.strip_prefix('=') {
                list.push(Listed::Name(name.to_owned()));
            } else if let Some(reference) = entry.strip_prefix(' ') {
                list.push(Listed::Row { reference: reference.parse().ok()?, aliases: Vec::new() });
            } else {
                let Some(Listed::Row { aliases, .. }) = list.last_mut() else { return None };
                let (column, alias) =
                    entry.split_once('=').map_or((entry, None), |(c, a)| (c, Some(a.to_owned())));
                aliases.push((ColumnId(column.parse().ok()?), alias));
            }
        }
        Some(ColumnList(list))
    }

    /// The list with all columns, also those behind its last alias.
    #[must_use]
    pub fn unabridged(mut self) -> ColumnList {
        self.0.retain(|listed| *listed != Listed::End);
        self
    }

    /// The names by position. A column without an alias is called `own(object, name)`, with a suffix if that is taken.
    pub fn names(
        &self,
        snapshot: &CatalogSnapshot,
        object: &dyn Fn(usize) -> Option<(ObjectId, Part)>,
        own: &dyn Fn(ObjectId, &str) -> String,
    ) -> Vec<String> {
        unique_names(&self.entries(snapshot, object, own), |_| false)
    }

    /// The columns in order, under names that may repeat.
    pub fn entries(
        &self,
        snapshot: &CatalogSnapshot,
        object: &dyn Fn(usize) -> Option<(ObjectId, Part)>,
        own: &dyn Fn(ObjectId, &str) -> String,
    ) -> Vec<Entry> {
        let mut names: Vec<Entry> = Vec::new();
        for listed in &self.0 {
            match listed {
                Listed::Padding | Listed::IfRepeated => {}
                Listed::Name(name) => names.push((name.clone(), None, true)),
                Listed::Merged(reference) => {
                    let Some((id, Part::Column(column))) = object(*reference) else { continue };
                    let name = snapshot.column_name(id, column).unwrap_or_default();
                    names.push((own(id, name), Some((id, column)), false));
                }
                Listed::End => {
                    let is_taken =
                        |name: &String| names.iter().filter(|(other, ..)| other == name).count() > 1;
                    let last = names.iter().rposition(|(name, stored, _)| {
                        let own = stored.and_then(|(id, column)| snapshot.column_name(id, column));
                        own != Some(name.as_str()) || is_taken(name)
                    });
                    names.truncate(last.map_or(names.len(), |last| last + 1));
                }
                Listed::Row { reference, aliases } => {
                    let Some((id, _)) = object(*reference) else { continue };
                    for (column, name) in snapshot.row_columns(id) {
                        match aliases.iter().find(|(aliased, _)| *aliased == column) {
                            Some((_, alias)) => names.extend(alias.clone().map(|alias| (alias, None, true))),
                            None => names.push((own(id, name), Some((id, column)), false)),
                        }
                    }
                }
            }
        }
        names
    }
}

/// Gives each name that is no alias a suffix if it is taken. No suffix makes a name that `is_reserved`.
pub fn unique_names(names: &[Entry], is_reserved: impl Fn(&str) -> bool) -> Vec<String> {
    let mut taken: HashSet<String> =
        names.iter().filter(|(.., is_alias)| *is_alias).map(|(name, ..)| name.clone()).collect();
    let unique = |(name, _, is_alias): &Entry| match *is_alias || taken.insert(name.clone()) {
        true => name.clone(),
        false => with_suffix(name, |free| !is_reserved(free) && taken.insert(free.to_owned())),
    };
    names.iter().map(unique).collect()
}

/// The first of `name_1`, `name_2` and so on that `take` accepts.
pub fn with_suffix(name: &str, mut take: impl FnMut(&str) -> bool) -> String {
    // The suffix must survive the limit of 63 bytes.
    let stem: String = name.char_indices().take_while(|(at, _)| *at < 52).map(|(_, c)| c).collect();
    let mut names = (1..=u32::MAX).map(|count| format!("{stem}_{count}"));
    names.find(|name| take(name)).expect("there are more suffixes than columns")
}
