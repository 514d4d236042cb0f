//! Objects and their parts under the names by which event triggers know them. No name depends on the search path.

use meridian_catalog::{
    CatalogSnapshot, ColumnId, DatabaseId, EXTENSIONS, FIRST_USER_OID, Notes, Object, ObjectId, Part,
    SchemaId, TableId, TableRef, quote_ident, row_type, rule_oid,
};
use meridian_datum::{DataType, Datum, Result};

use super::databases::extension_oid;
use super::dependencies::{DEFAULT, EXTENSION, POLICY, REWRITE, TRIGGER, TYPE, address};
use super::maker::texts;
use super::relations::{columns, listed, shown_default};
use super::{addresses, constraints};
use crate::functions::{CatalogFunction, Scope};

/// Something that has a row in a system catalog.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Identified {
    /// The object or part. `None` for what comes with an object unasked, such as its row type.
    pub source: Option<(ObjectId, Part)>,
    /// The catalog's oid, the oid in it, and a column's number.
    pub address: (u32, u32, u32),
    /// `table`, `table column` and so on.
    pub kind: String,
    /// Its schema, or that of its table.
    pub schema: Option<String>,
    /// Its name, if that is unique in the schema.
    pub name: Option<String>,
    /// All that tells it from others of its kind, quoted.
    pub identity: String,
    /// The names in `identity`.
    pub names: Vec<String>,
    /// The types of the arguments in `identity`.
    pub args: Vec<String>,
}

impl Identified {
    pub(super) fn named(address: (u32, u32, u32), kind: &str, schema: Option<String>, name: &str) -> Self {
        let names: Vec<String> = schema.iter().cloned().chain([name.to_owned()]).collect();
        let identity = names.iter().map(|name| quote_ident(name)).collect::<Vec<_>>().join(".");
        let names = if kind == "type" { vec![identity.clone()] } else { names };
        let (kind, name) = (kind.to_owned(), Some(name.to_owned()));
        Identified { source: None, address, kind, schema, name, identity, names, args: Vec::new() }
    }
}

/// `pg_identify_object` and `pg_identify_object_as_address`. All fields but the kind are NULL for what does not exist.
pub(crate) fn evaluate(function: CatalogFunction, args: &[Datum], scope: Scope<'_>) -> Result<Datum> {
    let snapshot = scope.snapshot;
    let wanted: (u32, u32, u32) =
        [0, 1, 2].map(|at: usize| args[at].expect_int().unwrap_or_default() as u32).into();
    // Only parts with an oid of their own need a search.
    let owners = std::iter::once(ObjectId(wanted.1))
        .chain(snapshot.databases().map(|d| d.id.into()))
        .chain(snapshot.tables().map(|t| t.id.into()))
        .chain(snapshot.objects().map(Object::id));
    let described = owners
        .take_while(|_| wanted.1 >= FIRST_USER_OID)
        .inspect(|_| meridian_datum::tick(256))
        .flat_map(|id| identified(snapshot, id))
        .find(|found| found.address == wanted);
    let found = if described.is_some() { described } else { addresses::identify(scope, wanted)? };
    let quoted = |name: Option<String>| Datum::from(name.as_deref().map(quote_ident));
    let fields = match (found, function == CatalogFunction::IdentifyObject) {
        (Some(it), true) => {
            // Unlike event triggers, this function gives a column the name of its relation, and a schema only to what
            // has one in its own catalog.
            let name = if wanted.2 == 0 { it.name } else { it.names.iter().rev().nth(1).cloned() };
            let schema = it.schema.filter(|_| ![DEFAULT, POLICY, REWRITE, TRIGGER].contains(&wanted.0));
            vec![it.kind.into(), quoted(schema), quoted(name), it.identity.into()]
        }
        (Some(it), false) => vec![it.kind.into(), texts(it.names), texts(it.args)],
        (None, is_identity) => {
            let kind = Datum::from(addresses::kind_of(wanted.0)?);
            [vec![kind], vec![Datum::Null; 2 + usize::from(is_identity)]].concat()
        }
    };
    Ok(function.record(fields))
}

/// Lists the parts of one object.
struct Parts<'a> {
    snapshot: &'a CatalogSnapshot,
    id: ObjectId,
    whole: Identified,
    found: Vec<Identified>,
}

impl Parts<'_> {
    fn push(&mut self, part: Part, kind: &str, name: &str) {
        let Some(address) = address(self.snapshot, (self.id, part)) else { return };
        let (whole, quoted, source) = (&self.whole, quote_ident(name), Some((self.id, part)));
        let identity = match part {
            Part::Column(_) => format!("{}.{quoted}", whole.identity),
            Part::Default(_) => format!("for {}.{quoted}", whole.identity),
            _ => format!("{quoted} on {}", whole.identity),
        };
        let names = whole.names.iter().cloned().chain([name.to_owned()]).collect();
        let kind = kind.to_owned();
        self.found.push(Identified { source, address, kind, name: None, identity, names, ..whole.clone() });
    }

    fn array_type(&mut self, oid: u32, name: &str) {
        let element = Identified::named((TYPE, oid, 0), "type", self.whole.schema.clone(), name);
        let identity = format!("{}[]", element.identity);
        self.found.push(Identified {
            name: Some(format!("_{name}")),
            names: vec![identity.clone()],
            identity,
            ..element
        });
    }

    /// The row type of a relation, and the rule of a view.
    fn relation(&mut self, name: &str, is_view: bool) {
        self.found.push(Identified::named((TYPE, self.id.0, 0), "type", self.whole.schema.clone(), name));
        self.array_type(self.id.0 | row_type::ARRAY, name);
        if is_view {
            self.found.push(Identified {
                name: None,
                identity: format!("\"_RETURN\" on {}", self.whole.identity),
                names: self.whole.names.iter().cloned().chain(["_RETURN".to_owned()]).collect(),
                ..Identified::named((REWRITE, rule_oid(self.id), 0), "rule", None, "")
            });
        }
    }

    fn column(&mut self, id: ColumnId, name: &str, has_default: bool) {
        self.push(Part::Column(id), &format!("{} column", self.whole.kind), name);
        if has_default {
            self.push(Part::Default(id), "default value", name);
        }
    }

    fn notes(&mut self, notes: &Notes) {
        notes.triggers.iter().for_each(|t| self.push(Part::Trigger(t.oid), "trigger", &t.name));
        notes.security.policies.iter().for_each(|p| self.push(Part::Policy(p.oid), "policy", &p.name));
    }

    fn table(&mut self, table: &TableRef) {
        self.relation(&table.name, table.materialized.is_some());
        columns(table).for_each(|c| self.column(c.id, &c.name, shown_default(c).is_some()));
        for c in constraints::of(self.snapshot, table) {
            self.push(Part::Constraint(c.oid), "table constraint", &c.name);
        }
        for i in listed(table) {
            let index =
                Identified::named((super::CLASS_OID, i.oid, 0), "index", self.whole.schema.clone(), &i.name);
            self.found.push(Identified { source: Some((self.id, Part::Index(i.id))), ..index });
        }
        self.notes(&table.notes);
    }

    fn object(&mut self, object: &Object) {
        let name = &object.head().name;
        if let Object::View(view) = object {
            self.relation(name, true);
            for (c, number) in view.columns.iter().zip(1..) {
                self.column(ColumnId(number), &c.name, c.default.is_some());
            }
        }
        if let Object::Type(ty) = object {
            if let Some(own) = self.snapshot.user_type(self.id.0) {
                self.array_type(DataType::array(own).oid(), name);
            }
            for check in ty.domain().into_iter().flat_map(|domain| &domain.checks) {
                self.push(Part::Constraint(ty.check_oid(&check.name)), "domain constraint", &check.name);
            }
        }
        self.notes(&object.head().notes);
    }
}

/// An object followed by its parts; nothing if it does not exist. A database gives its extensions.
pub fn identified(snapshot: &CatalogSnapshot, id: ObjectId) -> Vec<Identified> {
    if let Some(database) = snapshot.database_by_id(DatabaseId(id.0)) {
        let installed = EXTENSIONS.iter().filter(|e| database.notes.extensions.contains_key(e.name));
        return installed
            .map(|e| Identified::named((EXTENSION, extension_oid(e), 0), "extension", None, e.name))
            .collect();
    }
    let Some(whole) = identify(snapshot, id) else { return Vec::new() };
    let whole = Identified { source: Some((id, Part::Whole)), ..whole };
    let mut parts = Parts { snapshot, id, found: vec![whole.clone()], whole };
    if let Some(table) = snapshot.table(TableId(id.0)) {
        parts.table(table);
    } else if let Some(object) = snapshot.object(id) {
        parts.object(object);
    }
    parts.found
}

fn identify(snapshot: &CatalogSnapshot, id: ObjectId) -> Option<Identified> {
    let address = address(snapshot, (id, Part::Whole))?;
    let schema = |id: SchemaId| match id == SchemaId::TEMPORARY {
        true => Some("pg_temp".to_owned()),
        false => snapshot.schema_by_id(id).map(|schema| schema.name.clone()),
    };
    if let Some(table) = snapshot.table(TableId(id.0)) {
        return Some(Identified::named(address, table.kind(), schema(table.schema), &table.name));
    }
    let Some(object) = snapshot.object(id) else {
        return Some(Identified::named(address, "schema", None, &schema(SchemaId(id.0))?));
    };
    let is_aggregate = matches!(object, Object::Routine(r) if r.aggregate.is_some());
    let kind = if is_aggregate { "aggregate" } else { object.kind() };
    let mut found = Identified::named(address, kind, schema(object.head().schema), &object.head().name);
    found.identity = match object {
        Object::Routine(routine) => {
            found.args = routine.inputs().map(|p| qualified_type(snapshot, &p.ty)).collect();
            format!("{}({})", found.identity, found.args.join(","))
        }
        Object::Operator(operator) => {
            found.args = operator.operands.iter().map(|ty| qualified_type(snapshot, ty)).collect();
            let left = if found.args.len() == 1 { "NONE," } else { "" };
            format!("{}.{}({left}{})", quote_ident(&found.names[0]), operator.head.name, found.args.join(","))
        }
        Object::Cast(cast) => {
            found.names = vec![qualified_type(snapshot, &cast.from)];
            found.args = vec![qualified_type(snapshot, &cast.to)];
            format!("({} AS {})", found.names[0], found.args[0])
        }
        _ => return Some(found),
    };
    Some(Identified { name: None, ..found })
}

/// A type's name with its schema, unless the SQL standard spells it.
pub(super) fn qualified_type(snapshot: &CatalogSnapshot, ty: &DataType) -> String {
    const STANDARD: [&str; 12] = [
        "bigint",
        "bit",
        "boolean",
        "character",
        "double",
        "integer",
        "interval",
        "numeric",
        "real",
        "smallint",
        "time",
        "timestamp",
    ];
    if let DataType::Array(element) = ty {
        return format!("{}[]", qualified_type(snapshot, element));
    }
    let name = ty.without_modifier().to_string();
    match ty.user_type().and_then(|own| identify(snapshot, ObjectId(own.oid))) {
        Some(own) => own.identity,
        None if name.split(' ').next().is_some_and(|word| STANDARD.contains(&word)) => name,
        None => format!("pg_catalog.{name}"),
    }
}
