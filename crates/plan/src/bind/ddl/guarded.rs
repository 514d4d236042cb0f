//! The syntax for which PostgreSQL stops a table's writers, whether or not the statement then changes anything.

use meridian_catalog::TableDesc;

use super::DdlBinder;
use crate::ddl::guards::stops_writers;
use crate::parse::ddl::TableAction;

impl DdlBinder<'_> {
    pub(super) fn guard(&mut self, table: &TableDesc) {
        self.effects.guarded.push(table.id.into());
    }
}

/// `false` for the actions that PostgreSQL runs under SHARE UPDATE EXCLUSIVE.
pub(super) fn action_guards(action: &TableAction) -> bool {
    match action {
        TableAction::ValidateConstraint { .. } | TableAction::Parameters(Some(_), _) => false,
        TableAction::NotNull { change, .. } => !matches!(change, crate::parse::ddl::NotNullChange::Validate),
        TableAction::Hint(_, hint, _) => stops_writers(*hint),
        TableAction::Parameters(None, parameters) => parameters_guard(parameters),
        TableAction::AddColumn { .. }
        | TableAction::DropColumn { .. }
        | TableAction::AlterColumn { .. }
        | TableAction::AddConstraint { .. }
        | TableAction::DropConstraint { .. }
        | TableAction::AlterConstraint { .. }
        | TableAction::SetKeyIndex { .. }
        | TableAction::RenameTable { .. }
        | TableAction::RenameColumn { .. }
        | TableAction::RenameConstraint { .. }
        | TableAction::Inherit(_)
        | TableAction::NoInherit(_)
        | TableAction::OfType(_)
        | TableAction::RowSecurity { .. }
        | TableAction::Unsupported { .. } => true,
    }
}

/// The parser reads SET TABLESPACE, SET ACCESS METHOD and SET WITHOUT OIDS as a change of no parameter.
pub(super) fn parameters_guard(parameters: &[(String, Option<String>)]) -> bool {
    parameters.is_empty() || parameters.iter().any(|(name, _)| name == "user_catalog_table")
}
