//! The types of the parameters `$1`, `$2`, ...

use meridian_datum::{DataType, Result, SqlError, SqlState};

use super::At;
use crate::expr::Expr;

/// JDBC writes a parameter of type `void` in the place of each OUT parameter of a function. Removes those from a
/// call's arguments and from their names.
pub(super) fn drop_out_placeholders(args: &mut Vec<(Expr, u32)>, names: &mut Vec<Option<String>>) {
    let is_argument = |(e, _): &(Expr, u32)| !matches!(e, Expr::Param { ty: DataType::Void, .. });
    let mut kept = args.iter().map(is_argument);
    names.retain(|_| kept.next().unwrap_or(true));
    args.retain(is_argument);
}

/// The error 42P02 for a parameter such as `$1`.
pub(super) fn undefined(text: &str, position: u32) -> SqlError {
    SqlError::new(SqlState::UNDEFINED_PARAMETER, format!("there is no parameter {text}")).at(position)
}

/// Fails with 42P02 if an expression that is computed without its statement's parameters mentions one.
pub(super) fn refuse_in(expr: &Expr) -> Result<()> {
    let mut found = None;
    expr.any(&mut |part| {
        if let Expr::Param { index, .. } = part {
            found = Some(*index);
        }
        found.is_some()
    });
    found.map_or(Ok(()), |index| Err(undefined(&format!("${}", index + 1), 0)))
}

#[derive(Debug, Default)]
pub(crate) struct Params {
    /// `Unknown` until the client declares the type or the binder infers it from the context.
    pub(super) types: Vec<DataType>,
    /// The position of each parameter's first mention, or 0.
    positions: Vec<u32>,
    /// The parameters that got their type from a cast to a domain, with that domain.
    pub(crate) domains: Vec<(usize, DataType)>,
    /// The parameters that got their type from a domain whose base type has a modifier, with that base type.
    pub(crate) modified: Vec<(usize, DataType)>,
}

impl Params {
    pub(super) fn new(declared: &[DataType]) -> Self {
        Params { types: declared.to_vec(), ..Params::default() }
    }

    /// JDBC declares the OUT parameters of a CALL as `void`. They get their types from the procedure.
    pub(super) fn forget_void_types(&mut self) {
        self.types.iter_mut().filter(|ty| **ty == DataType::Void).for_each(|ty| *ty = DataType::Unknown);
    }

    /// Records a mention of a parameter, and returns its type as known so far.
    pub(super) fn mention(&mut self, index: usize, position: u32) -> DataType {
        if self.types.len() <= index {
            self.types.resize(index + 1, DataType::Unknown);
        }
        if self.positions.len() <= index {
            self.positions.resize(index + 1, 0);
        }
        if self.positions[index] == 0 {
            self.positions[index] = position;
        }
        self.types[index].clone()
    }

    /// Records a written cast, if it gives a parameter a domain as its type.
    pub(super) fn note_cast(&mut self, value: &Expr, to: &DataType) {
        if let Expr::Param { index, ty: DataType::Unknown } = value
            && to.is_domain()
            && !matches!(to, DataType::Array(_))
        {
            self.domains.push((*index, to.clone()));
        }
    }

    /// Records a value that is about to become one of a domain over `base`.
    pub(super) fn note_domain(&mut self, value: &Expr, base: &DataType) {
        if let Expr::Param { index, ty: DataType::Unknown } = value
            && *base != base.without_modifier()
        {
            self.modified.push((*index, base.clone()));
        }
    }

    /// Fails with 42P02 if a parameter was mentioned.
    pub(super) fn refuse_any(&self) -> Result<()> {
        let Some(index) = self.positions.iter().position(|p| *p > 0) else { return Ok(()) };
        Err(undefined(&format!("${}", index + 1), self.positions[index]))
    }

    /// Returns the types, or 42P18 if one is still unknown.
    pub(crate) fn finish(self) -> Result<Vec<DataType>> {
        let Some(index) = self.types.iter().position(|ty| *ty == DataType::Unknown) else {
            return Ok(self.types);
        };
        let message = format!("could not determine data type of parameter ${}", index + 1);
        let position = self.positions.get(index).copied().unwrap_or(0);
        Err(SqlError::new(SqlState::INDETERMINATE_DATATYPE, message).at(position))
    }
}
