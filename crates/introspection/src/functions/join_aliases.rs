//! Column aliases in the text of a view. `JOIN ... USING` needs one name on both sides, so after a rename on one side a
//! table is shown with a list of aliases.

use std::collections::{BTreeMap, BTreeSet};

use meridian_catalog::{CatalogSnapshot, ObjectId, Part, Piece, Side, Sql, quote_ident};

use super::table_aliases::{NAME, Queries};

/// A column by its relation and its own name.
type Column = (ObjectId, String);

/// Where relations and merged columns stand in a stored text.
#[derive(Default)]
struct Places<'a> {
    /// The plain form, with one character for each mark.
    text: String,
    /// The relations in FROM that have no list of aliases.
    sources: Vec<(usize, ObjectId)>,
    /// The relations that a statement writes. SQL allows them no list of aliases.
    targets: BTreeSet<ObjectId>,
    merged: Vec<(usize, [Side<'a>; 2])>,
}

impl<'a> Places<'a> {
    fn of(sql: &Sql, pieces: &[Piece<'a>]) -> Self {
        let mut places = Places::default();
        for (at, piece) in pieces.iter().enumerate() {
            match *piece {
                Piece::Text(text) => places.text.push_str(text),
                Piece::Control(byte @ (b'(' | b')')) => places.text.push(char::from(byte)),
                Piece::Control(_) => {}
                Piece::Merged(left, right) => {
                    places.merged.push((places.text.len(), [left, right]));
                    places.text.push(NAME);
                }
                Piece::Reference(number) if sql.refs[number].1 == Part::Whole => {
                    let (id, before) = (sql.refs[number].0, places.text.trim_end_matches("ONLY "));
                    let is_source = match pieces[at + 1..] {
                        [Piece::Text(behind), Piece::Columns(_), ..] if behind.ends_with('(') => false,
                        [Piece::Text(behind), ..] => !behind.starts_with('.'),
                        _ => true,
                    };
                    if ["UPDATE ", "DELETE FROM ", " INTO "].iter().any(|words| before.ends_with(words)) {
                        places.targets.insert(id);
                    }
                    places.sources.extend(is_source.then_some((places.text.len(), id)));
                    places.text.push(NAME);
                }
                _ => places.text.push(NAME),
            }
        }
        places
    }

    /// The relations among whose columns the name at a place must be unique: in USING those of its join, and
    /// elsewhere those of its query.
    fn rivals(&self, place: usize, queries: &Queries) -> Vec<ObjectId> {
        if self.text[..place].ends_with('.') {
            return Vec::new();
        }
        let mut depth = 0;
        let mut open = (0..place).rev().filter(|at| queries.at[*at].is_some()).filter(|at| {
            let byte = self.text.as_bytes()[*at];
            let is_open = byte == b'(' && depth == 0;
            depth += i32::from(byte == b')') - i32::from(byte == b'(' && !is_open);
            is_open
        });
        let range = match open.next() {
            Some(list) if self.text[..list].ends_with("USING ") => open.next().unwrap_or(0)..place,
            _ => 0..self.text.len(),
        };
        let is_near = |at: &usize| range.contains(at) && queries.at[*at] == queries.at[place];
        self.sources.iter().filter(|(at, _)| is_near(at)).map(|(_, id)| *id).collect()
    }
}

/// Columns in groups that need one name, because USING joins them.
#[derive(Default)]
struct Groups {
    members: BTreeMap<Column, usize>,
    /// The name of each group, and whether no alias can change it.
    names: Vec<(String, bool)>,
}

impl Groups {
    fn add(&mut self, name: String, is_fixed: bool) -> usize {
        self.names.push((name, is_fixed));
        self.names.len() - 1
    }

    /// Makes one group of two. It has the name of the left one, unless only the other name is fixed.
    fn unite(&mut self, left: usize, right: usize) {
        let (kept, gone) =
            if self.names[right].1 && !self.names[left].1 { (right, left) } else { (left, right) };
        self.members.values_mut().filter(|group| **group == gone).for_each(|group| *group = kept);
    }

    /// Gives a suffix to each other group of this group's name that has a column in one of its relations, or in a rival.
    fn set_apart(&mut self, own: usize, mut rivals: Vec<ObjectId>) {
        // A fixed name may stand for a rival's column, which the text reads through the alias of a join.
        if self.names[own].1 {
            rivals.clear();
        }
        rivals.extend(self.members.iter().filter(|(_, group)| **group == own).map(|((id, _), _)| *id));
        for ((id, _), other) in &self.members {
            if *other == own || !rivals.contains(id) || self.names[*other].0 != self.names[own].0 {
                continue;
            }
            let Some(loser) = [*other, own].into_iter().find(|group| !self.names[*group].1) else { continue };
            let free = (1..=self.names.len())
                .map(|number| format!("{}_{number}", self.names[own].0))
                .find(|name| self.names.iter().all(|(taken, _)| taken != name));
            self.names[loser].0 = free.expect("there are more suffixes than other names");
        }
    }
}

/// The aliases of columns.
#[derive(Default)]
pub(super) struct JoinAliases(BTreeMap<Column, String>);

impl JoinAliases {
    pub(super) fn of(sql: &Sql, pieces: &[Piece<'_>], snapshot: &CatalogSnapshot) -> Self {
        if !pieces.iter().any(|piece| matches!(piece, Piece::Merged(..))) {
            return JoinAliases::default();
        }
        let (places, mut groups) = (Places::of(sql, pieces), Groups::default());
        for id in sql.refs.iter().map(|(id, _)| *id).collect::<BTreeSet<_>>() {
            for (_, name) in snapshot.row_columns(id) {
                let group = groups.add(name.to_owned(), places.targets.contains(&id));
                groups.members.insert((id, name.to_owned()), group);
            }
        }
        let group_of = |groups: &Groups, side: Side<'_>| {
            let Side::Reference(number) = side else { return None };
            let (id, Part::Column(column)) = sql.refs[number] else { return None };
            groups.members.get(&(id, snapshot.column_name(id, column)?.to_owned())).copied()
        };
        for (_, sides) in &places.merged {
            let both = sides.map(|side| match side {
                Side::Name(name) => Some(groups.add(name.replace("\"\"", "\""), true)),
                Side::Reference(_) => group_of(&groups, side),
            });
            if let [Some(left), Some(right)] = both {
                groups.unite(left, right);
            }
        }
        let queries = Queries::of(&places.text);
        for (place, sides) in &places.merged {
            if let Some(own) = sides.iter().find_map(|side| group_of(&groups, *side)) {
                groups.set_apart(own, places.rivals(*place, &queries));
            }
        }
        let named = groups.members.into_iter().map(|(column, group)| (column, groups.names[group].0.clone()));
        JoinAliases(named.filter(|((_, own), alias)| own != alias).collect())
    }

    /// The name of a column in the text.
    pub(super) fn name<'a>(&'a self, relation: ObjectId, own: &'a str) -> &'a str {
        self.0.get(&(relation, own.to_owned())).map_or(own, String::as_str)
    }

    /// The text that follows a relation in FROM, with its list of aliases; `None` where it needs none.
    pub(super) fn behind(
        &self,
        relation: ObjectId,
        text: &str,
        snapshot: &CatalogSnapshot,
    ) -> Option<String> {
        self.0.keys().find(|(id, _)| *id == relation)?;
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
