//! What is wrong with a body in PL/pgSQL however it is called. CREATE FUNCTION refuses it, as PostgreSQL does.

use meridian_catalog::{Returns, RoutineDesc};
use meridian_datum::{DataType, Result, SqlError, SqlState};

use super::syntax::{Action, Block, Declaration, Declared, Opened, Over, Sql, Step};

pub(crate) fn check_body(block: &Block, routine: &RoutineDesc) -> Result<()> {
    Checker { routine, declared: Vec::new() }.block(block)
}

struct Checker<'a> {
    routine: &'a RoutineDesc,
    /// The declarations in force, the innermost last.
    declared: Vec<&'a Declaration>,
}

impl<'a> Checker<'a> {
    fn block(&mut self, block: &'a Block) -> Result<()> {
        let outer = self.declared.len();
        self.declared.extend(&block.declarations);
        self.steps(&block.steps)?;
        block.handlers.iter().try_for_each(|handler| self.steps(&handler.steps))?;
        self.declared.truncate(outer);
        Ok(())
    }

    fn steps(&mut self, steps: &'a [Step]) -> Result<()> {
        steps.iter().try_for_each(|step| self.action(&step.action))
    }

    fn action(&mut self, action: &'a Action) -> Result<()> {
        match action {
            Action::Block(block) => self.block(block),
            Action::If(branches, otherwise) => {
                branches.iter().try_for_each(|(_, steps)| self.steps(steps))?;
                self.steps(otherwise)
            }
            Action::Case { branches, otherwise, .. } => branches
                .iter()
                .map(|(_, steps)| steps)
                .chain(otherwise)
                .try_for_each(|steps| self.steps(steps)),
            Action::Loop { over, steps, .. } => {
                if let Over::Cursor { cursor, arguments, .. } = over {
                    self.cursor(cursor, arguments)?;
                }
                self.steps(steps)
            }
            Action::Open { cursor, what: Opened::Own(arguments), .. } if cursor.path.len() == 1 => {
                self.cursor(&cursor.path[0], arguments)
            }
            Action::Return(value) => self.returned(value.as_ref()),
            Action::ReturnNext(_) if !self.routine.returns_set => {
                Err(mismatch("cannot use RETURN NEXT in a non-SETOF function"))
            }
            Action::ReturnQuery(_) if !self.routine.returns_set => {
                Err(mismatch("cannot use RETURN QUERY in a non-SETOF function"))
            }
            _ => Ok(()),
        }
    }

    fn returned(&self, value: Option<&Sql>) -> Result<()> {
        let routine = self.routine;
        let takes_none = if routine.is_procedure {
            return value
                .map_or(Ok(()), |_| Err(syntax("RETURN cannot have a parameter in a procedure".to_owned())));
        } else if routine.returns_set {
            Some("RETURN cannot have a parameter in function returning set")
        } else if routine.outputs().next().is_some() {
            Some("RETURN cannot have a parameter in function with OUT parameters")
        } else if matches!(routine.returns, Returns::Value(DataType::Void) | Returns::EventTrigger) {
            Some("RETURN cannot have a parameter in function returning void")
        } else {
            None
        };
        match (takes_none, value) {
            (Some(message), Some(_)) => Err(mismatch(message)),
            (None, None) => Err(syntax("missing expression at or near \";\"".to_owned())),
            _ => Ok(()),
        }
    }

    /// A cursor that is opened with its own query gets one value for each of its parameters.
    fn cursor(&self, name: &str, arguments: &[(Option<String>, Sql)]) -> Result<()> {
        let parameters = match self.declared.iter().rfind(|d| d.name == name).map(|d| &d.what) {
            Some(Declared::Cursor { parameters, .. }) => parameters,
            Some(Declared::Variable { .. }) => {
                return Err(syntax(format!("cursor \"{name}\" is not bound to a query")));
            }
            Some(Declared::Alias(_)) | None => return Ok(()),
        };
        let mut given = vec![false; parameters.len()];
        for (at, (named, _)) in arguments.iter().enumerate() {
            let place = match named {
                None if at < parameters.len() => at,
                None => return Err(syntax(format!("too many arguments for cursor \"{name}\""))),
                Some(named) => parameters
                    .iter()
                    .position(|(parameter, _)| parameter == named)
                    .ok_or_else(|| syntax(format!("cursor \"{name}\" has no argument named \"{named}\"")))?,
            };
            if std::mem::replace(&mut given[place], true) {
                let parameter = &parameters[place].0;
                return Err(syntax(format!(
                    "value for parameter \"{parameter}\" of cursor \"{name}\" specified more than once"
                )));
            }
        }
        if given.contains(&false) {
            return Err(syntax(format!("not enough arguments for cursor \"{name}\"")));
        }
        Ok(())
    }
}

fn syntax(message: String) -> SqlError {
    SqlError::new(SqlState::SYNTAX_ERROR, message)
}

fn mismatch(message: &'static str) -> SqlError {
    SqlError::new(SqlState::DATATYPE_MISMATCH, message)
}
