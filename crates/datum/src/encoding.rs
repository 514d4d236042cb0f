//! Character encodings. The database keeps UTF-8; clients and files may have another one.

mod euc;
mod words;

use std::borrow::Cow;
use std::sync::LazyLock;

use self::euc::Euc;
use crate::error::{Result, SqlError};
use crate::plain::{element_of, range_in};
use crate::state::SqlState;
use crate::types::DataType;

/// What is known of an encoding.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Encoding {
    /// What the database keeps.
    Utf8,
    /// Bytes that nothing is known of.
    SqlAscii,
    /// One that is converted.
    Page(&'static CodePage),
    /// One that PostgreSQL converts and this database does not.
    Other,
}

impl Encoding {
    /// The encoding of this name, of which case and punctuation do not count.
    pub fn named(name: &str) -> Option<Encoding> {
        let plain: String =
            name.chars().filter(char::is_ascii_alphanumeric).map(|c| c.to_ascii_lowercase()).collect();
        match plain.as_str() {
            "utf8" | "unicode" => Some(Encoding::Utf8),
            "sqlascii" => Some(Encoding::SqlAscii),
            other => match PAGES.iter().find(|page| page.aliases.split(' ').any(|alias| alias == other)) {
                Some(page) => Some(Encoding::Page(page)),
                None => OTHERS.binary_search(&other).ok().map(|_| Encoding::Other),
            },
        }
    }

    /// Its page; `None` for one whose bytes are the database's.
    pub fn page(self) -> Option<&'static CodePage> {
        if let Encoding::Page(page) = self { Some(page) } else { None }
    }
}

/// An encoding in which the bytes below 0x80 are ASCII's characters, and part of no other.
pub struct CodePage {
    /// PostgreSQL's name for it.
    pub name: &'static str,
    aliases: &'static str,
    /// From 0x80 on; `None` where a byte means nothing.
    upper: [Option<char>; 128],
    /// Takes the place of `upper` where characters have several bytes.
    euc: Option<&'static Euc>,
}

impl PartialEq for CodePage {
    fn eq(&self, other: &Self) -> bool {
        self.name == other.name
    }
}

impl Eq for CodePage {}

impl std::fmt::Debug for CodePage {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.name)
    }
}

static PAGES: LazyLock<Vec<CodePage>> = LazyLock::new(|| {
    use encoding_rs as e;
    let pages = [
        ("LATIN1", "latin1 iso88591", e::WINDOWS_1252),
        ("LATIN2", "latin2 iso88592", e::ISO_8859_2),
        ("LATIN3", "latin3 iso88593", e::ISO_8859_3),
        ("LATIN4", "latin4 iso88594", e::ISO_8859_4),
        ("LATIN5", "latin5 iso88599", e::WINDOWS_1254),
        ("LATIN6", "latin6 iso885910", e::ISO_8859_10),
        ("LATIN7", "latin7 iso885913", e::ISO_8859_13),
        ("LATIN8", "latin8 iso885914", e::ISO_8859_14),
        ("LATIN9", "latin9 iso885915", e::ISO_8859_15),
        ("LATIN10", "latin10 iso885916", e::ISO_8859_16),
        ("ISO_8859_5", "iso88595", e::ISO_8859_5),
        ("ISO_8859_6", "iso88596", e::ISO_8859_6),
        ("ISO_8859_7", "iso88597", e::ISO_8859_7),
        ("ISO_8859_8", "iso88598", e::ISO_8859_8),
        ("KOI8R", "koi8r koi8", e::KOI8_R),
        ("WIN866", "win866 windows866 alt", e::IBM866),
        ("WIN874", "win874 windows874", e::WINDOWS_874),
        ("WIN1250", "win1250 windows1250", e::WINDOWS_1250),
        ("WIN1251", "win1251 windows1251 win", e::WINDOWS_1251),
        ("WIN1252", "win1252 windows1252", e::WINDOWS_1252),
        ("WIN1253", "win1253 windows1253", e::WINDOWS_1253),
        ("WIN1254", "win1254 windows1254", e::WINDOWS_1254),
        ("WIN1255", "win1255 windows1255", e::WINDOWS_1255),
        ("WIN1256", "win1256 windows1256", e::WINDOWS_1256),
        ("WIN1257", "win1257 windows1257", e::WINDOWS_1257),
        ("WIN1258", "win1258 windows1258 abc tcvn tcvn5712 vscii", e::WINDOWS_1258),
    ];
    let page = |(name, aliases, table): (&'static str, &'static str, &'static e::Encoding)| {
        // The library has the web's encodings. They put Windows' characters in the place of some of ISO's controls, and controls
        // where Windows has nothing.
        let is_iso = aliases.contains("iso8859");
        let character = |byte: u8| match byte {
            0x80..0xa0 if is_iso => Some(char::from(byte)),
            _ => table
                .decode_without_bom_handling_and_without_replacement(&[byte])?
                .chars()
                .next()
                .filter(|c| !c.is_control()),
        };
        CodePage { name, aliases, upper: std::array::from_fn(|at| character(0x80 + at as u8)), euc: None }
    };
    let wide = [("EUC_JP", "eucjp", &euc::JAPANESE), ("EUC_KR", "euckr", &euc::KOREAN)];
    let wide =
        wide.map(|(name, aliases, euc)| CodePage { name, aliases, upper: [None; 128], euc: Some(euc) });
    pages.map(page).into_iter().chain(wide).collect()
});

/// The fields of a row say their own types, so a client's bytes would else decide how deep the stack gets.
const DEPTH_MAX: usize = 100;

fn no_equivalent(bytes: &[u8], from: &str, to: &str) -> SqlError {
    let bytes: Vec<String> = bytes.iter().map(|byte| format!("{byte:#04x}")).collect();
    let bytes = bytes.join(" ");
    let message = format!(
        "character with byte sequence {bytes} in encoding \"{from}\" has no equivalent in encoding \"{to}\""
    );
    SqlError::new(SqlState::UNTRANSLATABLE_CHARACTER, message)
}

impl CodePage {
    /// Bytes of this encoding as UTF-8.
    ///
    /// # Errors
    /// 22P05 for a byte that means nothing.
    pub fn decode<'a>(&self, bytes: &'a [u8]) -> Result<Cow<'a, [u8]>> {
        if bytes.is_ascii() {
            return Ok(bytes.into());
        }
        if let Some(euc) = self.euc {
            return Ok(euc.decode(bytes, self.name)?.into_bytes().into());
        }
        let character = |byte: &u8| match byte.checked_sub(0x80) {
            None => Ok(char::from(*byte)),
            Some(at) => self.upper[usize::from(at)].ok_or_else(|| no_equivalent(&[*byte], self.name, "UTF8")),
        };
        Ok(bytes.iter().map(character).collect::<Result<String>>()?.into_bytes().into())
    }

    /// The number of bytes that end with a whole character. The others wait for the next part of a stream.
    pub fn whole_characters(&self, bytes: &[u8]) -> usize {
        self.euc.map_or(bytes.len(), |euc| euc.whole_characters(bytes))
    }

    /// Appends the bytes of a character. `false` if it has none.
    fn push(&self, c: char, out: &mut Vec<u8>) -> bool {
        let before = out.len();
        match self.euc {
            _ if c.is_ascii() => out.push(c as u8),
            Some(euc) => out.extend_from_slice(euc.bytes_of(c)),
            None => {
                out.extend(self.upper.iter().position(|known| *known == Some(c)).map(|at| 0x80 + at as u8))
            }
        }
        out.len() > before
    }

    /// UTF-8 as bytes of this encoding.
    ///
    /// # Errors
    /// 22P05 for a character that it has not.
    pub fn encode<'a>(&self, text: &'a [u8]) -> Result<Cow<'a, [u8]>> {
        if text.is_ascii() {
            return Ok(text.into());
        }
        let mut out = Vec::with_capacity(text.len());
        for c in String::from_utf8_lossy(text).chars() {
            if !self.push(c, &mut out) {
                return Err(no_equivalent(c.to_string().as_bytes(), "UTF8", self.name));
            }
        }
        Ok(Cow::Owned(out))
    }

    /// The same with `?` for such a character, where an error would hide another.
    pub fn encode_lossily(&self, text: &[u8]) -> Vec<u8> {
        let mut out = Vec::with_capacity(text.len());
        for c in String::from_utf8_lossy(text).chars() {
            if !self.push(c, &mut out) {
                out.push(b'?');
            }
        }
        out
    }

    /// The binary form of a value, with its texts in this encoding, or [out of it](Self::decode).
    ///
    /// # Errors
    /// Those of `recode`, and 54001 for values that lie in each other too deep.
    pub fn recode_binary<'a>(
        &self,
        recode: for<'b> fn(&Self, &'b [u8]) -> Result<Cow<'b, [u8]>>,
        bytes: &'a [u8],
        ty: &DataType,
    ) -> Result<Cow<'a, [u8]>> {
        self.recode_within(recode, bytes, ty, DEPTH_MAX)
    }

    fn recode_within<'a>(
        &self,
        recode: for<'b> fn(&Self, &'b [u8]) -> Result<Cow<'b, [u8]>>,
        bytes: &'a [u8],
        ty: &DataType,
        depth: usize,
    ) -> Result<Cow<'a, [u8]>> {
        let Some(depth) = depth.checked_sub(1) else {
            let message = format!("binary values in {} may be nested at most {DEPTH_MAX} deep", self.name);
            return Err(SqlError::new(SqlState::STATEMENT_TOO_COMPLEX, message));
        };
        let ty = ty.base();
        let is_text =
            ty.is_string() && ty != DataType::InternalChar || ty.is_enum() || matches!(ty, DataType::Unknown);
        if is_text || matches!(ty, DataType::Json | DataType::Jsonb | DataType::JsonPath) {
            return recode(self, bytes);
        }
        let (range, bound) = (range_in(&ty), element_of(&ty));
        let name = if matches!(ty, DataType::Plain(_)) && bound.is_none() { ty.info().name } else { "" };
        match name {
            // An `xml` without a declaration is in UTF-8 for every client.
            "citext" | "ltree" | "lquery" | "ltxtquery" | "refcursor" | "cstring" | "aclitem" => {
                return recode(self, bytes);
            }
            "tsvector" | "tsquery" => {
                return words::recoded(bytes, name == "tsquery", |word| Ok(recode(self, word)?.into_owned()))
                    .map(Cow::Owned);
            }
            _ => {}
        }
        // Values with their lengths, behind a header; each field of a row has its type before it.
        let word =
            |at: usize| bytes.get(at..at + 4).and_then(|word| word.try_into().ok()).map(i32::from_be_bytes);
        let (header, typed, element) = match word(0) {
            Some(dimensions @ 0..=6) if ty.is_array() => (12 + 8 * dimensions as usize, 0, ty.element()),
            Some(_) if ty == DataType::Record || ty.is_composite() => (4, 4, None),
            Some(_) if range.is_some() => (4, 0, range),
            Some(_) if bound.is_some() => (1, 0, bound),
            Some(_) if name == "hstore" => (4, 0, Some(DataType::Text)),
            _ => return Ok(bytes.into()),
        };
        let mut at = header.min(bytes.len());
        let (mut out, mut fields) = (bytes[..at].to_vec(), ty.fields().iter());
        while let Some(len) = word(at + typed) {
            let declared = fields.next().map(|field| field.ty.clone());
            let of = element.clone().or(declared).or_else(|| DataType::from_oid(word(at)? as u32, -1));
            let from = at + typed + 4;
            // What is malformed is for the reader of the value to refuse.
            let Some(value) = bytes.get(from..from + len.max(0) as usize) else { break };
            let recoded = self.recode_within(recode, value, &of.unwrap_or(DataType::Bytea), depth)?;
            out.extend_from_slice(&bytes[at..at + typed]);
            out.extend_from_slice(&len.min(0).saturating_add(recoded.len() as i32).to_be_bytes());
            out.extend_from_slice(&recoded);
            at = from + value.len();
        }
        out.extend_from_slice(&bytes[at..]);
        Ok(out.into())
    }
}

#[rustfmt::skip]
const OTHERS: &[&str] = &[
    "big5", "euccn", "eucjis2004", "euctw", "gb18030", "gbk", "johab", "koi8u", "mskanji", "muleinternal",
    "shiftjis", "shiftjis2004", "sjis", "uhc", "win932", "win936", "win949", "win950", "windows932", "windows936",
    "windows949", "windows950",
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_read_as_postgresql_reads_them() {
        assert!(OTHERS.is_sorted());
        for (name, encoding) in [
            ("UTF-8", Some(Encoding::Utf8)),
            ("unicode", Some(Encoding::Utf8)),
            ("sql_ascii", Some(Encoding::SqlAscii)),
            ("EUC_TW", Some(Encoding::Other)),
            ("nonsense", None),
        ] {
            assert_eq!(Encoding::named(name), encoding, "{name}");
        }
    }

    #[test]
    fn a_byte_is_the_character_of_its_encoding() {
        let page = |name| Encoding::named(name).unwrap().page().unwrap();
        for (name, bytes, text) in [
            ("ISO_8859_1", &b"Z\xfcrich\x80"[..], "Zürich\u{80}"),
            ("latin9", b"5 \xa4", "5 €"),
            ("WIN1252", b"\x805 \x93a\x94", "€5 “a”"),
            ("koi8", b"\xcd\xc9\xd2", "мир"),
        ] {
            assert_eq!(&*page(name).decode(bytes).unwrap(), text.as_bytes());
            assert_eq!(&*page(name).encode(text.as_bytes()).unwrap(), bytes);
        }
        assert_eq!(page("win1252").decode(b"\x81").unwrap_err().state, SqlState::UNTRANSLATABLE_CHARACTER);
        assert_eq!(
            page("latin1").encode("€".as_bytes()).unwrap_err().state,
            SqlState::UNTRANSLATABLE_CHARACTER
        );
    }

    #[test]
    fn rows_within_rows_end_at_a_depth() {
        let page = Encoding::named("latin1").unwrap().page().unwrap();
        let nested = |levels: usize| -> Vec<u8> {
            let header = |below: usize| [1, DataType::Record.oid(), 12 * below as u32 + 4];
            (0..levels).rev().flat_map(header).chain([0]).flat_map(u32::to_be_bytes).collect()
        };
        let recoded = |levels| {
            page.recode_binary(CodePage::decode, &nested(levels), &DataType::Record).map(Cow::into_owned)
        };
        assert_eq!(recoded(DEPTH_MAX - 1).unwrap(), nested(DEPTH_MAX - 1));
        for levels in [DEPTH_MAX, 200_000] {
            assert_eq!(recoded(levels).unwrap_err().state, SqlState::STATEMENT_TOO_COMPLEX);
        }
    }

    #[test]
    fn types_with_files_of_their_own_are_recoded() {
        let page = Encoding::named("latin1").unwrap().page().unwrap();
        let cases: [(&str, &str, &[u8]); 4] = [
            ("citext", "é", b"\xe9"),
            ("hstore", "é=>NULL", b"\0\0\0\x01\0\0\0\x01\xe9\xff\xff\xff\xff"),
            ("tsvector", "é:200 ü", b"\0\0\0\x02\xe9\0\0\x01\0\xc8\xfc\0\0\0"),
            ("tsquery", "é <200> !ü", b"\0\0\0\x04\x02\x04\0\xc8\x02\x01\x01\0\0\xfc\0\x01\0\0\xe9\0"),
        ];
        for (name, text, sent) in cases {
            let ty = DataType::all_scalars().iter().find(|ty| ty.info().name == name).unwrap();
            let value = crate::parse_text(&crate::EvalContext::default(), text, ty).unwrap();
            let mut own = Vec::new();
            crate::write_binary(&value, ty, &mut own);
            assert_eq!(page.recode_binary(CodePage::encode, &own, ty).unwrap(), sent, "{name}");
            assert_eq!(page.recode_binary(CodePage::decode, sent, ty).unwrap(), own, "{name}");
        }
    }

    #[test]
    fn texts_within_binary_values_are_recoded() {
        let (page, ty) =
            (Encoding::named("latin1").unwrap().page().unwrap(), DataType::array(DataType::Text));
        let value = crate::parse_text(&crate::EvalContext::default(), "{ü,NULL,\"\",aé}", &ty).unwrap();
        let mut own = Vec::new();
        crate::write_binary(&value, &ty, &mut own);
        let sent = page.recode_binary(CodePage::encode, &own, &ty).unwrap();
        assert_eq!(&sent[20..], b"\0\0\0\x01\xfc\xff\xff\xff\xff\0\0\0\0\0\0\0\x02a\xe9");
        assert_eq!(page.recode_binary(CodePage::decode, &sent, &ty).unwrap(), own);
    }
}
