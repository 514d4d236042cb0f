//! The body of a routine that was written without quotes, as PostgreSQL's `pg_get_function_sqlbody` prints it.

use meridian_catalog::{RoutineDesc, Sql};
use meridian_datum::{Result, SqlError};
use sqlparser::ast::{self, Statement};

use super::names::Level;
use super::node::Node;
use super::{Names, Writer};
use crate::PlanContext;
use crate::bind::pinned::with_marked_rows;
use crate::bind::{Binder, Scope, name_of, variables_scope};
use crate::parse::{ExtraClauses, ParsedStatement, Syntax};
use crate::planner::only_value;

/// The surroundings of a statement in a body.
#[derive(Clone, Copy)]
pub(super) struct Body<'q> {
    routine: &'q RoutineDesc,
    pub(super) clauses: &'q ExtraClauses,
}

/// The stored form of these statements. `ctx` has the routine's parameters. `is_return` asks for the form `RETURN value`.
///
/// # Errors
/// 0A000 for a statement that has no such form.
pub(in crate::bind) fn bound_body(
    ctx: &PlanContext<'_>,
    routine: &RoutineDesc,
    statements: &[ParsedStatement],
    is_return: bool,
) -> Result<Sql> {
    let is_return = is_return && matches!(statements, [only] if only_value(only).is_some());
    let mut sql =
        Sql { text: if is_return { "RETURN " } else { "BEGIN ATOMIC\n" }.to_owned(), ..Sql::default() };
    let mut keys = std::collections::BTreeSet::new();
    for statement in statements {
        let tree = match &*statement.syntax {
            Syntax::Ast(tree)
                if statement.hints.is_none() && !statement.has_as_of() && !statement.has_past_queries() =>
            {
                with_marked_rows(tree)
            }
            _ => return Err(SqlError::unsupported("this statement in a stored body")),
        };
        let mut binder = Binder::for_statement(ctx, statement);
        binder.defining().findings = Some(Box::default());
        let scope = Scope { from: variables_scope(ctx.variables), ..Scope::default() };
        match &tree {
            Statement::Query(query) => binder.query(query, &scope)?,
            write => binder.write(write, &scope)?,
        };
        let findings = binder.findings.take().unwrap_or_default();
        let mut writer = Writer::new(&binder, &findings);
        writer.body = Some(Body { routine, clauses: &statement.clauses });
        // PostgreSQL indents the statements of a block by one space.
        writer.indent = i32::from(!is_return);
        writer.refs = std::mem::take(&mut sql.refs);
        let has_names = routine.inputs().any(|p| !p.name.is_empty());
        writer.levels.push(Level::of_routine(has_names.then_some(routine.head.name.as_str())));
        writer.statement(&tree, is_return)?;
        sql.text.push_str(&writer.out);
        sql.refs = writer.refs;
        keys.extend(findings.keys.iter().copied());
    }
    sql.text.push_str(if is_return { "" } else { "END" });
    sql.state_columns();
    sql.state_keys(keys);
    Ok(sql)
}

impl<'q> Writer<'_, 'q> {
    fn statement(&mut self, statement: &'q Statement, is_return: bool) -> Result<()> {
        match statement {
            Statement::Query(query) if is_return => {
                let select =
                    query.body.as_select().ok_or_else(|| SqlError::internal("RETURN has a value"))?;
                let outputs = self.outputs(select, &[])?;
                let value = self.output_node(&outputs[0])?;
                return self.node(&value, true);
            }
            Statement::Query(query) => self.query(query, Names::Hidden, &[])?,
            write => self.write(write, Names::Hidden)?,
        }
        self.text(";\n");
        Ok(())
    }

    /// The routine's parameter that a name or a `$n` was bound to.
    pub(super) fn parameter(&self, e: &ast::Expr) -> Option<Node<'q>> {
        use ast::Expr as A;
        // The call of an inlined function may be bound to a parameter, too.
        if self.body.is_none() || !matches!(e, A::Identifier(_) | A::CompoundIdentifier(_) | A::Value(_)) {
            return None;
        }
        Some(self.parameter_at(self.findings.expr(e)?.parameter?))
    }

    fn parameter_at(&self, index: usize) -> Node<'q> {
        let has_columns = self.levels.iter().any(|level| !level.items.is_empty());
        Node::Column { qualifier: String::new(), name: Sql::parameter(index, has_columns), domain: None }
    }

    /// `routine.parameter` or `parameter.field`, for a name that is no column's.
    pub(super) fn parameter_named(&mut self, parts: &[ast::Ident]) -> Option<Node<'q>> {
        let routine = self.body?.routine;
        let [.., qualifier, last] = parts else { return None };
        let (qualifier, last) = (name_of(qualifier), name_of(last));
        let find = |name: &str| routine.inputs().enumerate().find(|(_, p)| p.name == name);
        if qualifier == routine.head.name {
            return Some(self.parameter_at(find(&last)?.0));
        }
        let (index, parameter) = find(&qualifier)?;
        Some(Node::Field {
            row: Box::new(self.parameter_at(index)),
            name: self.field_name(&parameter.ty, &last),
        })
    }
}
