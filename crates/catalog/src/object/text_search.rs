//! `CREATE TEXT SEARCH CONFIGURATION` and `DICTIONARY`.

use meridian_datum::plain::text_search::{Dictionary, SearchKind, Step, UNACCENT};
use meridian_datum::{Result, SearchLanguage, SqlError, SqlState};
use prost::Message;

use super::{Head, Object};
use crate::extensions::{EXTENSIONS, Extension};
use crate::ids::{FIRST_USER_OID, ObjectId, SchemaId};
use crate::notes::Part;
use crate::references::{Bond, Reference};
use crate::snapshot::CatalogSnapshot;

/// A configuration or a dictionary.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SearchDesc {
    /// Name, owner and so on.
    pub head: Head,
    pub definition: SearchDefinition,
}

/// A dictionary has a template and options. A configuration has only mappings.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct SearchDefinition {
    /// `simple`, `snowball` or `unaccent`.
    #[prost(string, optional, tag = "1")]
    pub template: Option<String>,
    #[prost(message, repeated, tag = "2")]
    pub options: Vec<SearchOption>,
    /// The dictionaries of one type of tokens are asked in this order.
    #[prost(message, repeated, tag = "3")]
    pub mappings: Vec<Mapping>,
}

/// An option of a dictionary, as it was written.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct SearchOption {
    #[prost(string, tag = "1")]
    pub name: String,
    #[prost(string, tag = "2")]
    pub value: String,
}

/// A row of `pg_ts_config_map`.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct Mapping {
    #[prost(uint32, tag = "1")]
    pub token: u32,
    #[prost(uint32, tag = "2")]
    pub dictionary: u32,
}

fn unaccent() -> &'static Extension {
    EXTENSIONS.iter().find(|e| e.name == "unaccent").expect("it is built in")
}

fn no_file(what: &str, name: &str) -> SqlError {
    SqlError::unsupported(format!("the {what} file \"{name}\""))
        .with_hint("Only the stop words of PostgreSQL's languages and the rules \"unaccent\" are built in.")
}

impl SearchDefinition {
    /// The behaviour of a dictionary.
    ///
    /// # Errors
    /// The options do not suit the template.
    pub fn dictionary(&self) -> Result<Dictionary> {
        let template = self.template.as_deref().unwrap_or_default();
        let (mut stemmer, mut stop_words, mut accepts) = (0, 0, true);
        for (at, SearchOption { name, value }) in self.options.iter().enumerate() {
            if self.options[..at].iter().any(|other| other.name == *name) {
                return Err(SqlError::invalid_parameter(format!("multiple {name} parameters")));
            }
            let word = value.to_ascii_lowercase();
            let language = SearchLanguage::named(&word).filter(|language| language.number > 0);
            match (template, name.as_str()) {
                ("simple" | "snowball", "stopwords") => {
                    stop_words = language
                        .filter(|l| l.has_stop_words())
                        .ok_or_else(|| no_file("stop-word", value))?
                        .number as u8;
                }
                ("simple", "accept") => {
                    accepts = matches!(&*word, "true" | "on" | "1");
                    if !accepts && !matches!(&*word, "false" | "off" | "0") {
                        return Err(SqlError::new(SqlState::SYNTAX_ERROR, "accept requires a Boolean value"));
                    }
                }
                ("snowball", "language") => {
                    let message = format!("no Snowball stemmer available for language \"{value}\"");
                    stemmer = language
                        .ok_or_else(|| SqlError::new(SqlState::UNDEFINED_OBJECT, message))?
                        .number as u8;
                }
                ("unaccent", "rules") if value == "unaccent" => {}
                ("unaccent", "rules") => return Err(no_file("rules", value)),
                _ => {
                    return Err(SqlError::invalid_parameter(format!(
                        "unrecognized {template} dictionary parameter: \"{name}\""
                    )));
                }
            }
        }
        match template {
            "snowball" if stemmer == 0 => Err(SqlError::invalid_parameter("missing Language parameter")),
            "unaccent" if self.options.is_empty() => {
                Err(SqlError::invalid_parameter("missing Rules parameter"))
            }
            "unaccent" => Ok(Dictionary::Unaccent),
            _ => Ok(Dictionary::Words { stemmer, stop_words, accepts }),
        }
    }
}

impl SearchDesc {
    pub fn kind(&self) -> SearchKind {
        if self.definition.template.is_some() { SearchKind::Dictionary } else { SearchKind::Configuration }
    }

    pub(super) fn references(&self) -> Vec<Reference> {
        let mut needed: std::collections::BTreeSet<u32> =
            self.definition.mappings.iter().map(|m| m.dictionary).collect();
        let needs_extension =
            needed.contains(&UNACCENT) || self.definition.template.as_deref() == Some("unaccent");
        needed.retain(|oid| *oid >= FIRST_USER_OID);
        needed.extend(needs_extension.then(|| unaccent().object));
        let from = (self.head.id, Part::Whole);
        needed
            .into_iter()
            .map(|oid| Reference { from, to: (ObjectId(oid), Part::Whole), bond: Bond::Normal })
            .collect()
    }
}

impl CatalogSnapshot {
    /// A user's configuration or dictionary.
    pub fn search_object(&self, kind: SearchKind, oid: u32) -> Option<&SearchDesc> {
        match self.object(ObjectId(oid))? {
            Object::TextSearch(own) if own.kind() == kind => Some(own),
            _ => None,
        }
    }

    /// The users' objects of a name, in all schemas.
    pub fn search_objects_named(&self, kind: SearchKind, name: &str) -> Vec<&SearchDesc> {
        let all = self.objects_with(crate::directory::of_name(name));
        all.filter_map(|o| self.search_object(kind, o.id().0)).filter(|own| own.head.name == name).collect()
    }

    /// A user's configuration or dictionary in a schema.
    pub fn search_object_in(&self, kind: SearchKind, schema: SchemaId, name: &str) -> Option<&Object> {
        self.object(
            self.search_objects_named(kind, name).into_iter().find(|own| own.head.schema == schema)?.head.id,
        )
    }

    /// The schema of the dictionary and the template `unaccent`, if the database has that extension.
    pub fn unaccent_schema(&self, database: &str) -> Option<SchemaId> {
        self.extension_schema(database, unaccent())
    }

    /// The definition of any configuration or dictionary, sorted by type of token.
    pub fn search_steps(&self, kind: SearchKind, oid: u32) -> Option<Vec<Step>> {
        let step = |token: u32, oid: u32| {
            let own = || self.search_object(SearchKind::Dictionary, oid)?.definition.dictionary().ok();
            Some(Step { token: token as u8, oid, dictionary: Dictionary::built_in(oid).or_else(own)? })
        };
        if kind == SearchKind::Dictionary {
            return Some(vec![step(0, oid)?]);
        }
        let Some(own) = self.search_object(kind, oid) else { return Step::of_built_in(oid) };
        let mut steps: Vec<Step> =
            own.definition.mappings.iter().filter_map(|m| step(m.token, m.dictionary)).collect();
        steps.sort_by_key(|step| step.token);
        Some(steps)
    }

    /// The part of a definition that decides its lexemes. It is equal in catalogs that number objects differently.
    pub fn search_behaviour(&self, own: &SearchDesc) -> Vec<(u8, Dictionary)> {
        self.search_steps(own.kind(), own.head.id.0)
            .iter()
            .flatten()
            .map(|step| (step.token, step.dictionary))
            .collect()
    }
}
