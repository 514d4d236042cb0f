//! `WHERE CURRENT OF cursor`.
//!
//! The query of a cursor gives the keys of its rows behind its own columns, if each of these is a row of one table. The executor
//! finds the key that the cursor's row has now, and the condition compares it with those of the table that is written.

use meridian_catalog::{CatalogSnapshot, Relation, TableRef};
use meridian_datum::{DataType, Datum, Result, SqlError, SqlState};
use meridian_introspection::CatalogFunction;
use sqlparser::ast;

use super::partition::row_id;
use super::scope::Scope;
use super::select::Item;
use super::{Binder, conjunction, disjunction, name_of, names_of};
use crate::cursor::{CurrentOf, CursorKeys, KeyLayout, place_of};
use crate::expr::Expr;
use crate::logical::ColId;
use crate::parse::markers::current_of;
use crate::routine::KEY_COLUMN;

/// The cursor that a condition names.
pub(super) fn cursor_of(condition: &ast::Expr) -> Option<&str> {
    current_of(condition).map(|cursor| cursor.value.as_str())
}

impl Binder<'_> {
    /// The keys of the rows of a cursor, for its SELECT list.
    pub(super) fn key_items(
        &mut self,
        select: &ast::Select,
        locks: &[ast::LockClause],
        scope: &Scope<'_>,
        parent: &Scope<'_>,
    ) -> Result<Vec<Item>> {
        // In a join, only the table that the query locks by name counts.
        let own = match (scope.from.tables.as_slice(), locks) {
            ([only], _) => Some(only),
            (all, [ast::LockClause { of: Some(name), .. }]) => {
                let name = names_of(name)?.into_iter().next().unwrap_or_default();
                all.iter().find(|table| *table.alias == *name)
            }
            _ => None,
        };
        let Some(own) = own else { return Ok(Vec::new()) };
        let mut factors = select
            .from
            .iter()
            .flat_map(|item| item.joins.iter().map(|join| &join.relation).chain([&item.relation]));
        let name = factors.find_map(|factor| {
            let ast::TableFactor::Table { name, alias, args: None, .. } = factor else { return None };
            let called = alias.as_ref().map(|alias| &alias.name).or(name.0.last()?.as_ident())?;
            (name_of(called) == *own.alias).then_some(name)
        });
        let Some(name) = name else { return Ok(Vec::new()) };
        let parts = names_of(name)?;
        let is_named = matches!(parts.as_slice(), [single] if parent.cte(single).is_some());
        let (Some(Relation::Table(table)), false) = (self.resolver.find_relation(&parts)?, is_named) else {
            return Ok(Vec::new());
        };
        let is_only = self.is_only(super::position_of(name));
        let Some(identity) = Identity::of(self.ctx.snapshot, &table, is_only) else { return Ok(Vec::new()) };
        let width = table.columns.len();
        let of_family = own.columns.get(width).and_then(|tableoid| {
            let col = tableoid.expr.as_column()?;
            self.partitioned.iter().map(|(_, cols)| cols).find(|cols| cols.get(width) == Some(&col))
        });
        let item = |(at, place): (usize, &usize)| {
            let value = match of_family {
                Some(cols) if *place >= width => Expr::column(cols[*place], type_at(&table, *place)),
                _ if *place == width => oid_of(&table),
                _ if *place > width => match row_id(&table) {
                    Some(ordinal) => own.columns.get(ordinal)?.expr.clone(),
                    None => Expr::null(DataType::Int8),
                },
                _ => own.columns.get(*place)?.expr.clone(),
            };
            Some(Item::new(value, format!("{KEY_COLUMN}{at}"), (table.id.oid(), 0)))
        };
        // Without its place in a family, a row of a descendant would pass for one of the parent.
        if identity.places.contains(&width) && of_family.is_none() && !is_only {
            return Ok(Vec::new());
        }
        let Some(items) = identity.places.iter().enumerate().map(item).collect() else {
            return Ok(Vec::new());
        };
        let layout = KeyLayout { table: table.clone(), places: identity.places };
        self.effects.cursors.keys = Some(CursorKeys { layout, are_locked: !locks.is_empty() });
        Ok(items)
    }

    /// The condition that a row of the table is the one on which a cursor stands.
    pub(super) fn current_of(&mut self, cursor: &str, table: &TableRef, cols: &[ColId]) -> Result<Expr> {
        if self.written.is_some() || self.ctx.snapshot.table(table.id).is_none() {
            let message = "WHERE CURRENT OF on a view is not implemented";
            return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message));
        }
        let width = table.columns.len();
        let is_routed = cols.len() > width;
        let Some(identity) = Identity::of(self.ctx.snapshot, table, !is_routed) else {
            return Err(SqlError::unsupported(
                "WHERE CURRENT OF with a table whose descendant has a key column of its own",
            ));
        };
        let tableoid = || if is_routed { Expr::column(cols[width], DataType::Oid) } else { oid_of(table) };
        let clause = self.effects.cursors.current_of.len();
        self.effects.cursors.current_of.push(CurrentOf {
            cursor: cursor.to_owned(),
            variable: self.cursor_variable(cursor),
            layout: KeyLayout { table: table.clone(), places: identity.places.clone() },
            goes_below: is_routed,
        });
        let found = |place: usize| {
            let at =
                identity.places.iter().position(|own| *own == place).expect("keys are made of the places");
            let number = |n: usize| Expr::Const(Datum::Int(n as i64), DataType::Int4);
            let args = vec![number(clause), number(at), Expr::null(type_at(table, place))];
            Expr::Session { function: CatalogFunction::CursorValue, args }
        };
        let mut arms = Vec::new();
        for (key, members) in &identity.keys {
            // A write to the table alone has only the table's own key, which comes first.
            let own_key = table.key_ordinals();
            let key: &[usize] = if is_routed { key } else { &own_key[..] };
            let mut pairs = Vec::new();
            for place in key {
                let column = Expr::column(cols[*place], type_at(table, *place));
                pairs.push((column, found(*place)));
            }
            if identity.has_members() {
                pairs.push((tableoid(), found(width)));
            }
            let same = self.equal_pairs(pairs, 0)?;
            if !is_routed || identity.keys.len() == 1 {
                return Ok(same);
            }
            let is_member = members.iter().map(|member| self.compare("=", tableoid(), oid_of(member), 0));
            arms.push(conjunction(vec![same, disjunction(is_member.collect::<Result<_>>()?)]));
        }
        Ok(disjunction(arms))
    }

    /// The routine's cursor variable of this name.
    fn cursor_variable(&self, name: &str) -> Option<Expr> {
        let mut all = self.ctx.variables.0.iter().flat_map(|row| &row.values).enumerate();
        let (index, variable) = all.find(|(_, variable)| variable.is_bare && *variable.name == *name)?;
        let ty = DataType::from_name("refcursor").expect("a built-in type");
        (variable.ty.of_values() == ty).then_some(Expr::Param { index, ty })
    }
}

/// What tells apart the rows of a table and of the tables below it.
///
/// Places are those of a [`KeyLayout`].
struct Identity {
    /// The places that a cursor keeps. The table's own key comes first.
    places: Vec<usize>,
    /// Each key, with the tables that have it. No table is listed where the table's own key holds for all rows.
    keys: Vec<(Vec<usize>, Vec<TableRef>)>,
}

impl Identity {
    /// `None` if a descendant's key has a column that the table lacks, unless the statement names the table with ONLY.
    fn of(snapshot: &CatalogSnapshot, table: &TableRef, is_only: bool) -> Option<Identity> {
        Identity::of_family(snapshot, table).or_else(|| is_only.then(|| Identity::of_own_key(table)))
    }

    fn of_own_key(table: &TableRef) -> Identity {
        let mut places = table.key_ordinals();
        // The history of a row lies in its partition.
        places.extend(table.partitioning.is_some().then_some(table.columns.len()));
        Identity { places, keys: vec![(table.key_ordinals(), Vec::new())] }
    }

    fn of_family(snapshot: &CatalogSnapshot, table: &TableRef) -> Option<Identity> {
        let mut places = table.key_ordinals();
        let members: Vec<&TableRef> = match &table.partitioning {
            // Without a primary key above them, partitions have keys of their own.
            Some(_) if places.iter().any(|ordinal| table.columns[*ordinal].hidden) => {
                snapshot.partition_tree(table.id).into_iter().filter(|t| t.partitioning.is_none()).collect()
            }
            None if snapshot.has_heirs(table.id) => {
                std::iter::once(table).chain(snapshot.descendants(table.id)).collect()
            }
            _ => Vec::new(),
        };
        if members.is_empty() {
            return Some(Identity::of_own_key(table));
        }
        places.push(table.columns.len());
        let mut keys: Vec<(Vec<usize>, Vec<TableRef>)> = Vec::new();
        for member in members {
            let place = |ordinal: &usize| place_of(table, member, *ordinal);
            let key: Vec<usize> = member.key_ordinals().iter().map(place).collect::<Option<_>>()?;
            for place in &key {
                if !places.contains(place) {
                    places.push(*place);
                }
            }
            match keys.iter_mut().find(|(known, _)| *known == key) {
                Some((_, tables)) => tables.push(member.clone()),
                None => keys.push((key, vec![member.clone()])),
            }
        }
        Some(Identity { places, keys })
    }

    fn has_members(&self) -> bool {
        self.keys.iter().any(|(_, members)| !members.is_empty())
    }
}

fn type_at(table: &TableRef, place: usize) -> DataType {
    match table.columns.get(place) {
        Some(column) => column.ty.of_values(),
        None if place == table.columns.len() => DataType::Oid,
        None => DataType::Int8,
    }
}

fn oid_of(table: &TableRef) -> Expr {
    Expr::Const(Datum::Int(i64::from(table.id.oid())), DataType::Oid)
}
