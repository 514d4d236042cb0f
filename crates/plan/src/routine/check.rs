//! What is wrong with a body in PL/pgSQL however it is called. CREATE FUNCTION refuses it, as PostgreSQL does.

use meridian_catalog::{Returns, RoutineDesc};
use meridian_datum::{DataType, Result, SqlError, SqlState};

use super::BodyRules;
use super::syntax::{Action, Block, Declaration, Declared, Level, Opened, Over, Sql, Step};

const MISSING_EXPRESSION: &str = "missing expression at or near \";\"";
const RETURNS_VOID: &str = "RETURN cannot have a parameter in function returning void";

/// Checks the body of a routine, or of a DO. Returns the warnings about shadowed variables.
pub(crate) fn check_body(
    block: &Block,
    routine: Option<&RoutineDesc>,
    rules: BodyRules,
) -> Result<Vec<String>> {
    let mut checker = Checker {
        routine,
        shadowing: rules.shadowing,
        declared: Vec::new(),
        names: vec!["found"],
        labels: Vec::new(),
        warnings: Vec::new(),
    };
    if let Some(routine) = routine {
        checker.names.extend(routine.parameters.iter().map(|p| p.name.as_str()));
        checker.labels.push((Some(routine.head.name.as_str()), false));
        if routine.returns == Returns::Trigger {
            checker.names.extend(["new", "old"]);
        }
    }
    checker.block(block)?;
    Ok(checker.warnings)
}

struct Checker<'a> {
    routine: Option<&'a RoutineDesc>,
    shadowing: Option<Level>,
    /// The declarations in force, the innermost last.
    declared: Vec<&'a Declaration>,
    /// The names of all variables in force, including parameters and those of loops.
    names: Vec<&'a str>,
    /// The labels of the enclosing blocks and loops, with `true` for a loop.
    labels: Vec<(Option<&'a str>, bool)>,
    warnings: Vec<String>,
}

impl<'a> Checker<'a> {
    fn block(&mut self, block: &'a Block) -> Result<()> {
        let outer = (self.declared.len(), self.names.len());
        for declaration in &block.declarations {
            let name = declaration.name.as_str();
            if self.names[outer.1..].contains(&name) {
                return Err(syntax(format!("duplicate declaration at or near \"{name}\"")));
            }
            self.check_shadowing(name)?;
            if let Declared::Cursor { parameters, .. } = &declaration.what {
                parameters.iter().try_for_each(|(name, _)| self.check_shadowing(name))?;
            }
            self.names.push(name);
        }
        self.declared.extend(&block.declarations);
        self.labels.push((block.label.as_deref(), false));
        self.steps(&block.steps)?;
        block.handlers.iter().try_for_each(|handler| self.steps(&handler.steps))?;
        self.labels.pop();
        self.declared.truncate(outer.0);
        self.names.truncate(outer.1);
        Ok(())
    }

    fn check_shadowing(&mut self, name: &str) -> Result<()> {
        let Some(level) = self.shadowing.filter(|_| self.names.contains(&name)) else { return Ok(()) };
        let message = format!("variable \"{name}\" shadows a previously defined variable");
        if level == Level::Exception {
            return Err(SqlError::new(SqlState::DUPLICATE_ALIAS, message));
        }
        self.warnings.push(message);
        Ok(())
    }

    /// EXIT leaves a loop or a labelled block. CONTINUE needs a loop.
    fn leave(&self, goes_on: bool, label: Option<&str>) -> Result<()> {
        let Some(label) = label else {
            return match (self.labels.iter().any(|(_, is_loop)| *is_loop), goes_on) {
                (true, _) => Ok(()),
                (false, true) => Err(syntax("CONTINUE cannot be used outside a loop".to_owned())),
                (false, false) => {
                    Err(syntax("EXIT cannot be used outside a loop, unless it has a label".to_owned()))
                }
            };
        };
        match self.labels.iter().rfind(|(own, _)| *own == Some(label)) {
            None => Err(syntax(format!(
                "there is no label \"{label}\" attached to any block or loop enclosing this statement"
            ))),
            Some((_, false)) if goes_on => {
                Err(syntax(format!("block label \"{label}\" cannot be used in CONTINUE")))
            }
            Some(_) => Ok(()),
        }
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
            Action::Loop { label, over, steps } => {
                let outer = self.names.len();
                if let Over::Cursor { cursor, arguments, .. } = over {
                    self.cursor(cursor, arguments)?;
                }
                if let Over::Cursor { variable, .. } | Over::Numbers { variable, .. } = over {
                    self.names.push(variable);
                }
                self.labels.push((label.as_deref(), true));
                self.steps(steps)?;
                self.labels.pop();
                self.names.truncate(outer);
                Ok(())
            }
            Action::Leave { goes_on, label, .. } => self.leave(*goes_on, label.as_deref()),
            Action::Open { cursor, what: Opened::Own(arguments), .. } if cursor.path.len() == 1 => {
                self.cursor(&cursor.path[0], arguments)
            }
            Action::Return(value) => self.returned(value.as_ref()),
            Action::ReturnNext(_) if !self.routine.is_some_and(|routine| routine.returns_set) => {
                Err(mismatch("cannot use RETURN NEXT in a non-SETOF function"))
            }
            Action::ReturnNext(value) => {
                match (self.routine.is_some_and(|routine| routine.outputs().next().is_some()), value) {
                    (true, Some(_)) => {
                        Err(mismatch("RETURN NEXT cannot have a parameter in function with OUT parameters"))
                    }
                    (false, None) => Err(syntax(MISSING_EXPRESSION.to_owned())),
                    _ => Ok(()),
                }
            }
            Action::ReturnQuery(_) if !self.routine.is_some_and(|routine| routine.returns_set) => {
                Err(mismatch("cannot use RETURN QUERY in a non-SETOF function"))
            }
            _ => Ok(()),
        }
    }

    fn returned(&self, value: Option<&Sql>) -> Result<()> {
        let Some(routine) = self.routine else {
            return value.map_or(Ok(()), |_| Err(mismatch(RETURNS_VOID)));
        };
        let takes_none = if routine.is_procedure {
            return value
                .map_or(Ok(()), |_| Err(syntax("RETURN cannot have a parameter in a procedure".to_owned())));
        } else if routine.returns_set {
            Some("RETURN cannot have a parameter in function returning set")
        } else if routine.outputs().next().is_some() {
            Some("RETURN cannot have a parameter in function with OUT parameters")
        } else if matches!(routine.returns, Returns::Value(DataType::Void) | Returns::EventTrigger) {
            Some(RETURNS_VOID)
        } else {
            None
        };
        match (takes_none, value) {
            (Some(message), Some(_)) => Err(mismatch(message)),
            (None, None) => Err(syntax(MISSING_EXPRESSION.to_owned())),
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
