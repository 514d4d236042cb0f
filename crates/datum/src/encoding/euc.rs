//! The Extended Unix Codes. A character beyond ASCII has two or three bytes, all of them from 0x80 on.

use std::collections::HashMap;
use std::sync::OnceLock;

use super::no_equivalent;
use crate::error::{Result, SqlError};
use crate::state::SqlState;

/// The bytes that number the rows and the cells of a character set.
const CELLS: std::ops::RangeInclusive<u8> = 0xa1..=0xfe;
/// In EUC_JP, these bytes announce a half-width kana and a character of JIS X 0212.
const SHIFT_2: u8 = 0x8e;
const SHIFT_3: u8 = 0x8f;

pub(super) static JAPANESE: Euc = Euc { is_japanese: true, by_character: OnceLock::new() };
pub(super) static KOREAN: Euc = Euc { is_japanese: false, by_character: OnceLock::new() };

pub(super) struct Euc {
    is_japanese: bool,
    /// The inverse of [`Euc::character`]. The library's encoder lacks JIS X 0212, and adds Windows' Korean.
    by_character: OnceLock<HashMap<char, Vec<u8>>>,
}

impl Euc {
    fn length(&self, first: u8) -> usize {
        match first {
            0..0x80 => 1,
            SHIFT_3 if self.is_japanese => 3,
            _ => 2,
        }
    }

    fn character(&self, bytes: &[u8]) -> Option<char> {
        let table = match (self.is_japanese, bytes) {
            // The rows behind JIS X 0208 are the users' own. The library has Windows' characters there.
            (true, [0xf5..=0xff, _]) => return None,
            (true, _) => encoding_rs::EUC_JP,
            // KS X 1001 added this sign in 2002.
            (false, [0xa2, 0xe8]) => return Some('\u{327e}'),
            (false, _) => encoding_rs::EUC_KR,
        };
        table.decode_without_bom_handling_and_without_replacement(bytes)?.chars().next()
    }

    pub(super) fn whole_characters(&self, bytes: &[u8]) -> usize {
        let mut at = 0;
        while let Some(end) =
            bytes.get(at).map(|first| at + self.length(*first)).filter(|end| *end <= bytes.len())
        {
            at = end;
        }
        at
    }

    pub(super) fn decode(&self, mut bytes: &[u8], name: &str) -> Result<String> {
        let mut text = String::with_capacity(bytes.len());
        while let Some(&first) = bytes.first() {
            let (own, rest) = bytes.split_at(self.length(first).min(bytes.len()));
            let is_shift = self.is_japanese && matches!(first, SHIFT_2 | SHIFT_3);
            let is_valid = own.len() == self.length(first)
                && own[usize::from(is_shift)..].iter().all(|b| CELLS.contains(b));
            text.push(match first {
                0..0x80 => char::from(first),
                _ if is_valid => self.character(own).ok_or_else(|| no_equivalent(own, name, "UTF8"))?,
                _ => {
                    let shown: Vec<String> = own.iter().map(|byte| format!("{byte:#04x}")).collect();
                    let message =
                        format!("invalid byte sequence for encoding \"{name}\": {}", shown.join(" "));
                    return Err(SqlError::new(SqlState::CHARACTER_NOT_IN_REPERTOIRE, message));
                }
            });
            bytes = rest;
        }
        Ok(text)
    }

    /// Empty for a character that the encoding lacks.
    pub(super) fn bytes_of(&self, c: char) -> &[u8] {
        let table = self.by_character.get_or_init(|| {
            let pairs = || CELLS.flat_map(|row| CELLS.map(move |cell| vec![row, cell]));
            let kana = CELLS.map(|cell| vec![SHIFT_2, cell]);
            let shifted = kana.chain(pairs().map(|pair| vec![SHIFT_3, pair[0], pair[1]]));
            let mut table = HashMap::new();
            for bytes in pairs().chain(shifted.filter(|_| self.is_japanese)) {
                // Of two codes of a character, the first is the standard's.
                if let Some(c) = self.character(&bytes) {
                    table.entry(c).or_insert(bytes);
                }
            }
            table
        });
        table.get(&c).map(Vec::as_slice).unwrap_or_default()
    }
}
