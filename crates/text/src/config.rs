//! Configurations and dictionaries: which lexeme a token becomes.
//!
//! A configuration is a language. Words go to its stemmer, and all other tokens are kept in lower case. Spaces and markup are no
//! lexemes. A dictionary is used by its configuration or by its own name: `english_stem`.

use std::sync::LazyLock;

use rust_stemmers::Algorithm as Older;
use snowball_stemmers_rs::Algorithm as Newer;

use crate::characters::to_lower;
use crate::edition::Edition;
use crate::parser::Kind;
use crate::stem::Stem;

/// Longer words are no words of any language.
const STEMMED_BYTES_MAX: usize = 1000;

/// A language, or none: `simple`.
#[derive(Debug)]
pub struct Config {
    /// Its number, for ever: values of SQL's type `regconfig` are made of it.
    pub number: u32,
    /// The configuration's name.
    pub name: &'static str,
    /// The name of its dictionary of words.
    pub dictionary: &'static str,
    /// What is said of the configuration.
    pub comment: &'static str,
    /// What is said of the dictionary.
    pub dictionary_comment: &'static str,
    /// The language whose dictionary takes words of ASCII letters.
    ascii: &'static str,
    stemmer: Option<Stem>,
}

/// What a dictionary makes of a word.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Lexized {
    Lexeme(String),
    /// A word that texts are full of. It counts as a position only.
    Stop,
}

/// Maps tokens to lexemes: a built-in configuration, or a user's.
pub trait Lexizer: std::fmt::Debug {
    /// `None` if no dictionary recognises the token. It then takes no position.
    fn lexeme(&self, kind: Kind, token: &str) -> Option<Lexized>;

    /// The rules that it follows.
    fn edition(&self) -> Edition {
        Edition::Current
    }
}

impl Lexizer for Config {
    fn lexeme(&self, kind: Kind, token: &str) -> Option<Lexized> {
        Some(self.dictionary_of(kind)?.lexize(token))
    }
}

macro_rules! languages {
    ($($number:literal $name:literal $release:ident::$algorithm:ident $ascii:literal;)*) => {
        /// All configurations, by name.
        const ALL: &[Config] = &[$(Config {
            number: $number,
            name: $name,
            dictionary: concat!($name, "_stem"),
            comment: concat!("configuration for ", $name, " language"),
            dictionary_comment: concat!("snowball stemmer for ", $name, " language"),
            ascii: $ascii,
            stemmer: Some(Stem::$release($release::$algorithm)),
        },)* Config {
            number: 0,
            name: "simple",
            dictionary: "simple",
            comment: "simple configuration",
            dictionary_comment: "simple dictionary: just lower case and check for stopword",
            ascii: "simple",
            stemmer: None,
        }];
    };
}

languages! {
    1 "arabic" Older::Arabic "arabic";
    2 "armenian" Newer::Armenian "armenian";
    3 "basque" Newer::Basque "basque";
    4 "catalan" Newer::Catalan "catalan";
    5 "danish" Older::Danish "danish";
    6 "dutch" Older::Dutch "dutch";
    7 "english" Older::English "english";
    8 "finnish" Newer::Finnish "finnish";
    9 "french" Older::French "french";
    10 "german" Older::German "german";
    11 "greek" Older::Greek "greek";
    12 "hindi" Newer::Hindi "english";
    13 "hungarian" Older::Hungarian "hungarian";
    14 "indonesian" Newer::Indonesian "indonesian";
    15 "irish" Newer::Irish "irish";
    16 "italian" Older::Italian "italian";
    17 "lithuanian" Newer::Lithuanian "lithuanian";
    18 "nepali" Newer::Nepali "nepali";
    19 "norwegian" Older::Norwegian "norwegian";
    20 "portuguese" Older::Portuguese "portuguese";
    21 "romanian" Older::Romanian "romanian";
    22 "russian" Older::Russian "english";
    23 "serbian" Newer::Serbian "serbian";
    24 "spanish" Older::Spanish "spanish";
    25 "swedish" Older::Swedish "swedish";
    26 "tamil" Older::Tamil "tamil";
    27 "turkish" Older::Turkish "turkish";
    28 "yiddish" Newer::Yiddish "yiddish";
}

/// All configurations.
pub fn configs() -> &'static [Config] {
    ALL
}

const STOP_WORDS: &str = include_str!("stop_words.txt");

/// The stop words of each configuration, sorted.
static STOPS: LazyLock<Vec<Vec<&'static str>>> = LazyLock::new(|| {
    let mut lists = vec![Vec::new(); ALL.len()];
    let mut of = None;
    for line in STOP_WORDS.lines().filter(|line| !line.starts_with('#')) {
        match line.strip_suffix(':') {
            Some(name) => of = ALL.iter().position(|config| config.name == name),
            None => {
                if let Some(of) = of {
                    lists[of].extend(line.split(' '));
                }
            }
        }
    }
    lists.iter_mut().for_each(|list| list.sort_unstable());
    lists
});

impl Config {
    /// The configuration with this name.
    pub fn named(name: &str) -> Option<&'static Config> {
        ALL.iter().find(|config| config.name == name)
    }

    fn stop_words(&self) -> &'static [&'static str] {
        let own = ALL.iter().position(|config| config.number == self.number).expect("there are no others");
        &STOPS[own]
    }

    /// Whether its dictionary leaves out words that texts are full of.
    pub fn has_stop_words(&self) -> bool {
        !self.stop_words().is_empty()
    }

    /// `true` if [`Edition::Of18`] has other stems for some of the parser's tokens.
    pub fn has_stems_of_18(&self) -> bool {
        self.stemmer.is_some_and(Stem::differs_in_18)
    }

    /// What the dictionary of this configuration makes of a word.
    pub fn lexize(&self, word: &str) -> Lexized {
        self.lexize_without(self, word, Edition::Current)
    }

    /// Like [`Self::lexize`], with the stop words of the language `stops`.
    pub fn lexize_without(&self, stops: &Config, word: &str, edition: Edition) -> Lexized {
        meridian_budget::tick(64);
        let word = to_lower(word);
        if word.is_empty() || stops.stop_words().binary_search(&word.as_str()).is_ok() {
            return Lexized::Stop;
        }
        let Some(stemmer) = &self.stemmer else { return Lexized::Lexeme(word) };
        if word.len() > STEMMED_BYTES_MAX {
            return Lexized::Lexeme(word);
        }
        Lexized::Lexeme(match edition {
            Edition::Earlier => stemmer.stem(&word),
            Edition::Current => stemmer.corrected(&word),
            Edition::Of18 => stemmer.stem_in_18(&word),
        })
    }

    /// The configuration with this number.
    pub fn numbered(number: u32) -> Option<&'static Config> {
        ALL.iter().find(|config| config.number == number)
    }

    /// The configuration whose dictionary takes a kind of tokens. `None` for what is no lexeme.
    pub fn dictionary_of(&self, kind: Kind) -> Option<&'static Config> {
        Config::named(match kind {
            Kind::Blank | Kind::Tag | Kind::Protocol | Kind::Entity => return None,
            Kind::AsciiWord | Kind::AsciiCompound | Kind::AsciiPart => self.ascii,
            Kind::Word | Kind::Compound | Kind::Part => self.name,
            _ => "simple",
        })
    }
}

impl PartialEq for Config {
    fn eq(&self, other: &Self) -> bool {
        self.name == other.name
    }
}

impl Eq for Config {}
