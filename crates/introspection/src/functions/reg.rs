//! Names of objects as numbers and back: `regclass`, `regtype` and their kin.

use meridian_catalog::{
    CatalogSnapshot, EXTENSIONS, Extension, Object, ObjectId, Relation, RoutineDesc, SchemaId, extension_of,
    extension_of_type, objects, quote_ident, row_type,
};
use meridian_datum::commit_timestamp;
use meridian_datum::plain::text_search::SearchKind;
use meridian_datum::{DataType, Datum, EvalContext, PostgresVersion, Result, SqlError, SqlState, parse_text};

use super::session::effective_path;
use super::{CatalogFunction, Scope, SessionInfo, signed, visible};
use crate::built_in::{self, procs};
use crate::pg_catalog::{role_name, schema_name, schema_oid};

/// What a name is looked up in.
#[derive(Clone, Copy)]
pub(super) struct Names<'a> {
    pub(super) snapshot: &'a CatalogSnapshot,
    database: &'a str,
    search_path: &'a [String],
    user: &'a str,
    is_unlisted: bool,
    version: PostgresVersion,
}

impl<'a> Names<'a> {
    fn of(scope: Scope<'a>, search_path: &'a [String], user: &'a str) -> Names<'a> {
        let Scope { snapshot, session } = scope;
        let (is_unlisted, version) = (session.is_unlisted(), session.postgres_version());
        Names { snapshot, database: session.database(), search_path, user, is_unlisted, version }
    }
}

/// The oid that a text means as a value of an oid-like type: a number, `-`, or a name.
///
/// # Errors
/// What PostgreSQL says of a name that does not exist: 42P01, 42704, 42883, 3F000.
pub fn parse_reg(
    snapshot: &CatalogSnapshot,
    database: &str,
    search_path: &[String],
    (user, is_unlisted): (&str, bool),
    text: &str,
    to: &DataType,
) -> Result<u32> {
    // A constant in a stored definition must be found under either version.
    let names = Names { snapshot, database, search_path, user, is_unlisted, version: PostgresVersion::V18 };
    names.parse(text, to)?.ok_or_else(|| names.missing(text, to))
}

/// The function that casts a text to an oid-like type.
///
/// # Panics
/// For any other type.
pub fn reg_input(to: &DataType) -> CatalogFunction {
    match to {
        DataType::RegClass => CatalogFunction::RegclassIn,
        DataType::RegType => CatalogFunction::RegtypeIn,
        DataType::RegProc => CatalogFunction::RegprocIn,
        DataType::RegNamespace => CatalogFunction::RegnamespaceIn,
        DataType::RegRole => CatalogFunction::RegroleIn,
        DataType::RegProcedure => CatalogFunction::RegprocedureIn,
        DataType::RegOper => CatalogFunction::RegoperIn,
        DataType::RegOperator => CatalogFunction::RegoperatorIn,
        DataType::RegCollation => CatalogFunction::RegcollationIn,
        other => panic!("{other} is no type of names"),
    }
}

/// The function that casts an oid-like type to a text.
///
/// # Panics
/// For any other type.
pub fn reg_output(from: &DataType) -> CatalogFunction {
    match from {
        DataType::RegClass => CatalogFunction::RegclassOut,
        DataType::RegType => CatalogFunction::RegtypeOut,
        DataType::RegProc => CatalogFunction::RegprocOut,
        DataType::RegNamespace => CatalogFunction::RegnamespaceOut,
        DataType::RegRole => CatalogFunction::RegroleOut,
        DataType::RegProcedure => CatalogFunction::RegprocedureOut,
        DataType::RegOper => CatalogFunction::RegoperOut,
        DataType::RegOperator => CatalogFunction::RegoperatorOut,
        DataType::RegCollation => CatalogFunction::RegcollationOut,
        other => panic!("{other} is no type of names"),
    }
}

/// The text of an oid-like value, as results show it.
pub fn reg_text(oid: u32, ty: &DataType, snapshot: &CatalogSnapshot, session: &dyn SessionInfo) -> String {
    let scope = Scope { snapshot, session };
    let found = match ty {
        _ if snapshot.is_elsewhere(oid, session.database()) => None,
        DataType::RegOper | DataType::RegOperator => signed::operator_text(oid, ty, scope),
        _ if oid == 0 => Some("-".to_owned()),
        DataType::RegProcedure => signed::procedure_text(oid, scope),
        DataType::RegCollation => super::collation::text(oid, scope),
        DataType::RegClass => class_text(oid, scope),
        DataType::RegType => type_text_in(oid, scope),
        DataType::RegProc => match super::routine::routine(scope, oid) {
            Some(routine) => Some(routine_text(routine, scope)),
            None => procs::by_oid(oid, session.postgres_version()).map(|p| builtin_function_text(p, scope)),
        },
        DataType::RegNamespace => schema_name(snapshot, oid).map(|n| quote_ident(&n)),
        DataType::RegRole => role_name(scope, oid).map(|n| quote_ident(&n)),
        _ => SearchKind::of_type(ty).and_then(|kind| super::text_search::text(kind, oid, scope)),
    };
    found.unwrap_or_else(|| oid.to_string())
}

/// The SQL name of a type, with its schema where the search path does not find it.
pub(super) fn type_text_in(oid: u32, scope: Scope<'_>) -> Option<String> {
    let Some(ty) = scope.snapshot.user_type(oid) else {
        return match DataType::from_oid(oid, -1) {
            Some(ty) => Some(builtin_type_text(&ty, scope)),
            None => crate::pg_catalog::type_name(oid).map(|name| in_catalog(name, scope)),
        };
    };
    if let Some(relation) = scope.snapshot.relation_of_type(&ty) {
        let relation = objects::relation(scope.snapshot, relation.0)?;
        let mut name = quote_ident(relation.name());
        if !visible::is_visible_row_type(&relation, scope) {
            name = format!("{}.{name}", quote_ident(relation.schema_name(scope.snapshot)));
        }
        return Some(if ty.is_array() { format!("{name}[]") } else { name });
    }
    let Some(object) = scope.snapshot.object(ObjectId(ty.user_type()?.oid)) else {
        return crate::pg_catalog::type_name(oid).map(|name| in_catalog(name, scope));
    };
    let mut name = quote_ident(&object.head().name);
    if !visible::is_visible_type(object, scope) {
        let schema = scope.snapshot.schema_by_id(object.head().schema)?;
        name = format!("{}.{name}", quote_ident(&schema.name));
    }
    Some(if ty.is_array() { format!("{name}[]") } else { name })
}

/// `pg_basetype`: the type beneath all domains, or NULL for an oid of no type.
pub(super) fn base_type(of: &Datum, scope: Scope<'_>) -> Datum {
    let oid = of.expect_int().unwrap_or_default() as u32;
    let mut ty = scope.snapshot.user_type(oid);
    while let Some(DataType::User(domain)) = &ty
        && let Some(base) = domain.base().cloned()
    {
        ty = Some(base);
    }
    ty.map(|ty| ty.oid()).or_else(|| type_text_in(oid, scope).map(|_| oid)).map(i64::from).into()
}

/// The quoted schema of an extension, if the search path does not have it.
pub(super) fn schema_off_path(extension: &Extension, scope: Scope<'_>) -> Option<String> {
    let id = scope.snapshot.extension_schema(scope.session.database(), extension)?;
    let schema = scope.snapshot.schema_by_id(id)?;
    (!search_schemas(scope).contains(&schema.name)).then(|| quote_ident(&schema.name))
}

/// The same for the extension that a function comes with.
pub(super) fn function_schema_off_path(function: &procs::Proc, scope: Scope<'_>) -> Option<String> {
    schema_off_path(EXTENSIONS.iter().find(|e| Some(e.object) == function.extension)?, scope)
}

/// The name of a built-in function. Those of extensions have a schema.
pub(super) fn builtin_function_text(function: &procs::Proc, scope: Scope<'_>) -> String {
    match function_schema_off_path(function, scope) {
        Some(schema) => format!("{schema}.{}", quote_ident(function.name)),
        None => function.written_name(),
    }
}

/// The name of a built-in type. Those of extensions have a schema.
pub(super) fn builtin_type_text(ty: &DataType, scope: Scope<'_>) -> String {
    match extension_of_type(ty).map(|extension| schema_off_path(extension, scope)) {
        Some(Some(schema)) => format!("{schema}.{ty}"),
        Some(None) => ty.to_string(),
        None => in_catalog(ty.to_string(), scope),
    }
}

/// The name of a type of `pg_catalog`, with that schema if a user's type hides it.
fn in_catalog(name: String, scope: Scope<'_>) -> String {
    if is_hidden(&name, scope) { format!("pg_catalog.{name}") } else { name }
}

/// `true` if the name of a type of `pg_catalog` finds a user's type first.
pub(super) fn is_hidden(name: &str, scope: Scope<'_>) -> bool {
    // Few paths have the catalog behind another schema, and the others need no check of privileges.
    if name.contains('.') || !scope.session.search_path().iter().skip(1).any(|schema| schema == "pg_catalog")
    {
        return false;
    }
    let (path, user) = (super::open_path(scope.snapshot, scope.session), scope.session.user());
    Names::of(scope, &path, &user).hiding_type(name).is_some()
}

/// An expression of a descriptor with the names that types and labels have now.
pub(crate) fn stored_text(text: &str, scope: Scope<'_>) -> String {
    let schema_of = |extension: &Extension| schema_off_path(extension, scope);
    let text = meridian_catalog::extensions::with_schemas(
        &super::shown_text(text, scope.snapshot, scope.session),
        &schema_of,
    );
    meridian_catalog::types::with_names(&text, scope.snapshot, |marker| match marker.split_once(' ')? {
        ("type", oid) => type_text_in(oid.parse().ok()?, scope),
        ("function", name) => Some(function_text(name, scope)),
        ("routine", oid) => Some(routine_text(super::routine::routine(scope, oid.parse().ok()?)?, scope)),
        ("collation", oid) => super::collation::text(oid.parse().ok()?, scope),
        ("row", star) => Some(star.to_owned()),
        _ => None,
    })
}

/// The name of a function that an extension has brought, with the extension's schema where the search path does not have it.
fn function_text(name: &str, scope: Scope<'_>) -> String {
    match extension_of(name).and_then(|extension| schema_off_path(extension, scope)) {
        Some(schema) => format!("{schema}.{}", quote_ident(name)),
        None => quote_ident(name),
    }
}

/// The name of a user's routine, with its schema where the search path does not lead there, or a built-in one is alike.
pub(super) fn routine_text(routine: &RoutineDesc, scope: Scope<'_>) -> String {
    let name = quote_ident(&routine.head.name);
    let schema = scope.snapshot.schema_by_id(routine.head.schema).map_or("public", |s| s.name.as_str());
    if visible::is_visible_routine(routine, scope) { name } else { format!("{}.{name}", quote_ident(schema)) }
}

pub(super) fn class_text(oid: u32, scope: Scope<'_>) -> Option<String> {
    let Some(object) = objects::relation(scope.snapshot, oid) else {
        let has_it = |o: &&Object| matches!(o, Object::Type(ty) if ty.relation() == Some(oid));
        if let Some(composite) = scope.snapshot.objects_with(oid).find(has_it) {
            return type_text_in(composite.id().0, scope);
        }
        let (table, sequence) = objects::identity_sequence(scope.snapshot, oid)?;
        let schema = scope.snapshot.schema_name(table);
        let name = quote_ident(&sequence.name);
        let on_path = search_schemas(scope).iter().any(|s| s == schema);
        return Some(if on_path { name } else { format!("{}.{name}", quote_ident(schema)) });
    };
    let name = quote_ident(object.name());
    if visible::is_visible(&object, scope) {
        return Some(name);
    }
    Some(format!("{}.{name}", quote_ident(object.schema_name(scope.snapshot))))
}

pub(super) fn evaluate(function: CatalogFunction, args: &[Datum], scope: Scope<'_>) -> Result<Datum> {
    use CatalogFunction as F;
    let output = |ty: &DataType| {
        let oid = args[0].expect_int().unwrap_or_default() as u32;
        Ok(Datum::from(reg_text(oid, ty, scope.snapshot, scope.session)))
    };
    let path = super::open_path(scope.snapshot, scope.session);
    let user = scope.session.user();
    let names = Names::of(scope, &path, &user);
    let text = || args[0].expect_str().unwrap_or_default();
    let input = |ty: &DataType| {
        let missing = || in_version(names.missing(text(), ty), text(), ty, names.version);
        let oid = names.parse(text(), ty)?.ok_or_else(missing)?;
        Ok(Datum::Int(i64::from(oid)))
    };
    // Unlike the casts, these take no numbers, and answer NULL for what does not exist.
    let search = |ty: &DataType| {
        let text = text();
        if text.bytes().all(|b| b.is_ascii_digit()) {
            return Ok(Datum::Null);
        }
        Ok(names.parse(text, ty)?.map(i64::from).into())
    };
    let is_malformed = |single: bool| split_name(text()).ok().is_none_or(|parts| single && parts.len() > 1);
    match function {
        // Since 16 these answer NULL for a text that is no name, too.
        F::ToRegrole | F::ToRegnamespace | F::ToRegclass | F::ToRegproc | F::ToRegcollation
            if names.version.is_18()
                && is_malformed(matches!(function, F::ToRegrole | F::ToRegnamespace)) =>
        {
            Ok(Datum::Null)
        }
        F::ToRegclass => search(&DataType::RegClass),
        F::ToRegtype => search(&DataType::RegType),
        // A name of several functions or operators is nobody's.
        F::ToRegproc | F::ToRegoper => match search(&function.result_type()) {
            Err(e) if e.state == SqlState::AMBIGUOUS_FUNCTION => Ok(Datum::Null),
            found => found,
        },
        F::ToRegprocedure | F::ToRegoperator | F::ToRegcollation => search(&function.result_type()),
        F::RegprocedureIn | F::RegoperIn | F::RegoperatorIn | F::RegcollationIn => {
            input(&function.result_type())
        }
        F::RegprocedureOut => output(&DataType::RegProcedure),
        F::RegoperOut => output(&DataType::RegOper),
        F::RegoperatorOut => output(&DataType::RegOperator),
        F::RegcollationOut => output(&DataType::RegCollation),
        F::ToRegnamespace => search(&DataType::RegNamespace),
        F::ToRegrole => {
            let name = single_name(text())?;
            let known = crate::pg_catalog::role_names(scope).contains(&name);
            Ok(known.then(|| i64::from(scope.snapshot.roles().id_of(&name).0)).into())
        }
        F::RegclassIn => input(&DataType::RegClass),
        F::RegtypeIn => input(&DataType::RegType),
        F::RegprocIn => input(&DataType::RegProc),
        F::RegnamespaceIn => input(&DataType::RegNamespace),
        F::RegroleIn => input(&DataType::RegRole),
        F::RegclassOut => output(&DataType::RegClass),
        F::RegtypeOut => output(&DataType::RegType),
        F::RegprocOut => output(&DataType::RegProc),
        F::RegnamespaceOut => output(&DataType::RegNamespace),
        F::RegroleOut => output(&DataType::RegRole),
        other => panic!("{other:?} is no function of names"),
    }
}

impl Names<'_> {
    pub(super) fn parse(&self, text: &str, to: &DataType) -> Result<Option<u32>> {
        let text = text.trim();
        if text == "-" && !matches!(to, DataType::RegOper | DataType::RegOperator) {
            return Ok(Some(0));
        }
        if !text.is_empty() && text.bytes().all(|b| b.is_ascii_digit()) {
            let eval = EvalContext::default().with_postgres_version(self.version);
            return Ok(parse_text(&eval, text, &DataType::Oid)?.expect_int().map(|oid| oid as u32));
        }
        if *to == DataType::RegType
            && let Some(array) = with_brackets(text)
        {
            return self.parse(&array, to);
        }
        self.check_schema(text)?;
        if let Some(kind) = SearchKind::of_type(to) {
            return self.search_object(kind, text);
        }
        match to {
            DataType::RegClass => self.class(text),
            DataType::RegType => match parse_type(text)?.filter(|ty| self.has_type(ty, None)) {
                Some(ty) if extension_of_type(&ty).is_some() => Ok(Some(ty.oid())),
                Some(ty) => Ok(self.hiding_type(text).or(Some(ty.oid()))),
                None => match self.hiding_type(text).or(listed_type(text)).or(self.user_type(text)?) {
                    Some(oid) => Ok(Some(oid)),
                    None => self.type_in_schema(text),
                },
            },
            DataType::RegProc => match self.functions(text, false)?.as_slice() {
                [_, _, ..] => {
                    let message = format!("more than one function named \"{text}\"");
                    Err(SqlError::new(SqlState::AMBIGUOUS_FUNCTION, message))
                }
                found => Ok(found.first().map(|(oid, _)| *oid)),
            },
            DataType::RegProcedure => self.procedure(text),
            DataType::RegOper | DataType::RegOperator => self.operator(text, to),
            DataType::RegCollation => Ok(self.snapshot.find_collation(
                self.database,
                self.search_path,
                self.user,
                &split_name(text)?,
            )),
            DataType::RegNamespace => {
                let name = single_name(text)?;
                Ok(schema_oid(self.snapshot, self.database, &name))
            }
            DataType::RegRole => {
                let name = single_name(text)?;
                let roles = self.snapshot.roles();
                // Where there are no passwords, a client may be called what it likes.
                let is_let_in = name == self.user;
                Ok((roles.named(&name).is_some() || is_let_in).then(|| roles.id_of(&name).0))
            }
            other => Err(SqlError::invalid_text(&other.to_string(), text)),
        }
    }

    /// The functions of a name in the order of the search path, with the types of their arguments. Those that
    /// PostgreSQL 15 lacks come last, and unless `has_later` only if there are no others: its programs use such names.
    pub(super) fn functions(&self, text: &str, has_later: bool) -> Result<Vec<(u32, Vec<u32>)>> {
        let mut parts = split_name(text)?;
        let name = parts.pop().unwrap_or_default();
        let qualified = parts.pop();
        let is_found = |p: &&procs::Proc| match EXTENSIONS.iter().find(|e| Some(e.object) == p.extension) {
            Some(extension) => self.has_extension(extension, qualified.as_deref()),
            None => qualified.as_deref().unwrap_or("pg_catalog") == p.schema(),
        };
        let built_in = procs::by_name(&name).filter(is_found).filter(|p| p.is_listed());
        let (old, later): (Vec<_>, Vec<_>) = built_in.partition(|p| p.exists_in(PostgresVersion::V15));
        let mut found: Vec<_> = old.iter().map(|p| (p.oid, p.args.clone())).collect();
        for schema in self.schemas(qualified.as_deref()) {
            let routines = self.snapshot.routines_in(schema, &name);
            found.extend(routines.map(|r| (r.head.id.0, r.inputs().map(|p| p.ty.oid()).collect())));
        }
        if self.version.is_18() && (has_later || found.is_empty()) {
            found.extend(later.iter().map(|p| (p.oid, p.args.clone())));
        }
        // One with the types of an earlier one is hidden by it.
        let mut seen = std::collections::HashSet::new();
        found.retain(|(_, args)| seen.insert(args.clone()));
        Ok(found)
    }

    /// The schema that is named, or else those of the search path.
    pub(super) fn schemas(&self, named: Option<&str>) -> Vec<SchemaId> {
        if named == Some("pg_temp") {
            return self.snapshot.schema_by_id(SchemaId::TEMPORARY).map(|s| s.id).into_iter().collect();
        }
        let Some(database) = self.snapshot.database(self.database) else { return Vec::new() };
        let path = self.search_path.iter().map(|s| if s == "$user" { self.user } else { s.as_str() });
        let names: Vec<&str> = named.map_or_else(|| path.collect(), |name| vec![name]);
        names.into_iter().filter_map(|name| self.snapshot.schema(database.id, name)).map(|s| s.id).collect()
    }

    /// The error for a name that was not found. It is about the schema where that is missing too.
    fn missing(&self, text: &str, to: &DataType) -> SqlError {
        match split_name(signed::name_in(text)).as_deref() {
            _ if *to == DataType::RegOperator => undefined(text, to),
            Ok([schema, _]) if schema != "pg_temp" && !self.snapshot.has_schema(self.database, schema) => {
                SqlError::new(SqlState::INVALID_SCHEMA_NAME, format!("schema \"{schema}\" does not exist"))
            }
            _ => undefined(text, to),
        }
    }

    fn check_schema(&self, text: &str) -> Result<()> {
        let name = text.split_once(['(', '[']).map_or(text, |(name, _)| name);
        let parts = split_name(name).unwrap_or_default();
        let [.., schema, _] = parts.as_slice() else { return Ok(()) };
        let who = meridian_catalog::Authority::of(self.snapshot, self.user, self.database, self.is_unlisted);
        who.check_schema(self.snapshot, self.database, schema)
    }

    fn class(&self, text: &str) -> Result<Option<u32>> {
        let parts = split_name(text)?;
        let (schema, name) = match parts.as_slice() {
            [name] => (None, name),
            [schema, name] => (Some(schema.as_str()), name),
            [database, schema, name] if database == self.database => (Some(schema.as_str()), name),
            _ => {
                return Err(SqlError::unsupported("cross-database references"));
            }
        };
        let found = self.snapshot.resolve(self.database, self.search_path, self.user, schema, name);
        Ok(match found.filter(|found| found.exists_in(self.version)) {
            Some(Relation::Table(t)) => Some(t.id.oid()),
            Some(Relation::Virtual(v)) => Some(v.oid),
            Some(Relation::Index(t, id)) => Some(t.index(id).map_or(0, |i| i.oid)),
            Some(Relation::Object(o)) => Some(o.id().oid()),
            None => match self.user_type(text)?.and_then(|oid| self.snapshot.object(ObjectId(oid))) {
                Some(Object::Type(ty)) if ty.relation().is_some() => ty.relation(),
                _ => self.identity_sequence(schema, name),
            },
        })
    }

    /// Whether the session's database has a built-in type: those of extensions have to be made, in the schema that is named or in
    /// one of the search path.
    fn has_type(&self, ty: &DataType, schema: Option<&str>) -> bool {
        extension_of_type(ty).is_none_or(|extension| self.has_extension(extension, schema))
    }

    pub(super) fn has_extension(&self, extension: &Extension, schema: Option<&str>) -> bool {
        let made = self.snapshot.extension_schema(self.database, extension);
        let Some(own) = made.and_then(|id| self.snapshot.schema_by_id(id)) else { return false };
        schema.map_or_else(|| self.search_path.contains(&own.name), |schema| own.name == schema)
    }

    /// A type of an extension with its schema: `public.citext`.
    fn type_in_schema(&self, text: &str) -> Result<Option<u32>> {
        let Some((schema, name)) = text.split_once('.') else { return Ok(None) };
        let schema = split_name(schema)?.pop().unwrap_or_default();
        let ty = parse_type(name)?.filter(|ty| ty.extension().is_some());
        Ok(ty.filter(|ty| self.has_type(ty, Some(&schema))).map(|ty| ty.oid()))
    }

    /// The user's type that a name finds before the search path reaches `pg_catalog`.
    fn hiding_type(&self, text: &str) -> Option<u32> {
        let place = self.search_path.iter().position(|schema| schema == "pg_catalog").filter(|at| *at > 0)?;
        let before = Names { search_path: &self.search_path[..place], ..*self };
        before.user_type(text).ok()?.filter(|_| !visible::is_type_syntax(text, self.version))
    }

    /// A user's type, or the array over one: `mood`, `app.mood[]`, `_mood`.
    fn user_type(&self, text: &str) -> Result<Option<u32>> {
        // A quoted name may have brackets in it.
        let from = text.rfind('"').unwrap_or(0);
        let base = text[from..].find('[').map_or(text, |at| &text[..from + at]);
        let parts = split_name(base)?;
        let (schema, name) = match parts.as_slice() {
            [name] => (None, name.as_str()),
            [.., schema, name] => (Some(schema.as_str()), name.as_str()),
            [] => return Ok(None),
        };
        let schemas = self.snapshot.type_schemas(self.database, self.search_path, self.user, schema);
        let own = schemas.into_iter().find_map(|s| {
            let plain = self.type_oids(s, name).map(|(oid, array)| if base == text { oid } else { array });
            plain.or_else(|| Some(self.type_oids(s, self.snapshot.array_element_name(s, name)?)?.1))
        });
        let is_built_in = schema == Some(commit_timestamp::SCHEMA) && name == commit_timestamp::NAME;
        let built_in = if base == text { commit_timestamp::OID } else { commit_timestamp::ARRAY_OID };
        Ok(own.or(is_built_in.then_some(built_in)))
    }

    /// The oids of a user's type or a row type, and of the array over it.
    fn type_oids(&self, schema: SchemaId, name: &str) -> Option<(u32, u32)> {
        if let Some(Object::Type(desc)) = self.snapshot.type_in(schema, name) {
            return Some((desc.head.id.oid(), desc.array_oid));
        }
        let id = match self.snapshot.relation_in(schema, name)? {
            Relation::Table(table) => table.id.0,
            Relation::Object(Object::View(view)) => view.head.id.0,
            _ => return None,
        };
        Some((id, id | row_type::ARRAY))
    }

    /// The generator of an identity column, where no relation has the name.
    fn identity_sequence(&self, schema: Option<&str>, name: &str) -> Option<u32> {
        let database = self.snapshot.database(self.database)?.id;
        let path = self.search_path.iter().map(|s| if s == "$user" { self.user } else { s.as_str() });
        let schemas: Vec<&str> = schema.map_or_else(|| path.collect(), |s| vec![s]);
        schemas.into_iter().find_map(|s| {
            let schema = self.snapshot.schema(database, s)?.id;
            let mut tables = self
                .snapshot
                .tables_with(meridian_catalog::directory::of_name(name))
                .filter(|t| t.schema == schema);
            tables.find_map(|t| objects::identity_sequences(t).find(|q| q.name == name).map(|q| q.oid))
        })
    }
}

pub(super) fn undefined(text: &str, to: &DataType) -> SqlError {
    let (state, what) = match to {
        DataType::RegClass => (SqlState::UNDEFINED_TABLE, "relation"),
        DataType::RegType => (SqlState::UNDEFINED_OBJECT, "type"),
        DataType::RegProc | DataType::RegProcedure => (SqlState::UNDEFINED_FUNCTION, "function"),
        DataType::RegOper | DataType::RegOperator => {
            return SqlError::new(SqlState::UNDEFINED_FUNCTION, format!("operator does not exist: {text}"));
        }
        DataType::RegCollation => (SqlState::UNDEFINED_OBJECT, "collation"),
        DataType::RegRole => (SqlState::UNDEFINED_OBJECT, "role"),
        _ => SearchKind::of_type(to).map_or((SqlState::INVALID_SCHEMA_NAME, "schema"), |kind| {
            (SqlState::UNDEFINED_OBJECT, kind.word())
        }),
    };
    let is_name = matches!(to, DataType::RegClass | DataType::RegRole | DataType::RegNamespace);
    let name = split_name(text)
        .ok()
        .filter(|_| is_name)
        .map_or_else(|| text.trim().to_owned(), |parts| parts.join("."));
    SqlError::new(state, format!("{what} \"{name}\" does not exist"))
}

/// The error of a name that was not found, as a version reports it. Since 16 it is about the object, not its schema.
pub fn in_version(error: SqlError, text: &str, to: &DataType, version: PostgresVersion) -> SqlError {
    let is_about_object = version.is_18() && *to != DataType::RegType;
    if is_about_object && error.state == SqlState::INVALID_SCHEMA_NAME { undefined(text, to) } else { error }
}

/// The name of a role or a schema, which lies in no schema.
fn single_name(text: &str) -> Result<String> {
    let [name] = split_name(text)?
        .try_into()
        .map_err(|_| SqlError::new(SqlState::INVALID_NAME, "invalid name syntax"))?;
    Ok(name)
}

/// Splits a possibly qualified and quoted name, folds what is not quoted, and cuts each part as the lexer does.
///
/// # Errors
/// 42602 if the text is no name.
pub fn split_name(text: &str) -> Result<Vec<String>> {
    let invalid = || SqlError::new(SqlState::INVALID_NAME, "invalid name syntax");
    let mut parts = Vec::new();
    let mut chars = text.trim().chars().peekable();
    loop {
        let mut part = String::new();
        while chars.next_if(char::is_ascii_whitespace).is_some() {}
        if chars.next_if_eq(&'"').is_some() {
            loop {
                match chars.next() {
                    Some('"') if chars.next_if_eq(&'"').is_some() => part.push('"'),
                    Some('"') => break,
                    Some(c) => part.push(c),
                    None => return Err(invalid()),
                }
            }
        } else {
            while let Some(c) = chars.next_if(|c| *c != '.' && *c != '"') {
                part.push(c.to_ascii_lowercase());
            }
            part.truncate(part.trim_end().len());
        }
        if part.is_empty() {
            return Err(invalid());
        }
        part.truncate(meridian_catalog::truncated(&part).len());
        parts.push(part);
        while chars.next_if(char::is_ascii_whitespace).is_some() {}
        match chars.next() {
            None => return Ok(parts),
            Some('.') => {}
            Some(_) => return Err(invalid()),
        }
    }
}

/// A type that `pg_type` lists and that has no values of its own, or the array over one: `anyelement`, `trigger`.
fn listed_type(text: &str) -> Option<u32> {
    let base = text.strip_suffix("[]").unwrap_or(text);
    let mut parts = split_name(base).ok()?;
    let (name, schema) = (parts.pop()?, parts.pop().unwrap_or_else(|| "pg_catalog".to_owned()));
    let oid = built_in::types::oid_named(&schema, &name);
    let oid = if base == text { oid } else { oid.and_then(built_in::types::array_over) };
    oid.or_else(|| Some(built_in::listed_row_type(&schema, &name, PostgresVersion::V15, base != text)?.oid()))
}

/// `integer[]` for `integer ARRAY` or `integer ARRAY[3]`.
fn with_brackets(text: &str) -> Option<String> {
    let bounded = text.strip_suffix(']').and_then(|rest| rest.rsplit_once('['));
    let (name, word) = bounded.map_or(text, |(words, _)| words).trim_end().rsplit_once(' ')?;
    word.eq_ignore_ascii_case("array").then(|| format!("{}[]", name.trim_end()))
}

/// The built-in type of a name with modifiers and brackets: `numeric(10,2)[]`, `pg_catalog.int4`.
fn parse_type(text: &str) -> Result<Option<DataType>> {
    let mut base = text.trim();
    let mut is_array = false;
    while let Some(rest) = base.strip_suffix(']') {
        let Some(open) = rest.rfind('[') else { return Ok(None) };
        base = rest[..open].trim_end();
        is_array = true;
    }
    let mut name = base.to_lowercase();
    if let (Some(open), Some(close)) = (name.find('('), name.rfind(')')) {
        if close < open {
            return Ok(None);
        }
        // The precision of `float` chooses the type.
        let is_single = name[..open].trim_end() == "float"
            && name[open + 1..close].trim().parse().is_ok_and(|bits: u32| bits <= 24);
        name.replace_range(
            if is_single { 0..=close } else { open..=close },
            if is_single { "real" } else { "" },
        );
    }
    let name = name.split_whitespace().collect::<Vec<_>>().join(" ");
    let name = name.strip_prefix("pg_catalog.").unwrap_or(&name);
    // The fields of an interval are a modifier too.
    let is_field = |word| matches!(word, "year" | "month" | "day" | "hour" | "minute" | "second" | "to");
    let has_fields = name.strip_prefix("interval ").is_some_and(|fields| fields.split(' ').all(is_field));
    let name = match name {
        _ if has_fields => "interval",
        "nchar" | "national char" | "national character" => "bpchar",
        "char varying" | "nchar varying" | "national char varying" | "national character varying" => {
            "varchar"
        }
        other => other,
    };
    // In quotation marks a key word such as `integer` is a name like any other.
    let listed = |name: &str| DataType::from_name(name).filter(|ty| ty.pg_name() == name);
    let quoted = base.strip_suffix(')').and_then(|rest| rest.rsplit_once('('));
    let quoted = quoted.map(|(name, _)| name.trim_end()).filter(|name| name.ends_with('"'));
    let found = match DataType::from_name(name) {
        Some(t) => Some(t),
        None => match split_name(quoted.unwrap_or(base))?.as_slice() {
            [name] => listed(name),
            [schema, name] if schema == "pg_catalog" => listed(name),
            _ => None,
        },
    };
    Ok(found.map(|t| if is_array && !t.is_array() { DataType::array(t) } else { t }))
}

/// The schemas that unqualified names are searched in, `pg_catalog` included.
pub(crate) fn search_schemas(scope: Scope<'_>) -> Vec<String> {
    let mut path = effective_path(scope.snapshot, scope.session);
    if !path.iter().any(|s| s == "pg_catalog") {
        path.insert(0, "pg_catalog".to_owned());
    }
    path
}
