//! The collations of the keys of indexes and partitioned tables.

use meridian_catalog::collation::{DEFAULT, KeyCollation, is_collatable};
use meridian_catalog::{AccessMethod, Direction, Strategy, TableRef};
use meridian_datum::collation::has_keys;
use meridian_datum::{DataType, Result, SqlError, SqlState};
use sqlparser::ast;

use super::DdlBinder;
use crate::bind::collation::{check_collatable, indeterminate};
use crate::bind::definition::Definition;
use crate::bind::expr::{Clause, Cx, strip_nested};
use crate::bind::extension::is_citext;
use crate::bind::{name_of, names_of};
use crate::ddl::{AlterAction, KeyPart, NewColumn, NewIndex};
use crate::parse::ddl::IndexElement;

/// A part of a key without the COLLATE behind it, and the name in that clause.
pub(super) fn split(e: &ast::Expr) -> (&ast::Expr, Option<&ast::ObjectName>) {
    match strip_nested(e) {
        ast::Expr::Collate { expr, collation } => (expr, Some(collation)),
        _ => (e, None),
    }
}

/// The elements of an index without their COLLATE clauses. A column that comes twice keeps its clause, and so is an
/// expression.
pub(super) fn bare(elements: &[IndexElement]) -> Vec<IndexElement> {
    let column = |element: &IndexElement| match strip_nested(split(&element.expr).0) {
        ast::Expr::Identifier(name) => Some(name_of(name)),
        _ => None,
    };
    let bare = |element: &IndexElement| {
        let own = column(element);
        let is_repeated = own.is_some() && elements.iter().filter(|other| column(other) == own).count() > 1;
        IndexElement {
            expr: if is_repeated { &element.expr } else { split(&element.expr).0 }.clone(),
            ..element.clone()
        }
    };
    elements.iter().map(bare).collect()
}

/// A part's collation as an index stores it. Inverted indexes and the classes for patterns order by bytes.
fn for_index(
    collation: Option<KeyCollation>,
    method: AccessMethod,
    class: Option<u32>,
) -> Result<Option<KeyCollation>> {
    let Some(mut own) = collation else { return Ok(None) };
    let class = class.map(meridian_introspection::opclass_name).filter(|name| name.ends_with("_pattern_ops"));
    if let Some(class) = class.filter(|_| own.collator.is_some_and(|c| !c.is_deterministic())) {
        let message = format!("nondeterministic collations are not supported for operator class \"{class}\"");
        return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message));
    }
    own.collator.take_if(|_| class.is_some() || !matches!(method, AccessMethod::Btree | AccessMethod::Hash));
    Ok((own.is_named || own.collator.is_some()).then_some(own))
}

/// Refuses a unique key that finds rows equal which the partition key may put into different partitions.
pub(super) fn check_partitioned(
    index: &NewIndex,
    columns: &[NewColumn],
    key: &[Option<String>],
    collations: &[Option<KeyCollation>],
) -> Result<()> {
    for ((ordinal, _), part) in index.columns.iter().zip(&index.parts) {
        let own = part.collation.and_then(|c| c.collator).filter(|c| !c.is_deterministic());
        let at =
            columns.get(*ordinal).and_then(|c| key.iter().position(|name| name.as_ref() == Some(&c.name)));
        if let (Some(own), Some(at)) = (own, at)
            && collations.get(at).and_then(|c| (*c)?.collator).map(|c| c.name()) != Some(own.name())
        {
            return Err(SqlError::unsupported(
                "a unique key with another collation than the partition key's",
            ));
        }
    }
    Ok(())
}

impl DdlBinder<'_> {
    /// The collation of a part of type `ty`: the `named` one, or else its `own`.
    fn key_collation(
        &mut self,
        ty: &DataType,
        own: Option<u32>,
        named: Option<u32>,
    ) -> Result<Option<KeyCollation>> {
        if !is_collatable(ty) {
            return Ok(None);
        }
        let oid = named.or(own).ok_or_else(|| indeterminate("index expression"))?;
        let collator = self.with_binder(|b| b.collation_rules(oid))?.collator.filter(|_| has_keys(ty));
        Ok(Some(KeyCollation { oid, is_named: own != Some(oid), collator }))
    }

    /// The type of an expression over a row, and its collation unless there is a conflict.
    fn own_collation(&mut self, e: &ast::Expr, d: &Definition) -> Result<(DataType, Option<u32>)> {
        let cols = self.draft.new_cols(d.columns.len());
        self.with_binder(|b| {
            let scope = b.collated_row(d, &cols);
            let bound = b.typed_expr(e, &mut Cx::new(&scope, Clause::IndexExpression))?;
            Ok((bound.ty(), b.derive(&bound)?.oid()))
        })
    }

    fn written_collation(
        &mut self,
        part: &ast::Expr,
        name: Option<&ast::ObjectName>,
        d: &Definition,
    ) -> Result<Option<KeyCollation>> {
        let named = name.map(|name| self.resolver.collation(&names_of(name)?)).transpose()?;
        let (ty, own) = self.own_collation(part, d)?;
        named.map_or(Ok(()), |_| check_collatable(&ty))?;
        self.key_collation(&ty, own, named)
    }

    /// Refuses a key of range partitions that a language orders, but whose bounds have no sort keys.
    fn refuse_bounds_by_bytes(
        &mut self,
        part: &ast::Expr,
        own: Option<KeyCollation>,
        d: &Definition,
    ) -> Result<()> {
        let (ty, _) = self.own_collation(part, d)?;
        let oid = own.map(|own| own.oid).or((ty.base() == DataType::Jsonb).then_some(DEFAULT));
        if let Some(oid) = oid
            && self.with_binder(|b| b.collation_rules(oid))?.collator.is_some()
        {
            return Err(SqlError::unsupported(format!(
                "a range partition key of type {ty} in a language's order"
            ))
            .with_hint("Partition by a text expression, or give the key COLLATE \"C\"."));
        }
        Ok(())
    }

    /// Sets the collations of the parts of a new index.
    pub(super) fn collate_parts(
        &mut self,
        parts: &mut [KeyPart],
        elements: &[IndexElement],
        method: AccessMethod,
        d: &Definition,
    ) -> Result<()> {
        for ((part, written), bare) in parts.iter_mut().zip(elements).zip(bare(elements)) {
            let collation = self.written_collation(&bare.expr, split(&written.expr).1, d)?;
            part.collation = for_index(collation, method, part.class)?;
        }
        Ok(())
    }

    /// The elements of a unique index, with a cast to `text` where a `citext` has an operator class of that type. Such a
    /// class tells cases apart, whereas an index compares as the types of its parts do.
    pub(super) fn telling_cases_apart(
        &mut self,
        elements: &[IndexElement],
        d: &Definition,
    ) -> Result<Vec<IndexElement>> {
        let mut elements = elements.to_vec();
        for element in &mut elements {
            let is_of_text = element.operator_class.as_ref().is_some_and(|class| {
                matches!(
                    class.last(),
                    "text_ops" | "varchar_ops" | "text_pattern_ops" | "varchar_pattern_ops"
                )
            });
            let (part, collation) = split(&element.expr);
            if !is_of_text || !is_citext(&self.own_collation(part, d)?.0) {
                continue;
            }
            let cast = ast::Expr::Cast {
                kind: ast::CastKind::Cast,
                expr: Box::new(part.clone()),
                data_type: crate::parse::parse_type("pg_catalog.text")?,
                format: None,
            };
            element.expr = match collation.cloned() {
                Some(collation) => ast::Expr::Collate { expr: Box::new(cast), collation },
                None => cast,
            };
        }
        Ok(elements)
    }

    /// Refuses a part of a unique key whose rows can be equal with different bytes, which the index compares.
    pub(super) fn check_unique_part(&mut self, ty: &DataType) -> Result<()> {
        if self.with_binder(|b| b.has_nondeterministic_field(ty))? {
            return Err(SqlError::unsupported(format!(
                "a unique key on type {ty}, which has a field with a nondeterministic collation,"
            ))
            .with_hint("Create the unique index on the fields."));
        }
        Ok(())
    }

    /// Refuses a nondeterministic collation in an EXCLUDE constraint, whose index compares bytes.
    pub(super) fn check_excluded(&mut self, elements: &[IndexElement], d: &Definition) -> Result<()> {
        for element in elements {
            let (ty, _) = self.own_collation(&element.expr, d)?;
            self.check_unique_part(&ty)?;
            if self
                .written_collation(&element.expr, None, d)?
                .and_then(|c| c.collator)
                .is_some_and(|c| !c.is_deterministic())
            {
                return Err(not_excluded());
            }
        }
        Ok(())
    }

    /// The parts of a primary key or a unique constraint; none if all order by bytes.
    pub(super) fn constraint_parts(
        &mut self,
        columns: &[(usize, Direction)],
        d: &Definition,
    ) -> Result<Vec<KeyPart>> {
        let mut parts = Vec::with_capacity(columns.len());
        for column in columns.iter().map(|(ordinal, _)| &d.columns[*ordinal]) {
            self.check_unique_part(&column.ty)?;
            let own = self.key_collation(&column.ty, Some(self.resolver.column_collation(column)), None)?;
            parts.push(KeyPart {
                collation: for_index(own, AccessMethod::Btree, None)?,
                ..KeyPart::default()
            });
        }
        Ok(if parts.iter().any(|part| part.collation.is_some()) { parts } else { Vec::new() })
    }

    /// The collations of a partition key; none if all parts have the default and are compared by bytes.
    pub(super) fn partition_collations(
        &mut self,
        keys: &[ast::Expr],
        strategy: Strategy,
        d: &Definition,
    ) -> Result<Vec<Option<KeyCollation>>> {
        let mut all = Vec::with_capacity(keys.len());
        for (part, name) in keys.iter().map(split) {
            let mut own = self.written_collation(part, name, d)?;
            if strategy == Strategy::Range && own.is_none_or(|own| own.collator.is_none()) {
                self.refuse_bounds_by_bytes(part, own, d)?;
            }
            if let Some(own) = &mut own {
                own.collator.take_if(|c| c.is_deterministic() && strategy != Strategy::Range);
            }
            all.push(own.filter(|c| c.is_named || c.collator.is_some() || c.oid != DEFAULT));
        }
        Ok(if all.iter().any(Option::is_some) { all } else { Vec::new() })
    }

    /// Lets the indexes of a table follow its columns' new types and collations.
    pub(super) fn collate_again(
        &mut self,
        table: &TableRef,
        d: &Definition,
        out: &mut Vec<AlterAction>,
    ) -> Result<()> {
        let kept: Vec<_> = table.all_indexes().filter(|i| !out.iter().any(|a| a.drops_index(i.id))).collect();
        // The index of a foreign key compares as the parent's key does.
        for index in kept.into_iter().filter(|index| !index.is_internal) {
            for (part, key) in index.columns.iter().enumerate() {
                let (ty, own) = match index.expressions.iter().find(|e| e.id == key.column) {
                    Some(e) => self.load(&e.text, |b, e| b.own_collation(e, d))?,
                    None => {
                        let column = &d.columns[table.ordinal(key.column)];
                        (column.ty.clone(), Some(self.resolver.column_collation(column)))
                    }
                };
                if index.unique && !table.part_type(table.ordinal(key.column)).same_type(&ty) {
                    self.check_unique_part(&ty)?;
                }
                let named = key.collation.filter(|c| c.is_named).map(|c| c.oid);
                let collation = for_index(self.key_collation(&ty, own, named)?, index.method, key.class)?;
                let equality = collation.and_then(|c| c.collator).filter(|c| !c.is_deterministic());
                if index.excluded.is_some() && !index.is_shown_unique() {
                    equality.map_or(Ok(()), |_| Err(not_excluded()))?;
                    continue;
                }
                let is_referenced = || {
                    self.ctx
                        .snapshot
                        .keys_to_rows(table)
                        .iter()
                        .any(|(_, k)| k.referenced.contains(&key.column))
                };
                if equality != key.equality() && is_referenced() {
                    return Err(SqlError::unsupported(
                        "another equality for a column that a foreign key refers to",
                    )
                    .with_hint("Drop the foreign key first, and add it again afterwards."));
                }
                if collation != key.collation {
                    out.push(AlterAction::SetKeyCollation { index: index.oid, part, collation });
                }
            }
        }
        Ok(())
    }
}

fn not_excluded() -> SqlError {
    SqlError::unsupported("a nondeterministic collation in an EXCLUDE constraint")
}
