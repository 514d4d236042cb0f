//! Column aliases in the text of a view. After a rename or a new column, the two sides of `JOIN ... USING` may differ
//! in their names, or a name that a join relies on may repeat. Then a table is shown with a list of aliases.

use std::collections::{BTreeMap, BTreeSet};

use meridian_catalog::{CatalogSnapshot, ObjectId, Piece, Sql, quote_ident, with_suffix};

use super::join_scopes::{JoinScopes, Lookup, Named};

/// A column by its relation and its own name.
type Column = (ObjectId, String);

/// Columns in groups that need one name, because USING joins them.
#[derive(Default)]
struct Groups {
    members: BTreeMap<Column, usize>,
    /// The name of each group, and whether no alias can change it.
    names: Vec<(String, bool)>,
    /// The names that the text or a group has, or has had.
    taken: BTreeSet<String>,
}

impl Groups {
    fn add(&mut self, name: &str, is_fixed: bool) -> usize {
        self.taken.insert(name.to_owned());
        self.names.push((name.to_owned(), is_fixed));
        self.names.len() - 1
    }

    /// A fixed name gets a new group.
    fn of(&mut self, column: &Named) -> Option<usize> {
        match column {
            Named::Stored(id, name) => self.members.get(&(*id, name.clone())).copied(),
            Named::Fixed(name) => Some(self.add(name, true)),
        }
    }

    /// Makes one group of two. It has the name of the left one, unless only the other name is fixed.
    fn unite(&mut self, left: usize, right: usize) {
        let (kept, gone) =
            if self.names[right].1 && !self.names[left].1 { (right, left) } else { (left, right) };
        self.members.values_mut().filter(|group| **group == gone).for_each(|group| *group = kept);
    }

    /// If two groups have one name, the `other` gets a suffix, or else `own`. That name is new to the text, so it
    /// causes no further clash. Two fixed names stand for one column, or the text could not have been stored.
    fn set_apart(&mut self, own: usize, other: usize) {
        if own == other || self.names[own].0 != self.names[other].0 {
            return;
        }
        if let Some(loser) = [other, own].into_iter().find(|group| !self.names[*group].1) {
            let name = &mut self.names[loser].0;
            *name = with_suffix(name, |free| self.taken.insert(free.to_owned()));
        }
    }
}

/// The aliases of columns.
#[derive(Default)]
pub(super) struct JoinAliases {
    names: BTreeMap<Column, String>,
    /// The names that joins rely on.
    needed: BTreeSet<String>,
    /// The pieces of the text that no alias applies to.
    unaliased: BTreeSet<usize>,
}

impl JoinAliases {
    /// `own` are the quoted names of the view's columns.
    pub(super) fn of(sql: &Sql, pieces: &[Piece<'_>], own: &[String], snapshot: &CatalogSnapshot) -> Self {
        if !sql.text.contains("JOIN ") {
            return JoinAliases::default();
        }
        let scopes = JoinScopes::of(sql, pieces, own, snapshot);
        let mut groups = Groups { taken: scopes.words().map(str::to_owned).collect(), ..Groups::default() };
        for id in sql.refs.iter().map(|(id, _)| *id).collect::<BTreeSet<_>>() {
            for (_, name) in snapshot.row_columns(id) {
                let group = groups.add(name, false);
                groups.members.insert((id, name.to_owned()), group);
            }
        }
        for [left, right] in &scopes.merged {
            if let (Some(left), Some(right)) = (groups.of(left), groups.of(right)) {
                groups.unite(left, right);
            }
        }
        let lookups = scopes.lookups(snapshot);
        for column in lookups.iter().flat_map(|lookup| &lookup.among) {
            if let Named::Fixed(name) = column {
                groups.taken.insert(name.clone());
            }
        }
        // A group may have taken the name of another column of a member's relation.
        let members: Vec<(ObjectId, String, usize)> =
            groups.members.iter().map(|((id, name), group)| (*id, name.clone(), *group)).collect();
        for (id, _, own) in
            members.iter().filter(|(_, name, group)| groups.names[*group].0 != *name).collect::<Vec<_>>()
        {
            for (.., other) in members.iter().filter(|(other, ..)| other == id) {
                groups.set_apart(*own, *other);
            }
        }
        let mut needed = Vec::new();
        for Lookup { names, among } in &lookups {
            let others: BTreeSet<usize> = among.iter().filter_map(|column| groups.of(column)).collect();
            for own in names.iter().filter_map(|name| groups.of(name)).collect::<Vec<_>>() {
                needed.push(own);
                others.iter().for_each(|other| groups.set_apart(own, *other));
            }
        }
        let named = groups.members.into_iter().map(|(column, group)| (column, groups.names[group].0.clone()));
        JoinAliases {
            names: named.filter(|((_, own), alias)| own != alias).collect(),
            needed: needed.into_iter().map(|group| groups.names[group].0.clone()).collect(),
            unaliased: scopes.unaliased.into_values().collect(),
        }
    }

    /// The aliases for the mark that is this piece of the text.
    pub(super) fn at(&self, piece: usize) -> &Self {
        static NONE: JoinAliases =
            JoinAliases { names: BTreeMap::new(), needed: BTreeSet::new(), unaliased: BTreeSet::new() };
        if self.unaliased.contains(&piece) { &NONE } else { self }
    }

    /// `true` if no other column may get this name, since a join relies on it.
    pub(super) fn is_needed(&self, name: &str) -> bool {
        self.needed.contains(name)
    }

    /// The name of a column in the text.
    pub(super) fn name<'a>(&'a self, relation: ObjectId, own: &'a str) -> &'a str {
        self.names.get(&(relation, own.to_owned())).map_or(own, String::as_str)
    }

    /// The text that follows a relation in FROM, with its list of aliases; `None` where it needs none.
    pub(super) fn behind(
        &self,
        relation: ObjectId,
        text: &str,
        snapshot: &CatalogSnapshot,
    ) -> Option<String> {
        self.names.keys().find(|(id, _)| *id == relation)?;
        let row = snapshot.user_type(relation.0)?;
        let names: Vec<String> =
            row.fields().iter().map(|f| quote_ident(self.name(relation, &f.name))).collect();
        // Key words are in upper case, so anything else is the relation's alias.
        let is_plain = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '_';
        let (alias, rest) = match text.strip_prefix(' ') {
            Some(rest) if rest.starts_with('"') => {
                rest.split_at(meridian_catalog::stored_oids::quoted(rest).first()?.end)
            }
            Some(rest) if rest.starts_with(is_plain) => {
                rest.split_at(rest.find(|c| !is_plain(c)).unwrap_or(rest.len()))
            }
            _ => ("", text),
        };
        let alias = if alias.is_empty() { quote_ident(&row.user_type()?.name) } else { alias.to_owned() };
        (!rest.starts_with('(')).then(|| format!(" {alias}({}){rest}", names.join(", ")))
    }
}
