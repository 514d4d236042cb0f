//! RAISE, and what a handler learns of an error.

use meridian_datum::{DataType, Datum, Result, SqlError, SqlState};
use meridian_plan::routine::state_named;
use meridian_plan::routine::syntax::{Condition, Level, Raise, Target};

use super::assign::Assigned;
use super::steps::Run;

impl<'h, 'b> Run<'h, 'b> {
    pub(super) async fn raise(&mut self, raise: &'b Raise) -> Result<()> {
        let is_bare = raise.format.is_none() && raise.condition.is_none() && raise.options.is_empty();
        if is_bare {
            // The error keeps the place where it first came up.
            self.is_error_placed = !self.caught.is_empty();
            return Err(self.caught.last().cloned().unwrap_or_else(|| {
                let message = "RAISE without parameters cannot be used outside an exception handler";
                SqlError::new(SqlState::STACKED_DIAGNOSTICS, message)
            }));
        }
        let mut message = None;
        if let Some(format) = &raise.format {
            let mut text = String::with_capacity(format.len());
            let mut arguments = raise.arguments.iter();
            let mut chars = format.chars().peekable();
            while let Some(c) = chars.next() {
                match c {
                    '%' if chars.next_if_eq(&'%').is_some() => text.push('%'),
                    '%' => {
                        let sql = arguments.next().expect("arguments were counted");
                        let (value, ty) = self.shown_value(sql).await?;
                        let shown =
                            if value.is_null() { "<NULL>".to_owned() } else { self.text_of(&value, &ty) };
                        text.push_str(&shown);
                    }
                    c => text.push(c),
                }
            }
            message = Some(text);
        }
        let mut state = match &raise.condition {
            Some(condition) => {
                let state = state_named(condition)?;
                message = Some(match condition {
                    Condition::Named(name) => name.clone(),
                    _ => state.code().to_owned(),
                });
                state
            }
            None if raise.level == Level::Exception => SqlState::RAISE_EXCEPTION,
            None if raise.level == Level::Warning => SqlState::WARNING,
            None => SqlState::SUCCESSFUL_COMPLETION,
        };
        let mut parts = Vec::with_capacity(raise.options.len());
        for (name, sql) in &raise.options {
            let (value, ty) = self.shown_value(sql).await?;
            if value.is_null() {
                let text = "RAISE statement option cannot be null";
                return Err(SqlError::new(SqlState::NULL_VALUE_NOT_ALLOWED, text));
            }
            let is_given = match name.as_str() {
                "errcode" => raise.condition.is_some(),
                "message" => raise.format.is_some(),
                _ => false,
            };
            if is_given || raise.options.iter().filter(|(other, _)| other == name).count() > 1 {
                let text = format!("RAISE option already specified: {}", name.to_uppercase());
                return Err(SqlError::new(SqlState::SYNTAX_ERROR, text));
            }
            let text = self.text_of(&value, &ty);
            match name.as_str() {
                "errcode" => {
                    let is_code =
                        text.len() == 5 && text.bytes().all(|b| b.is_ascii_digit() || b.is_ascii_uppercase());
                    state = match SqlState::named(&text) {
                        Some(state) => state,
                        None if is_code => SqlState::of_user(&text),
                        None => {
                            let message = format!("unrecognized exception condition \"{text}\"");
                            return Err(SqlError::new(SqlState::UNDEFINED_OBJECT, message));
                        }
                    };
                    message.get_or_insert(text);
                }
                "message" => message = Some(text),
                _ => parts.push((name.as_str(), text)),
            }
        }
        // A client would take this code for a success.
        if raise.level == Level::Exception && state == SqlState::SUCCESSFUL_COMPLETION {
            state = SqlState::RAISE_EXCEPTION;
        }
        let mut error = SqlError::new(state, message.unwrap_or_else(|| state.code().to_owned()));
        for (name, text) in parts {
            error = match name {
                "detail" => error.with_detail(text),
                "hint" => error.with_hint(text),
                "column" => error.with_column(text),
                "constraint" => error.with_constraint(text),
                "datatype" => error.with_data_type(text),
                "schema" => error.with_schema(text),
                _ => error.with_table_name(text),
            };
        }
        if raise.level == Level::Exception {
            return Err(error);
        }
        self.host.tell(raise.level, error);
        Ok(())
    }

    pub(super) async fn diagnostics(
        &mut self,
        is_stacked: bool,
        line: u32,
        items: &'b [(Target, String)],
    ) -> Result<()> {
        for (target, item) in items {
            let value = if is_stacked {
                let Some(error) = self.caught.last() else {
                    let message = "GET STACKED DIAGNOSTICS cannot be used outside an exception handler";
                    return Err(SqlError::new(SqlState::STACKED_DIAGNOSTICS, message));
                };
                let text = |part: &Option<String>| part.clone().unwrap_or_default();
                Datum::from(match item.as_str() {
                    "returned_sqlstate" => error.state.code().to_owned(),
                    "column_name" => text(&error.column),
                    "constraint_name" => text(&error.constraint),
                    "pg_datatype_name" => text(&error.data_type),
                    "message_text" => error.message.to_string(),
                    "table_name" => text(&error.table),
                    "schema_name" => text(&error.schema),
                    "pg_exception_detail" => error.detail.as_deref().unwrap_or_default().to_owned(),
                    "pg_exception_hint" => error.hint.as_deref().unwrap_or_default().to_owned(),
                    "pg_context" => self.context(line, "GET STACKED DIAGNOSTICS"),
                    _ => text(&error.context),
                })
            } else {
                match item.as_str() {
                    "row_count" => Datum::Int(self.row_count as i64),
                    "pg_context" => self.context(line, "GET DIAGNOSTICS").into(),
                    _ => Datum::Int(self.routine.map_or(0, |routine| routine.desc.head.id.0.into())),
                }
            };
            let ty = match item.as_str() {
                "row_count" => DataType::Int8,
                "pg_routine_oid" => DataType::Oid,
                _ => DataType::Text,
            };
            self.give(target, Assigned::Value(value, ty)).await?;
        }
        Ok(())
    }
}
