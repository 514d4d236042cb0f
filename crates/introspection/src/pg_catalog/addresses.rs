//! Any object that has a row in a system catalog, in words: `pg_describe_object`, and `pg_identify_object` for objects
//! without a descriptor. Both read the object's row, so they know every kind that the catalogs list.

use std::sync::Arc;

use meridian_catalog::{VirtualSource, VirtualTable, quote_ident, virtual_table, virtual_tables};
use meridian_datum::{DataType, Datum, Result, SqlError};

use super::identity::{Identified, qualified_type};
use super::maker::{oid, position};
use super::{Context, role_name, rows_in, schema_name, type_text, virtual_rows_with};
use crate::functions::{Scope, reg_text, search_schemas};

/// The catalog's oid, the oid in it, and a column's number.
pub(super) type Address = (u32, u32, u32);

/// The catalogs of objects, each with the kind of its objects and the prefix of its columns.
const KINDS: &[(&str, &str, &str)] = &[
    ("pg_am", "access method", "am"),
    ("pg_amop", "operator of access method", "amop"),
    ("pg_amproc", "function of access method", "amproc"),
    ("pg_attrdef", "default value", "ad"),
    ("pg_auth_members", "role membership", ""),
    ("pg_authid", "role", "rol"),
    ("pg_cast", "cast", "cast"),
    ("pg_class", "relation", "rel"),
    ("pg_collation", "collation", "coll"),
    ("pg_constraint", "constraint", "con"),
    ("pg_conversion", "conversion", "con"),
    ("pg_database", "database", "dat"),
    ("pg_default_acl", "default acl", "defacl"),
    ("pg_event_trigger", "event trigger", "evt"),
    ("pg_extension", "extension", "ext"),
    ("pg_foreign_data_wrapper", "foreign-data wrapper", "fdw"),
    ("pg_foreign_server", "server", "srv"),
    ("pg_language", "language", "lan"),
    ("pg_largeobject", "large object", ""),
    ("pg_namespace", "schema", "nsp"),
    ("pg_opclass", "operator class", "opc"),
    ("pg_operator", "operator", "opr"),
    ("pg_opfamily", "operator family", "opf"),
    ("pg_parameter_acl", "parameter ACL", "par"),
    ("pg_policy", "policy", "pol"),
    ("pg_proc", "routine", "pro"),
    ("pg_publication", "publication", "pub"),
    ("pg_publication_namespace", "publication namespace", "pn"),
    ("pg_publication_rel", "publication relation", "pr"),
    ("pg_rewrite", "rule", "rule"),
    ("pg_statistic_ext", "statistics object", "stx"),
    ("pg_subscription", "subscription", "sub"),
    ("pg_tablespace", "tablespace", "spc"),
    ("pg_transform", "transform", "trf"),
    ("pg_trigger", "trigger", "tg"),
    ("pg_ts_config", "text search configuration", "cfg"),
    ("pg_ts_dict", "text search dictionary", "dict"),
    ("pg_ts_parser", "text search parser", "prs"),
    ("pg_ts_template", "text search template", "tmpl"),
    ("pg_type", "type", "typ"),
    ("pg_user_mapping", "user mapping", "um"),
];

/// The row of an object.
struct Row<'a> {
    scope: Scope<'a>,
    table: Arc<VirtualTable>,
    kind: &'static str,
    prefix: &'static str,
    oid: u32,
    values: Vec<Datum>,
}

/// The catalog of a class, the kind of its objects, and the prefix of its columns.
fn catalog_of(class: u32) -> Result<&'static (&'static str, &'static str, &'static str)> {
    let name = virtual_tables().find(|table| table.oid == class).map(|table| table.name);
    let found = KINDS.iter().find(|(own, ..)| Some(*own) == name);
    found.ok_or_else(|| SqlError::invalid_parameter(format!("unrecognized object class: {class}")))
}

/// The rows of a catalog that have a number in a column.
fn rows_with(scope: Scope<'_>, table: &VirtualTable, column: &str, id: u32) -> Vec<Vec<Datum>> {
    let (at, wanted) = (position(table, column), [oid(id)]);
    let rows = virtual_rows_with(table, (at, &wanted[..]), scope.snapshot, scope.session);
    let mut rows = rows.unwrap_or_else(|| rows_in(Context::new(scope), table));
    rows.retain(|row| row[at] == wanted[0]);
    rows
}

/// `true` if `pg_attribute` lists a column of this name or number that was not dropped.
pub(crate) fn has_column(scope: Scope<'_>, relation: u32, column: &Datum) -> bool {
    let table = virtual_table("pg_catalog", "pg_attribute").expect("it is declared");
    let (at, wanted) = match column {
        // The number was cast to an oid, and those of system columns are negative.
        Datum::Int(number) => (position(&table, "attnum"), Datum::from(*number as i32)),
        name => (position(&table, "attname"), name.clone()),
    };
    let dropped = position(&table, "attisdropped");
    let rows = rows_with(scope, &table, "attrelid", relation);
    rows.iter().any(|row| row[at] == wanted && row[dropped] == Datum::Bool(false))
}

impl<'a> Row<'a> {
    fn find(scope: Scope<'a>, catalog: &str, oid: u32) -> Option<Row<'a>> {
        let &(_, kind, prefix) = KINDS.iter().find(|(own, ..)| *own == catalog)?;
        let table = virtual_table("pg_catalog", catalog)?;
        let values = rows_with(scope, &table, "oid", oid).pop()?;
        Some(Row { scope, table, kind, prefix, oid, values })
    }

    /// The row at an address. Large objects and subscriptions are not in the snapshot that this can see.
    fn at(scope: Scope<'a>, (class, oid, _): Address) -> Result<Option<Row<'a>>> {
        let &(catalog, kind, _) = catalog_of(class)?;
        let is_seen =
            virtual_table("pg_catalog", catalog).is_some_and(|t| t.source == VirtualSource::Catalog);
        match is_seen && catalog != "pg_largeobject" {
            _ if oid == 0 => Ok(None),
            true => Ok(Row::find(scope, catalog, oid)),
            false => Err(SqlError::unsupported(format!("describing a {kind}"))),
        }
    }

    /// The value of a column, whose name may lack the prefix.
    fn get(&self, column: &str) -> Option<&Datum> {
        let is_it = |name: &str| name == column || name.strip_prefix(self.prefix) == Some(column);
        self.table.columns.iter().position(|c| is_it(c.name)).map(|at| &self.values[at])
    }

    fn number(&self, column: &str) -> u32 {
        self.get(column).and_then(Datum::expect_int).unwrap_or_default() as u32
    }

    fn text(&self, column: &str) -> &str {
        self.get(column).and_then(Datum::expect_str).unwrap_or_default()
    }

    fn name(&self) -> &str {
        self.text("name")
    }

    fn schema(&self) -> Option<String> {
        // An extension has a schema for its objects, but lies in none.
        let namespace = self.get("namespace").filter(|_| self.table.name != "pg_extension")?;
        schema_name(self.scope.snapshot, namespace.expect_int()? as u32)
    }

    /// The row that a column refers to.
    fn other(&self, catalog: &str, column: &str) -> Option<Row<'a>> {
        Row::find(self.scope, catalog, self.number(column))
    }

    fn role(&self, column: &str) -> Option<String> {
        role_name(self.scope, self.number(column))
    }

    /// The text of an oid as a value of a type such as `regtype`.
    fn named(&self, oid: u32, ty: &DataType) -> String {
        reg_text(oid, ty, self.scope.snapshot, self.scope.session)
    }

    fn type_in(&self, column: &str) -> String {
        self.named(self.number(column), &DataType::RegType)
    }

    /// Its name, with its schema if that is not on the search path.
    fn visible_name(&self) -> String {
        match self.schema() {
            Some(schema) if !search_schemas(self.scope).contains(&schema) => {
                format!("{}.{}", quote_ident(&schema), quote_ident(self.name()))
            }
            Some(_) => quote_ident(self.name()),
            None => self.name().to_owned(),
        }
    }

    /// The kind of a relation.
    fn relation_kind(&self) -> &'static str {
        match self.text("kind") {
            "i" | "I" => "index",
            "S" => "sequence",
            "v" => "view",
            "m" => "materialized view",
            "c" => "composite type",
            _ => "table",
        }
    }

    /// The name of a relation's column.
    fn column(&self, number: u32) -> Option<String> {
        let table = virtual_table("pg_catalog", "pg_attribute")?;
        let (name, at) = (position(&table, "attname"), position(&table, "attnum"));
        let rows = rows_with(self.scope, &table, "attrelid", self.oid);
        Some(rows.iter().find(|row| row[at] == Datum::from(number as i32))?[name].expect_str()?.to_owned())
    }

    /// The objects that default privileges are about.
    fn default_objects(&self) -> &'static str {
        match self.text("objtype") {
            "S" => "sequences",
            "f" => "functions",
            "T" => "types",
            "n" => "schemas",
            "L" => "large objects",
            _ => "tables",
        }
    }

    fn description(&self, column: u32) -> Option<String> {
        let kind = self.kind;
        let of = |catalog: &str, column: &str| self.other(catalog, column)?.description(0);
        let on = |relation: &str| Some(format!("{kind} {} on {}", self.name(), of("pg_class", relation)?));
        let member = |word: &str, number: &str, own: String| {
            let (left, right) = (self.type_in("lefttype"), self.type_in("righttype"));
            Some(format!(
                "{word} {} ({left}, {right}) of {}: {own}",
                self.number(number),
                of("pg_opfamily", "family")?
            ))
        };
        match self.table.name {
            "pg_class" if column != 0 => {
                Some(format!("column {} of {}", self.column(column)?, self.description(0)?))
            }
            "pg_class" => {
                Some(format!("{} {}", self.relation_kind(), self.named(self.oid, &DataType::RegClass)))
            }
            // PostgreSQL calls procedures and aggregates functions too.
            "pg_proc" => Some(format!("function {}", self.named(self.oid, &DataType::RegProcedure))),
            "pg_type" => Some(format!("type {}", self.named(self.oid, &DataType::RegType))),
            "pg_operator" => Some(format!("operator {}", self.named(self.oid, &DataType::RegOperator))),
            "pg_cast" => Some(format!("cast from {} to {}", self.type_in("source"), self.type_in("target"))),
            "pg_constraint" if self.number("relid") == 0 => Some(format!("constraint {}", self.name())),
            "pg_constraint" | "pg_trigger" | "pg_policy" => on("relid"),
            "pg_rewrite" => on("ev_class"),
            "pg_attrdef" => Some(format!(
                "default value for {}",
                self.other("pg_class", "relid")?.description(self.number("num"))?
            )),
            "pg_opclass" | "pg_opfamily" => {
                Some(format!("{kind} {} for {}", self.visible_name(), of("pg_am", "method")?))
            }
            "pg_amop" => {
                member("operator", "strategy", self.named(self.number("opr"), &DataType::RegOperator))
            }
            "pg_amproc" => {
                member("function", "num", self.named(self.number("amproc"), &DataType::RegProcedure))
            }
            "pg_auth_members" => {
                Some(format!("membership of role {} in role {}", self.role("member")?, self.role("roleid")?))
            }
            "pg_default_acl" => Some(format!(
                "default privileges on new {} belonging to role {}{}",
                self.default_objects().replace("tables", "relations"),
                self.role("role")?,
                self.schema().map(|schema| format!(" in schema {schema}")).unwrap_or_default(),
            )),
            "pg_publication_rel" => Some(format!(
                "publication of {} in {}",
                of("pg_class", "relid")?,
                of("pg_publication", "pubid")?
            )),
            "pg_publication_namespace" => Some(format!(
                "publication of {} in {}",
                of("pg_namespace", "nspid")?,
                of("pg_publication", "pubid")?
            )),
            _ => Some(format!("{kind} {}", self.visible_name())),
        }
    }

    /// The name of the type with this oid, which does not depend on the search path.
    fn qualified(&self, oid: u32) -> String {
        let snapshot = self.scope.snapshot;
        match snapshot.user_type(oid).or_else(|| DataType::from_oid(oid, -1)) {
            Some(ty) => qualified_type(snapshot, &ty),
            None if type_text(oid).contains('.') => type_text(oid),
            None => format!("pg_catalog.{}", type_text(oid)),
        }
    }

    fn identified(&self, address: Address) -> Option<Identified> {
        let plain = |kind: &str| Identified::named(address, kind, self.schema(), self.name());
        let own = plain(self.kind);
        let of = |catalog: &str, column: &str| self.other(catalog, column)?.identified((0, 0, 0));
        let types =
            |columns: &[&str]| columns.iter().map(|c| self.qualified(self.number(c))).collect::<Vec<_>>();
        let unnamed = |identity: String, names: Vec<String>, args: Vec<String>| Identified {
            name: None,
            identity,
            names,
            args,
            ..plain(self.kind)
        };
        let part = |relation: &str| {
            let whole = of("pg_class", relation)?;
            let identity = format!("{} on {}", quote_ident(self.name()), whole.identity);
            Some(unnamed(identity, [whole.names, vec![self.name().to_owned()]].concat(), Vec::new()))
        };
        let member = |word: &str, number: &str| {
            let (family, args) = (of("pg_opfamily", "family")?, types(&["lefttype", "righttype"]));
            let number = self.number(number).to_string();
            let identity = format!("{word} {number} ({}) of {}", args.join(", "), family.identity);
            Some(unnamed(identity, [family.names, vec![number]].concat(), args))
        };
        let published = |whole: Identified| {
            let publication = of("pg_publication", "pubid")?;
            Some(unnamed(
                format!("{} in publication {}", whole.identity, publication.identity),
                whole.names,
                publication.names,
            ))
        };
        Some(match self.table.name {
            "pg_class" if address.2 != 0 => {
                let column = self.column(address.2)?;
                let identity = format!("{}.{}", own.identity, quote_ident(&column));
                let (kind, names) =
                    (format!("{} column", self.relation_kind()), [own.names.clone(), vec![column]].concat());
                Identified { kind, identity, names, ..own }
            }
            "pg_class" => plain(self.relation_kind()),
            "pg_proc" => {
                let oids =
                    self.get("argtypes")?.expect_array()?.elements().iter().filter_map(Datum::expect_int);
                let args: Vec<String> = oids.map(|oid| self.qualified(oid as u32)).collect();
                let kind = String::from(if self.text("kind") == "a" { "aggregate" } else { "function" });
                Identified {
                    kind,
                    ..unnamed(format!("{}({})", own.identity, args.join(",")), own.names, args)
                }
            }
            "pg_type" => {
                let identity = self.qualified(self.oid);
                Identified { names: vec![identity.clone()], identity, ..own }
            }
            "pg_operator" => {
                let is_prefix = self.number("left") == 0;
                let args = types(&["left", "right"][usize::from(is_prefix)..]);
                let (schema, none) = (quote_ident(&self.schema()?), if is_prefix { "NONE," } else { "" });
                unnamed(format!("{schema}.{}({none}{})", self.name(), args.join(",")), own.names, args)
            }
            "pg_cast" => {
                let (from, to) = (types(&["source"]), types(&["target"]));
                unnamed(format!("({} AS {})", from[0], to[0]), from, to)
            }
            "pg_constraint" => Identified { kind: "table constraint".to_owned(), ..part("relid")? },
            "pg_trigger" | "pg_policy" => part("relid")?,
            "pg_rewrite" => part("ev_class")?,
            "pg_opclass" | "pg_opfamily" => {
                let method = of("pg_am", "method")?;
                let identity = format!("{} USING {}", own.identity, method.identity);
                Identified { identity, names: [method.names, own.names.clone()].concat(), ..own }
            }
            "pg_amop" => member("operator", "strategy")?,
            "pg_amproc" => member("function", "num")?,
            "pg_auth_members" => unnamed(self.description(0)?, Vec::new(), Vec::new()),
            "pg_default_acl" => {
                let (role, schema) = (self.role("role")?, self.schema());
                let within = schema.as_ref().map(|name| format!(" in schema {}", quote_ident(name)));
                let identity = format!(
                    "for role {}{} on {}",
                    quote_ident(&role),
                    within.unwrap_or_default(),
                    self.default_objects()
                );
                let names = std::iter::once(role).chain(schema).collect();
                Identified { schema: None, ..unnamed(identity, names, vec![self.text("objtype").to_owned()]) }
            }
            "pg_publication_rel" => published(of("pg_class", "relid")?)?,
            "pg_publication_namespace" => published(of("pg_namespace", "nspid")?)?,
            _ => own,
        })
    }
}

/// `pg_describe_object`; `None` for an object that does not exist.
pub(crate) fn describe(scope: Scope<'_>, address: Address) -> Result<Option<String>> {
    // PostgreSQL gives NULL for this address, which old releases had in `pg_depend`.
    if (address.0, address.1) == (0, 0) {
        return Ok(None);
    }
    Ok(Row::at(scope, address)?.and_then(|row| row.description(address.2)))
}

/// An object by its row; `None` if it does not exist.
pub(super) fn identify(scope: Scope<'_>, address: Address) -> Result<Option<Identified>> {
    Ok(Row::at(scope, address)?.and_then(|row| row.identified(address)))
}

/// The kind of the objects of a class.
pub(super) fn kind_of(class: u32) -> Result<&'static str> {
    catalog_of(class).map(|(_, kind, _)| *kind)
}
