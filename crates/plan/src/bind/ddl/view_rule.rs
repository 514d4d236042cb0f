//! `CREATE RULE "_RETURN"`, with which dumps of old PostgreSQL versions define a view that is part of a dependency cycle.
//!
//! They create an empty table first, then the objects that need it, and then the rule, which turns the table into a view.

use std::sync::Arc;

use meridian_catalog::{Head, Notes, Object, Relation, TableRef, ViewDesc};
use meridian_datum::{DataType, Datum, Result, SqlError, SqlState};
use meridian_types::Gate;

use super::DdlBinder;
use crate::ddl::{AlterAction, Ddl};
use crate::expr::Expr;
use crate::parse::CreateView;
use crate::partition::EMPTY_CHECK;

impl DdlBinder<'_> {
    pub(super) fn view_rule(&mut self, v: &CreateView) -> Result<Ddl> {
        let (mut columns, query, _) = self.view_query(v)?;
        let base = v.query.query().and_then(|query| self.resolver.base_of(query));
        if base.is_none() {
            columns.iter_mut().for_each(|c| c.source = None);
        }
        if let Some(Relation::Object(Object::View(known))) = self.resolver.find_relation(&v.name.parts)? {
            if !v.or_replace {
                let message = format!("\"{}\" is already a view", known.head.name);
                return Err(SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message));
            }
            super::view::check_columns(&known.columns, &columns)?;
            columns
                .iter_mut()
                .zip(&known.columns)
                .for_each(|(new, old)| new.default.clone_from(&old.default));
            let view = ViewDesc { columns, query, base, ..ViewDesc::clone(&known) };
            return Ok(Ddl::ReplaceObject(Object::View(Arc::new(view))));
        }
        let table = self.resolver.stored_table(&v.name.parts, v.name.position)?;
        self.owner_of(table.id.into())?;
        self.check_convertible(&table)?;
        let own: Vec<_> = table.columns.iter().filter(|c| !c.hidden).collect();
        // Other objects refer to columns by number, and a view's numbers have no gaps.
        let fits = own.iter().zip(&columns).zip(1..).all(|((old, new), number)| {
            old.id.0 == number && old.name == new.name && old.ty.of_values().same_type(&new.ty.of_values())
        });
        if !fits || own.len() != columns.len() {
            let message =
                format!("SELECT rule's target list does not match the columns of \"{}\"", table.name);
            return Err(SqlError::new(SqlState::INVALID_OBJECT_DEFINITION, message));
        }
        columns.iter_mut().zip(own).for_each(|(new, old)| new.default.clone_from(&old.default));
        let notes = Notes {
            comments: table.notes.comments.clone(),
            grants: table.notes.grants.clone(),
            ..Notes::default()
        };
        let head = Head {
            id: table.id.into(),
            schema: table.schema,
            name: table.name.clone(),
            owner: table.owner.clone(),
            notes,
        };
        let view = ViewDesc { head, columns, query, check_option: None, base, options: Vec::new() };
        let condition = Expr::Const(Datum::Bool(false), DataType::Bool);
        let is_empty =
            AlterAction::LookAtRows { name: EMPTY_CHECK.to_owned(), condition, text: "false".to_owned() };
        Ok(Ddl::Several(vec![
            Ddl::AlterTable { table, actions: vec![is_empty] },
            Ddl::ReplaceObject(Object::View(Arc::new(view))),
        ]))
    }

    fn check_convertible(&self, table: &TableRef) -> Result<()> {
        let (snapshot, notes) = (self.ctx.snapshot, &table.notes);
        if table.partition.is_some() || table.partitioning.is_some() || table.materialized.is_some() {
            return Err(SqlError::new(
                SqlState::WRONG_OBJECT_TYPE,
                format!("cannot convert \"{}\" to a view", table.name),
            ));
        }
        if !snapshot.has(Gate::Catalog3) {
            return Err(SqlError::unsupported("CREATE RULE before the cluster's upgrade is complete"));
        }
        let needs_table = |id| {
            matches!(
                snapshot.object(id),
                Some(Object::Publication(_) | Object::Statistics(_) | Object::Sequence(_) | Object::Type(_))
            )
        };
        let obstacles = [
            (!notes.triggers.is_empty() || !table.foreign_keys.is_empty(), "triggers"),
            (!table.has_row_id() || !table.indexes.is_empty(), "indexes"),
            (snapshot.has_heirs(table.id), "child tables"),
            (!notes.lineage.parents.is_empty(), "parent tables"),
            (notes.security.enabled || !notes.security.policies.is_empty(), "row security"),
            (table.columns.iter().any(|c| c.generated), "generated columns"),
            (
                snapshot.users(table.id.into()).iter().any(|r| needs_table(r.from.0)),
                "dependents that need a table",
            ),
        ];
        let Some((_, what)) = obstacles.iter().find(|(holds, _)| *holds) else {
            return self.refuse_stored(table.id.into(), &[]);
        };
        let message = format!("could not convert table \"{}\" to a view because it has {what}", table.name);
        Err(SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message))
    }
}
