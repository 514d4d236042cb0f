//! The names that joins rely on in a stored text, and the columns among which each must be unique.
//!
//! USING, a join's alias and a merged column find a column by its name among those of several items. The name was
//! unique when the text was stored, but a column may have been renamed or added since.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use meridian_catalog::{CatalogSnapshot, ColumnList, Listed, ObjectId, Part, Piece, Side, Sql};

use super::table_aliases::{NAME, Queries};
use super::unqualified::lexeme_length;

/// A column as the text names it.
#[derive(Clone, PartialEq, Eq)]
pub(super) enum Named {
    /// It goes by its present name in this relation.
    Stored(ObjectId, String),
    /// The text gives it this name.
    Fixed(String),
}

/// Names that the text relies on, and the columns that they could be taken for.
pub(super) struct Lookup {
    pub(super) names: Vec<Named>,
    pub(super) among: Vec<Named>,
}

#[derive(PartialEq)]
enum Kind<'a> {
    /// An identifier, without its quotes.
    Word(String),
    /// A key word, a literal or a sign.
    Other(&'a str),
    Relation(ObjectId),
    /// A marked column, or the left side of a merged one.
    Column(Named),
    List {
        columns: Vec<Named>,
        is_alias_list: bool,
    },
}

struct Token<'a> {
    kind: Kind<'a>,
    /// Its place in the text in which [`NAME`] stands for each mark.
    at: usize,
    /// The innermost opening parenthesis before it that is still open, or that it closes.
    open: Option<usize>,
}

/// The columns that an item of FROM shows. They hide those of the items that begin within its `tokens`.
struct Item {
    tokens: Range<usize>,
    columns: Vec<Named>,
}

/// A stored text as tokens. Joins have their parentheses there.
pub(super) struct JoinScopes<'a> {
    tokens: Vec<Token<'a>>,
    queries: Queries,
    /// The pairs of columns that USING joins.
    pub(super) merged: Vec<[Named; 2]>,
    /// The tokens of the relations that statements write. SQL allows them no list of aliases.
    targets: BTreeSet<usize>,
    /// The marks that no list of aliases reaches, each as its token and its piece.
    pub(super) unaliased: BTreeMap<usize, usize>,
}

fn kind_of(lexeme: &str) -> Kind<'_> {
    match lexeme.strip_prefix('"').and_then(|rest| rest.strip_suffix('"')) {
        Some(quoted) => Kind::Word(quoted.replace("\"\"", "\"")),
        // Key words are in upper case.
        None if lexeme.starts_with(|c: char| c == '_' || c.is_ascii_lowercase()) => {
            Kind::Word(lexeme.to_owned())
        }
        None => Kind::Other(lexeme),
    }
}

fn list_of(mark: &str, sql: &Sql, snapshot: &CatalogSnapshot) -> Kind<'static> {
    let list = ColumnList::of(&mark.replace("\"\"", "\"")).unwrap_or_default().unabridged();
    if list.0.first() == Some(&Listed::Padding) {
        return Kind::Other("");
    }
    let entries = list.entries(snapshot, &|number| sql.refs.get(number).copied(), &|_, own| own.to_owned());
    let columns = entries.into_iter().map(|(name, stored, _)| match stored {
        Some((id, _)) => Named::Stored(id, name),
        None => Named::Fixed(name),
    });
    Kind::List { columns: columns.collect(), is_alias_list: list.0.first() != Some(&Listed::IfRepeated) }
}

impl<'a> JoinScopes<'a> {
    pub(super) fn of(sql: &Sql, pieces: &[Piece<'a>], own: &'a [String], snapshot: &CatalogSnapshot) -> Self {
        let column = |number: usize| match sql.refs[number] {
            (id, Part::Column(column)) => {
                Some(Named::Stored(id, snapshot.column_name(id, column)?.to_owned()))
            }
            _ => None,
        };
        let side = |side: Side<'_>| match side {
            Side::Reference(number) => column(number),
            Side::Name(name) => Some(Named::Fixed(name.replace("\"\"", "\""))),
        };
        let (mut text, mut kinds) = (String::new(), Vec::new());
        let (mut merged, mut targets) = (Vec::new(), BTreeSet::new());
        let mut references = BTreeMap::new();
        for (place, piece) in pieces.iter().enumerate() {
            references.extend(matches!(piece, Piece::Reference(_)).then_some((kinds.len(), place)));
            let mut rest = match *piece {
                Piece::Text(own) => own,
                Piece::Control(b'(') => "(",
                Piece::Control(b')') => ")",
                Piece::Control(_) => "",
                mark => {
                    let kind = match mark {
                        Piece::Reference(number) if sql.refs[number].1 == Part::Whole => {
                            let (id, before) = (sql.refs[number].0, text.trim_end_matches("ONLY "));
                            if ["UPDATE ", "DELETE FROM ", " INTO "]
                                .iter()
                                .any(|words| before.ends_with(words))
                            {
                                targets.insert(kinds.len());
                            }
                            Some(Kind::Relation(id))
                        }
                        Piece::Reference(number) => column(number).map(Kind::Column),
                        Piece::Merged(left, right) => {
                            merged.extend(side(left).zip(side(right)).map(<[Named; 2]>::from));
                            side(left).map(Kind::Column)
                        }
                        Piece::Columns(mark) => Some(list_of(mark, sql, snapshot)),
                        Piece::Own(number) if text.ends_with(" AS ") => {
                            own.get(number - 1).map(|name| kind_of(name))
                        }
                        _ => None,
                    };
                    kinds.push((text.len(), kind.unwrap_or(Kind::Other(""))));
                    text.push(NAME);
                    ""
                }
            };
            while !rest.is_empty() {
                let lexeme;
                (lexeme, rest) = rest.split_at(lexeme_length(rest));
                kinds.extend((!lexeme.trim().is_empty()).then(|| (text.len(), kind_of(lexeme))));
                text.push_str(lexeme);
            }
        }
        let (mut tokens, mut open) = (Vec::new(), Vec::new());
        for (at, kind) in kinds {
            let around = if kind == Kind::Other(")") { open.pop() } else { open.last().copied() };
            open.extend((kind == Kind::Other("(")).then_some(tokens.len()));
            tokens.push(Token { kind, at, open: around });
        }
        let mut scopes =
            JoinScopes { tokens, queries: Queries::of(&text), merged, targets, unaliased: references };
        let aliased = scopes.aliased();
        scopes.unaliased.retain(|at, _| !aliased.contains(at));
        scopes
    }

    /// The tokens of the relations in FROM, and of the columns that an item of FROM qualifies. Other columns belong to
    /// the target of a write, to a policy's table or to a value.
    fn aliased(&self) -> BTreeSet<usize> {
        let all = 0..self.tokens.len();
        let is_source = |at: usize| {
            matches!(self.kind(at), Some(Kind::Relation(_)))
                && !(self.targets.contains(&at) || self.is(at + 1, ".") || self.follows(at, "OF"))
        };
        let is_word = |at: usize| matches!(self.kind(at), Some(Kind::Word(_)));
        let names_item = |at: &usize| match is_word(*at) {
            true => *at > 0 && (is_source(at - 1) || self.is(at - 1, ")")) && !self.is(at + 1, "."),
            false => is_source(*at) && !is_word(at + 1),
        };
        let items: Vec<usize> = all.clone().filter(names_item).collect();
        // A write sees no items outside of it, which may have the name of its target.
        let statement = |&start: &usize| {
            let closes = |at: usize| self.is(at, ")") && self.tokens[at].open == self.tokens[start].open;
            start..(start..all.end).find(|at| self.is(*at, ";") || closes(*at)).unwrap_or(all.end)
        };
        let writes: Vec<Range<usize>> = self.targets.iter().map(statement).collect();
        let is_qualified = |at: usize| {
            let around = writes.iter().find(|write| write.contains(&at)).unwrap_or(&all);
            items.iter().any(|item| around.contains(item) && self.kind(*item) == self.kind(at - 2))
        };
        all.clone()
            .filter(|at| is_source(*at) || *at > 1 && self.is(at - 1, ".") && is_qualified(*at))
            .collect()
    }

    /// The identifiers of the text.
    pub(super) fn words(&self) -> impl Iterator<Item = &str> {
        self.tokens
            .iter()
            .filter_map(|token| if let Kind::Word(word) = &token.kind { Some(&**word) } else { None })
    }

    fn kind(&self, at: usize) -> Option<&Kind<'a>> {
        self.tokens.get(at).map(|token| &token.kind)
    }

    fn is(&self, at: usize, text: &str) -> bool {
        matches!(self.kind(at), Some(Kind::Other(own)) if *own == text)
    }

    fn follows(&self, at: usize, text: &str) -> bool {
        at > 0 && self.is(at - 1, text)
    }

    fn name(&self, at: usize) -> Option<Named> {
        match self.kind(at)? {
            Kind::Word(word) => Some(Named::Fixed(word.clone())),
            Kind::Column(column) => Some(column.clone()),
            _ => None,
        }
    }

    fn query(&self, at: usize) -> Option<usize> {
        self.queries.at[self.tokens[at].at]
    }

    /// The names within the parentheses that open at `open`, and the place behind these; `None` if they have more.
    fn names_in(&self, open: usize) -> Option<(Vec<Named>, usize)> {
        let (mut names, mut at) = (Vec::new(), open);
        while self.is(at, if at == open { "(" } else { "," }) {
            match self.kind(at + 1)? {
                Kind::List { columns, .. } => names.extend(columns.iter().cloned()),
                _ => names.push(self.name(at + 1)?),
            }
            at += 2;
        }
        (at > open && self.is(at, ")")).then_some((names, at + 1))
    }

    /// The places of the names of a query's results. `own` are its tokens outside of further parentheses.
    fn result_places(&self, own: impl Iterator<Item = usize>) -> Vec<usize> {
        let listed = own.skip_while(|at| !self.is(*at, "SELECT")).take_while(|at| !self.is(*at, "FROM"));
        let is_last = |at: &usize| [",", "FROM", ")", "UNION"].iter().any(|end| self.is(at + 1, end));
        listed.filter(|at| is_last(at) && (self.follows(*at, "AS") || self.follows(*at, "."))).collect()
    }

    /// The names of the results of the subquery within these parentheses.
    fn results(&self, open: usize, close: usize) -> Vec<Named> {
        let own = (open + 1..close).filter(|at| self.tokens[*at].open == Some(open));
        self.result_places(own).into_iter().filter_map(|at| self.name(at)).collect()
    }

    /// The results that the name at `key` could be taken for. ORDER BY and DISTINCT ON prefer these to columns.
    fn rival_results(&self, key: usize) -> Vec<Named> {
        let open = self.tokens[key].open;
        let distinct = open.filter(|at| self.follows(*at, "ON") && self.follows(at - 1, "DISTINCT"));
        let level = distinct.map_or(open, |at| self.tokens[at].open);
        let own = (0..self.tokens.len())
            .filter(|at| self.tokens[*at].open == level && self.query(*at) == self.query(key));
        let is_listed = distinct.is_some() || own.clone().any(|at| at < key && self.is(at, "ORDER"));
        if !is_listed || !["BY", ",", "("].iter().any(|before| self.follows(key, before)) {
            return Vec::new();
        }
        let is_key_itself = |at: usize| {
            self.follows(at, "AS") && self.name(at - 2) == self.name(key) && !self.follows(at - 2, ".")
        };
        let others = self.result_places(own).into_iter().filter(|at| !is_key_itself(*at));
        others.filter_map(|at| self.name(at)).collect()
    }

    /// The results of the WITH queries of this name.
    fn results_of_query(&self, name: &Kind<'_>) -> Vec<Named> {
        let definitions = (0..self.tokens.len()).filter(|at| self.kind(*at) == Some(name));
        let results = definitions.filter_map(|at| match self.names_in(at + 1) {
            Some((names, end)) => self.is(end, "AS").then_some(names),
            None if self.is(at + 1, "AS") => {
                let open = (at + 2..at + 5).find(|open| self.is(*open, "("))?;
                let is_end = |end: &usize| self.is(*end, ")") && self.tokens[*end].open == Some(open);
                Some(self.results(open, (open..self.tokens.len()).find(is_end)?))
            }
            None => None,
        });
        results.flatten().collect()
    }

    /// The item of FROM whose relation, or whose closing parenthesis, stands at `at`.
    fn item(&self, at: usize, snapshot: &CatalogSnapshot) -> Option<Item> {
        let token = &self.tokens[at];
        let start = if self.is(at, ")") { token.open? } else { at };
        let has_alias = matches!(self.kind(at + 1), Some(Kind::Word(_)));
        let is_in_from = || {
            ["FROM", "JOIN", ",", "("].iter().any(|before| self.follows(at, before)) && !self.is(at + 1, "(")
        };
        let is_qualifier = self.is(at + 1, ".");
        let columns = match (&token.kind, self.names_in(at + 2).filter(|_| has_alias), self.kind(at + 2)) {
            (Kind::Relation(_) | Kind::Word(_) | Kind::Other(")" | "ORDINALITY"), Some((names, _)), _) => {
                names
            }
            (Kind::Other(")"), None, Some(Kind::List { columns, is_alias_list: false })) => {
                // This list may not be shown, so it hides nothing.
                return Some(Item { tokens: at..at + 1, columns: columns.clone() });
            }
            (Kind::Other(")"), None, _) if has_alias && self.query(start + 1) != self.query(at + 1) => {
                self.results(start, at)
            }
            // Only the clauses behind the query of an INSERT see its target.
            (Kind::Relation(_), None, _) if self.follows(at, "INTO") && self.follows(at - 1, "INSERT") => {
                return None;
            }
            (Kind::Relation(id), None, _) if self.targets.contains(&at) => {
                snapshot.row_columns(*id).into_iter().map(|(_, name)| Named::Fixed(name.to_owned())).collect()
            }
            (Kind::Relation(id), None, _) if !is_qualifier && !self.follows(at, "OF") => {
                let columns = snapshot.row_columns(*id).into_iter();
                columns.map(|(_, name)| Named::Stored(*id, name.to_owned())).collect()
            }
            (Kind::Word(_), None, _) if !is_qualifier && is_in_from() => self.results_of_query(&token.kind),
            _ => return None,
        };
        Some(Item { tokens: start..at + 1, columns })
    }

    /// `true` if the first token lies in the query of the second, or in one of its subqueries.
    fn is_within(&self, at: usize, other: usize) -> bool {
        self.queries.is_within(self.tokens[at].at, self.tokens[other].at)
    }

    /// The columns that are visible among these tokens, from the query of `place` out to that of `outermost`.
    fn columns(&self, items: &[Item], tokens: Range<usize>, place: usize, outermost: usize) -> Vec<Named> {
        let is_near = |item: &&Item| {
            // A subquery's closing parenthesis belongs to the query around it.
            let last = item.tokens.end - 1;
            tokens.start <= item.tokens.start
                && item.tokens.end <= tokens.end
                && !item.tokens.contains(&place)
                && self.is_within(place, last)
                && self.is_within(last, outermost)
        };
        let near: Vec<&Item> = items.iter().filter(is_near).collect();
        let is_hidden = |item: &Item| {
            near.iter()
                .any(|outer| outer.tokens.start < item.tokens.start && item.tokens.end < outer.tokens.end)
        };
        near.iter().filter(|item| !is_hidden(item)).flat_map(|item| item.columns.iter().cloned()).collect()
    }

    /// `true` for the closing parenthesis of a join that has an alias, but no list of aliases.
    fn ends_named_join(&self, at: usize) -> bool {
        self.is(at, ")")
            && matches!(self.kind(at + 1), Some(Kind::Word(_)))
            && !self.is(at + 2, "(")
            && self.tokens[at].open.is_some_and(|open| self.query(open + 1) == self.query(at))
    }

    /// All names that are looked up among the columns of several items.
    pub(super) fn lookups(&self, snapshot: &CatalogSnapshot) -> Vec<Lookup> {
        let all = 0..self.tokens.len();
        let using = all.clone().filter(|at| self.is(*at, "USING"));
        let using: Vec<_> = using.filter_map(|at| Some((at, self.names_in(at + 1)?))).collect();
        let joins: Vec<usize> = all.clone().filter(|at| self.ends_named_join(*at)).collect();
        if using.is_empty() && joins.is_empty() {
            return Vec::new();
        }
        let mut items: Vec<Item> = all.clone().filter_map(|at| self.item(at, snapshot)).collect();
        // Earlier releases marked columns that a list of aliases hides, also in the stored list of a join around it.
        let hidden = self.hidden_columns(&items);
        for list in items.iter_mut().filter(|item| self.is(item.tokens.start, ")")) {
            list.columns.retain(|column| !hidden.contains(column));
        }
        let mut lookups = Vec::new();
        for (at, (names, _)) in &using {
            let among = self.columns(&items, self.tokens[*at].open.unwrap_or(0)..*at, *at, *at);
            lookups.push(Lookup { names: names.clone(), among });
        }
        for end in joins {
            let uses = all.clone().filter(|at| {
                self.kind(*at) == self.kind(end + 1) && self.is(at + 1, ".") && self.is_within(*at, end)
            });
            let among = self.columns(&items, self.tokens[end].open.unwrap_or(0)..end + 1, end + 1, end);
            lookups.push(Lookup { names: uses.filter_map(|at| self.name(at + 2)).collect(), among });
        }
        // A name without a qualifier is a merged column of the innermost query that has one.
        for at in all.clone().filter(|at| self.is_value(*at)) {
            let Some(name) = self.name(at) else { continue };
            let merging =
                using.iter().filter(|(own, (names, _))| names.contains(&name) && self.is_within(at, *own));
            if let Some(outermost) = merging.map(|(own, _)| *own).max_by_key(|own| self.query(*own)) {
                let mut among = self.columns(&items, all.clone(), at, outermost);
                among.extend(self.rival_results(at));
                lookups.push(Lookup { names: vec![name], among });
            }
        }
        // An alias for a hidden column would not reach its use.
        for Lookup { names, among } in &mut lookups {
            names.retain(|name| among.contains(name) || !hidden.contains(name));
        }
        lookups
    }

    /// The columns of the relations within joins that have a list of aliases.
    fn hidden_columns(&self, items: &[Item]) -> Vec<Named> {
        let is_join = |item: &&Item| {
            let (first, last) = (item.tokens.start, item.tokens.end - 1);
            first < last && self.query(first + 1) == self.query(last)
        };
        let joins: Vec<&Range<usize>> = items.iter().filter(is_join).map(|item| &item.tokens).collect();
        let is_hidden = |item: &&Item| {
            joins.iter().any(|join| join.start < item.tokens.start && item.tokens.end < join.end)
        };
        let columns = items.iter().filter(is_hidden).flat_map(|item| &item.columns);
        columns.filter(|column| matches!(column, Named::Stored(..))).cloned().collect()
    }

    /// `true` if a name at this place would be a column without a qualifier.
    fn is_value(&self, at: usize) -> bool {
        let is_name = |at: usize| matches!(self.kind(at), Some(Kind::Relation(_) | Kind::Word(_)));
        // The first result stands behind the parentheses of DISTINCT ON.
        let ends_item = |at: usize| {
            self.is(at, ")") && !self.tokens[at].open.is_some_and(|open| self.follows(open, "ON"))
        };
        let is_alias = |at: usize| at > 0 && is_name(at) && (ends_item(at - 1) || is_name(at - 1));
        let is_listed = self.tokens[at].open.filter(|open| *open > 0).is_some_and(|open| {
            is_alias(open - 1)
                || self.is(open - 1, "USING")
                || matches!(self.kind(open - 1), Some(Kind::Relation(_)))
                || self.is(open - 1, "EXTRACT") && at == open + 1
        });
        !(["AS", "."].iter().any(|before| self.follows(at, before))
            || self.follows(at, ":") && self.follows(at - 1, ":")
            || [".", "("].iter().any(|behind| self.is(at + 1, behind))
            || self.unaliased.contains_key(&at)
            || is_alias(at)
            || is_listed)
    }
}
