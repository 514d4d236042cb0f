//! Derives the collations of expressions by PostgreSQL's rules.
//!
//! The collation of a column is kept by its id. COLLATE puts a *label* around its operand. A label moves to the root of
//! each enclosing expression of a text type, and vanishes in one of another type, so plans have none. [`calls`] and
//! [`rels`] turn the operations that a collation changes into operations on sort keys. [`shape`] has the collations within
//! rows, and [`carried`] those that only a row's value can tell.

mod calls;
mod carried;
mod cases;
mod rels;
mod shape;

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;

use meridian_catalog::collation::{
    self as named, Collation, DEFAULT, is_collatable, stored_name, stored_oid,
};
use meridian_catalog::{ObjectId, TableDesc};
use meridian_datum::collation::{Collator, LABEL};
use meridian_datum::{CastContext, DataType, Result, SqlError, SqlState};
use sqlparser::ast;

pub(crate) use self::carried::{OWN_KEY, own_key};
pub(super) use self::cases::{below_mark, marked_like, unmarked};
use self::shape::{Shape, has_rows};
use super::definition::{Definition, row_scope};
use super::expr::{Cx, position};
use super::query::OutCol;
use super::{At, Binder, Resolver, Scope, names_of, position_of};
use crate::collated::{self, as_label, unlabel};
use crate::ddl::NewColumn;
use crate::expr::Expr;
use crate::logical::{ColId, UnplannedKind};
use crate::parse::TableName;

const HINT_TO_NAME: &str = "Use the COLLATE clause to set the collation explicitly.";

/// The collation of an expression.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Derived {
    /// The collation of a column or a type. The database's default gives way to any other.
    Implicit(u32),
    /// Two implicit ones. Only an operation that needs a collation fails then.
    Conflict(u32, u32),
    /// One that COLLATE names.
    Explicit(u32),
}

const USUAL: Derived = Derived::Implicit(DEFAULT);

impl Derived {
    pub(super) fn oid(self) -> Option<u32> {
        match self {
            Derived::Implicit(oid) | Derived::Explicit(oid) => Some(oid),
            Derived::Conflict(..) => None,
        }
    }

    fn implicit(self) -> Derived {
        self.oid().map_or(self, Derived::Implicit)
    }
}

/// An operation's requirement on its operands.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Need {
    Order,
    /// Only a nondeterministic collation changes it.
    Equality,
}

/// The collations within a statement.
#[derive(Debug, Default)]
pub(super) struct Collations {
    /// The columns whose collation is not that of their type.
    columns: RefCell<BTreeMap<ColId, Derived>>,
    /// The columns of anonymous rows.
    rows: RefCell<BTreeMap<ColId, Shape>>,
    /// For each recursive query, the columns of its non-recursive term.
    bases: BTreeMap<usize, Vec<ColId>>,
    /// The database's, once it is known.
    default: Cell<Option<Collation>>,
    has_labels: bool,
    /// The type for an untyped operand of the COLLATE that is bound next.
    untyped_as: Option<DataType>,
    /// The expression that is being bound is part of a table's or a domain's definition.
    pub(super) in_definition: bool,
    /// It lies below the mark for ASCII's [`cases`].
    is_below_mark: bool,
    /// It is part of a function's body, which a definition without that mark inlines or compiles.
    pub(super) in_unmarked_body: bool,
    /// An expression has been bound whose meaning that mark changes.
    pub(super) depends_on_mark: Cell<bool>,
    /// It is a condition on single rows, which an index may serve and GROUP BY does not have to match.
    pub(super) in_filter: bool,
    /// COLLATE has named the order of a language.
    pub(super) names_language: bool,
}

pub(super) fn check_collatable(ty: &DataType) -> Result<()> {
    if is_collatable(ty) {
        return Ok(());
    }
    let message = format!("collations are not supported by type {}", ty.without_modifier());
    Err(SqlError::new(SqlState::DATATYPE_MISMATCH, message))
}

/// 42P22 for an operation whose operands have different implicit collations.
pub(super) fn indeterminate(what: &str) -> SqlError {
    let message = format!("could not determine which collation to use for {what}");
    SqlError::new(SqlState::INDETERMINATE_COLLATION, message).with_hint(HINT_TO_NAME)
}

/// The alias without the COLLATE clauses of its column definitions, if it has any, and the name in each column's clause.
pub(super) fn without_collations(
    alias: Option<&ast::TableAlias>,
) -> (Option<ast::TableAlias>, Vec<Vec<String>>) {
    let split = |c: &ast::TableAliasColumnDef| {
        let (name, collation) = crate::parse::markers::defined_column(&c.name);
        (ast::TableAliasColumnDef { name, ..c.clone() }, collation)
    };
    let (columns, names): (Vec<_>, Vec<_>) = alias.iter().flat_map(|alias| &alias.columns).map(split).unzip();
    let alias = alias.filter(|_| names.iter().any(|name| !name.is_empty()));
    (alias.map(|alias| ast::TableAlias { columns, ..alias.clone() }), names)
}

impl Resolver<'_> {
    /// Looks up a collation, or fails with 42704.
    pub(super) fn collation(&self, name: &[String]) -> Result<u32> {
        if let [.., schema, _] = name {
            self.check_schema(schema)?;
        }
        let ctx = self.ctx;
        // Stored SQL may have these names in any case.
        let of_bytes = || match name.last()?.to_ascii_lowercase().as_str() {
            "c" | "c.utf8" | "c.utf-8" => Some(named::C),
            "posix" => stored_oid("POSIX"),
            _ => None,
        };
        let Some(oid) =
            ctx.snapshot.find_collation(ctx.database, &self.search_path(), ctx.user, name).or_else(of_bytes)
        else {
            let message = format!("collation \"{}\" for encoding \"UTF8\" does not exist", name.join("."));
            return Err(SqlError::new(SqlState::UNDEFINED_OBJECT, message));
        };
        if oid == meridian_catalog::collation::predefined::UNICODE_FAST && self.has_older_nodes() {
            return Err(super::newer::during_upgrade("the collation pg_unicode_fast"));
        }
        if ctx.snapshot.object(ObjectId(oid)).is_some() {
            self.note_type_use(ObjectId(oid));
        }
        self.note_lookup(|known| known.collations.extend([(name.to_vec(), oid)]));
        Ok(oid)
    }

    /// The name to store for the COLLATE clause of a column or a domain; `None` if it changes nothing.
    pub(super) fn collate_clause(&self, name: &TableName, ty: &DataType) -> Result<Option<String>> {
        let oid = self.collation(&name.parts).at(name.position)?;
        check_collatable(ty).at(name.position)?;
        Ok((oid != self.ctx.snapshot.type_collation(ty)).then(|| stored_name(oid)))
    }

    pub(super) fn column_collation(&self, column: &NewColumn) -> u32 {
        column
            .collation
            .as_deref()
            .and_then(stored_oid)
            .unwrap_or_else(|| self.ctx.snapshot.type_collation(&column.ty))
    }

    pub(super) fn database_collation(&self) -> Option<Collation> {
        self.ctx.snapshot.database(self.ctx.database).map(|database| database.collation())
    }
}

impl Binder<'_> {
    fn default_collation(&self) -> Collation {
        let known = &self.draft.collations.default;
        known.set(known.get().or_else(|| self.resolver.database_collation()));
        known.get().unwrap_or_default()
    }

    /// `false` while every text of the statement is compared by its bytes, so that nothing has to be derived.
    pub(super) fn has_collations(&self) -> bool {
        let known = &self.draft.collations;
        known.has_labels
            || !known.columns.borrow().is_empty()
            || self.default_collation() != Collation::default()
            || self.variables().any(|v| v.collation.is_some() || v.ty.is_domain())
    }

    pub(super) fn variables(&self) -> impl Iterator<Item = &crate::routine::Variable> {
        self.ctx.variables.0.iter().flat_map(|row| &row.values)
    }

    pub(super) fn collation_rules(&self, oid: u32) -> Result<Collation> {
        match self.ctx.snapshot.collation(oid) {
            _ if oid == DEFAULT => Ok(self.default_collation()),
            Some((_, locale)) => locale.rules(),
            None => Err(SqlError::internal("a collation that is in use is in the catalog")),
        }
    }

    /// Records the collation of a column of type `ty`.
    pub(super) fn note_collation(&self, col: ColId, ty: &DataType, derived: Derived) {
        let mut columns = self.draft.collations.columns.borrow_mut();
        if is_collatable(ty)
            && derived != Derived::Implicit(self.ctx.snapshot.type_collation(&ty.of_values()))
        {
            columns.insert(col, derived);
        } else {
            columns.remove(&col);
        }
    }

    /// Records the collations that a column definition list names.
    pub(super) fn note_defined_collations(
        &self,
        names: &[Vec<String>],
        cols: &[ColId],
        outputs: &[(std::sync::Arc<str>, DataType)],
    ) -> Result<()> {
        for ((name, col), (_, ty)) in
            names.iter().zip(cols).zip(outputs).filter(|((name, _), _)| !name.is_empty())
        {
            check_collatable(ty)?;
            self.note_collation(*col, ty, Derived::Implicit(self.resolver.collation(name)?));
        }
        Ok(())
    }

    /// Records the collations and the domains of a table's columns.
    pub(super) fn note_collations(&self, table: &TableDesc, cols: &[ColId]) {
        let snapshot = self.ctx.snapshot;
        // Stored expressions are bound without a session's database.
        if self.ctx.database.is_empty() {
            self.draft.collations.default.set(snapshot.default_collation(table.schema));
        }
        table.columns.iter().zip(cols).for_each(|(c, col)| self.note_declared(*col, &c.ty));
        for (c, col) in table.columns.iter().zip(cols).filter(|(c, _)| is_collatable(&c.ty)) {
            self.note_collation(
                *col,
                &c.ty,
                Derived::Implicit(snapshot.column_collation(&table.notes, c.id, &c.ty)),
            );
        }
    }

    /// The scope of expressions over one row of a table, with its collations and domains.
    pub(super) fn collated_row(&self, d: &Definition, cols: &[ColId]) -> Scope<'static> {
        self.draft.collations.default.set(d.collation);
        for (c, col) in d.columns.iter().zip(cols) {
            self.note_collation(*col, &c.ty, Derived::Implicit(self.resolver.column_collation(c)));
            self.note_declared(*col, &c.ty);
        }
        row_scope(d, cols)
    }

    /// Gives columns the collations and the domains of others.
    pub(super) fn copy_collations(&self, from: &[ColId], to: &[ColId]) {
        fn copy<T: Clone>(known: &RefCell<BTreeMap<ColId, T>>, from: &[ColId], to: &[ColId]) {
            let mut known = known.borrow_mut();
            for (from, to) in from.iter().zip(to) {
                if let Some(value) = known.get(from).cloned() {
                    known.insert(*to, value);
                }
            }
        }
        copy(&self.draft.collations.columns, from, to);
        copy(&self.draft.collations.rows, from, to);
        copy(&self.draft.domains.columns, from, to);
        copy(&self.draft.row_types.columns, from, to);
        from.iter().zip(to).for_each(|(from, to)| self.draft.xmins.pass(*from, *to));
    }

    /// The collation of a query's column, unless that is its type's.
    pub(crate) fn result_collation(&self, column: &OutCol) -> Option<u32> {
        self.draft.collations.columns.borrow().get(&column.col)?.oid()
    }

    /// Records the collation and the domain of a column that stands for a field.
    pub(super) fn note_field(&self, col: ColId, field: &meridian_datum::Field) {
        self.note_shape(col, &field.ty, self.shape_of_field(field));
        if super::declared::is_declared(&field.ty) {
            self.note_declared(col, &field.ty);
        }
    }

    fn collation_of_column(&self, col: ColId, ty: &DataType) -> Derived {
        let known = self.draft.collations.columns.borrow().get(&col).copied();
        known.unwrap_or_else(|| {
            if is_collatable(ty) {
                Derived::Implicit(self.ctx.snapshot.type_collation(&ty.of_values()))
            } else {
                USUAL
            }
        })
    }

    /// The name to store for the collation of a query's column, where a view or a table takes it as type `ty`.
    pub(super) fn output_collation(&self, column: &OutCol, ty: &DataType) -> Result<Option<String>> {
        let Some(oid) = self.collation_of_column(column.col, &column.ty).oid() else {
            let message =
                format!("no collation was derived for column \"{}\" with collatable type {ty}", column.name);
            return Err(SqlError::new(SqlState::INDETERMINATE_COLLATION, message).with_hint(HINT_TO_NAME));
        };
        Ok((is_collatable(ty) && oid != self.ctx.snapshot.type_collation(ty)).then(|| stored_name(oid)))
    }

    pub(super) fn derive(&self, e: &Expr) -> Result<Derived> {
        let ty = e.ty();
        if !is_collatable(&ty) {
            return Ok(USUAL);
        }
        if let Some((_, oid, is_explicit)) = as_label(e) {
            return Ok(if is_explicit { Derived::Explicit(oid) } else { Derived::Implicit(oid) });
        }
        let of_type = self.ctx.snapshot.type_collation(&ty);
        Ok(match e {
            Expr::Column { index, .. } => self.collation_of_column(*index, &ty).implicit(),
            Expr::Param { index, .. } => {
                Derived::Implicit(match self.variables().nth(*index).filter(|v| is_collatable(&v.ty)) {
                    Some(v) => v.collation.unwrap_or_else(|| self.ctx.snapshot.type_collation(&v.ty)),
                    None => of_type,
                })
            }
            Expr::Unplanned(query) if matches!(query.kind, UnplannedKind::Scalar | UnplannedKind::Array) => {
                self.collation_of_column(query.cols[0], &ty).implicit()
            }
            _ => {
                let mut operands = Vec::new();
                e.for_each_child(&mut |child| operands.push(child));
                Some(self.common_collation(operands)?)
                    .filter(|own| *own != USUAL)
                    .unwrap_or(Derived::Implicit(of_type))
            }
        })
    }

    /// The collation of an operation on these operands.
    pub(super) fn common_collation<'e>(
        &self,
        operands: impl IntoIterator<Item = &'e Expr>,
    ) -> Result<Derived> {
        operands.into_iter().try_fold(USUAL, |so_far, e| self.combined(so_far, self.derive(e)?))
    }

    fn combined(&self, a: Derived, b: Derived) -> Result<Derived> {
        use Derived::{Conflict, Explicit, Implicit};
        Ok(match (a, b) {
            (Explicit(a), Explicit(b)) if a != b => return Err(self.collation_mismatch("explicit", a, b)),
            (Explicit(oid), _) | (_, Explicit(oid)) => Explicit(oid),
            (Conflict(a, b), _) | (_, Conflict(a, b)) => Conflict(a, b),
            (Implicit(DEFAULT), other) | (other, Implicit(DEFAULT)) => other,
            (Implicit(a), Implicit(b)) if a == b => Implicit(a),
            (Implicit(a), Implicit(b)) => Conflict(a, b),
        })
    }

    fn collation_name(&self, oid: u32) -> &str {
        self.ctx.snapshot.collation(oid).map_or("", |(name, _)| name)
    }

    fn collation_mismatch(&self, kind: &str, a: u32, b: u32) -> SqlError {
        let (a, b) = (self.collation_name(a), self.collation_name(b));
        let message = format!("collation mismatch between {kind} collations \"{a}\" and \"{b}\"");
        SqlError::new(SqlState::COLLATION_MISMATCH, message)
    }

    /// The property that an operation takes from its collation. Two in conflict pass if they agree in it: `"C"` and
    /// `"POSIX"` meet in stored SQL.
    fn agreed<T: PartialEq>(
        &self,
        derived: Derived,
        part: impl Fn(Collation) -> T,
        conflict: impl FnOnce(u32, u32) -> SqlError,
    ) -> Result<T> {
        match derived {
            Derived::Implicit(oid) | Derived::Explicit(oid) => self.collation_rules(oid).map(part),
            Derived::Conflict(a, b) => {
                let own = part(self.collation_rules(a)?);
                if own == part(self.collation_rules(b)?) { Ok(own) } else { Err(conflict(a, b)) }
            }
        }
    }

    /// The collator of an operator or a function over texts; `None` if their bytes decide.
    fn collator(&self, derived: Derived, need: Need) -> Result<Option<Collator>> {
        let matters = |c: &Collator| need == Need::Order || !c.is_deterministic();
        self.agreed(
            derived,
            |rules| rules.collator.filter(matters),
            |_, _| indeterminate("string comparison"),
        )
    }

    /// Gives an expression a collation, in place of those of its operands.
    pub(super) fn labelled(&mut self, mut e: Expr, derived: Derived) -> Result<Expr> {
        // The fields of rows keep their labels, from which the shape is derived.
        if self.draft.collations.has_labels && !has_rows(&e.ty()) {
            unlabel(&mut e);
        }
        let (ty, is_explicit) = (e.ty(), matches!(derived, Derived::Explicit(_)));
        match derived.oid() {
            Some(oid) if is_collatable(&ty) && (is_explicit || self.derive(&e)? != derived) => {
                self.draft.collations.has_labels = true;
                Ok(collated::call(&LABEL, vec![e, collated::oid(oid), Expr::bool(is_explicit)], ty))
            }
            _ => Ok(e),
        }
    }

    /// Binds an operand that is compared with a value of the type `other`. A literal stays untyped under COLLATE, so
    /// beside a `char(n)` its trailing blanks do not count.
    pub(super) fn compared_with(
        &mut self,
        e: &ast::Expr,
        other: &DataType,
        cx: &mut Cx<'_, '_>,
    ) -> Result<Expr> {
        if matches!(other, DataType::Char(_))
            && matches!(super::expr::strip_nested(e), ast::Expr::Collate { .. })
        {
            self.draft.collations.untyped_as = Some(other.without_modifier());
        }
        self.expr(e, cx)
    }

    /// `e COLLATE name`
    pub(super) fn collate(
        &mut self,
        e: &ast::Expr,
        name: &ast::ObjectName,
        cx: &mut Cx<'_, '_>,
    ) -> Result<Expr> {
        let untyped_as = self.draft.collations.untyped_as.take();
        let inner = self.expr(e, cx)?;
        let inner = match untyped_as.filter(|_| inner.ty() == DataType::Unknown) {
            Some(ty) => self.coerce(inner, &ty, CastContext::Implicit, position(e))?,
            None => self.settle(inner)?,
        };
        check_collatable(&inner.ty()).at(self.behind(e).max(position(e)))?;
        let oid = self.resolver.collation(&names_of(name)?).at(position_of(name))?;
        self.draft.collations.names_language |= self.collation_rules(oid)?.collator.is_some();
        self.labelled(inner, Derived::Explicit(oid))
    }

    /// Gives a value that was cast to a domain the domain's collation, if it has one.
    pub(super) fn collated_as(&mut self, value: Expr, ty: &DataType) -> Result<Expr> {
        match self.ctx.snapshot.type_collation(ty) {
            oid if ty.is_domain() && oid > DEFAULT => self.labelled(value, Derived::Implicit(oid)),
            _ => Ok(value),
        }
    }

    /// Gives the result of a JSON query the collation of its PASSING clause, or else that of its type. Nodes of version 5
    /// ignore the clause.
    pub(super) fn collated_by_passing(
        &mut self,
        value: Expr,
        ty: &DataType,
        passed: &[Expr],
    ) -> Result<Expr> {
        let may_differ =
            is_collatable(ty) && self.has_collations() && self.ctx.snapshot.has(meridian_types::Gate::Sql6);
        match if may_differ { self.common_collation(passed)? } else { USUAL } {
            USUAL => self.collated_as(value, ty),
            derived => self.labelled(value, derived),
        }
    }

    /// Gives an inlined function's body the collation that a call has: that of its result type or of its arguments.
    pub(super) fn collated_result(&mut self, body: Expr, ty: &DataType, args: &[Expr]) -> Result<Expr> {
        if !is_collatable(ty) || !self.has_collations() || self.ctx.snapshot.type_collation(ty) != DEFAULT {
            return self.collated_as(body, ty);
        }
        self.labelled(body, self.common_collation(args)?)
    }

    /// Gives a field of a composite value the collation of its attribute or column.
    pub(super) fn collated_field(&mut self, value: Expr, row: &DataType, number: usize) -> Result<Expr> {
        let field = &row.fields()[number];
        // The value may be an operand of `ROW(...)`, whose own collation does not count.
        let is_relabelled = is_collatable(&field.ty) && self.has_collations();
        if field.collation.is_some() || is_relabelled {
            return self.labelled(value, Derived::Implicit(self.field_collation(field)));
        }
        self.collated_as(value, &field.ty)
    }

    /// `COLLATION FOR (value)`
    pub(super) fn collation_for(&self, value: &Expr) -> Result<Expr> {
        if value.ty() == DataType::Unknown {
            return Ok(Expr::null(DataType::Text));
        }
        check_collatable(&value.ty())?;
        let function = meridian_introspection::reg_output(&DataType::RegCollation);
        let name = |oid| Expr::Session { function, args: vec![collated::oid(oid)] };
        Ok(self.derive(value)?.oid().map_or(Expr::null(DataType::Text), name))
    }
}
