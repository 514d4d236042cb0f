//! CREATE, ALTER and DROP of event triggers.

use std::sync::Arc;

use meridian_catalog::{DdlEvent, Enabled, EventTriggerDesc, Object, ObjectId, Returns, RoleDesc, SchemaId};
use meridian_datum::{Result, SqlError, SqlState};

use super::{BoundDdl, DdlBinder};
use crate::ddl::Ddl;
use crate::ddl::events::calls_triggers;
use crate::parse::{EventTriggerSyntax, RoutineName, TableName};

impl DdlBinder<'_> {
    pub(super) fn event_trigger_statement(&mut self, s: &EventTriggerSyntax) -> Result<BoundDdl> {
        let altered = match s {
            EventTriggerSyntax::Create { name, event, filters, function } => {
                return Ok((
                    self.create_event_trigger(name, event, filters, function)?,
                    "CREATE EVENT TRIGGER",
                ));
            }
            EventTriggerSyntax::Drop { what, if_exists } => {
                for found in what.iter().filter_map(|subject| self.subject(subject, "DROP").ok()) {
                    // Owning the database is not enough: these triggers may be there to restrain its owner.
                    self.owner_of(found.0)?;
                }
                return Ok((self.drop_subjects(what, *if_exists, false)?, "DROP EVENT TRIGGER"));
            }
            EventTriggerSyntax::Enable { name, enabled } => {
                EventTriggerDesc { enabled: *enabled, ..self.named_event_trigger(name)? }
            }
            EventTriggerSyntax::Rename { name, to } => {
                let mut trigger = self.named_event_trigger(name)?;
                trigger.head.name.clone_from(to);
                trigger
            }
        };
        Ok((Ddl::ReplaceObject(Object::EventTrigger(Arc::new(altered))), "ALTER EVENT TRIGGER"))
    }

    pub(super) fn named_event_trigger(&self, name: &str) -> Result<EventTriggerDesc> {
        let found = self.ctx.snapshot.event_triggers(self.ctx.database).find(|t| t.head.name == name);
        found.map(|trigger| EventTriggerDesc::clone(trigger)).ok_or_else(|| {
            SqlError::new(SqlState::UNDEFINED_OBJECT, format!("event trigger \"{name}\" does not exist"))
        })
    }

    /// An event trigger runs in the sessions of superusers too, so nobody else may get one.
    pub(super) fn check_event_trigger_owner(&self, id: ObjectId, to: &RoleDesc) -> Result<()> {
        match self.ctx.snapshot.object(id) {
            Some(Object::EventTrigger(trigger)) if !to.attributes.superuser => {
                let message =
                    format!("permission denied to change owner of event trigger \"{}\"", trigger.head.name);
                Err(SqlError::new(SqlState::INSUFFICIENT_PRIVILEGE, message)
                    .with_hint("The owner of an event trigger must be a superuser."))
            }
            _ => Ok(()),
        }
    }

    fn create_event_trigger(
        &self,
        name: &str,
        event: &str,
        filters: &[(String, Vec<String>)],
        function: &TableName,
    ) -> Result<Ddl> {
        if !self.resolver.authority().is_superuser() {
            let message = format!("permission denied to create event trigger \"{name}\"");
            return Err(SqlError::new(SqlState::INSUFFICIENT_PRIVILEGE, message)
                .with_hint("Must be superuser to create an event trigger."));
        }
        let event =
            DdlEvent::named(event).ok_or_else(|| syntax(format!("unrecognized event name \"{event}\"")))?;
        let tags = tags(event, filters)?;
        let function =
            self.routine("FUNCTION", &RoutineName { name: function.clone(), arguments: Some(Vec::new()) })?;
        if function.returns != Returns::EventTrigger {
            let message = format!("function {} must return type event_trigger", function.head.name);
            return Err(SqlError::new(SqlState::INVALID_OBJECT_DEFINITION, message));
        }
        if function.head.id.is_temporary() {
            return Err(SqlError::unsupported("an event trigger with a temporary function"));
        }
        let database = self.ctx.snapshot.database(self.ctx.database);
        let database = database.ok_or_else(|| SqlError::internal("the session's database is gone"))?;
        let head = super::user_type::new_head(SchemaId(database.id.0), name.to_owned());
        let trigger =
            EventTriggerDesc { head, event, tags, function: function.head.id, enabled: Enabled::AtOrigin };
        Ok(Ddl::CreateObject(Object::EventTrigger(Arc::new(trigger))))
    }
}

/// The command tags of a WHEN clause.
fn tags(event: DdlEvent, filters: &[(String, Vec<String>)]) -> Result<Vec<String>> {
    if let Some((other, _)) = filters.iter().find(|(variable, _)| variable != "tag") {
        return Err(syntax(format!("unrecognized filter variable \"{other}\"")));
    }
    if filters.len() > 1 {
        return Err(syntax("filter variable \"tag\" specified more than once".to_owned()));
    }
    if event == DdlEvent::Login && !filters.is_empty() {
        let message = "tag filtering is not supported for login event triggers";
        return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message));
    }
    let checked = |written: &String| {
        let tag = written.to_ascii_uppercase();
        let rewrites = matches!(&*tag, "ALTER TABLE" | "ALTER TYPE" | "ALTER MATERIALIZED VIEW");
        match if event == DdlEvent::Rewrite { Some(rewrites) } else { calls_triggers(&tag) } {
            Some(true) => Ok(tag),
            Some(false) => Err(SqlError::new(
                SqlState::FEATURE_NOT_SUPPORTED,
                format!("event triggers are not supported for {written}"),
            )),
            None => {
                Err(syntax(format!("filter value \"{written}\" not recognized for filter variable \"tag\"")))
            }
        }
    };
    filters.iter().flat_map(|(_, values)| values).map(checked).collect()
}

fn syntax(message: String) -> SqlError {
    SqlError::new(SqlState::SYNTAX_ERROR, message)
}
