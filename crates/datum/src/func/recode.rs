//! Texts in other encodings, as bytes: `convert`, `convert_from`, `convert_to`.

use super::access::{bytes, text};
use super::registry::Ty::{Bytea, Text};
use super::registry::{FunctionDef, def};
use crate::datum::Datum;
use crate::encoding::Encoding;
use crate::error::{Result, SqlError};
use crate::format::client_text;
use crate::state::SqlState;

/// An encoding with a byte for each character: Latin-1, with other characters at some places.
struct Page {
    name: &'static str,
    aliases: &'static [&'static str],
    /// The characters from the byte `first` on. A zero stands where a byte means nothing.
    first: u8,
    characters: &'static str,
}

const PAGES: [Page; 3] = [
    Page { name: "LATIN1", aliases: &["latin1", "iso88591"], first: 0xff, characters: "" },
    Page {
        name: "LATIN9",
        aliases: &["latin9", "iso885915"],
        first: 0xa4,
        characters: "€¥Š§š©ª«¬\u{ad}®¯°±²³Žµ¶·ž¹º»ŒœŸ",
    },
    Page {
        name: "WIN1252",
        aliases: &["win1252", "windows1252"],
        first: 0x80,
        characters: "€\0‚ƒ„…†‡ˆ‰Š‹Œ\0Ž\0\0‘’“”•–—˜™š›œ\0žŸ",
    },
];

impl Page {
    /// The character of each byte.
    fn table(&self) -> [char; 256] {
        let mut table = std::array::from_fn(|byte| char::from(byte as u8));
        table[usize::from(self.first)..].iter_mut().zip(self.characters.chars()).for_each(|(at, c)| *at = c);
        table
    }
}

/// The page of a name; `None` for encodings whose bytes are those of the database.
fn page(name: &Datum, end: &str) -> Result<Option<&'static Page>> {
    let name = text(name);
    match Encoding::named(name) {
        Some(Encoding::Utf8 | Encoding::SqlAscii) => Ok(None),
        Some(Encoding::Other) => {
            let plain = name.replace(|c: char| !c.is_ascii_alphanumeric(), "").to_ascii_lowercase();
            let found = PAGES.iter().find(|page| page.aliases.contains(&plain.as_str()));
            found.map(Some).ok_or_else(|| SqlError::unsupported(format_args!("encoding \"{name}\"")))
        }
        None => Err(SqlError::invalid_parameter(format!("invalid {end} encoding name \"{name}\""))),
    }
}

fn no_equivalent(bytes: &[u8], from: &str, to: &str) -> SqlError {
    let bytes: Vec<String> = bytes.iter().map(|byte| format!("{byte:#04x}")).collect();
    let bytes = bytes.join(" ");
    let message = format!(
        "character with byte sequence {bytes} in encoding \"{from}\" has no equivalent in encoding \"{to}\""
    );
    SqlError::new(SqlState::UNTRANSLATABLE_CHARACTER, message)
}

fn decoded(bytes: &[u8], page: Option<&Page>) -> Result<String> {
    let Some(page) = page else { return client_text(bytes).map(str::to_owned) };
    let table = page.table();
    let character = |byte: &u8| match table[usize::from(*byte)] {
        '\0' if *byte == 0 => {
            let message = format!("invalid byte sequence for encoding \"{}\": 0x00", page.name);
            Err(SqlError::new(SqlState::CHARACTER_NOT_IN_REPERTOIRE, message))
        }
        '\0' => Err(no_equivalent(&[*byte], page.name, "UTF8")),
        c => Ok(c),
    };
    bytes.iter().map(character).collect()
}

fn encoded(text: &str, page: Option<&Page>) -> Result<Datum> {
    let Some(page) = page else { return Ok(Datum::bytea(text.as_bytes())) };
    let table = page.table();
    let byte = |c: char| {
        let at = table.iter().position(|known| *known == c);
        at.map(|at| at as u8).ok_or_else(|| no_equivalent(c.to_string().as_bytes(), "UTF8", page.name))
    };
    text.chars().map(byte).collect::<Result<Vec<u8>>>().map(Datum::bytea)
}

pub(super) const FUNCTIONS: &[FunctionDef] = &[
    def("convert_from", &[Bytea, Text], Text, |_, a| {
        decoded(bytes(&a[0]), page(&a[1], "source")?).map(Datum::from)
    }),
    def("convert_to", &[Text, Text], Bytea, |_, a| encoded(text(&a[0]), page(&a[1], "destination")?)),
    def("convert", &[Bytea, Text, Text], Bytea, |_, a| {
        let (from, to) = (page(&a[1], "source")?, page(&a[2], "destination")?);
        // SQL_ASCII says nothing about bytes, so they stay as they are.
        let is_raw = |name: &Datum| Encoding::named(text(name)) == Some(Encoding::SqlAscii);
        if is_raw(&a[2]) && from.is_some() || is_raw(&a[1]) && to.is_some() {
            return Ok(a[0].clone());
        }
        encoded(&decoded(bytes(&a[0]), from)?, to)
    }),
];
