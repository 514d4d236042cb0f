//! What COMMENT ON and ALTER ... OWNER TO name, as the catalog has it.

use meridian_catalog::{Object, ObjectId, Part, Relation, TableRef};
use meridian_datum::{Result, SqlError, SqlState};

use super::DdlBinder;
use super::drop::article;
use crate::bind::resolver::undefined_schema;
use crate::bind::{At, undefined_table};
use crate::parse::text_search::{CONFIGURATION, DICTIONARY};
use crate::parse::{RoutineName, Subject, TableName};

impl DdlBinder<'_> {
    /// The object that a statement is about, or the part of one.
    ///
    /// # Errors
    /// PostgreSQL's for what is not there, or is of another kind. `verb` names the statement where the kind is refused.
    pub(super) fn subject(&self, s: &Subject, verb: &str) -> Result<(ObjectId, Part)> {
        let whole = |id: ObjectId| (id, Part::Whole);
        let snapshot = self.ctx.snapshot;
        let last = s.name.parts.last().map_or("", String::as_str);
        let found = match s.kind {
            "DATABASE" => match snapshot.database(snapshot.whole_database_name(last)) {
                Some(database) => Ok(whole(database.id.into())),
                None => {
                    let message = format!("database \"{last}\" does not exist");
                    Err(SqlError::new(SqlState::INVALID_CATALOG_NAME, message))
                }
            },
            "SCHEMA" => {
                let schema = snapshot.database(self.ctx.database).and_then(|d| snapshot.schema(d.id, last));
                schema.map(|schema| whole(schema.id.into())).ok_or_else(|| undefined_schema(last))
            }
            "TYPE" | "DOMAIN" => self.type_of_user(&s.name, s.kind).map(|o| whole(o.id())),
            "TABLE" | "VIEW" | "MATERIALIZED VIEW" | "SEQUENCE" | "INDEX" => self.named_relation(s),
            "COLUMN" => self.named_column(&s.name),
            "CONSTRAINT" => match &s.of {
                Some(table) => self.named_constraint(last, table),
                None => Err(SqlError::internal("a constraint is of a table")),
            },
            "DOMAIN CONSTRAINT" => match &s.of {
                Some(domain) => self.constraint_of_domain(last, domain),
                None => Err(SqlError::internal("a constraint is of a domain")),
            },
            "OPERATOR" => self.named_operator(s).map(|operator| whole(operator.head.id)),
            "STATISTICS" => self.named_statistics(&s.name).map(whole),
            "COLLATION" => self.named_collation(&s.name, verb).map(whole),
            CONFIGURATION | DICTIONARY => self.named_search_object(s, verb).map(|own| whole(own.head.id)),
            "CAST" => self.named_cast(s).map(whole),
            "FUNCTION" | "PROCEDURE" | "ROUTINE" | "AGGREGATE" => {
                let name = RoutineName { name: s.name.clone(), arguments: s.arguments.clone() };
                self.routine(s.kind, &name).map(|routine| whole(routine.head.id))
            }
            "TRIGGER" => match &s.of {
                Some(table) => self.named_trigger(last, table),
                None => Err(SqlError::internal("a trigger is of a table")),
            },
            "EVENT TRIGGER" => self.named_event_trigger(last).map(|trigger| whole(trigger.head.id)),
            "PUBLICATION" => self.named_publication(last).map(whole),
            "POLICY" => match &s.of {
                Some(table) => self.named_policy(last, table),
                None => Err(SqlError::internal("a policy is of a table")),
            },
            kind => Err(SqlError::unsupported(format!("{verb} {kind}"))),
        };
        found.map_err(|e| match e.state {
            SqlState::FEATURE_NOT_SUPPORTED => e.at(s.name.position),
            _ => e,
        })
    }

    /// A table, a view, a sequence or the like: ALTER TABLE and GRANT ON TABLE take any of them.
    pub(super) fn relation_of_any_kind(&self, name: &TableName) -> Result<ObjectId> {
        match self.unplaced(&name.parts)? {
            Relation::Table(t) => Ok(t.id.into()),
            Relation::Object(o) => Ok(o.id()),
            Relation::Index(..) => {
                let message = format!("\"{}\" is an index", name.parts.last().map_or("", String::as_str));
                Err(SqlError::new(SqlState::WRONG_OBJECT_TYPE, message))
            }
            Relation::Virtual(v) => Err(system_catalog(v.name)),
        }
    }

    /// The relation of a name. PostgreSQL shows no place where it looks for the objects of such statements.
    fn unplaced(&self, name: &[String]) -> Result<Relation> {
        self.resolver.find_relation(name)?.ok_or_else(|| undefined_table(name))
    }

    fn named_relation(&self, s: &Subject) -> Result<(ObjectId, Part)> {
        let kind = s.kind.to_lowercase();
        let relation = self.unplaced(&s.name.parts)?;
        let found = match &relation {
            Relation::Table(t) => (kind == t.kind()).then(|| (t.id.into(), Part::Whole)),
            Relation::Object(o) => (kind == o.kind()).then(|| (o.id(), Part::Whole)),
            Relation::Index(t, index) => (kind == "index").then(|| (t.id.into(), Part::Index(*index))),
            Relation::Virtual(v) => return Err(system_catalog(v.name)),
        };
        found.ok_or_else(|| {
            let name = s.name.parts.last().map_or("", String::as_str);
            let message = format!("\"{name}\" is not {} {kind}", article(&kind));
            SqlError::new(SqlState::WRONG_OBJECT_TYPE, message)
        })
    }

    fn type_of_user(&self, name: &TableName, kind: &str) -> Result<Object> {
        let written = name.parts.join(".");
        let Some(object) = self.resolver.find_type(&name.parts)? else {
            let last = name.parts.last().map_or("", String::as_str);
            if meridian_datum::DataType::from_name(last).is_some() {
                let message = format!("must be owner of type {last}");
                return Err(SqlError::new(SqlState::INSUFFICIENT_PRIVILEGE, message));
            }
            let message = format!("type \"{written}\" does not exist");
            return Err(SqlError::new(SqlState::UNDEFINED_OBJECT, message));
        };
        let is_domain = matches!(&object, Object::Type(t) if t.domain().is_some());
        if kind == "DOMAIN" && !is_domain {
            let message = format!("\"{written}\" is not a domain");
            return Err(SqlError::new(SqlState::WRONG_OBJECT_TYPE, message));
        }
        Ok(object)
    }

    /// `relation.column`
    fn named_column(&self, name: &TableName) -> Result<(ObjectId, Part)> {
        let (column, relation) = name.parts.split_last().expect("a name has a part");
        if relation.is_empty() {
            return Err(SqlError::new(SqlState::SYNTAX_ERROR, "column name must be qualified"));
        }
        let found = match (self.unplaced(relation), self.resolver.find_type(relation)) {
            (Err(_), Ok(Some(Object::Type(ty)))) if ty.relation().is_some() => {
                Relation::Object(Object::Type(ty))
            }
            (found, _) => found?,
        };
        let undefined = |relation: &str| {
            let message = format!("column \"{column}\" of relation \"{relation}\" does not exist");
            SqlError::new(SqlState::UNDEFINED_COLUMN, message)
        };
        match &found {
            Relation::Table(t) => match t.column_by_name(column).filter(|(_, c)| !c.hidden) {
                Some((_, c)) => Ok((t.id.into(), Part::Column(c.id))),
                None => Err(undefined(&t.name)),
            },
            Relation::Object(o) => match o.column(column) {
                Some(id) => Ok((o.id(), Part::Column(id))),
                None => Err(undefined(&o.head().name)),
            },
            Relation::Virtual(v) => Err(system_catalog(v.name)),
            Relation::Index(..) => {
                let message = format!("cannot set comment on relation \"{}\"", relation.join("."));
                Err(SqlError::new(SqlState::WRONG_OBJECT_TYPE, message)
                    .with_detail("This operation is not supported for indexes."))
            }
        }
    }

    fn constraint_of_domain(&self, name: &str, domain: &TableName) -> Result<(ObjectId, Part)> {
        let object = self.type_of_user(domain, "DOMAIN")?;
        let Object::Type(desc) = &object else { return Err(SqlError::internal("a domain is a type")) };
        let is_implied = self.names_not_nulls() && desc.not_null_name().as_deref() == Some(name);
        if is_implied || desc.domain().is_some_and(|d| d.has_constraint(name)) {
            return Ok((object.id(), Part::Constraint(desc.check_oid(name))));
        }
        let message = format!("constraint \"{name}\" for domain {} does not exist", desc.head.name);
        Err(SqlError::new(SqlState::UNDEFINED_OBJECT, message))
    }

    fn named_policy(&self, name: &str, table: &TableName) -> Result<(ObjectId, Part)> {
        let table = match self.unplaced(&table.parts)? {
            Relation::Table(t) => t,
            _ => self.resolver.stored_table(&table.parts, table.position)?,
        };
        match table.notes.security.policies.iter().find(|p| p.name == name) {
            Some(policy) => Ok((table.id.into(), Part::Policy(policy.oid))),
            None => {
                let message = format!("policy \"{name}\" for table \"{}\" does not exist", table.name);
                Err(SqlError::new(SqlState::UNDEFINED_OBJECT, message))
            }
        }
    }

    fn named_trigger(&self, name: &str, table: &TableName) -> Result<(ObjectId, Part)> {
        let table: TableRef = match self.unplaced(&table.parts)? {
            Relation::Table(t) => t,
            _ => self.with_triggers(table)?.0,
        };
        match table.notes.triggers.iter().find(|t| t.name == name) {
            Some(trigger) => Ok((table.id.into(), Part::Trigger(trigger.oid))),
            None => {
                let message = format!("trigger \"{name}\" for table \"{}\" does not exist", table.name);
                Err(SqlError::new(SqlState::UNDEFINED_OBJECT, message))
            }
        }
    }

    fn named_constraint(&self, name: &str, table: &TableName) -> Result<(ObjectId, Part)> {
        let table: TableRef = match self.unplaced(&table.parts)? {
            Relation::Table(t) => t,
            _ => self.resolver.stored_table(&table.parts, table.position)?,
        };
        let is_named = |own: &meridian_catalog::NotNullConstraint<'_>| {
            own.name == name && (self.names_not_nulls() || own.column.not_null.is_some())
        };
        let not_null = || table.not_nulls().into_iter().find(is_named).map(|own| own.oid);
        match meridian_introspection::constraint_oid(self.ctx.snapshot, &table, name).or_else(not_null) {
            Some(oid) => Ok((table.id.into(), Part::Constraint(oid))),
            None => {
                let message = format!("constraint \"{name}\" for table \"{}\" does not exist", table.name);
                Err(SqlError::new(SqlState::UNDEFINED_OBJECT, message))
            }
        }
    }
}

fn system_catalog(name: &str) -> SqlError {
    let message = format!("permission denied: \"{name}\" is a system catalog");
    SqlError::new(SqlState::INSUFFICIENT_PRIVILEGE, message)
}
