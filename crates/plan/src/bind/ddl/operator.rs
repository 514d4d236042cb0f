//! CREATE OPERATOR and ALTER OPERATOR.

use std::sync::Arc;

use meridian_catalog::{Object, OperatorDesc};
use meridian_datum::{DataType, Result, SqlError, SqlState};

use super::DdlBinder;
use crate::bind::At;
use crate::bind::operator::shown;
use crate::ddl::Ddl;
use crate::parse::{Setting, Subject, TableName};

/// The options that tell PostgreSQL's planner about an operator.
const PLANNING: [&str; 6] = ["commutator", "negator", "restrict", "join", "hashes", "merges"];

fn invalid(message: String) -> SqlError {
    SqlError::new(SqlState::INVALID_FUNCTION_DEFINITION, message)
}

/// The value of such an option; `None` where it turns the option off.
fn planning_value(option: &Setting) -> Option<String> {
    match option.name.as_str() {
        "commutator" | "negator" => Some(option.symbol()),
        "restrict" | "join" => Some(option.text()).filter(|name| name != "none"),
        _ => (!matches!(&*option.text(), "false" | "off" | "0")).then(String::new),
    }
}

impl DdlBinder<'_> {
    /// The operator that DROP, ALTER and COMMENT name.
    pub(super) fn named_operator(&self, s: &Subject) -> Result<Arc<OperatorDesc>> {
        let (symbol, schema) = s.name.parts.split_last().expect("an operator has a symbol");
        schema.last().map_or(Ok(()), |schema| self.resolver.check_schema(schema))?;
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

    /// `ALTER OPERATOR ... SET (...)`. Only the estimators may change once they are set.
    pub(super) fn alter_operator(&self, what: &Subject, options: &[Setting]) -> Result<Ddl> {
        let before = self.named_operator(what)?;
        let mut operator = OperatorDesc::clone(&before);
        for option in options {
            let name = option.name.as_str();
            if !PLANNING.contains(&name) {
                let is_known = matches!(name, "leftarg" | "rightarg" | "function" | "procedure");
                let fault = if is_known { "cannot be changed" } else { "not recognized" };
                return Err(SqlError::new(
                    SqlState::SYNTAX_ERROR,
                    format!("operator attribute \"{name}\" {fault}"),
                ));
            }
            let (old, new) = (self.planned(&before, name), planning_value(option));
            if !matches!(name, "restrict" | "join") && old.is_some() && old != new {
                return Err(invalid(format!(
                    "operator attribute \"{name}\" cannot be changed if it has already been set"
                )));
            }
            operator.planning.retain(|(own, _)| own != name);
            operator.planning.extend(new.map(|value| (name.to_owned(), value)));
        }
        self.check_planning(&operator)?;
        Ok(Ddl::ReplaceObject(Object::Operator(Arc::new(operator))))
    }

    /// The value of an option. An operator is also the commutator or the negator of one that names it so.
    fn planned(&self, operator: &OperatorDesc, option: &str) -> Option<String> {
        let related = self.ctx.snapshot.related_operator(operator, option);
        let related = related.filter(|_| matches!(option, "commutator" | "negator"));
        operator.option(option).or(related.map(|other| other.head.name.as_str())).map(str::to_owned)
    }

    fn check_planning(&self, operator: &OperatorDesc) -> Result<()> {
        let symbol = operator.head.name.as_str();
        for (option, value) in &operator.planning {
            let option = option.as_str();
            if operator.operands.len() == 1 && !matches!(option, "negator" | "restrict") {
                return Err(invalid(format!("only binary operators can have the attribute \"{option}\"")));
            }
            if operator.result != DataType::Bool && option != "commutator" {
                return Err(invalid(format!("only boolean operators can have the attribute \"{option}\"")));
            }
            if option == "negator" && value == symbol {
                return Err(invalid("operator cannot be its own negator".to_owned()));
            }
            // The estimators are not looked up: those of a dump may be C functions, which could not be restored.
            if matches!(option, "commutator" | "negator")
                && let Some(other) = self.ctx.snapshot.related_operator(operator, option)
                && let Some(third) = self.planned(other, option).filter(|third| third != symbol)
            {
                return Err(invalid(format!(
                    "{option} operator {value} is already the {option} of operator {third}"
                )));
            }
        }
        Ok(())
    }

    pub(super) fn create_operator(&mut self, name: &TableName, options: &[Setting]) -> Result<Ddl> {
        let (schema, symbol) = self.place_of(&name.parts).at(name.position)?;
        let (mut left, mut right, mut function, mut planning) =
            (None, None, None, Vec::<(String, String)>::new());
        for option in options {
            let ty =
                || Ok::<_, SqlError>(self.routine_type(&option.data_type(self.source)?)?.without_modifier());
            match option.name.as_str() {
                "leftarg" => left = Some(ty()?),
                "rightarg" => right = Some(ty()?),
                "function" | "procedure" => function = Some(option.function(self.source)?),
                name if PLANNING.contains(&name) => {
                    planning.extend(planning_value(option).map(|value| (name.to_owned(), value)));
                }
                // Old definitions named the operators of a merge join.
                "sort1" | "sort2" | "ltcmp" | "gtcmp" => planning.push(("merges".to_owned(), String::new())),
                other => {
                    let message = format!("operator attribute \"{other}\" not recognized");
                    self.effects.tell(SqlState::SYNTAX_ERROR, message);
                }
            }
        }
        planning.dedup();
        let function = function.ok_or_else(|| invalid("operator function must be specified".to_owned()))?;
        let right =
            right.ok_or_else(|| invalid("operator right argument type must be specified".to_owned()))?;
        let operands: Vec<DataType> = left.into_iter().chain([right]).collect();
        let (function, result) = self.callee(&function, &operands)?;
        let head = super::user_type::new_head(schema, symbol);
        let operator = OperatorDesc { head, operands, result, function, planning };
        self.check_planning(&operator)?;
        let is_same =
            |o: &Arc<OperatorDesc>| o.head.schema == schema && o.signature() == operator.signature();
        if self.ctx.snapshot.operators().any(is_same) {
            let message = format!("operator {} already exists", operator.head.name);
            return Err(SqlError::new(SqlState::DUPLICATE_FUNCTION, message));
        }
        Ok(Ddl::CreateObject(Object::Operator(Arc::new(operator))))
    }
}
