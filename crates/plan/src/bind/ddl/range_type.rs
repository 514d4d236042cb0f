//! `CREATE TYPE ... AS RANGE`.

use meridian_catalog::{AccessMethod, Object, ObjectId, RangeDesc, SchemaId, TypeKind, quote_ident};
use meridian_datum::plain::is_subtype;
use meridian_datum::{DataType, Result, SqlError, SqlState};
use meridian_introspection::operator_class;

use super::DdlBinder;
use super::user_type::new_type;
use crate::ddl::Ddl;
use crate::parse::{RangeOptions, TableName};

/// `floatmultirange` for `floatrange`, `hours_multirange` for `hours`.
fn multirange_name(range: &str) -> String {
    const NAME_BYTES_MAX: usize = 63;
    const SUFFIX: &str = "_multirange";
    let name = match range.find("range") {
        Some(at) => format!("{}multi{}", &range[..at], &range[at..]),
        None => format!("{}{SUFFIX}", &range[..range.floor_char_boundary(NAME_BYTES_MAX - SUFFIX.len())]),
    };
    name[..name.floor_char_boundary(NAME_BYTES_MAX)].to_owned()
}

/// The schema in which a new range type makes its multirange; `None` for other objects.
pub(super) fn multirange_schema(object: &Object) -> Option<SchemaId> {
    let Object::Type(desc) = object else { return None };
    let TypeKind::Range(range) = &desc.kind else { return None };
    range.new_multirange.as_ref().map(|(schema, _)| *schema)
}

/// Refuses to drop a multirange type, which has no life of its own.
pub(super) fn refuse_multirange(snapshot: &meridian_catalog::CatalogSnapshot, object: &Object) -> Result<()> {
    let Object::Type(desc) = object else { return Ok(()) };
    let TypeKind::Multirange(range) = desc.kind else { return Ok(()) };
    let range = snapshot.object(range).map_or_else(String::new, |r| quote_ident(&r.head().name));
    let message =
        format!("cannot drop type {} because type {range} requires it", quote_ident(&desc.head.name));
    Err(SqlError::new(SqlState::DEPENDENT_OBJECTS_STILL_EXIST, message)
        .with_hint(format!("You can drop type {range} instead.")))
}

impl DdlBinder<'_> {
    /// The range of a multirange type. Since PostgreSQL 17, only the range has an owner and privileges of its own.
    pub(super) fn governing_range(&self, id: ObjectId) -> Option<ObjectId> {
        let Object::Type(desc) = self.ctx.snapshot.object(id)? else { return None };
        let TypeKind::Multirange(range) = desc.kind else { return None };
        self.postgres_version().is_18().then_some(range)
    }

    pub(super) fn create_range(&mut self, name: &TableName, options: &RangeOptions) -> Result<Ddl> {
        let (schema, own) = self.new_type_name(name)?;
        let subtype = self.subtype(options)?;
        let parts = options.multirange.clone().unwrap_or_else(|| {
            name.parts[..name.parts.len() - 1].iter().cloned().chain([multirange_name(&own)]).collect()
        });
        // A key word such as `int` always means the built-in type, so nobody could name the new one.
        if let [word] = parts.as_slice()
            && quote_ident(word) != *word
            && word.bytes().all(|b| b.is_ascii_lowercase())
            && self.resolver.reg_literal(word, &DataType::RegType).is_ok()
        {
            return Err(SqlError::new(SqlState::DUPLICATE_OBJECT, format!("type \"{word}\" already exists")));
        }
        let multirange = self.new_type_name(&TableName { parts, ..name.clone() })?;
        if multirange == (schema, own.clone()) {
            return Err(SqlError::new(SqlState::DUPLICATE_OBJECT, format!("type \"{own}\" already exists")));
        }
        let named = options.collation.as_ref().map(|name| self.resolver.collation(name)).transpose()?;
        let snapshot = self.ctx.snapshot;
        // A user's collation can be dropped, and has the order of C here. Earlier releases accept the option and keep none.
        let built_in =
            |oid| if snapshot.object(ObjectId(oid)).is_some() { meridian_catalog::collation::C } else { oid };
        let collation = named.filter(|_| snapshot.has(meridian_types::Gate::Sql4)).map(built_in);
        let range =
            RangeDesc { subtype, collation, multirange: ObjectId(0), new_multirange: Some(multirange) };
        Ok(new_type(schema, own, TypeKind::Range(range)))
    }

    /// The type of the bounds, if the other options go with it.
    fn subtype(&mut self, options: &RangeOptions) -> Result<DataType> {
        let missing = || SqlError::new(SqlState::SYNTAX_ERROR, "type attribute \"subtype\" is required");
        let subtype =
            self.resolver.data_type(options.subtype.as_ref().ok_or_else(missing)?)?.without_modifier();
        if !subtype.is_comparable() {
            let message =
                format!("data type {subtype} has no default operator class for access method \"btree\"");
            return Err(SqlError::new(SqlState::UNDEFINED_OBJECT, message));
        }
        if !is_subtype(&subtype) {
            return Err(SqlError::unsupported(format!("a range of type {subtype}")));
        }
        if options.canonical.is_some() {
            return Err(SqlError::unsupported("a canonical function of a range type"));
        }
        if let Some(class) = options.operator_class.as_ref().and_then(|name| name.last())
            && operator_class(AccessMethod::Btree, class, &subtype)?.is_some()
        {
            return Err(SqlError::unsupported(format!("a range with operator class {class}")));
        }
        let written =
            |name: &[String]| name.iter().map(|part| quote_ident(part)).collect::<Vec<_>>().join(".");
        if options.collation.is_some() && !subtype.is_collatable() {
            let message = "range collation specified but subtype does not support collation";
            return Err(SqlError::new(SqlState::WRONG_OBJECT_TYPE, message));
        }
        let named = options.collation.as_ref().map(|name| self.resolver.collation(name)).transpose()?;
        let oid = named.unwrap_or_else(|| self.ctx.snapshot.type_collation(&subtype));
        // Bounds are compared by their bytes.
        if subtype.is_collatable() && self.with_binder(|b| b.collation_rules(oid))?.collator.is_some() {
            return Err(SqlError::unsupported("a range type in the order of a language")
                .with_hint("Add the option collation = \"C\"."));
        }
        // This function only tells PostgreSQL's indexes where to put a range. No answer depends on it.
        if let Some(function) = &options.difference
            && !(subtype == DataType::Float8 && function.last().is_some_and(|name| name == "float8mi"))
        {
            let found = self.resolver.reg_literal(
                &format!("{}({subtype},{subtype})", written(function)),
                &DataType::RegProcedure,
            )?;
            let id = ObjectId(found.expect_int().unwrap_or_default() as u32);
            if self.ctx.snapshot.object(id).is_some() {
                self.may_use(id, meridian_catalog::Privileges::EXECUTE)?;
            }
        }
        Ok(subtype)
    }
}
