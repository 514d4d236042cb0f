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

/// IBM's characters that JIS X 0212 lacks, many of them in people's names. eucJP-ms puts them behind that set, from
/// 0x8f 0xf3 0xf3 on. The library has them only in the users' rows.
#[rustfmt::skip]
const OF_IBM: [u16; 106] = [
    0x2170, 0x2171, 0x2172, 0x2173, 0x2174, 0x2175, 0x2176, 0x2177, 0x2178, 0x2179, 0x2160, 0x2161, 0x2162,
    0x2163, 0x2164, 0x2165, 0x2166, 0x2167, 0x2168, 0x2169, 0xff07, 0xff02, 0x3231, 0x2116, 0x2121, 0x70bb,
    0x4efc, 0x50f4, 0x51ec, 0x5307, 0x5324, 0xfa0e, 0x548a, 0x5759, 0xfa0f, 0xfa10, 0x589e, 0x5bec, 0x5cf5,
    0x5d53, 0xfa11, 0x5fb7, 0x6085, 0x6120, 0x654e, 0x663b, 0x6665, 0xfa12, 0xf929, 0x6801, 0xfa13, 0xfa14,
    0x6a6b, 0x6ae2, 0x6df8, 0x6df2, 0x7028, 0xfa15, 0xfa16, 0x7501, 0x7682, 0x769e, 0xfa17, 0x7930, 0xfa18,
    0xfa19, 0xfa1a, 0xfa1b, 0x7ae7, 0xfa1c, 0xfa1d, 0x7da0, 0x7dd6, 0xfa1e, 0x8362, 0xfa1f, 0x85b0, 0xfa20,
    0xfa21, 0x8807, 0xfa22, 0x8b7f, 0x8cf4, 0x8d76, 0xfa23, 0xfa24, 0xfa25, 0x90de, 0xfa26, 0x9115, 0xfa27,
    0xfa28, 0x9592, 0xf9dc, 0xfa29, 0x973b, 0x974d, 0x9751, 0xfa2a, 0xfa2b, 0xfa2c, 0x999e, 0x9ad9, 0x9b72,
    0xfa2d, 0x9ed1,
];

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
            (true, [SHIFT_3, row @ 0xf3..=0xf4, cell @ 0xa1..=0xfe]) => {
                let place = usize::from(*row - 0xf3) * 94 + usize::from(*cell);
                return char::from_u32(u32::from(*OF_IBM.get(place.checked_sub(0xf3)?)?));
            }
            (true, [SHIFT_3, 0xa2, 0xc3]) => return Some('\u{ffe4}'),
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
            if self.is_japanese {
                // Both widths of the broken bar have one code.
                table.insert('\u{a6}', vec![SHIFT_3, 0xa2, 0xc3]);
            }
            table
        });
        table.get(&c).map(Vec::as_slice).unwrap_or_default()
    }
}
