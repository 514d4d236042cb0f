//! Writes under `import_rows`, whose rows another server has accepted already.

use meridian_catalog::ColumnDesc;

use super::Binder;
use super::ddl::is_immutable;
use crate::expr::Expr;

impl Binder<'_> {
    /// `true` if written rows must meet a check of a table or a domain.
    ///
    /// An imported row may be older than a check that is NOT VALID, or have met a check at another time or beside other
    /// rows. A routine would also run with the importer's privileges.
    pub(super) fn enforces(&self, condition: &Expr, is_validated: bool) -> bool {
        !self.ctx.steering.imports_rows
            || is_validated
                && is_immutable(condition)
                && !condition.any(&mut |e| matches!(e, Expr::Routine { .. }))
    }

    /// `true` if an update may set this column although it is `GENERATED ALWAYS AS IDENTITY`.
    pub(super) fn overrides_identity(&self, column: &ColumnDesc) -> bool {
        self.ctx.steering.imports_rows && !column.generated
    }
}
