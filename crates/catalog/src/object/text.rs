//! Stored SQL as text: for the parser, and for people.
//!
//! What people get to see is PostgreSQL's text to the letter, in a plain and in a pretty form, under the names of the moment.
//! Both are made of the one text that is stored, which has marks besides those of [`Sql::refs`]. No client can write them, as
//! each begins with a zero byte:
//!
//! | mark | what it is |
//! |---|---|
//! | `"\0 3"` | the name of `refs[3]`: a relation in FROM or before a dot, or a column |
//! | `'\0 3'` | the same relation's name as a constant |
//! | `"\0:2"` | the second column of the view that keeps the text; in a body, see [`Sql::parameter`] |
//! | `"\0& 3\0&=b"` | a column in USING: `refs[3]` on the left, `b` on the right |
//! | `"\0# 3\0#1=a"` | a list of aliases by the numbers of columns: [`super::ColumnList`] |
//! | `"\0#+..."`, `"\0#?..."` | such lists that only people get to see: NULLs for a `ROW`, and the names of a join |
//! | `\0(` `\0)` | parentheses of the plain form |
//! | `\0[` `\0]` | parentheses of the pretty form |
//! | `\0~` `\0=` `\0;` | between the first two a column, between the last two its alias, which shows where it differs |
//! | `\0^` | before the name of a system table: it has the columns of PostgreSQL 18, and not those of 15 |
//! | `\0~` at the end | the references include the primary keys that GROUP BY relies on |
//! | `\0=` at the start | the references include the columns that are read of functions' results |

use super::Sql;
use crate::{ColumnId, IndexId, ObjectId, Part, ROUTINE_MARK, TableId};

/// Earlier releases read this mark and show nothing for it.
const KEYS_STATED: &str = "\0~";

/// Earlier releases show nothing for this mark either.
const COLUMNS_STATED: &str = "\0=";

/// A side of a column in USING.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Side<'a> {
    /// The column `refs[n]`.
    Reference(usize),
    /// A column that can't be renamed.
    Name(&'a str),
}

/// A part of a stored text.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Piece<'a> {
    Text(&'a str),
    /// The name of `refs[n]`.
    Reference(usize),
    /// The same in a text constant.
    Constant(usize),
    /// The name of the n-th own column, from 1.
    Own(usize),
    /// A column in USING, on the left and on the right.
    Merged(Side<'a>, Side<'a>),
    /// The mark of a list of aliases, with its quotes doubled.
    Columns(&'a str),
    /// The byte behind the zero.
    Control(u8),
}

/// What a name that stands for something in stored SQL is.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Mark<'a> {
    /// `refs[n]`
    Reference(usize),
    /// A column in USING, on the left and on the right.
    Merged(Side<'a>, Side<'a>),
}

impl<'a> Mark<'a> {
    /// The mark that a name is. `None` for other names.
    pub fn of(name: &'a str) -> Option<Mark<'a>> {
        let mark = name.strip_prefix('\0')?;
        if let Some(number) = mark.strip_prefix(' ') {
            return Some(Mark::Reference(number.parse().ok()?));
        }
        let (left, right) = mark.strip_prefix('&')?.split_once("\0&")?;
        Some(Mark::Merged(side(left)?, side(right)?))
    }
}

fn side(text: &str) -> Option<Side<'_>> {
    match text.strip_prefix('=') {
        Some(name) => Some(Side::Name(name)),
        None => text.strip_prefix(' ')?.parse().ok().map(Side::Reference),
    }
}

/// The parts of a stored text.
///
/// # Panics
/// When there is a mark that nothing writes.
pub fn pieces(text: &str) -> Vec<Piece<'_>> {
    let mut pieces = Vec::new();
    let mut rest = text;
    let mut seen = 0;
    while let Some(found) = rest[seen..].find('\0') {
        let at = seen + found;
        let kind = rest.as_bytes().get(at + 1).copied().expect("a mark has a kind");
        if !b" :&#()[]~=;^".contains(&kind) {
            // A type or a label of one, which all stored expressions have alike.
            seen = at + 1;
            continue;
        }
        seen = 0;
        if !matches!(kind, b' ' | b':' | b'&' | b'#') {
            pieces.extend([Piece::Text(&rest[..at]), Piece::Control(kind)]);
            rest = &rest[at + 2..];
            continue;
        }
        let quote = rest[..at].chars().next_back().expect("a name is quoted");
        pieces.push(Piece::Text(&rest[..at - 1]));
        let end = at + closing(&rest[at..], quote);
        let mark = &rest[at..end];
        let number = || mark[2..].parse().expect("a mark has a number");
        pieces.push(match (kind, quote) {
            (b' ', '\'') => Piece::Constant(number()),
            (b' ', _) => Piece::Reference(number()),
            (b':', _) => Piece::Own(number()),
            (b'#', _) => Piece::Columns(mark),
            _ => match Mark::of(mark) {
                Some(Mark::Merged(left, right)) => Piece::Merged(left, right),
                _ => panic!("{mark:?} marks nothing"),
            },
        });
        rest = &rest[end + 1..];
    }
    pieces.push(Piece::Text(rest));
    pieces
}

/// Where a quoted text ends. A quote within it stands twice.
fn closing(text: &str, quote: char) -> usize {
    let mut at = 0;
    loop {
        at += text[at..].find(quote).expect("quotes are closed");
        if !text[at + 1..].starts_with(quote) {
            return at;
        }
        at += 2;
    }
}

impl Sql {
    /// Stands for a table's primary key among the references, whichever index holds it.
    pub const PRIMARY_KEY: Part = Part::Index(IndexId::PRIMARY);

    /// Stands before the name of a system table that has the columns of PostgreSQL 18. The parser reads it as the first
    /// part of that name.
    pub const OF_18: &'static str = "\0^";

    /// Notes the tables whose primary keys let the query name columns that it does not group by.
    pub fn state_keys(&mut self, tables: impl IntoIterator<Item = TableId>) {
        self.refs.extend(tables.into_iter().map(|table| (table.into(), Sql::PRIMARY_KEY)));
        if self.text.contains("GROUP BY") {
            self.text.push_str(KEYS_STATED);
        }
    }

    /// `false` for a grouping view of an earlier release, which did not note such keys.
    pub fn states_keys(&self) -> bool {
        self.text.ends_with(KEYS_STATED)
    }

    /// Notes that the text names the columns of functions' results by number.
    pub fn state_columns(&mut self) {
        if self.text.contains(ROUTINE_MARK) {
            self.text.insert_str(0, COLUMNS_STATED);
        }
    }

    /// `false` if the text may name the columns of a function's result by position, as before cluster version 4.
    pub fn states_columns(&self) -> bool {
        self.text.starts_with(COLUMNS_STATED)
    }

    /// `true` if the text has a list of aliases or a field by number, which release 0.3 can't read.
    pub(crate) fn numbers_fields(&self) -> bool {
        ["\0#", ").\"\0 ", "].\"\0 "].iter().any(|mark| self.text.contains(mark))
    }

    /// The mark of a routine's parameter in its body, by its index among the inputs. A qualified one is shown behind
    /// the routine's name, so that no column hides it.
    pub fn parameter(index: usize, is_qualified: bool) -> String {
        format!("\"\0:{}\"", 2 * index + 1 + usize::from(is_qualified))
    }

    /// The statements of a routine's body, which can be bound without [`Sql::refs`]. The number of each mark holds
    /// its object in the upper half and its column, its constraint or 0 in the lower.
    pub(super) fn statements(&self) -> String {
        let text = self.for_parser();
        let text = match text.strip_prefix("RETURN") {
            Some(value) => format!("SELECT{value}"),
            None => text.trim_start_matches("BEGIN ATOMIC").trim_end_matches("END").to_owned(),
        };
        let mut parts = text.split('\0');
        let mut out = parts.next().unwrap_or_default().to_owned();
        for part in parts {
            let numbered = [" ", "& ", "# ", ":"].into_iter().find_map(|kind| {
                let rest = part.strip_prefix(kind)?;
                let (digits, rest) = rest.split_at(rest.bytes().take_while(u8::is_ascii_digit).count());
                Some((kind, digits.parse::<usize>().ok()?, rest))
            });
            match numbered {
                Some((":", number, rest)) => {
                    // The quotes of the mark go with it.
                    out.pop();
                    out.push_str(&format!("(${}){}", number.div_ceil(2), &rest[1..]));
                }
                Some((kind, number, rest)) => {
                    let (id, part) = self.refs[number];
                    let column = match part {
                        Part::Column(ColumnId(own)) | Part::Constraint(own) => own,
                        _ => 0,
                    };
                    out.push_str(&format!("\0{kind}{}{rest}", (u64::from(id.0) << 32) | u64::from(column)));
                }
                None => out.extend(["\0", part]),
            }
        }
        out
    }

    /// The object or column that a mark's number holds in a routine's body. `None` for an index into [`Sql::refs`].
    pub fn held_by(number: usize) -> Option<(ObjectId, Part)> {
        let (id, column) = ((number as u64 >> 32) as u32, number as u32);
        (id != 0)
            .then_some((ObjectId(id), if column == 0 { Part::Whole } else { Part::Column(ColumnId(column)) }))
    }

    /// The text that the parser reads, in which names are marks.
    pub fn for_parser(&self) -> String {
        let mut text = self.text.clone();
        for start in ["\"\0#+", "\"\0#?"] {
            while let Some(at) = text.find(start) {
                text.replace_range(at..=at + 1 + closing(&text[at + 1..], '"'), "");
            }
        }
        for (control, shown) in
            [("\0(", "("), ("\0)", ")"), ("\0[", ""), ("\0]", ""), ("\0~", ""), ("\0=", ""), ("\0;", "")]
        {
            text = text.replace(control, shown);
        }
        text = text.replace(Sql::OF_18, "\"\0^\".");
        for (number, (id, _)) in self.refs.iter().enumerate() {
            text = text.replace(&format!("'\0 {number}'"), &format!("'{id}'"));
        }
        text
    }
}

#[cfg(test)]
mod tests {
    use super::{Mark, Piece, Side, pieces};
    use crate::object::Sql;

    #[test]
    fn a_text_is_cut_at_its_marks() {
        let text =
            "SELECT \"\0 0\".\0~\"\0 1\"\0= AS \"\0:1\"\0; FROM \"\0 0\" JOIN u USING (\"\0& 1\0&=b\")";
        let expected = [
            Piece::Text("SELECT "),
            Piece::Reference(0),
            Piece::Text("."),
            Piece::Control(b'~'),
            Piece::Text(""),
            Piece::Reference(1),
            Piece::Text(""),
            Piece::Control(b'='),
            Piece::Text(" AS "),
            Piece::Own(1),
            Piece::Text(""),
            Piece::Control(b';'),
            Piece::Text(" FROM "),
            Piece::Reference(0),
            Piece::Text(" JOIN u USING ("),
            Piece::Merged(Side::Reference(1), Side::Name("b")),
            Piece::Text(")"),
        ];
        assert_eq!(pieces(text), expected);
        assert_eq!(Mark::of("\0& 1\0&=b"), Some(Mark::Merged(Side::Reference(1), Side::Name("b"))));
        assert_eq!(Mark::of("a"), None);
    }

    #[test]
    fn the_parser_reads_the_plain_form() {
        let text = "\0[\0(\"\0 0\" = '\0 1'::regclass\0)\0]".to_owned();
        let refs = vec![(crate::ObjectId(5), crate::Part::Whole), (crate::ObjectId(77), crate::Part::Whole)];
        let sql = Sql { text, refs, ..Sql::default() };
        assert_eq!(sql.for_parser(), "(\"\0 0\" = '77'::regclass)");
    }
}
