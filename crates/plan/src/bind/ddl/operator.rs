//! CREATE OPERATOR.

use std::sync::Arc;

use meridian_catalog::{Object, OperatorDesc};
use meridian_datum::{DataType, Result, SqlError, SqlState};

use super::DdlBinder;
use crate::bind::At;
use crate::bind::operator::shown;
use crate::ddl::Ddl;
use crate::parse::{Setting, Subject, TableName};

impl DdlBinder<'_> {
    /// The operator that DROP, ALTER and COMMENT name.
    pub(super) fn named_operator(&self, s: &Subject) -> Result<Arc<OperatorDesc>> {
        let (symbol, schema) = s.name.parts.split_last().expect("an operator has a symbol");
        let operands =
            s.arguments.iter().flatten().map(|ty| self.routine_type(ty)).collect::<Result<Vec<_>>>()?;
        let is_it = |o: &Arc<OperatorDesc>| {
            o.operands.iter().map(DataType::oid).eq(operands.iter().map(DataType::oid))
        };
        self.resolver
            .operators_named(schema.last().map(String::as_str), symbol)
            .into_iter()
            .find(is_it)
            .ok_or_else(|| {
                let message =
                    format!("operator does not exist: {}", shown(&s.name.parts.join("."), &operands));
                SqlError::new(SqlState::UNDEFINED_FUNCTION, message)
            })
    }

    /// `ALTER OPERATOR ... SET (RESTRICT = ..., JOIN = ...)`
    pub(super) fn set_estimators(&self, what: &Subject, options: &[Setting]) -> Result<Ddl> {
        let mut operator = Arc::unwrap_or_clone(self.named_operator(what)?);
        for option in options {
            if !matches!(&*option.name, "restrict" | "join") {
                let message = format!("operator attribute \"{}\" cannot be changed", option.name);
                return Err(SqlError::new(SqlState::SYNTAX_ERROR, message));
            }
            operator.planning.retain(|(name, _)| *name != option.name);
            if option.text() != "none" {
                operator.planning.push((option.name.clone(), option.text()));
            }
        }
        Ok(Ddl::ReplaceObject(Object::Operator(Arc::new(operator))))
    }

    pub(super) fn create_operator(&mut self, name: &TableName, options: &[Setting]) -> Result<Ddl> {
        let (schema, symbol) = self.place_of(&name.parts).at(name.position)?;
        let invalid = |message: String| SqlError::new(SqlState::INVALID_FUNCTION_DEFINITION, message);
        let (mut left, mut right, mut function, mut planning) = (None, None, None, Vec::new());
        for option in options {
            let ty =
                || Ok::<_, SqlError>(self.routine_type(&option.data_type(self.source)?)?.without_modifier());
            match option.name.as_str() {
                "leftarg" => left = Some(ty()?),
                "rightarg" => right = Some(ty()?),
                "function" | "procedure" => function = Some(option.function(self.source)?),
                "commutator" | "negator" => planning.push((option.name.clone(), option.symbol())),
                "restrict" | "join" | "hashes" | "merges" => {
                    planning.push((option.name.clone(), option.text()))
                }
                other => return Err(invalid(format!("operator attribute \"{other}\" not recognized"))),
            }
        }
        let function = function.ok_or_else(|| invalid("operator function must be specified".to_owned()))?;
        let right =
            right.ok_or_else(|| invalid("operator right argument type must be specified".to_owned()))?;
        let operands: Vec<DataType> = left.into_iter().chain([right]).collect();
        let (function, result) = self.callee(&function, &operands)?;
        let head = super::user_type::new_head(schema, symbol);
        let operator = OperatorDesc { head, operands, result, function, planning };
        let is_same =
            |o: &Arc<OperatorDesc>| o.head.schema == schema && o.signature() == operator.signature();
        if self.ctx.snapshot.operators().any(is_same) {
            let message = format!("operator {} already exists", operator.head.name);
            return Err(SqlError::new(SqlState::DUPLICATE_FUNCTION, message));
        }
        Ok(Ddl::CreateObject(Object::Operator(Arc::new(operator))))
    }
}
