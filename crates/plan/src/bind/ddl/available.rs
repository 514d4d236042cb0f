//! Makes databases and tables available. `CatalogSnapshot::check_available` checks the resulting descriptors.

use meridian_catalog::{
    Copies, Hint, MergeRule, NamedPart, Part, Privileges, Quorums, ROW_STAMPS, Returns, RoutineVolatility,
    TableRef, index_parameters_text, quote_ident,
};
use meridian_datum::{DataType, Result, SqlError, SqlState};
use meridian_types::Gate;

use super::{BoundDdl, DdlBinder};
use crate::bind::At;
use crate::bind::definition::{Definition, definition_of};
use crate::ddl::{AlterAction, Ddl, NewColumn};
use crate::parse::{AvailableSyntax, RuleSyntax, TableName};

impl DdlBinder<'_> {
    pub(super) fn set_available(&mut self, s: &AvailableSyntax) -> Result<BoundDdl> {
        Ok(match s {
            AvailableSyntax::Database { name, options } => {
                (self.set_copies(name, options.as_deref())?, "ALTER DATABASE")
            }
            AvailableSyntax::Table { name, if_exists, rules, options } => {
                let table = self.altered(&name.parts, name.position, *if_exists)?;
                (table.map_or(Ok(Ddl::Nothing), |t| self.make_available(t, rules, options))?, "ALTER TABLE")
            }
        })
    }

    fn set_copies(&self, name: &str, options: Option<&[(String, String)]>) -> Result<Ddl> {
        let database = self.own_database(name)?;
        let (mut hints, key) = (database.notes.hints.clone(), (Part::Whole, Hint::Available));
        if let Some(options) = options {
            Copies::of(options)?;
            hints.insert(key, index_parameters_text(options).unwrap_or_default());
        } else if let Some(table) = self.ctx.snapshot.available_tables(database.id).next() {
            let message = format!("table \"{}\" of database \"{name}\" is available", table.name);
            return Err(SqlError::new(SqlState::DEPENDENT_OBJECTS_STILL_EXIST, message)
                .with_hint("Make it an ordinary table first: ALTER TABLE ... SET LOCALITY REGIONAL"));
        } else {
            hints.remove(&key);
        }
        Ok(Ddl::Hint { table: database.id.into(), hints })
    }

    /// The hidden column for a table that becomes available.
    fn stamps_column(&self) -> Result<NewColumn> {
        let name = self.ctx.database;
        if self.ctx.snapshot.database(name).is_none_or(|database| database.copies().is_none()) {
            let message = format!("database \"{name}\" has no copies for available tables");
            let hint = format!("ALTER DATABASE {} SET AVAILABLE (copies_per_region = 1)", quote_ident(name));
            return Err(SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message).with_hint(hint));
        }
        Ok(NewColumn { hidden: true, ..NewColumn::plain(ROW_STAMPS.to_owned(), DataType::Bytea) })
    }

    fn options_hint(&self, before: Quorums, options: &[(String, String)]) -> Result<String> {
        let after = before.with(options)?;
        if after.rejects_duplicates && !self.ctx.snapshot.has(Gate::Available4) {
            return Err(SqlError::unsupported(
                "on_duplicate = reject before the cluster's upgrade is complete",
            )
            .with_hint("Finish the upgrade with SET CLUSTER SETTING version = 4."));
        }
        Ok(after.hint())
    }

    /// `LOCALITY AVAILABLE` of a new table.
    pub(super) fn define_available(&self, options: &[(String, String)], d: &mut Definition) -> Result<()> {
        // Expressions of indexes are numbered behind all columns.
        let behind = d.columns.len();
        let places = d.indexes.iter_mut().flat_map(|i| &mut i.columns);
        places.filter(|(place, _)| *place >= behind).for_each(|(place, _)| *place += 1);
        d.columns.push(self.stamps_column()?);
        d.set_hint(&NamedPart::Whole, Hint::Available, Some(self.options_hint(Quorums::default(), options)?));
        Ok(())
    }

    fn make_available(
        &mut self,
        table: TableRef,
        rules: &[(String, RuleSyntax)],
        options: &[(String, String)],
    ) -> Result<Ddl> {
        let mut d = definition_of(self.ctx.snapshot, &table);
        d.set_hint(&NamedPart::Whole, Hint::Available, Some(self.options_hint(table.quorums(), options)?));
        for (name, rule) in rules {
            let Some(ordinal) = d.columns.iter().position(|c| c.name == *name && !c.hidden) else {
                let message = format!("column \"{name}\" of relation \"{}\" does not exist", table.name);
                return Err(SqlError::new(SqlState::UNDEFINED_COLUMN, message));
            };
            self.merge_rule(rule, ordinal, &mut d)?;
        }
        let set = |(part, hint, value)| AlterAction::SetHint(part, hint, Some(value));
        let mut actions: Vec<AlterAction> = d.hints.into_iter().map(set).collect();
        if !table.is_available() {
            actions.push(AlterAction::AddColumn { column: self.stamps_column()?, default: None });
        }
        Ok(Ddl::AlterTable { table, actions })
    }

    /// `MERGE rule` of a column.
    pub(super) fn merge_rule(&mut self, rule: &RuleSyntax, ordinal: usize, d: &mut Definition) -> Result<()> {
        let column = &d.columns[ordinal];
        let part = NamedPart::Column(column.name.clone());
        if d.hint(&part, Hint::Merge).is_some() {
            let message = format!("multiple merge rules specified for column \"{}\"", column.name);
            return Err(SqlError::new(SqlState::SYNTAX_ERROR, message));
        }
        let rule = match rule {
            RuleSyntax::Word(rule) => *rule,
            RuleSyntax::Using(name) => self.merge_function(name, &column.ty).at(name.position)?,
        };
        d.set_hint(&part, Hint::Merge, Some(rule.hint()));
        Ok(())
    }

    fn merge_function(&mut self, name: &TableName, ty: &DataType) -> Result<MergeRule> {
        let (ty, shown) = (ty.base().without_modifier(), name.parts.join("."));
        let fits = |other: &DataType| other.base().same_type(&ty);
        let mut all = self.resolver.routines_on_path(&crate::parse::dotted::join(&name.parts)).into_iter();
        let Some(function) = all.find(|f| f.inputs().count() == 3 && f.inputs().all(|p| fits(&p.ty))) else {
            let message = format!("function {shown}({ty}, {ty}, {ty}) does not exist");
            return Err(SqlError::new(SqlState::UNDEFINED_FUNCTION, message));
        };
        let is_plain = !function.is_procedure && !function.returns_set && function.aggregate.is_none();
        let must = if !is_plain || !matches!(&function.returns, Returns::Value(result) if fits(result)) {
            format!("return one value of type {ty}")
        } else if function.volatility != RoutineVolatility::Immutable {
            "be marked IMMUTABLE".to_owned()
        } else if function.head.id.is_temporary() {
            "not be temporary".to_owned()
        } else {
            self.effects.note_use(function.head.id);
            self.may_use(function.head.id, Privileges::EXECUTE)?;
            return Ok(MergeRule::Using(function.head.id));
        };
        Err(SqlError::new(SqlState::INVALID_OBJECT_DEFINITION, format!("merge function {shown} must {must}")))
    }
}

/// The change that makes an available table an ordinary one; `None` for any other table.
pub(super) fn make_ordinary(table: &TableRef) -> Option<Ddl> {
    let column = table.stamps_ordinal()?;
    let mut actions = vec![
        AlterAction::DropColumn { column, indexes: Vec::new(), checks: Vec::new() },
        AlterAction::SetHint(NamedPart::Whole, Hint::Available, None),
    ];
    let ruled = table.columns.iter().filter(|c| table.merge_rule(c.id).is_some());
    actions.extend(ruled.map(|c| AlterAction::SetHint(NamedPart::Column(c.name.clone()), Hint::Merge, None)));
    Some(Ddl::AlterTable { table: table.clone(), actions })
}
