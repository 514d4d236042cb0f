//! The functions on a transaction's id in a database with `transaction_ids = dense`.

use meridian_datum::{DataType, Datum};
use meridian_introspection::CatalogFunction as F;

use super::Binder;
use crate::expr::Expr;

impl Binder<'_> {
    /// An argument for such a function that draws the id first. The draw is awaited, and the function itself is not.
    pub(super) fn draw_of_id(&mut self, function: F) -> Option<Expr> {
        let assigns = match function {
            F::TransactionId | F::FullTransactionId => true,
            F::AssignedTransactionId | F::AssignedFullTransactionId => false,
            _ => return None,
        };
        self.ctx.snapshot.database(self.ctx.database)?.dense_era()?;
        self.effects.has_effects = true;
        let args = vec![Expr::Const(Datum::Bool(assigns), DataType::Bool)];
        Some(Expr::Session { function: F::DrawTransactionId, args })
    }
}
