//! `PARTITION BY` and `PARTITION OF`.

use meridian_catalog::{
    AccessMethod, Bound, Edge, Excluded, Hint, NamedPart, PartitionMap, Reader, Strategy, TableRef,
    ValueBound, is_empty_range,
};
use meridian_datum::{DataType, Datum, Result, SqlError, SqlState, cast, has_partition_hash, to_text};
use meridian_types::Gate;
use sqlparser::ast;

use super::invalid;
use crate::bind::ddl::DdlBinder;
use crate::bind::ddl::collated_key;
use crate::bind::ddl::constraint::key_type;
use crate::bind::ddl::generated::check_redeclared;
use crate::bind::ddl::inherit::{conflicting_check, duplicate_check};
use crate::bind::definition::Definition;
use crate::bind::expr::{Clause, Cx, position, strip_nested};
use crate::bind::scope::Scope;
use crate::bind::stored::{bind_text, is_same_check};
use crate::bind::{At, name_of, pos};
use crate::ddl::{AlterAction, Ddl, NewColumn, NewForeignKey, NewIndex, NewPartitionKey, NewPartitioning};
use crate::expr::Expr;
use crate::parse::ddl::{ColumnOption, Constraint, ConstraintKind, PartitionOf};
use crate::parse::{BoundSyntax, KeySyntax, TableName};
use crate::partition::DEFAULT_PARTITION_CHECK;

fn wrong_definition(message: impl Into<String>) -> SqlError {
    SqlError::new(SqlState::INVALID_TABLE_DEFINITION, message.into())
}

/// Refuses an operator class that compares otherwise than the type itself, by which rows are routed.
fn check_class(class: &TableName, ty: &DataType) -> Result<()> {
    let name = class.parts.last().map_or("", String::as_str);
    let is_usual = meridian_introspection::operator_class(AccessMethod::Btree, name, ty)?.is_none();
    // `text` and `varchar` share their operators.
    let is_of_text =
        matches!(ty, DataType::Text | DataType::Varchar(_)) && matches!(name, "text_ops" | "varchar_ops");
    if is_usual || is_of_text {
        return Ok(());
    }
    Err(SqlError::unsupported(format!("operator class {name} in a partition key")))
}

/// Refuses a unique key that lacks a part of the partition key. Each partition checks only its own rows.
pub(super) fn check_unique(table: &str, kind: &str, columns: &[&str], key: &[Option<String>]) -> Result<()> {
    let missing = key.iter().find(|part| part.as_ref().is_none_or(|name| !columns.contains(&name.as_str())));
    let Some(missing) = missing else { return Ok(()) };
    let error = |message: String, detail: String| {
        Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message).with_detail(detail))
    };
    match missing {
        Some(column) => error(
            "unique constraint on partitioned table must include all partitioning columns".to_owned(),
            format!(
                "{kind} constraint on table \"{table}\" lacks column \"{column}\" which is part of the partition key."
            ),
        ),
        None => error(
            format!("unsupported {kind} constraint with partition key definition"),
            format!("{kind} constraints cannot be used when partition keys include expressions."),
        ),
    }
}

/// Refuses NO INHERIT checks on a partitioned table, which has no rows of its own.
pub(in crate::bind::ddl) fn refuse_no_inherit<'c>(
    table: &str,
    mut constraints: impl Iterator<Item = &'c Constraint>,
) -> Result<()> {
    if !constraints.any(|c| matches!(c.kind, ConstraintKind::Check { no_inherit: true, .. })) {
        return Ok(());
    }
    let message = format!("cannot add NO INHERIT constraint to partitioned table \"{table}\"");
    Err(wrong_definition(message))
}

/// Refuses an exclusion constraint that would have to compare rows across partitions.
pub(super) fn check_exclusion(
    table: &str,
    index: &NewIndex,
    columns: &[NewColumn],
    key: &[Option<String>],
) -> Result<()> {
    let Some(excluded) = index.excluded else { return Ok(()) };
    let kind = match excluded {
        _ if excluded.is_primary() => "PRIMARY KEY",
        Excluded::Temporal { .. } | Excluded::Duplicate(_) => "UNIQUE",
        _ => "EXCLUDE",
    };
    let parts = index.columns.iter().enumerate();
    let parts = parts.filter_map(|(at, (o, _))| {
        Some((columns.get(*o)?.name.as_str(), excluded.operator(at, index.columns.len())))
    });
    let parts: Vec<(&str, &str)> = parts.collect();
    check_unique(table, kind, &parts.iter().map(|(name, _)| *name).collect::<Vec<_>>(), key)?;
    for name in key.iter().flatten().filter(|name| !parts.contains(&(name.as_str(), "="))) {
        if let Some((_, operator)) = parts.iter().find(|(own, _)| *own == name.as_str()) {
            let message = format!(
                "cannot match partition key to index on column \"{name}\" using non-equal operator \"{operator}\""
            );
            return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message));
        }
    }
    Ok(())
}

impl DdlBinder<'_> {
    /// Binds `PARTITION BY`, after the table's columns and constraints.
    pub(in crate::bind::ddl) fn partitioning(
        &mut self,
        k: &KeySyntax,
        d: &Definition,
    ) -> Result<NewPartitioning> {
        let strategy = match k.strategy.as_str() {
            "range" => Strategy::Range,
            "list" => Strategy::List,
            "hash" => Strategy::Hash,
            other => {
                let message = format!("unrecognized partitioning strategy \"{other}\"");
                return Err(SqlError::new(SqlState::INVALID_PARAMETER_VALUE, message));
            }
        };
        if strategy == Strategy::List && k.keys.len() > 1 {
            return Err(invalid(
                "cannot use \"list\" partition strategy with more than one column".to_owned(),
            ));
        }

        let mut keys = Vec::with_capacity(k.keys.len());
        for (e, class) in k.keys.iter().zip(&k.classes) {
            let (part, ty) = self.key_part(e, d)?;
            if let Some(class) = class {
                check_class(class, &ty).at(class.position)?;
            }
            if strategy == Strategy::Hash && !has_partition_hash(&ty) {
                return Err(
                    SqlError::unsupported(format!("type {ty} in the key of hash partitions")).at(position(e))
                );
            }
            keys.push(part);
        }
        let collations = self.partition_collations(&k.keys, strategy, d)?;
        let partitioning = NewPartitioning { strategy, keys, collations };
        let names = partitioning.names(&d.columns);
        let unique = d.primary.iter().map(|i| (i, "PRIMARY KEY"));
        let unique = unique.chain(d.indexes.iter().filter(|i| i.unique).map(|i| (i, "UNIQUE")));
        for (index, kind) in unique {
            let columns = index.columns.iter().filter_map(|(o, _)| Some(d.columns.get(*o)?.name.as_str()));
            check_unique(&d.table, kind, &columns.collect::<Vec<_>>(), &names)?;
            collated_key::check_partitioned(index, &d.columns, &names, &partitioning.collations)?;
        }
        for index in d.indexes.iter().filter(|index| index.excluded.is_some()) {
            check_exclusion(&d.table, index, &d.columns, &names)?;
            collated_key::check_partitioned(index, &d.columns, &names, &partitioning.collations)?;
        }
        Ok(partitioning)
    }

    fn key_part(&mut self, e: &ast::Expr, d: &Definition) -> Result<(NewPartitionKey, DataType)> {
        let (plain, _) = collated_key::split(e);
        if let Some(name) = crate::bind::ddl::column::system_column_in(plain, d) {
            return Err(
                invalid(format!("cannot use system column \"{name}\" in partition key")).at(position(e))
            );
        }
        let (part, ty) = if let ast::Expr::Identifier(i) = strip_nested(plain) {
            let name = name_of(i);
            let found = d.columns.iter().position(|c| c.name == name && !c.hidden);
            let Some(column) = found else {
                let message = format!("column \"{name}\" named in partition key does not exist");
                return Err(SqlError::new(SqlState::UNDEFINED_COLUMN, message).at(pos(i.span)));
            };
            if d.columns[column].generated {
                let message = "cannot use generated column in partition key";
                return Err(invalid(message.to_owned())
                    .with_detail(format!("Column \"{name}\" is a generated column."))
                    .at(pos(i.span)));
            }
            (NewPartitionKey::Column(column), d.columns[column].ty.clone())
        } else {
            let read = self
                .with_binder(|b| b.bind_stored(plain, d, Clause::Generated))
                .map(|e| e.cols())
                .unwrap_or_default();
            if let Some((_, column)) =
                d.columns.iter().enumerate().find(|(at, c)| c.generated && read.contains(*at))
            {
                return Err(invalid("cannot use generated column in partition key".to_owned())
                    .with_detail(format!("Column \"{}\" is a generated column.", column.name))
                    .at(position(e)));
            }
            let expression = self.index_expression(plain, d).map_err(|error| {
                let message = error
                    .message
                    .replace("an index expression", "a partition key expression")
                    .replace("index expression", "partition key expression");
                SqlError::new(error.state, message).at(position(e))
            })?;
            let value = bind_text(self.ctx.snapshot, d, &expression.text, Clause::IndexExpression)?;
            if value.cols().is_empty() {
                let message = "cannot use constant expression as partition key";
                return Err(invalid(message.to_owned()).at(position(e)));
            }
            let ty = expression.ty.clone();
            (NewPartitionKey::Expression(expression), ty)
        };
        // Bounds are values of a domain's base type. Older nodes would read them as values of the domain.
        let is_column = matches!(part, NewPartitionKey::Column(_));
        let ty = if is_column && self.ctx.snapshot.has(Gate::Catalog4) { ty.base() } else { ty };
        key_type(&ty)?;
        // Older nodes have no hash of arrays, and would test a list of arrays as one of their elements.
        let is_plain_array = matches!(ty, DataType::Array(_))
            && has_partition_hash(&ty)
            && self.ctx.snapshot.has(Gate::Catalog4);
        if !meridian_datum::is_key_type(&ty) && !is_plain_array {
            return Err(SqlError::unsupported(format!("type {ty} in a partition key")));
        }
        // The last release would look the type of an enum's bounds up by its name.
        let is_enum = matches!(&ty, DataType::User(t) if matches!(t.kind, meridian_datum::UserKind::Enum(_)));
        if ty.user_type().is_some() && !(is_enum && is_column && self.ctx.snapshot.has(Gate::Catalog3)) {
            return Err(SqlError::unsupported("a partition key of a user's type").at(position(e)));
        }
        Ok((part, ty))
    }

    /// The table that `PARTITION OF` names.
    pub(in crate::bind::ddl) fn partition_parent(
        &mut self,
        name: &TableName,
        d: &Definition,
    ) -> Result<TableRef> {
        let parent = self.resolver.stored_table(&name.parts, name.position)?;
        if parent.partitioning.is_none() {
            return Err(invalid(format!("\"{}\" is not partitioned", parent.name)));
        }
        super::check_persistence("create", d.is_temporary, &parent)?;
        Ok(parent)
    }

    /// Defines a new partition: the parent's columns and constraints, plus those of the statement.
    pub(in crate::bind::ddl) fn define_partition(
        &mut self,
        c: &PartitionOf,
        parent: &TableRef,
        d: &mut Definition,
    ) -> Result<()> {
        let mut places = Vec::new();
        for column in parent.columns.iter().filter(|c| !c.hidden) {
            places.push((column.id, d.columns.len()));
            for hint in [Hint::Storage, Hint::Compression] {
                crate::bind::ddl::inherit::copy_hint(parent, &column.name, hint, d)?;
            }
            d.columns.push(NewColumn {
                // The parent keeps its identity: see `with_shared_identity`.
                default: column.default.clone().filter(|_| column.identity.is_none()),
                generated: column.generated,
                is_virtual: column.is_virtual,
                collation: parent.collation(column.id),
                ..NewColumn::plain(column.name.clone(), column.ty.clone())
            });
        }
        let mut later = Vec::new();
        for (at, (column, options)) in c.columns.iter().enumerate() {
            let name = name_of(column);
            if c.columns[..at].iter().any(|(earlier, _)| name_of(earlier) == name) {
                let message = format!("column \"{name}\" specified more than once");
                return Err(SqlError::new(SqlState::DUPLICATE_COLUMN, message));
            }
            let Some(ordinal) = d.columns.iter().position(|c| c.name == name) else {
                let message = format!("column \"{name}\" does not exist");
                return Err(SqlError::new(SqlState::UNDEFINED_COLUMN, message));
            };
            for option in options {
                match option {
                    ColumnOption::Default(_) if d.columns[ordinal].generated => {
                        let own = NewColumn { generated: false, ..d.columns[ordinal].clone() };
                        check_redeclared(&d.columns[ordinal], &own)?;
                    }
                    ColumnOption::Default(_) => d.columns[ordinal].default = None,
                    ColumnOption::Generated { is_virtual, .. }
                        if *is_virtual || self.may_redefine(&d.columns[ordinal], &d.columns[ordinal]) =>
                    {
                        let own = NewColumn {
                            generated: true,
                            is_virtual: *is_virtual,
                            ..d.columns[ordinal].clone()
                        };
                        check_redeclared(&d.columns[ordinal], &own)?;
                        d.columns[ordinal].default = None;
                    }
                    // As in PostgreSQL, a partition has the collations of its parent.
                    ColumnOption::Collation(_) => continue,
                    ColumnOption::Generated { .. } | ColumnOption::Identity(..) => {
                        return Err(SqlError::unsupported("a generated column of a partition alone"));
                    }
                    _ => {}
                }
                later.push((ordinal, option));
            }
        }
        // The partition's own constraints cannot have the names of the keys that it inherits.
        d.constraints.extend(parent.foreign_keys.iter().map(|key| key.name.clone()));
        let mut said_null = false;
        for (ordinal, option) in later {
            self.column_option(option, ordinal, &mut said_null, d)?;
        }
        self.table_constraints(&c.constraints, d)?;
        for check in &parent.checks {
            if let Some(own) = d.checks.iter().find(|own| own.name == check.name) {
                if !is_same_check(self.ctx.snapshot, parent, [&own.expr, &check.expr]) {
                    return Err(duplicate_check(&own.name, &d.table));
                }
                if d.hint(&NamedPart::Check(own.name.clone()), Hint::NoInherit).is_some() {
                    return Err(conflicting_check(&own.name, "inherited", &d.table));
                }
                if check.enforced && !own.enforced {
                    return Err(invalid(format!(
                        "constraint \"{}\" conflicts with NOT ENFORCED constraint on relation \"{}\"",
                        own.name, d.table
                    )));
                }
                self.effects
                    .notices
                    .push(format!("merging constraint \"{}\" with inherited definition", check.name));
                continue;
            }
            self.copy_check(check, d)?;
        }
        for index in parent.all_indexes().filter(|i| parent.is_named(i)) {
            self.like_index((parent, index), &places, d)?;
        }
        let keys = self.inherited_keys(parent, &d.columns);
        d.foreign_keys.extend(keys);
        Ok(())
    }

    /// Copies the parent's foreign keys for a partition with these columns.
    pub(super) fn inherited_keys(&self, parent: &TableRef, columns: &[NewColumn]) -> Vec<NewForeignKey> {
        parent.foreign_keys.iter().filter_map(|key| self.copy_of_key(parent, key, columns)).collect()
    }

    /// Binds the bound of a new partition, and checks that it overlaps no other partition.
    pub(in crate::bind::ddl) fn bound(
        &mut self,
        parent: &TableRef,
        partition: &str,
        written: &BoundSyntax,
    ) -> Result<ValueBound> {
        let partitioning = parent.partitioning.as_ref().ok_or_else(|| super::not_partitioned(parent))?;
        let types = partitioning.types(parent);
        let names = partitioning.texts(parent);
        let (bound, at) = match written {
            BoundSyntax::Default { .. } if partitioning.strategy == Strategy::Hash => {
                return Err(wrong_definition("a hash-partitioned table may not have a default partition"));
            }
            BoundSyntax::Default { position } => (Bound::Default, *position),
            BoundSyntax::In { values, position } if partitioning.strategy == Strategy::List => {
                let mut list: Vec<Datum> = Vec::with_capacity(values.len());
                for value in values {
                    let value = self.bound_value(value, &types[0], &names[0])?;
                    if !list.contains(&value) {
                        list.push(value);
                    }
                }
                (Bound::List(list), *position)
            }
            BoundSyntax::Range { from, to, position } if partitioning.strategy == Strategy::Range => {
                for (word, end) in [("FROM", from), ("TO", to)] {
                    if end.len() != types.len() {
                        let message =
                            format!("{word} must specify exactly one value per partitioning column");
                        return Err(wrong_definition(message));
                    }
                }
                let from = self.edges(from, &types, &names)?;
                let to = self.edges(to, &types, &names)?;
                let compared = partitioning.collated(Bound::Range(from.clone(), to.clone()));
                if matches!(&compared, Bound::Range(from, to) if is_empty_range(from, to)) {
                    return Err(empty_range(partition, (&from, &to), &types).at(*position));
                }
                (Bound::Range(from, to), *position)
            }
            BoundSyntax::Hash { modulus, remainder, position } if partitioning.strategy == Strategy::Hash => {
                (hash_bound(*modulus, *remainder)?, *position)
            }
            BoundSyntax::In { position, .. }
            | BoundSyntax::Range { position, .. }
            | BoundSyntax::Hash { position, .. } => {
                let word = partitioning.strategy.word();
                let message = format!("invalid bound specification for a {word} partition");
                return Err(wrong_definition(message).at(*position));
            }
        };
        let map = PartitionMap::of(self.ctx.snapshot, parent)?;
        if let Bound::Hash { modulus, .. } = &bound {
            check_modulus(*modulus, &map)?;
        }
        if let Some((other, value)) = map.overlap(&partitioning.collated(bound.clone())) {
            let (message, at) = match written {
                BoundSyntax::Default { .. } => (
                    format!(
                        "partition \"{partition}\" conflicts with existing default partition \"{}\"",
                        other.name
                    ),
                    at,
                ),
                BoundSyntax::In { values, .. } => {
                    let at = values.get(value).map_or(at, position);
                    (format!("partition \"{partition}\" would overlap partition \"{}\"", other.name), at)
                }
                _ => (format!("partition \"{partition}\" would overlap partition \"{}\"", other.name), at),
            };
            return Err(invalid(message).at(at));
        }
        Ok(bound)
    }

    fn edges(
        &mut self,
        ends: &[ast::Expr],
        types: &[DataType],
        names: &[String],
    ) -> Result<Vec<Edge<Datum>>> {
        let mut edges: Vec<Edge<Datum>> = Vec::with_capacity(ends.len());
        for ((end, ty), name) in ends.iter().zip(types).zip(names) {
            let word = match end {
                ast::Expr::Identifier(i) if i.quote_style.is_none() => i.value.to_ascii_lowercase(),
                _ => String::new(),
            };
            let edge = match word.as_str() {
                "minvalue" => Edge::Min,
                "maxvalue" => Edge::Max,
                _ => match self.bound_value(end, ty, name)? {
                    Datum::Null => {
                        return Err(invalid("cannot specify NULL in range bound".to_owned()));
                    }
                    value => Edge::Value(value),
                },
            };
            let before = edges.last().filter(|before| !matches!(before, Edge::Value(_)) && **before != edge);
            if let Some(before) = before {
                let word = if *before == Edge::Min { "MINVALUE" } else { "MAXVALUE" };
                let message = format!("every bound following {word} must also be {word}");
                return Err(SqlError::new(SqlState::DATATYPE_MISMATCH, message).at(position(end)));
            }
            edges.push(edge);
        }
        Ok(edges)
    }

    fn bound_value(&mut self, e: &ast::Expr, ty: &DataType, name: &str) -> Result<Datum> {
        let (scope, earlier_needs) = (Scope::default(), self.effects.needs.len());
        let value =
            self.with_binder(|b| b.expr(e, &mut Cx::new(&scope, Clause::Default))).map_err(|error| {
                if !crate::bind::scope::is_unresolved_column(&error)
                    && error.state != SqlState::FEATURE_NOT_SUPPORTED
                {
                    return error;
                }
                let message = "cannot use column reference in partition bound expression";
                SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message).at(position(e))
            })?;
        let assigned = self.with_binder(|b| b.assign(value, name, ty, position(e))).map_err(|error| {
            if error.state != SqlState::DATATYPE_MISMATCH {
                return error;
            }
            let ty = ty.without_modifier();
            let message = format!("specified value cannot be cast to type {ty} for column \"{name}\"");
            SqlError::new(SqlState::DATATYPE_MISMATCH, message).at(position(e))
        })?;
        // The bound's functions run now, before the session could check the plan's privileges.
        self.may_execute_since(earlier_needs)?;
        self.known(&assigned).at(position(e))?.ok_or_else(|| {
            SqlError::unsupported("an expression in a partition bound that is no constant").at(position(e))
        })
    }

    /// Evaluates an expression of constants, calls and casts. Returns `None` for any other.
    fn known(&self, e: &Expr) -> Result<Option<Datum>> {
        Ok(match e {
            Expr::Const(value, _) => Some(value.clone()),
            Expr::Call { function, args } => {
                let values =
                    args.iter().map(|arg| self.known(arg)).collect::<Result<Option<Vec<Datum>>>>()?;
                values.map(|values| function.call(self.ctx.eval, &values)).transpose()?
            }
            Expr::Cast { input, from, to, context } => match self.known(input)? {
                Some(value) => Some(cast(self.ctx.eval, value, from, to, *context)?),
                None => None,
            },
            _ => None,
        })
    }

    /// Changes that verify that the default partition has no rows within the new `bound`.
    pub(in crate::bind::ddl) fn rest_of_default(
        &mut self,
        parent: &TableRef,
        bound: &ValueBound,
    ) -> Result<Vec<Ddl>> {
        let snapshot = self.ctx.snapshot;
        let Some(default) = snapshot.default_partition(parent.id) else { return Ok(Vec::new()) };
        let taken = snapshot.bound_condition(parent, bound, Reader::Planner)?;
        let text = format!("NOT ({})", taken.join(" AND "));
        let below = snapshot.partition_tree(default.id);
        let leaves = std::iter::once(default).chain(below).filter(|t| t.partitioning.is_none());
        let mut checks = Vec::new();
        for leaf in leaves {
            let condition = self.with_binder(|b| b.table_condition(leaf, &text))?;
            let name = DEFAULT_PARTITION_CHECK.to_owned();
            let actions = vec![AlterAction::LookAtRows { name, condition, text: text.clone() }];
            checks.push(Ddl::AlterTable { table: leaf.clone(), actions });
        }
        Ok(checks)
    }

    /// Refuses to add a serial or identity column to a table with partitions, as long as these do not share identities.
    pub(super) fn refuse_new_sequence(&self, column: &NewColumn) -> Result<()> {
        if !self.postgres_version().is_18() && (column.identity.is_some() || column.sequence.is_some()) {
            let what = "adding a column with a sequence to a table that has partitions";
            return Err(SqlError::unsupported(what)
                .with_hint("Add the column without it, and set its default afterwards."));
        }
        Ok(())
    }
}

fn empty_range(
    partition: &str,
    (from, to): (&[Edge<Datum>], &[Edge<Datum>]),
    types: &[DataType],
) -> SqlError {
    let eval = meridian_datum::EvalContext::default();
    let text = |edges: &[Edge<Datum>]| {
        let edge = |(edge, ty): (&Edge<Datum>, &DataType)| match edge {
            Edge::Min => "MINVALUE".to_owned(),
            Edge::Max => "MAXVALUE".to_owned(),
            Edge::Value(value) if ty.is_integer() => to_text(&eval, value, ty),
            Edge::Value(value) => format!("'{}'", to_text(&eval, value, ty)),
        };
        edges.iter().zip(types).map(edge).collect::<Vec<_>>().join(", ")
    };
    invalid(format!("empty range bound specified for partition \"{partition}\"")).with_detail(format!(
        "Specified lower bound ({}) is greater than or equal to upper bound ({}).",
        text(from),
        text(to)
    ))
}

fn hash_bound(modulus: i64, remainder: i64) -> Result<ValueBound> {
    let Some(divisor) = u32::try_from(modulus).ok().filter(|m| *m > 0 && *m <= i32::MAX as u32) else {
        let message = "modulus for hash partition must be an integer value greater than zero";
        return Err(wrong_definition(message));
    };
    match u32::try_from(remainder) {
        Ok(rest) if rest < divisor => Ok(Bound::Hash { modulus: divisor, remainder: rest }),
        Ok(_) => Err(wrong_definition("remainder for hash partition must be less than modulus")),
        Err(_) => {
            let message =
                "remainder for hash partition must be an integer value greater than or equal to zero";
            Err(wrong_definition(message))
        }
    }
}

/// Each modulus must be a factor of the next larger one. Otherwise two partitions could overlap.
fn check_modulus(new: u32, map: &PartitionMap) -> Result<()> {
    let mut others: Vec<(u32, &str)> = map
        .partitions()
        .iter()
        .filter_map(|(table, bound)| match bound {
            Bound::Hash { modulus, .. } => Some((*modulus, table.name.as_str())),
            _ => None,
        })
        .collect();
    others.sort_by_key(|(modulus, _)| *modulus);
    let below = others.iter().rev().find(|(modulus, _)| *modulus <= new);
    let above = others.iter().find(|(modulus, _)| *modulus >= new);
    let detail = match (below, above) {
        (Some((modulus, name)), _) if !new.is_multiple_of(*modulus) => {
            format!(
                "The new modulus {new} is not divisible by {modulus}, the modulus of existing partition \"{name}\"."
            )
        }
        (_, Some((modulus, name))) if modulus % new != 0 => {
            format!(
                "The new modulus {new} is not a factor of {modulus}, the modulus of existing partition \"{name}\"."
            )
        }
        _ => return Ok(()),
    };
    let message = "every hash partition modulus must be a factor of the next larger modulus";
    Err(invalid(message.to_owned()).with_detail(detail))
}
