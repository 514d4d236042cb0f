//! What binding has found out about the parts of a syntax tree.
//!
//! The parts are known by their addresses: a tree stays where it is from when it is bound until its text is written.

use std::any::Any;
use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use meridian_catalog::{Relation, TableId};
use meridian_datum::{DataType, Datum};
use sqlparser::ast;

use crate::bind::scope::FromScope;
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
}

/// The result of a function in FROM: its composite type if it has one, and otherwise its number of columns.
pub(super) type FunctionResult = (Option<DataType>, usize);

/// What is known of a syntax tree.
#[derive(Debug, Default)]
pub(in crate::bind) struct Findings {
    exprs: HashMap<usize, Found>,
    relations: HashMap<usize, Relation>,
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

impl Findings {
    pub(in crate::bind) fn note_expr(&mut self, e: &ast::Expr, bound: &Expr) {
        let (col, constant) = match bound {
            Expr::Column { index, .. } => (Some(*index), None),
            Expr::Const(value, _) => (None, Some(value.clone())),
            _ => (None, None),
        };
        let parameter = if let Expr::Param { index, .. } = bound { Some(*index) } else { None };
        self.exprs.insert(address(e), Found { ty: bound.ty(), col, constant, parameter });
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
    pub(in crate::bind) fn note_relation(&mut self, name: &ast::ObjectName, relation: &Relation) {
        self.relations.insert(address(name), relation.clone());
    }

    pub(in crate::bind) fn note_item(&mut self, item: &ast::TableFactor, scope: &FromScope) {
        self.items.insert(address(item), scope.clone());
    }

    /// The names that a SELECT sees, or the first item of RETURNING.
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
        self.relations.get(&address(name))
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
