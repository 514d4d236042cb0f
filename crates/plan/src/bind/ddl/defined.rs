//! Statements about user-defined aggregates, operators, casts and extended statistics.

use meridian_catalog::{Callee, Object, Privileges, Returns};
use meridian_datum::{DataType, Result};

use super::{BoundDdl, DdlBinder};
use crate::ddl::Ddl;
use crate::expr::Expr;
use crate::needs::Need;
use crate::parse::text_search::{CONFIGURATION, DICTIONARY, SearchSyntax};
use crate::parse::{DefinedSyntax, Subject};

impl DdlBinder<'_> {
    pub(super) fn defined_statement(&mut self, s: &DefinedSyntax) -> Result<BoundDdl> {
        let (ddl, tag) = match s {
            DefinedSyntax::EventTrigger(s) => self.event_trigger_statement(s)?,
            DefinedSyntax::TextSearch(what, s) => {
                let tag = match (s, what.kind) {
                    (SearchSyntax::Create(_), CONFIGURATION) => "CREATE TEXT SEARCH CONFIGURATION",
                    (SearchSyntax::Create(_), _) => "CREATE TEXT SEARCH DICTIONARY",
                    _ => alter_tag(what),
                };
                (self.search_statement(what, s)?, tag)
            }
            DefinedSyntax::UpdateExtension { name, version } => {
                (self.update_extension(name, version.as_deref())?, "ALTER EXTENSION")
            }
            DefinedSyntax::MoveExtension { name, schema } => {
                (self.move_extension(name, schema)?, "ALTER EXTENSION")
            }
            DefinedSyntax::Aggregate { name, or_replace, parameters, options } => (
                self.create_aggregate(name, *or_replace, parameters.as_deref(), options)?,
                "CREATE AGGREGATE",
            ),
            DefinedSyntax::Operator { name, options } => {
                (self.create_operator(name, options)?, "CREATE OPERATOR")
            }
            DefinedSyntax::Estimators { what, options } => {
                (self.alter_operator(what, options)?, "ALTER OPERATOR")
            }
            DefinedSyntax::Cast { types, function, context } => {
                (self.create_cast(types, function.as_ref(), *context)?, "CREATE CAST")
            }
            DefinedSyntax::Statistics { name, if_not_exists, kinds, parts, table } => (
                self.create_statistics(name.as_ref(), *if_not_exists, kinds, parts, table)?,
                "CREATE STATISTICS",
            ),
            DefinedSyntax::IndexTarget { index, if_exists, column, target } => {
                (self.set_index_target(index, *if_exists, *column, *target)?, "ALTER INDEX")
            }
            DefinedSyntax::StatisticsTarget { name, if_exists, target } => {
                (self.set_statistics_target(name, *if_exists, *target)?, "ALTER STATISTICS")
            }
            DefinedSyntax::Collation { name, if_not_exists, source } => {
                (self.create_collation(name, *if_not_exists, source)?, "CREATE COLLATION")
            }
            DefinedSyntax::RefreshCollation(name) => (self.refresh_collation(name)?, "ALTER COLLATION"),
            DefinedSyntax::RefreshDatabase(name) => (self.refresh_database(name)?, "ALTER DATABASE"),
            DefinedSyntax::RenameDatabase { database, name } => {
                (self.rename_database(database, name)?, "ALTER DATABASE")
            }
            DefinedSyntax::DatabaseOptions { database, options } => {
                (self.alter_database(database, options)?, "ALTER DATABASE")
            }
            DefinedSyntax::Rename { what, name } => {
                let mut object = self.subject_object(what)?;
                object.head_mut().name.clone_from(name);
                super::text_search::check_name(&object)?;
                (Ddl::ReplaceObject(object), alter_tag(what))
            }
            DefinedSyntax::Move { what, schema } => {
                let mut object = self.subject_object(what)?;
                object.head_mut().schema = self.place_of(&[schema.clone(), String::new()])?.0;
                (Ddl::ReplaceObject(object), alter_tag(what))
            }
            DefinedSyntax::DropAbsent(s) => (self.drop_absent(s)?, s.tag),
            DefinedSyntax::Drop { what, if_exists, cascade } => {
                let tag = match what[0].kind {
                    "CAST" => "DROP CAST",
                    "COLLATION" => "DROP COLLATION",
                    "OPERATOR" => "DROP OPERATOR",
                    CONFIGURATION => "DROP TEXT SEARCH CONFIGURATION",
                    DICTIONARY => "DROP TEXT SEARCH DICTIONARY",
                    _ => "DROP STATISTICS",
                };
                (self.drop_subjects(what, *if_exists, *cascade)?, tag)
            }
        };
        Ok((ddl, tag))
    }

    fn subject_object(&self, what: &Subject) -> Result<Object> {
        let (id, _) = self.subject(what, "ALTER")?;
        Ok(self.ctx.snapshot.object(id).expect("the subject was found there").clone())
    }

    pub(super) fn drop_subjects(&mut self, what: &[Subject], if_exists: bool, cascade: bool) -> Result<Ddl> {
        let mut roots = Vec::new();
        for subject in what {
            match self.subject(subject, "DROP") {
                Ok((id, _)) => roots.push(id),
                Err(e) if if_exists && super::drop::is_missing(&e) => {
                    self.effects.notices.push(format!("{}, skipping", e.message));
                }
                Err(e) => return Err(e),
            }
        }
        self.may_drop(&roots)?;
        Ok(if roots.is_empty() {
            Ddl::Nothing
        } else {
            Ddl::Drop(self.with_users_or_refusal(&roots, cascade)?)
        })
    }

    /// The function of this name that takes these types, and the type of its result. Types may be polymorphic.
    pub(super) fn callee(&mut self, name: &str, types: &[DataType]) -> Result<(Callee, DataType)> {
        let is_polymorphic = |ty: &DataType| ty.polymorphic().is_some();
        if let Some(schema) = crate::parse::dotted::split(name).0 {
            self.resolver.check_schema(&schema)?;
        }
        let mut named = self.resolver.routines_named(name);
        named.retain(|r| !r.is_procedure && !r.returns_set && r.aggregate.is_none());
        let same = named.iter().find(|r| r.inputs().map(|p| p.ty.oid()).eq(types.iter().map(DataType::oid)));
        let found = match same {
            Some(same) => Some(same.clone()),
            None if types.iter().any(is_polymorphic) => {
                let is_like = |r: &&std::sync::Arc<meridian_catalog::RoutineDesc>| {
                    // A family of polymorphic parameters can't stand for a given type and for any type at once.
                    let is_mixed = |is_compatible: bool| {
                        let is_in = |p: &meridian_catalog::Parameter| {
                            p.ty.polymorphic().is_some_and(|kind| kind.is_compatible() == is_compatible)
                        };
                        let mut given =
                            r.inputs().zip(types).filter(|(p, _)| is_in(p)).map(|(_, ty)| is_polymorphic(ty));
                        given.next().is_some_and(|first| given.any(|other| other != first))
                    };
                    r.inputs().count() == types.len()
                        && !is_mixed(false)
                        && !is_mixed(true)
                        && r.inputs().zip(types).all(|(p, ty)| is_polymorphic(&p.ty) || p.ty.same_type(ty))
                };
                named.iter().find(is_like).cloned()
            }
            None => {
                let given: Vec<_> = types.iter().map(|ty| (None, ty.clone())).collect();
                self.resolver
                    .chosen_routine(name, &given, false)?
                    .filter(|r| named.iter().any(|n| n.head.id == r.head.id))
            }
        };
        if let Some(routine) = found {
            self.effects.needs.push(Need::On(routine.head.id, Privileges::EXECUTE));
            let result = match &routine.returns {
                Returns::Value(ty) => Some(ty.clone()),
                Returns::RowOf(id) => self.ctx.snapshot.user_type(id.0),
                Returns::Trigger | Returns::EventTrigger => None,
            };
            let result = result.ok_or_else(|| crate::bind::user_type::no_function(name, types))?;
            return Ok((Callee::Routine(routine.head.id), result));
        }
        // A built-in function is tried with integers for what is polymorphic.
        let example = |ty: &DataType| match ty.polymorphic() {
            Some(kind) if kind.is_array() => DataType::array(DataType::Int4),
            Some(_) => DataType::Int4,
            None => ty.of_values(),
        };
        let (schema, bare) = crate::parse::dotted::split(name);
        let is_of_extension = schema.is_some_and(|schema| self.resolver.is_of_extension(&schema, &bare));
        let name =
            if is_of_extension { bare.as_str() } else { name.strip_prefix("pg_catalog.").unwrap_or(name) };
        let args = types.iter().map(|ty| Expr::column(0, example(ty))).collect();
        let result = self.with_binder(|b| b.call_named(name, args, 0))?.ty().without_modifier();
        let meant = types.iter().find(|ty| is_polymorphic(ty) && example(ty) == result);
        Ok((Callee::BuiltIn(name.to_owned()), meant.cloned().unwrap_or(result)))
    }
}

fn alter_tag(what: &Subject) -> &'static str {
    match what.kind {
        "OPERATOR" => "ALTER OPERATOR",
        "COLLATION" => "ALTER COLLATION",
        CONFIGURATION => "ALTER TEXT SEARCH CONFIGURATION",
        DICTIONARY => "ALTER TEXT SEARCH DICTIONARY",
        _ => "ALTER STATISTICS",
    }
}
