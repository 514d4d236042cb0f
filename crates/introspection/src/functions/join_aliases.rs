//! Column aliases in the text of a view. `JOIN ... USING` needs one name on both sides, so after a rename on one side a
//! table is shown with a list of aliases.

use std::collections::BTreeMap;

use meridian_catalog::{CatalogSnapshot, ObjectId, Part, Piece, Side, Sql, quote_ident};

/// The aliases of columns, by their relations and their own names.
#[derive(Default)]
pub(super) struct JoinAliases(BTreeMap<(ObjectId, String), String>);

impl JoinAliases {
    pub(super) fn of(sql: &Sql, pieces: &[Piece<'_>], snapshot: &CatalogSnapshot) -> Self {
        let column = |number: usize| match sql.refs[number] {
            (id, Part::Column(column)) => Some((id, snapshot.column_name(id, column)?)),
            _ => None,
        };
        let mut aliases = JoinAliases::default();
        for piece in pieces {
            let (number, wanted) = match *piece {
                Piece::Merged(Side::Reference(left), Side::Reference(right)) => {
                    (right, column(left).map(|(id, name)| aliases.name(id, name).to_owned()))
                }
                Piece::Merged(Side::Reference(number), Side::Name(name))
                | Piece::Merged(Side::Name(name), Side::Reference(number)) => {
                    (number, Some(name.replace("\"\"", "\"")))
                }
                _ => continue,
            };
            if let Some(((id, own), wanted)) =
                column(number).zip(wanted).filter(|((_, own), wanted)| own != wanted)
            {
                // Another column that has the wanted name gets this one's in exchange.
                aliases.0.entry((id, wanted.clone())).or_insert_with(|| own.to_owned());
                aliases.0.insert((id, own.to_owned()), wanted);
            }
        }
        aliases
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
