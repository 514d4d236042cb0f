//! Explicit collations. The operands of one operator, function or list must not name different ones.
//!
//! An expression of a text type inherits the explicit collation of its operands.

use meridian_datum::{DataType, Result, SqlError, SqlState};

use super::{At, Binder};
use crate::expr::Expr;
use crate::parse::TableName;

/// The explicit collation of the operands bound so far.
pub(super) type Named = Option<String>;

impl Binder<'_> {
    /// Binds an expression, and fails if its explicit collation differs from that of an earlier operand.
    pub(super) fn with_collation(
        &mut self,
        position: impl Fn() -> u32,
        bind: impl FnOnce(&mut Self) -> Result<Expr>,
    ) -> Result<Expr> {
        let siblings = self.collations.replace(None);
        let bound = bind(self);
        let own = self.collations.take().flatten();
        self.collations = siblings;
        let bound = bound?;
        if let (Some(siblings), Some(own)) = (&mut self.collations, own)
            && takes_part(bound.ty())
        {
            match siblings {
                Some(first) if *first != own => {
                    let message =
                        format!("collation mismatch between explicit collations \"{first}\" and \"{own}\"");
                    return Err(SqlError::new(SqlState::COLLATION_MISMATCH, message).at(position()));
                }
                _ => *siblings = Some(own),
            }
        }
        Ok(bound)
    }

    /// Sets the collation of the current expression, overriding those of its operands.
    pub(super) fn name_collation(&mut self, name: &str) {
        self.collations = Some(Some(name.to_owned()));
    }
}

fn takes_part(ty: DataType) -> bool {
    match ty {
        DataType::Array(element) => element.is_collatable(),
        other => other.is_collatable(),
    }
}

/// Checks the COLLATE clause of a column. Returns the name to store, or `None` for the default.
pub(super) fn of_column(name: &TableName, ty: &DataType) -> Result<Option<String>> {
    let last = name.last();
    let kept = match last.to_ascii_lowercase().as_str() {
        "c" => Some("C"),
        "posix" => Some("POSIX"),
        "default" | "ucs_basic" => None,
        _ => {
            let message = format!("collation \"{last}\" for encoding \"UTF8\" does not exist");
            return Err(SqlError::new(SqlState::UNDEFINED_OBJECT, message));
        }
    };
    if !takes_part(ty.clone()) {
        let message = format!("collations are not supported by type {}", ty.without_modifier());
        return Err(SqlError::new(SqlState::DATATYPE_MISMATCH, message).at(name.position));
    }
    Ok(kept.map(str::to_owned))
}
