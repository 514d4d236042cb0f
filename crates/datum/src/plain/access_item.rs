//! `aclitem`: an entry of an access list, such as `ann=r*w/root`. A value is its text, so it names roles and not oids.

use super::textual::{stored_text, text_of, textual};
use super::{Cast, PlainType};
use crate::cast::CastContext::Implicit;
use crate::datum::Datum;
use crate::error::{Result, SqlError};
use crate::format::client_text;
use crate::func::{FunctionDef, ScalarFn, Ty, def};
use crate::state::SqlState;
use crate::types::TypeInfo;

const TEXTUAL: PlainType = textual(1033, "aclitem", "_aclitem");

pub(crate) static ACLITEM: PlainType = PlainType {
    info: TypeInfo { len: 12, storage: 'p', ..TEXTUAL.info },
    read: |_, text| Ok(Item::read(text)?.text().into()),
    receive: |wire| Ok(Item::read(client_text(wire)?)?.text().into()),
    send: |bytes| stored_text(bytes).into(),
    ..TEXTUAL
};

/// The letters of the privileges, in the order in which they are written.
const LETTERS: &str = "arwdDxtXUCTcsAm";

struct Item {
    /// Empty for PUBLIC.
    grantee: String,
    grantor: String,
    /// A bit for each of [`LETTERS`].
    privileges: u32,
    options: u32,
}

/// Takes a role's name, which may be quoted, off the start of a text.
fn take_name(text: &mut &str) -> String {
    let (mut name, mut is_quoted) = (String::new(), false);
    let mut rest = text.trim_start();
    while let Some(c) = rest.chars().next().filter(|c| is_quoted || c.is_alphanumeric() || "_\"".contains(*c))
    {
        rest = &rest[c.len_utf8()..];
        match c {
            '"' if is_quoted && rest.starts_with('"') => {
                name.push('"');
                rest = &rest[1..];
            }
            '"' => is_quoted = !is_quoted,
            _ => name.push(c),
        }
    }
    *text = rest.trim_start();
    name
}

fn quoted(name: &str) -> String {
    let is_plain = name.chars().all(|c| c.is_alphanumeric() || c == '_');
    if is_plain { name.to_owned() } else { format!("\"{}\"", name.replace('"', "\"\"")) }
}

impl Item {
    fn read(mut text: &str) -> Result<Item> {
        let invalid = |message: String| Err(SqlError::new(SqlState::INVALID_TEXT_REPRESENTATION, message));
        let mut grantee = take_name(&mut text);
        if !text.starts_with('=') {
            if grantee != "group" && grantee != "user" {
                return invalid(format!("unrecognized key word: \"{grantee}\""));
            }
            grantee = take_name(&mut text);
        }
        let Some(rest) = text.strip_prefix('=') else { return invalid("missing \"=\" sign".to_owned()) };
        let (letters, rest) =
            rest.split_at(rest.find(|c: char| !c.is_ascii_alphabetic() && c != '*').unwrap_or(rest.len()));
        let (mut privileges, mut options, mut last) = (0, 0, 0);
        for letter in letters.chars() {
            match LETTERS.find(letter) {
                Some(at) => last = 1 << at,
                None if letter == '*' => options |= last,
                None => return invalid(format!("invalid mode character: must be one of \"{LETTERS}\"")),
            }
            privileges |= last;
        }
        text = rest.strip_prefix('/').unwrap_or(rest);
        // Without a grantor it is the superuser that there always is.
        let grantor = if rest.starts_with('/') { take_name(&mut text) } else { "root".to_owned() };
        if grantor.is_empty() {
            return invalid("a name must follow the \"/\" sign".to_owned());
        }
        if !text.trim().is_empty() {
            return invalid("extra garbage at the end of the ACL specification".to_owned());
        }
        Ok(Item { grantee, grantor, privileges, options })
    }

    fn text(&self) -> String {
        let mut letters = String::new();
        for (at, letter) in LETTERS.char_indices().filter(|(at, _)| self.privileges >> at & 1 == 1) {
            letters.push(letter);
            letters.extend((self.options >> at & 1 == 1).then_some('*'));
        }
        format!("{}={letters}/{}", quoted(&self.grantee), quoted(&self.grantor))
    }

    fn includes(&self, other: &Item) -> bool {
        (&self.grantee, &self.grantor) == (&other.grantee, &other.grantor)
            && other.privileges & !self.privileges == 0
            && other.options & !self.options == 0
    }
}

const CONTAINS: ScalarFn = |_, a| {
    let wanted = Item::read(text_of(&a[1]))?;
    for item in super::textual::present(&a[0])? {
        if Item::read(text_of(item))?.includes(&wanted) {
            return Ok(Datum::Bool(true));
        }
    }
    Ok(Datum::Bool(false))
};

const ITEM: Ty = Ty::Plain(&ACLITEM);
const LIST: Ty = Ty::PlainArray(&ACLITEM);

/// The access lists of the catalogs are arrays of texts, and meet items through this cast.
pub(super) const CASTS: &[Cast] =
    &[Cast { from: ITEM, to: Ty::Text, context: Implicit, eval: |_, v, _| Ok(Datum::from(text_of(v))) }];

pub(super) const OPERATORS: &[FunctionDef] = &[
    def("=", &[ITEM, ITEM], Ty::Bool, super::EQ),
    def("@>", &[LIST, ITEM], Ty::Bool, CONTAINS),
    // PostgreSQL lists these two, and refuses them.
    def("+", &[LIST, ITEM], LIST, |_, _| Err(SqlError::unsupported("aclinsert"))),
    def("-", &[LIST, ITEM], LIST, |_, _| Err(SqlError::unsupported("aclremove"))),
];
