//! CREATE and ALTER of text search configurations and dictionaries.

use std::sync::Arc;

use meridian_catalog::{
    Mapping, Object, ObjectId, Part, SearchDefinition, SearchDesc, SearchOption, quote_ident,
};
use meridian_datum::plain::text_search::{SearchKind, UNACCENT, oid_in};
use meridian_datum::{Result, SqlError, SqlState, TokenKind};

use super::DdlBinder;
use crate::ddl::Ddl;
use crate::parse::text_search::{CONFIGURATION, SearchSyntax};
use crate::parse::{Setting, Subject};

fn kind_of(what: &Subject) -> SearchKind {
    if what.kind == CONFIGURATION { SearchKind::Configuration } else { SearchKind::Dictionary }
}

fn undefined(what: &str, name: &str) -> SqlError {
    SqlError::new(SqlState::UNDEFINED_OBJECT, format!("{what} \"{name}\" does not exist"))
}

fn required(what: &str) -> SqlError {
    SqlError::new(SqlState::INVALID_OBJECT_DEFINITION, format!("text search {what} is required"))
}

/// The numbers and names of some token types, each once.
fn token_types(names: &[String]) -> Result<std::collections::BTreeMap<u32, &'static str>> {
    let find = |name: &String| {
        let found = TokenKind::ALL.into_iter().find(|(_, alias, _)| alias == name);
        found
            .map(|(kind, alias, _)| (kind as u32, alias))
            .ok_or_else(|| SqlError::invalid_parameter(format!("token type \"{name}\" does not exist")))
    };
    names.iter().map(find).collect()
}

fn option(setting: &Setting) -> SearchOption {
    SearchOption { name: setting.name.clone(), value: setting.text() }
}

/// Stored expressions name the extension's dictionary without a schema, so no other may have its name.
pub(super) fn check_name(object: &Object) -> Result<()> {
    match object {
        Object::TextSearch(own) if own.kind() == SearchKind::Dictionary && own.head.name == "unaccent" => {
            Err(SqlError::new(SqlState::RESERVED_NAME, "the dictionary name \"unaccent\" is reserved")
                .with_hint("CREATE EXTENSION unaccent makes that dictionary."))
        }
        _ => Ok(()),
    }
}

impl DdlBinder<'_> {
    fn search_oid(&self, kind: SearchKind, name: &[String]) -> Result<u32> {
        let text = name.iter().map(|part| quote_ident(part)).collect::<Vec<_>>().join(".");
        let oid = oid_in(&self.resolver.reg_literal(&text, &kind.data_type())?);
        oid.filter(|oid| *oid != UNACCENT || self.has_unaccent()).ok_or_else(|| undefined(kind.word(), &text))
    }

    fn has_unaccent(&self) -> bool {
        self.ctx.snapshot.unaccent_schema(self.ctx.database).is_some()
    }

    /// The user's object that a statement is about.
    pub(super) fn named_search_object(&self, what: &Subject, verb: &str) -> Result<&SearchDesc> {
        let oid = self.search_oid(kind_of(what), &what.name.parts)?;
        self.ctx.snapshot.search_object(kind_of(what), oid).ok_or_else(|| {
            SqlError::unsupported(format!("{verb} {} of the built-in {}", what.kind, what.name.last()))
                .with_hint("Create one of your own, and change that.")
        })
    }

    pub(super) fn search_statement(&mut self, what: &Subject, s: &SearchSyntax) -> Result<Ddl> {
        if let SearchSyntax::Create(options) = s {
            return self.create_search_object(what, options);
        }
        let old = self.named_search_object(what, "ALTER")?.clone();
        self.owner_of(old.head.id)?;
        let mut definition = old.definition.clone();
        self.change_search_object(&mut definition, s)?;
        if definition != old.definition {
            self.refuse_indexed(&old)?;
            self.warn_of_chosen_by_rows()?;
        }
        Ok(Ddl::ReplaceObject(Object::TextSearch(Arc::new(SearchDesc { definition, ..old }))))
    }

    fn create_search_object(&mut self, what: &Subject, options: &[Setting]) -> Result<Ddl> {
        let (kind, (schema, name)) = (kind_of(what), self.place_of(&what.name.parts)?);
        if schema == meridian_catalog::SchemaId::TEMPORARY {
            return Err(SqlError::unsupported(format!("a temporary {}", kind.word())));
        }
        let definition = match kind {
            SearchKind::Configuration => self.new_configuration(options)?,
            SearchKind::Dictionary => self.new_dictionary(options)?,
        };
        if self.ctx.snapshot.search_object_in(kind, schema, &name).is_some() {
            // PostgreSQL reports the key of its catalog, and migrations catch that SQLSTATE.
            return Err(SqlError::new(
                SqlState::UNIQUE_VIOLATION,
                format!("{} \"{name}\" already exists", kind.word()),
            ));
        }
        let object = Object::TextSearch(Arc::new(SearchDesc {
            head: super::user_type::new_head(schema, name),
            definition,
        }));
        check_name(&object)?;
        Ok(Ddl::CreateObject(object))
    }

    fn new_configuration(&self, options: &[Setting]) -> Result<SearchDefinition> {
        let mut definition = SearchDefinition::default();
        let first = options.first().ok_or_else(|| required("parser"))?;
        for setting in options {
            let name = setting.dotted(self.source)?;
            match setting.name.as_str() {
                "parser" | "copy" if setting.name != first.name => {
                    return Err(SqlError::new(
                        SqlState::SYNTAX_ERROR,
                        "cannot specify both PARSER and COPY options",
                    ));
                }
                "parser" if matches!(&*name.join("."), "default" | "pg_catalog.default") => {}
                "parser" => return Err(undefined("text search parser", &name.join("."))),
                "copy" => {
                    let kind = SearchKind::Configuration;
                    let steps = self.ctx.snapshot.search_steps(kind, self.search_oid(kind, &name)?);
                    definition.mappings = steps
                        .iter()
                        .flatten()
                        .map(|s| Mapping { token: s.token.into(), dictionary: s.oid })
                        .collect();
                }
                other => {
                    let message = format!("text search configuration parameter \"{other}\" not recognized");
                    return Err(SqlError::new(SqlState::SYNTAX_ERROR, message));
                }
            }
        }
        Ok(definition)
    }

    fn new_dictionary(&self, options: &[Setting]) -> Result<SearchDefinition> {
        let (templates, options): (Vec<_>, Vec<_>) = options.iter().partition(|o| o.name == "template");
        let template = templates.last().ok_or_else(|| required("template"))?.dotted(self.source)?.pop();
        match template.as_deref().unwrap_or_default() {
            "simple" | "snowball" => {}
            "unaccent" if self.has_unaccent() => {}
            name @ ("ispell" | "synonym" | "thesaurus") => {
                return Err(SqlError::unsupported(format!("the text search template {name}"))
                    .with_hint("It reads files of the server. ts_rewrite() takes synonyms from a table."));
            }
            name => return Err(undefined("text search template", name)),
        }
        let definition = SearchDefinition {
            template,
            options: options.into_iter().map(option).collect(),
            mappings: Vec::new(),
        };
        definition.dictionary()?;
        Ok(definition)
    }

    fn change_search_object(&mut self, own: &mut SearchDefinition, s: &SearchSyntax) -> Result<()> {
        match s {
            SearchSyntax::Create(options) | SearchSyntax::Options(options) => {
                for new in options.iter().map(option) {
                    meridian_datum::tick(4 * own.options.len());
                    own.options.retain(|old| old.name != new.name);
                    own.options.extend(Some(new).filter(|new| !new.value.is_empty()));
                }
                own.dictionary()?;
            }
            SearchSyntax::Map { tokens, dictionaries, replaces } => {
                for (token, name) in token_types(tokens)? {
                    if unmap(own, token) && !replaces {
                        let message = format!("mapping for token type \"{name}\" already exists");
                        return Err(SqlError::new(SqlState::UNIQUE_VIOLATION, message)
                            .with_hint("Use ALTER MAPPING."));
                    }
                    for name in dictionaries {
                        own.mappings.push(Mapping {
                            token,
                            dictionary: self.search_oid(SearchKind::Dictionary, &name.parts)?,
                        });
                    }
                }
                own.mappings.sort_by_key(|mapping| mapping.token);
            }
            SearchSyntax::Replace { tokens, old, new } => {
                let tokens = token_types(tokens)?;
                let old = self.search_oid(SearchKind::Dictionary, &old.parts)?;
                let new = self.search_oid(SearchKind::Dictionary, &new.parts)?;
                let named =
                    own.mappings.iter_mut().filter(|m| tokens.is_empty() || tokens.contains_key(&m.token));
                named.filter(|m| m.dictionary == old).for_each(|m| m.dictionary = new);
            }
            SearchSyntax::Unmap { tokens, if_exists } => {
                for (token, name) in token_types(tokens)? {
                    let missing = undefined("mapping for token type", name);
                    match unmap(own, token) {
                        true => {}
                        false if *if_exists => {
                            self.effects.notices.push(format!("{}, skipping", missing.message))
                        }
                        false => return Err(missing),
                    }
                }
            }
        }
        Ok(())
    }

    /// The objects whose results may depend on `own`. Bodies of functions are text, so a mention of a name counts.
    fn search_users(&self, own: &SearchDesc) -> Vec<ObjectId> {
        let snapshot = self.ctx.snapshot;
        let database = snapshot.database(self.ctx.database).map(|database| database.id);
        let (mut found, mut next) = (vec![own.head.id], 0);
        while let Some(used) = found.get(next).and_then(|id| snapshot.object(*id)) {
            next += 1;
            for object in snapshot.objects().filter(|o| snapshot.database_of(o) == database) {
                let uses = snapshot.users(used.id()).iter().any(|user| user.from.0 == object.id())
                    || matches!(object, Object::Routine(r) if mentions(&r.body, &used.head().name));
                if uses && !found.contains(&object.id()) {
                    found.push(object.id());
                }
            }
        }
        found
    }

    /// Warns of the indexes whose rows choose their configuration. A refusal would keep any new one from being set up.
    fn warn_of_chosen_by_rows(&mut self) -> Result<()> {
        let snapshot = self.ctx.snapshot;
        let database = snapshot.database(self.ctx.database).map(|database| database.id);
        for table in
            snapshot.tables().filter(|t| snapshot.schema_by_id(t.schema).map(|s| s.database) == database)
        {
            for (ordinal, column) in
                table.columns.iter().enumerate().filter(|(_, c)| SearchKind::of_type(&c.ty.base()).is_some())
            {
                for index in &table.indexes {
                    if super::stored::reads_column(snapshot, table, index, ordinal)? {
                        let (index, column) = (&index.name, &column.name);
                        let message =
                            format!("REINDEX \"{index}\" if this change concerns a value of \"{column}\"");
                        self.effects.tell(SqlState::WARNING, message);
                    }
                }
            }
        }
        Ok(())
    }

    /// Refuses to change the lexemes that an index may hold: writers could no longer find its entries to remove them.
    fn refuse_indexed(&self, own: &SearchDesc) -> Result<()> {
        let snapshot = self.ctx.snapshot;
        let mut users =
            self.search_users(own).into_iter().flat_map(|id| snapshot.users(id)).map(|user| user.from);
        let holds = |(id, part): &(ObjectId, Part)| {
            snapshot.table(meridian_catalog::TableId(id.0)).is_some_and(|t| match part {
                Part::Index(_) => true,
                Part::Whole => t.partitioning.is_some(),
                // A write through a parent computes the generated columns of the old row too.
                Part::Default(column) => {
                    t.columns[t.ordinal(*column)].generated
                        && (t.partition.is_some() || !t.notes.lineage.parents.is_empty())
                }
                _ => false,
            })
        };
        let Some(user) = users.find(holds) else { return Ok(()) };
        let (own, user) = (self.describe((own.head.id, Part::Whole)), self.describe(user));
        Err(SqlError::new(
            SqlState::DEPENDENT_OBJECTS_STILL_EXIST,
            format!("cannot change {own} because {user} holds its lexemes"),
        )
        .with_hint("Drop the index and create it again afterwards, or index a new configuration."))
    }
}

/// Removes the dictionaries of a token type. Returns `false` if it had none.
fn unmap(own: &mut SearchDefinition, token: u32) -> bool {
    let before = own.mappings.len();
    own.mappings.retain(|mapping| mapping.token != token);
    own.mappings.len() < before
}

/// `true` if the name is a whole word of the text, in any case.
fn mentions(text: &str, name: &str) -> bool {
    let (text, name) = (text.to_ascii_lowercase(), name.to_ascii_lowercase());
    let is_letter = |c: char| c.is_alphanumeric() || c == '_';
    text.match_indices(&name)
        .any(|(at, _)| !text[..at].ends_with(is_letter) && !text[at + name.len()..].starts_with(is_letter))
}
