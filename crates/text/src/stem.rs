//! The stems of PostgreSQL 15 and 18, made from those of two libraries.

use rust_stemmers::Algorithm as Older;
use snowball_stemmers_rs::Algorithm as Newer;

/// A stemmer of one of two releases of Snowball. PostgreSQL 15's is between them: the older one has fewer languages, and the newer
/// one stems some of them in another way.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Stem {
    Older(Older),
    Newer(Newer),
}

impl Stem {
    /// The stem that PostgreSQL 15 gives.
    pub(crate) fn corrected(self, word: &str) -> String {
        let stem = match self {
            // It reads `ё` as `е`, which is how most texts spell it.
            Stem::Older(Older::Russian) if word.contains('ё') => self.stem(&word.replace('ё', "е")),
            // It treats a diaeresis as the newer release does, but lacks that one's rules for these endings.
            Stem::Older(Older::French)
                if word.contains(['ë', 'ï'])
                    && !["ais", "aise", "aises", "oux"].into_iter().any(|ending| word.ends_with(ending)) =>
            {
                Stem::Newer(Newer::French).stem(word)
            }
            Stem::Newer(Newer::Lithuanian) => self.without_er(word).unwrap_or_else(|| self.stem(word)),
            _ => self.stem(word),
        };
        // A word may consist of an ending alone, and an empty lexeme could not be read from its text again.
        if stem.is_empty() { word.to_owned() } else { stem }
    }

    /// The stem that PostgreSQL 18 gives. Its release of Snowball is also between the two.
    pub(crate) fn stem_in_18(self, word: &str) -> String {
        let stem = match self {
            Stem::Older(Older::English) => with_double(word, self.stem(word)),
            Stem::Older(Older::German) => german(word),
            Stem::Older(Older::Greek) => Stem::Newer(Newer::Greek).stem(word),
            // The rules are the same, but their letters have a comma below in place of the cedilla.
            Stem::Older(Older::Romanian) => {
                self.stem(&word.replace('ș', "ş").replace('ț', "ţ")).replace('ş', "ș").replace('ţ', "ț")
            }
            Stem::Older(Older::Swedish) => without_t(word, self.stem(word)),
            Stem::Older(Older::French) => self.corrected(match word.split_once('\'') {
                Some(("c" | "d" | "j" | "l" | "m" | "n" | "s" | "t" | "qu", rest)) => rest,
                _ => word,
            }),
            Stem::Older(Older::Turkish) => self.stem(word.split_once('\'').map_or(word, |(name, _)| name)),
            _ => self.corrected(word),
        };
        if stem.is_empty() { word.to_owned() } else { stem }
    }

    /// `true` if [`Self::stem_in_18`] differs for some word without an apostrophe. The parser ends a word at one.
    pub(crate) fn differs_in_18(self) -> bool {
        matches!(
            self,
            Stem::Older(Older::English | Older::German | Older::Greek | Older::Romanian | Older::Swedish)
        )
    }

    /// The stem of a Lithuanian word whose ending begins with `er`. The newer release lacks those endings, so one of
    /// the same length with `en` takes their place.
    fn without_er(self, word: &str) -> Option<String> {
        let (start, rest) = word.rsplit_once("er")?;
        let twin = match rest {
            "s" | "į" | "ų" => "enį",
            "ia" | "ie" | "ys" => "enie",
            "iai" | "imi" | "ims" | "yje" | "yse" => "enyje",
            _ => return None,
        };
        // A short word keeps the beginning of its ending.
        Some(self.stem(&format!("{start}{twin}"))).filter(|stem| stem.len() <= start.len())
    }

    pub(crate) fn stem(self, word: &str) -> String {
        match self {
            Stem::Older(language) => rust_stemmers::Stemmer::create(language).stem(word).into_owned(),
            Stem::Newer(language) => snowball_stemmers_rs::Stemmer::create(language).stem(word).into_owned(),
        }
    }
}

/// Gives an English stem its double consonant back if only `a`, `e` or `o` precedes that: `added` becomes `add`.
fn with_double(word: &str, mut stem: String) -> String {
    if let [b'a' | b'e' | b'o', first, second, ending @ ..] =
        word.strip_prefix('\'').unwrap_or(word).as_bytes()
        && first == second
        && b"bdfgmnprt".contains(first)
        && (ending.starts_with(b"ed") || ending.starts_with(b"ing"))
        && stem.len() == 2
    {
        stem.push(char::from(*first));
    }
    stem
}

/// The newer release's stem without its rule for the ending `et`. The other rules treat `eb` alike, so that hides it.
fn german(word: &str) -> String {
    let is_either = |c: &char| matches!(c, 'b' | 't');
    let mut written = word.chars().filter(is_either);
    let stem = Stem::Newer(Newer::German).stem(&word.replace("et", "eb"));
    stem.chars().map(|c| if is_either(&c) { written.next().unwrap_or(c) } else { c }).collect()
}

/// Shortens the Swedish ending `öst` to `ös` behind the first syllable.
fn without_t(word: &str, mut stem: String) -> String {
    let Some((start, ending)) = stem.strip_suffix("öst").zip(word.strip_prefix(stem.as_str())) else {
        return stem;
    };
    let is_vowel = |c: char| "aeiouyäåö".contains(c);
    let has_syllable = start.chars().skip_while(|c| !is_vowel(*c)).any(|c| !is_vowel(c));
    // The same step removes these endings, and it runs once.
    let is_done = ["ig", "lig", "els"].into_iter().any(|own| ending.starts_with(own));
    if has_syllable
        && !is_done
        && start.chars().count() >= 3
        && start.ends_with(|c: char| "iklnprtuv".contains(c))
    {
        stem.pop();
    }
    stem
}
