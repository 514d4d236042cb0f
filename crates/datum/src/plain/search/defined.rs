//! Users' configurations and dictionaries, as the functions of text search get them.
//!
//! Index entries and remote fragments are computed without a catalog. So the planner appends the definition to the oid in
//! an argument of type `regconfig` or `regdictionary` ([`DEFINE`]). Such a value is never stored.

use meridian_text::{Config, Edition, Kind, Lexized, Lexizer};

use super::{
    CONFIG, DICTIONARY, REGCONFIG, REGDICTIONARY, config_with_oid, dictionary_oid, oid, with_dictionary_oid,
};
use crate::context::{EvalContext, Input};
use crate::datum::Datum;
use crate::error::{Result, SqlError};
use crate::func::{FunctionDef, def, unaccented};
use crate::plain::{PlainType, expect_plain};
use crate::state::SqlState;
use crate::types::DataType;

/// The dictionary of the extension `unaccent`.
pub const UNACCENT: u32 = 16_361;

/// The function that gives its first argument the definition that its second one has for it.
pub const DEFINE: &str = "meridian_search_definition";

/// The setting that names the session's configuration.
pub const DEFAULT_CONFIG: &str = "default_text_search_config";

/// The kinds of text search objects that users can create.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum SearchKind {
    Configuration,
    Dictionary,
}

impl SearchKind {
    /// The kind of the objects that values of a type name.
    pub fn of_type(ty: &DataType) -> Option<SearchKind> {
        let DataType::Plain(ty) = ty else { return None };
        [SearchKind::Configuration, SearchKind::Dictionary]
            .into_iter()
            .find(|kind| kind.plain().plain() == *ty)
    }

    fn plain(self) -> &'static PlainType {
        match self {
            SearchKind::Configuration => &REGCONFIG,
            SearchKind::Dictionary => &REGDICTIONARY,
        }
    }

    /// `regconfig` or `regdictionary`.
    pub fn data_type(self) -> DataType {
        DataType::Plain(self.plain().plain())
    }

    /// The kind's name in messages.
    pub fn word(self) -> &'static str {
        match self {
            SearchKind::Configuration => "text search configuration",
            SearchKind::Dictionary => "text search dictionary",
        }
    }

    /// The oids and names of the objects in `pg_catalog`.
    pub fn built_in(self) -> impl Iterator<Item = (u32, &'static str)> {
        meridian_text::configs().iter().map(move |config| match self {
            SearchKind::Configuration => (super::config_oid(config), config.name),
            SearchKind::Dictionary => (dictionary_oid(config), config.dictionary),
        })
    }

    /// A value that names the object `oid`, and carries the definitions of some objects.
    pub fn value(self, oid: u32, definitions: &[(u32, Vec<Step>)]) -> Datum {
        let mut bytes = oid.to_be_bytes().to_vec();
        for (object, steps) in definitions {
            bytes.extend(object.to_be_bytes());
            bytes.extend((steps.len() as u32).to_be_bytes());
            bytes.extend(steps.iter().flat_map(Step::encode));
        }
        self.plain().value(bytes)
    }

    fn missing(self, oid: u32) -> SqlError {
        SqlError::new(SqlState::INTERNAL_ERROR, format!("cache lookup failed for {} {oid}", self.word()))
    }
}

/// The oid in a value of `regclass`, `regconfig` or a similar type.
pub fn oid_in(value: &Datum) -> Option<u32> {
    match value {
        Datum::Plain(name) => Some(oid(name.bytes())),
        other => other.expect_int().map(|oid| oid as u32),
    }
}

/// The value of such a type for an oid.
pub fn naming(oid: u32, ty: &DataType) -> Datum {
    SearchKind::of_type(ty).map_or(Datum::Int(oid.into()), |kind| kind.value(oid, &[]))
}

/// The behaviour of a dictionary. Languages are numbers of [`Config`], where 0 is none.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Dictionary {
    /// Unless it `accepts`, it recognises only stop words.
    Words { stemmer: u8, stop_words: u8, accepts: bool },
    /// Removes accents, and hands the word to the next dictionary.
    Unaccent,
}

impl Dictionary {
    /// A dictionary that no user has defined.
    pub fn built_in(oid: u32) -> Option<Dictionary> {
        if oid == UNACCENT {
            return Some(Dictionary::Unaccent);
        }
        let language = with_dictionary_oid(oid)?.number as u8;
        Some(Dictionary::Words { stemmer: language, stop_words: language, accepts: true })
    }

    /// The dictionary that a function was given.
    pub(crate) fn given(value: &Datum) -> Result<Dictionary> {
        let oid = oid(expect_plain(value).bytes());
        let own = || Some(steps_in(value, oid)?.next()?.dictionary);
        Dictionary::built_in(oid).or_else(own).ok_or_else(|| SearchKind::Dictionary.missing(oid))
    }

    /// `None` if the dictionary does not recognise the word.
    pub(crate) fn lexize(self, word: &str, edition: Edition) -> Option<Lexized> {
        let Dictionary::Words { stemmer, stop_words, accepts } = self else {
            return Some(unaccented(word)).filter(|changed| changed != word).map(Lexized::Lexeme);
        };
        let lexized = Config::numbered(stemmer.into())?.lexize_without(
            Config::numbered(stop_words.into())?,
            word,
            edition,
        );
        (accepts || lexized == Lexized::Stop).then_some(lexized)
    }
}

/// A dictionary that a configuration asks about one type of tokens. A dictionary's own definition is a single step.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Step {
    /// The `tokid` of `ts_token_type`.
    pub token: u8,
    /// The dictionary's oid.
    pub oid: u32,
    pub dictionary: Dictionary,
}

const STEP_BYTES: usize = 8;

impl Step {
    /// The steps of a built-in configuration.
    pub fn of_built_in(config: u32) -> Option<Vec<Step>> {
        let config = config_with_oid(config)?;
        let step = |kind: Kind| {
            let oid = dictionary_oid(config.dictionary_of(kind)?);
            Some(Step { token: kind as u8, oid, dictionary: Dictionary::built_in(oid)? })
        };
        Some(Kind::ALL.iter().filter_map(|(kind, ..)| step(*kind)).collect())
    }

    fn encode(&self) -> [u8; STEP_BYTES] {
        let [a, b, c, d] = self.oid.to_be_bytes();
        match self.dictionary {
            Dictionary::Words { stemmer, stop_words, accepts } => {
                [a, b, c, d, self.token, accepts.into(), stemmer, stop_words]
            }
            Dictionary::Unaccent => [a, b, c, d, self.token, 2, 0, 0],
        }
    }

    fn decode(bytes: &[u8]) -> Step {
        let dictionary = match bytes[5] {
            2 => Dictionary::Unaccent,
            accepts => Dictionary::Words { stemmer: bytes[6], stop_words: bytes[7], accepts: accepts == 1 },
        };
        Step { token: bytes[4], oid: oid(bytes), dictionary }
    }
}

/// The definition that a value carries for an object.
fn steps_in(value: &Datum, object: u32) -> Option<impl Iterator<Item = Step>> {
    let mut rest = &expect_plain(value).bytes()[4..];
    loop {
        let (head, body) = rest.split_at_checked(8)?;
        let (steps, after) = body.split_at_checked(oid(&head[4..]) as usize * STEP_BYTES)?;
        if oid(head) == object {
            return Some(steps.chunks_exact(STEP_BYTES).map(Step::decode));
        }
        rest = after;
    }
}

fn define(kind: SearchKind, a: &[Datum]) -> Datum {
    let object = oid(expect_plain(&a[0]).bytes());
    steps_in(&a[1], object)
        .map_or_else(|| a[0].clone(), |steps| kind.value(object, &[(object, steps.collect())]))
}

pub(in crate::plain) const FUNCTIONS: &[FunctionDef] = &[
    def(DEFINE, &[CONFIG, CONFIG], CONFIG, |_, a| Ok(define(SearchKind::Configuration, a))),
    def(DEFINE, &[DICTIONARY, DICTIONARY], DICTIONARY, |_, a| Ok(define(SearchKind::Dictionary, a))),
];

/// The configuration of a call.
#[derive(Debug)]
pub(super) struct Configuration {
    mapping: Mapping,
    edition: Edition,
}

/// The dictionaries for each type of tokens.
#[derive(Debug)]
enum Mapping {
    BuiltIn(&'static Config),
    Defined(u32, Vec<Step>),
}

/// The edition of a function under the session's version.
pub(super) fn in_version(ctx: &EvalContext, edition: Edition) -> Edition {
    if edition == Edition::Current && ctx.postgres_version().is_18() { Edition::Of18 } else { edition }
}

/// `false` if this value of `regconfig` gives the same lexemes under each version.
pub fn follows_version(value: &Datum) -> bool {
    let differs = |step: &Step| match step.dictionary {
        Dictionary::Words { stemmer, .. } => {
            Config::numbered(stemmer.into()).is_none_or(Config::has_stems_of_18)
        }
        Dictionary::Unaccent => false,
    };
    let Some(oid) = oid_in(value) else { return false };
    let steps = Step::of_built_in(oid).or_else(|| Some(steps_in(value, oid)?.collect()));
    steps.is_none_or(|steps| steps.iter().any(differs))
}

/// The configuration that a function was given.
pub(super) fn config(ctx: &EvalContext, value: &Datum, edition: Edition) -> Result<Configuration> {
    let edition = in_version(ctx, edition);
    let oid = oid(expect_plain(value).bytes());
    let own = || Some(Mapping::Defined(oid, steps_in(value, oid)?.collect()));
    let mapping = config_with_oid(oid).map(Mapping::BuiltIn).or_else(own);
    Ok(Configuration { mapping: mapping.ok_or_else(|| SearchKind::Configuration.missing(oid))?, edition })
}

/// The configuration of the session.
pub(super) fn own_config(ctx: &EvalContext, edition: Edition) -> Result<Configuration> {
    let edition = in_version(ctx, edition);
    if !ctx.formats.has_users_text_search {
        return Ok(Configuration { mapping: Mapping::BuiltIn(ctx.formats.text_search), edition });
    }
    ctx.note(Input::Session);
    let names = ctx.names.as_ref().ok_or_else(|| {
        SqlError::unsupported(format!("a user's configuration as {DEFAULT_CONFIG} in a stored expression"))
            .with_hint("Name the configuration in the call.")
    })?;
    let (oid, steps) = names.default_search_config()?;
    Ok(Configuration { mapping: Mapping::Defined(oid, steps), edition })
}

impl Configuration {
    pub(super) fn oid(&self) -> u32 {
        match &self.mapping {
            Mapping::BuiltIn(config) => super::config_oid(config),
            Mapping::Defined(oid, _) => *oid,
        }
    }

    pub(super) fn steps(&self) -> Vec<Step> {
        match &self.mapping {
            Mapping::BuiltIn(_) => Step::of_built_in(self.oid()).unwrap_or_default(),
            Mapping::Defined(_, steps) => steps.clone(),
        }
    }
}

impl Lexizer for Configuration {
    fn lexeme(&self, kind: Kind, token: &str) -> Option<Lexized> {
        let steps = match &self.mapping {
            Mapping::BuiltIn(config) => {
                let language = config.dictionary_of(kind)?;
                return Some(language.lexize_without(language, token, self.edition));
            }
            Mapping::Defined(_, steps) => steps,
        };
        meridian_budget::tick(steps.len());
        let mut filtered: Option<String> = None;
        for step in steps.iter().filter(|step| step.token == kind as u8) {
            match step.dictionary.lexize(filtered.as_deref().unwrap_or(token), self.edition) {
                Some(Lexized::Lexeme(word)) if step.dictionary == Dictionary::Unaccent => {
                    filtered = Some(word)
                }
                None => {}
                recognised => return recognised,
            }
        }
        None
    }

    fn edition(&self) -> Edition {
        self.edition
    }
}
