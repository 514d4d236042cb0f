//! Collations that a statement names with COLLATE: two different ones can't order the same texts.
//!
//! An expression has the collation that one of its operands names, if its own value is text. It meets those of its siblings
//! at the operator, function or list that they are operands of.

use meridian_datum::{DataType, Result, SqlError, SqlState};

use super::{At, Binder};
use crate::expr::Expr;
use crate::parse::TableName;

/// What the operands of an expression that have been bound so far name.
pub(super) type Named = Option<String>;

impl Binder<'_> {
    /// Binds an expression, and lets its collation meet those of its siblings. `position` is where it stands.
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
        // Few statements name any.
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

    /// The expression that is being bound has this collation, whatever its operands name.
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

/// The collation that a column of a type is given; `None` for the default.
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
