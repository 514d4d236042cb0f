//! The names of text search configurations and dictionaries.

use std::borrow::Cow;

use meridian_catalog::{SchemaId, quote_ident};
use meridian_datum::Result;
use meridian_datum::plain::text_search::{SearchKind, UNACCENT};

use super::Scope;
use super::reg::{Names, parse_reg, search_schemas, split_name};

impl Names<'_> {
    /// Built-in names come first on every search path, because stored expressions have them without a schema.
    pub(super) fn search_object(&self, kind: SearchKind, text: &str) -> Result<Option<u32>> {
        let mut parts = split_name(text)?;
        let (name, schema) = (parts.pop().unwrap_or_default(), parts.pop());
        let built_in = kind.built_in().find(|(_, own)| *own == name);
        if let Some((oid, _)) = built_in.filter(|_| schema.as_deref().is_none_or(|s| s == "pg_catalog")) {
            return Ok(Some(oid));
        }
        if kind == SearchKind::Dictionary && name == "unaccent" {
            return Ok(Some(UNACCENT));
        }
        let mut schemas = self.schemas(schema.as_deref()).into_iter();
        Ok(schemas
            .find_map(|schema| self.snapshot.search_object_in(kind, schema, &name))
            .map(|own| own.id().0))
    }
}

/// The schema and the name of an object outside `pg_catalog`.
fn place(kind: SearchKind, oid: u32, scope: Scope<'_>) -> Option<(SchemaId, &str)> {
    match (kind, oid) {
        (SearchKind::Dictionary, UNACCENT) => {
            Some((scope.snapshot.unaccent_schema(scope.session.database())?, "unaccent"))
        }
        _ => scope.snapshot.search_object(kind, oid).map(|own| (own.head.schema, own.head.name.as_str())),
    }
}

/// `true` if the name alone finds the object; `None` if there is no such object.
pub(super) fn is_visible(kind: SearchKind, oid: u32, scope: Scope<'_>) -> Option<bool> {
    let Some((schema, name)) = place(kind, oid, scope) else {
        return kind.built_in().any(|(own, _)| own == oid).then_some(true);
    };
    let (path, Scope { snapshot, session }) = (search_schemas(scope), scope);
    let found = parse_reg(
        snapshot,
        session.database(),
        &path,
        (&session.user(), session.is_unlisted()),
        &quote_ident(name),
        &kind.data_type(),
    );
    Some(path.contains(&snapshot.schema_by_id(schema)?.name) && found.ok() == Some(oid))
}

/// An object's name, with its schema unless the search path finds it.
pub(super) fn text(kind: SearchKind, oid: u32, scope: Scope<'_>) -> Option<String> {
    let Some((schema, name)) = place(kind, oid, scope) else {
        return kind.built_in().find(|(own, _)| *own == oid).map(|(_, name)| name.to_owned());
    };
    let (schema, name) = (quote_ident(&scope.snapshot.schema_by_id(schema)?.name), quote_ident(name));
    Some(if is_visible(kind, oid, scope)? { name } else { format!("{schema}.{name}") })
}

/// Stored texts have the dictionary `unaccent` by its bare name. This gives it its schema where it needs that.
pub(super) fn with_unaccent<'t>(mut stored: Cow<'t, str>, scope: Scope<'_>) -> Cow<'t, str> {
    const CONSTANT: &str = "'unaccent'::regdictionary";
    if !stored.contains(CONSTANT) {
        return stored;
    }
    let Some(name) = text(SearchKind::Dictionary, UNACCENT, scope) else { return stored };
    let literal = format!("'{}'", name.replace('\'', "''"));
    for range in meridian_catalog::stored_oids::quoted(&stored).into_iter().rev() {
        if stored[range.start..].starts_with(CONSTANT) {
            stored.to_mut().replace_range(range, &literal);
        }
    }
    stored
}
