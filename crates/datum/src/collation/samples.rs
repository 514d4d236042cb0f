//! Checks that this build makes the sort keys that [`VERSION`] stands for.
//!
//! Any update of the ICU crates may change their keys. Lookups would then miss rows, and unique indexes take duplicates.

use sha2::{Digest, Sha256};

use super::{Collator, VERSION};
use crate::{Result, SqlError};

/// The beginning of the SHA-256 of all sample keys. It changes only together with [`VERSION`].
const DIGEST: &str = "c5b21c005de91349";

/// Each setting, and tailorings of each kind: expansions, contractions, reordered scripts, backward accents.
const LOCALES: &str = "und und-u-ks-level1 und-u-ks-level2 und-u-ks-identic und-u-kc-true-ks-level1 und-u-kf-upper \
    und-u-kn-true und-u-ka-shifted-ks-level4 und-u-ka-shifted-kv-currency en-US ar cs da de-u-co-phonebk el es fr-CA he \
    hi hu ja ko lt pl ru sv th tr uk vi zh zh-u-co-stroke";

const TEXTS: &str = "|a|A|ab|Ab c|a-b_c.d@e|$1 + €2|a9|a010|Ärger|straße|côté|co\u{302}te\u{301}|æøå|chata|dzsungel|\
    ñandú|İıIi|łódź|Việt|ﬁ²|Ёлка їжак|Ωμέγα|שָׁלוֹם|مَرْحَبًا|हिन्दी|เกม|한글|かなカナー|漢字|😀|\u{1}\u{10FFFD}";

fn digest() -> Result<String> {
    let mut sum = Sha256::new();
    for locale in LOCALES.split(' ') {
        let collator = Collator::new(locale, true)?;
        TEXTS.split('|').for_each(|text| sum.update(collator.key_bytes(text, true)));
    }
    Ok(sum.finalize().iter().take(8).map(|byte| format!("{byte:02x}")).collect())
}

/// Fails if the keys of this build are not those that indexes of [`VERSION`] hold. A node must not start then.
pub fn check_sort_keys() -> Result<()> {
    check_against(DIGEST)
}

pub(super) fn check_against(expected: &str) -> Result<()> {
    let found = digest()?;
    if found == expected {
        return Ok(());
    }
    Err(SqlError::internal(format!(
        "this build makes other sort keys than collation version {VERSION} (digest {found}, not {expected}), and would \
         miss rows in indexes: build it with the ICU crates of Cargo.lock, as `cargo build --locked` does"
    )))
}
