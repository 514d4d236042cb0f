//! What binding has found out about the parts of a syntax tree.
//!
//! The parts are known by their addresses: a tree stays where it is from when it is bound until its text is written.

use std::any::Any;
use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use meridian_catalog::{CastDesc, ObjectId, Relation, TableId};
use meridian_datum::{CastContext, DataType, Datum, PostgresVersion, Result, SqlError};
use sqlparser::ast;

use super::choices::{Choice, Choices};
use super::read_back::Decisions;
use crate::bind::declared::Domains;
use crate::bind::names_of;
use crate::bind::scope::{FromScope, ScopeTable};
use crate::expr::Expr;
use crate::logical::ColId;

/// What an expression was bound to, as far as its text depends on it.
#[derive(Clone, Debug)]
pub(super) struct Found {
    pub(super) ty: DataType,
    pub(super) col: Option<ColId>,
    pub(super) constant: Option<Datum>,
    /// The index of a routine's parameter.
    pub(super) parameter: Option<usize>,
    choices: Vec<Choice>,
}

/// The catalog objects that names have resolved to. Within one definition, a name has one meaning.
#[derive(Debug, Default)]
pub(in crate::bind) struct Lookups {
    pub(in crate::bind) types: HashMap<ast::DataType, DataType>,
    pub(in crate::bind) collations: HashMap<Vec<String>, u32>,
    pub(in crate::bind) relations: HashMap<Vec<String>, Relation>,
    /// The values of literals such as `'t'::regclass`, by their text and the oid of their type.
    pub(in crate::bind) objects: HashMap<(String, u32), Datum>,
}

impl Lookups {
    pub(in crate::bind) fn data_type(&self, ty: &ast::DataType) -> Result<DataType> {
        self.types.get(ty).cloned().ok_or_else(|| unbound(ty))
    }

    /// The stored name of a collation.
    pub(super) fn collation(&self, name: &[String]) -> Result<String> {
        let oid = self.collations.get(name).ok_or_else(|| unbound(name.join(".")))?;
        Ok(meridian_catalog::collation::stored_name(*oid))
    }

    pub(super) fn relation(&self, name: &ast::ObjectName) -> Result<&Relation> {
        self.relations.get(&names_of(name)?).ok_or_else(|| unbound(name))
    }
}

/// 0A000 for a part of the syntax that the binder has made no choice for.
pub(super) fn unbound(part: impl std::fmt::Display) -> SqlError {
    SqlError::unsupported(format!("{part} in this place of stored SQL"))
}

/// The result of a function in FROM: its composite type if it has one, and otherwise its number of columns.
pub(super) type FunctionResult = (Option<DataType>, usize);

/// What is known of a syntax tree.
#[derive(Debug, Default)]
pub(in crate::bind) struct Findings {
    exprs: HashMap<usize, Found>,
    /// The choices for the parts that are being bound, from the outermost one on.
    open: Vec<Choice>,
    /// The choices for the functions in FROM, by [`call_key`].
    calls: HashMap<usize, Vec<Choice>>,
    pub(super) decisions: Decisions,
    pub(super) lookups: Lookups,
    pub(super) domains: Domains,
    /// The users' operators that were chosen, also those that IN, CASE or USING imply.
    pub(super) operators: BTreeSet<ObjectId>,
    pub(super) casts: Vec<CastDesc>,
    /// The item of the select list that a key names, and `true` if its text would name an earlier one.
    output_keys: HashMap<usize, (usize, bool)>,
    /// The table of each `t.*` in a select list.
    starred: HashMap<usize, ScopeTable>,
    /// With the version whose columns a system table has.
    relations: HashMap<usize, (Relation, PostgresVersion)>,
    items: HashMap<usize, FromScope>,
    froms: HashMap<usize, FromScope>,
    /// The names of the old and the new row, by the first item of RETURNING.
    versions: HashMap<usize, [Option<String>; 2]>,
    types: HashMap<usize, Vec<DataType>>,
    /// The type of the value from which a field or an element is taken.
    containers: HashMap<usize, DataType>,
    /// The results of the functions of an item of FROM, by its first column.
    results: HashMap<ColId, Vec<FunctionResult>>,
    /// The results for the items that are being bound. Those in an argument come and go behind the others.
    pending: Vec<FunctionResult>,
    /// The trees that were bound in the place of parts with stars.
    expansions: HashMap<usize, Arc<dyn Any + Send + Sync>>,
    /// The tables whose primary keys a GROUP BY relies on.
    pub(in crate::bind) keys: BTreeSet<TableId>,
}

fn address<T>(part: &T) -> usize {
    std::ptr::from_ref(part).addr()
}

/// Identifies a call in FROM by its position. UNNEST has none, so its first argument stands for it.
fn call_key(at: u32, args: &[&ast::Expr]) -> usize {
    args.first().filter(|_| at == 0).map_or(at as usize, |first| address(*first))
}

impl Findings {
    /// Begins a part of the tree. The result is for [`Self::end`].
    pub(in crate::bind) fn begin(&self) -> usize {
        self.open.len()
    }

    /// The choices that were made since the part began.
    pub(in crate::bind) fn end(&mut self, since: usize) -> Vec<Choice> {
        self.open.split_off(since)
    }

    /// Adds what the binder has kept elsewhere, when binding has ended.
    pub(in crate::bind) fn close(&mut self, lookups: Lookups, domains: Domains) {
        (self.lookups, self.domains) = (lookups, domains);
    }

    pub(super) fn note_choice(&mut self, choice: Choice) {
        self.decisions.note(&choice);
        if let Choice::Operator(operator, _) = &choice {
            self.operators.insert(operator.head.id);
        }
        self.open.push(choice);
    }

    /// Notes a cast in the place of the choices that were made for its steps.
    pub(in crate::bind) fn note_coercion(
        &mut self,
        since: usize,
        (from, to): (DataType, &DataType),
        context: CastContext,
    ) {
        self.open.truncate(since);
        if context != CastContext::Explicit {
            self.open.push(Choice::Coercion(from, to.clone()));
        }
    }

    pub(in crate::bind) fn note_cast(&mut self, cast: &CastDesc) {
        self.casts.push(cast.clone());
    }

    pub(in crate::bind) fn note_call(&mut self, at: u32, args: &[&ast::Expr], choices: Vec<Choice>) {
        self.calls.insert(call_key(at, args), choices);
    }

    pub(super) fn call(&self, at: u32, args: &[&ast::Expr]) -> Choices<'_> {
        Choices(self.calls.get(&call_key(at, args)).map_or(&[], Vec::as_slice))
    }

    pub(super) fn choices(&self, e: &ast::Expr) -> Choices<'_> {
        Choices(self.expr(e).map_or(&[], |found| found.choices.as_slice()))
    }

    pub(in crate::bind) fn note_key(&mut self, key: &ast::Expr, place: usize, is_repeated: bool) {
        self.output_keys.insert(address(key), (place, is_repeated));
    }

    pub(super) fn key(&self, key: &ast::Expr) -> Option<(usize, bool)> {
        self.output_keys.get(&address(key)).copied()
    }

    pub(in crate::bind) fn note_starred(&mut self, item: &ast::SelectItem, table: &ScopeTable) {
        self.starred.insert(address(item), table.clone());
    }

    pub(super) fn starred(&self, item: &ast::SelectItem) -> Option<&ScopeTable> {
        self.starred.get(&address(item))
    }

    /// `true` if a user's type was named. A cast to one may have been folded away.
    pub(in crate::bind) fn names_user_type(&self) -> bool {
        self.lookups.types.values().any(|ty| ty.user_type().is_some())
    }

    /// The domain of an expression.
    pub(super) fn domain(&self, e: &ast::Expr) -> Option<&DataType> {
        self.domains.of(e).filter(|ty| ty.is_domain())
    }

    /// Lets `part` of the tree stand for an expression that the binder has made up.
    pub(in crate::bind) fn copy_expr(&mut self, made: &ast::Expr, part: &ast::Expr) {
        let found = self.exprs.remove(&address(made));
        self.exprs.extend(found.map(|found| (address(part), found)));
    }

    pub(in crate::bind) fn note_expr(&mut self, e: &ast::Expr, bound: &Expr, choices: Vec<Choice>) {
        let (col, constant) = match bound {
            Expr::Column { index, .. } => (Some(*index), None),
            Expr::Const(value, _) => (None, Some(value.clone())),
            _ => (None, None),
        };
        let parameter = if let Expr::Param { index, .. } = bound { Some(*index) } else { None };
        self.exprs.insert(address(e), Found { ty: bound.ty(), col, constant, parameter, choices });
    }

    pub(in crate::bind) fn note_container(&mut self, access: &ast::AccessExpr, ty: DataType) {
        self.containers.insert(address(access), ty);
    }

    pub(in crate::bind) fn pending_results(&self) -> usize {
        self.pending.len()
    }

    pub(in crate::bind) fn note_result(&mut self, row: Option<DataType>, columns: usize) {
        self.pending.push((row, columns));
    }

    /// Gives an item the results that were noted since there were `earlier` ones.
    pub(in crate::bind) fn note_function_item(&mut self, first: Option<ColId>, earlier: usize) {
        let own = self.pending.split_off(earlier);
        self.results.extend(first.map(|first| (first, own)));
    }

    pub(in crate::bind) fn note_expansion<T: Any + Send + Sync>(&mut self, part: &T, expanded: Arc<T>) {
        self.expansions.insert(address(part), expanded);
    }

    /// The tree that was bound for a part: usually the part itself.
    pub(super) fn expanded<'f, T: Any>(&'f self, part: &'f T) -> &'f T {
        self.expansions.get(&address(part)).and_then(|tree| tree.downcast_ref()).unwrap_or(part)
    }

    pub(super) fn container(&self, access: &ast::AccessExpr) -> Option<&DataType> {
        self.containers.get(&address(access))
    }

    pub(super) fn results(&self, first: ColId) -> &[FunctionResult] {
        self.results.get(&first).map_or(&[], Vec::as_slice)
    }

    /// What a name in FROM means, unless it is that of a common table expression.
    pub(in crate::bind) fn note_relation(
        &mut self,
        name: &ast::ObjectName,
        relation: &Relation,
        shape: PostgresVersion,
    ) {
        self.relations.insert(address(name), (relation.clone(), shape));
    }

    pub(in crate::bind) fn note_item(&mut self, item: &ast::TableFactor, scope: &FromScope) {
        self.items.insert(address(item), scope.clone());
    }

    /// The names that a SELECT sees, or the first item of RETURNING, or a NATURAL on its left.
    pub(in crate::bind) fn note_from<T>(&mut self, select: &T, scope: &FromScope) {
        self.froms.insert(address(select), scope.clone());
    }

    pub(in crate::bind) fn note_versions(&mut self, first: &ast::SelectItem, names: [Option<String>; 2]) {
        self.versions.insert(address(first), names);
    }

    pub(super) fn versions(&self, first: &ast::SelectItem) -> [Option<String>; 2] {
        self.versions.get(&address(first)).cloned().unwrap_or_default()
    }

    /// The types that the columns of VALUES, or of an operand of a set operation, get.
    pub(in crate::bind) fn note_types<T>(&mut self, part: &T, types: &[DataType]) {
        self.types.insert(address(part), types.to_vec());
    }

    /// An operand of a set operation, with or without parentheses.
    pub(in crate::bind) fn note_operand(&mut self, operand: &ast::SetExpr, types: &[DataType]) {
        let mut operand = operand;
        loop {
            self.note_types(operand, types);
            let ast::SetExpr::Query(query) = operand else { return };
            operand = &query.body;
        }
    }

    pub(super) fn expr(&self, e: &ast::Expr) -> Option<&Found> {
        self.exprs.get(&address(e))
    }

    pub(super) fn relation(&self, name: &ast::ObjectName) -> Option<&Relation> {
        self.relations.get(&address(name)).map(|(relation, _)| relation)
    }

    /// `true` if the system table of this name has the columns of PostgreSQL 18.
    pub(super) fn is_of_18(&self, name: &ast::ObjectName) -> bool {
        self.relations.get(&address(name)).is_some_and(|(_, shape)| shape.is_18())
    }

    pub(super) fn item(&self, item: &ast::TableFactor) -> Option<&FromScope> {
        self.items.get(&address(item))
    }

    pub(super) fn from<T>(&self, select: &T) -> Option<&FromScope> {
        self.froms.get(&address(select))
    }

    pub(super) fn types<T>(&self, part: &T) -> &[DataType] {
        self.types.get(&address(part)).map_or(&[], Vec::as_slice)
    }
}
