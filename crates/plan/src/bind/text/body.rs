//! The body of a routine that was written without quotes, as PostgreSQL's `pg_get_function_sqlbody` prints it.

use meridian_catalog::{Atomic, RoutineDesc, Sql};
use meridian_datum::{Result, SqlError};
use sqlparser::ast::{self, Statement};

use super::names::Level;
use super::node::Node;
use super::{Findings, Names, Writer};
use crate::PlanContext;
use crate::bind::stars::with_marked_rows;
use crate::bind::{Binder, Scope, variables_scope};
use crate::parse::{ParsedStatement, Syntax, parse};
use crate::planner::only_value;
use crate::routine::BodyNames;

/// Binds a statement of a body. Returns the tree that the findings are about.
fn bind(ctx: &PlanContext<'_>, statement: &ParsedStatement) -> Result<(Box<Statement>, Box<Findings>)> {
    let tree =
        stored_tree(statement).ok_or_else(|| SqlError::unsupported("this statement in a stored body"))?;
    let tree = Box::new(with_marked_rows(tree));
    let scope = Scope { from: variables_scope(ctx.variables), ..Scope::default() };
    let (_, findings) = Binder::for_statement(ctx, statement).defining().with_findings(|b| {
        let bound = match &*tree {
            Statement::Query(query) => b.query(query, &scope)?,
            write => b.write(write, &scope)?,
        };
        b.note_query_tree(&bound);
        Ok(())
    })?;
    Ok((tree, findings))
}

/// Binds the queries and writes of a stored body again.
pub(in crate::bind) fn body_findings(ctx: &PlanContext<'_>, routine: &RoutineDesc) -> Result<Vec<Findings>> {
    let variables = crate::bind::inline::variables_of(routine, None);
    let (types, unquoted_body) = (variables.types(), BodyNames::of(routine));
    let ctx = PlanContext { param_types: &types, variables: &variables, unquoted_body, ..ctx.clone() };
    let statements = parse(&routine.code())?;
    statements.iter().filter(|own| stored_tree(own).is_some()).map(|own| Ok(*bind(&ctx, own)?.1)).collect()
}

fn stored_tree(statement: &ParsedStatement) -> Option<&Statement> {
    let is_plain = statement.hints.is_none() && !statement.has_as_of() && !statement.has_past_queries();
    match &*statement.syntax {
        Syntax::Ast(tree) if is_plain => Some(tree),
        _ => None,
    }
}

/// The stored form of these statements. `ctx` has the routine's parameters. `is_return` asks for the form `RETURN value`.
///
/// # Errors
/// 0A000 for a statement that has no such form, or whose form would mean something else.
pub(in crate::bind) fn bound_body(
    ctx: &PlanContext<'_>,
    routine: &RoutineDesc,
    statements: &[ParsedStatement],
    is_return: bool,
) -> Result<Sql> {
    let is_return = is_return && matches!(statements, [only] if only_value(only).is_some());
    let mut sql =
        Sql { text: if is_return { "RETURN " } else { "BEGIN ATOMIC\n" }.to_owned(), ..Sql::default() };
    let bound = statements.iter().map(|statement| bind(ctx, statement)).collect::<Result<Vec<_>>>()?;
    for (statement, (tree, findings)) in statements.iter().zip(&bound) {
        let mut writer = Writer::new(ctx, &statement.clauses, findings);
        writer.is_body = true;
        // PostgreSQL indents the statements of a block by one space.
        writer.indent = i32::from(!is_return);
        writer.refs = std::mem::take(&mut sql.refs);
        let has_names = routine.inputs().any(|p| !p.name.is_empty());
        writer.levels.push(Level::of_routine(has_names.then_some(routine.head.name.as_str())));
        writer.statement(tree, is_return)?;
        writer.refer_to_operators();
        sql.text.push_str(&writer.out);
        sql.refs = writer.refs;
    }
    sql.text.push_str(if is_return { "" } else { "END" });
    sql.state_columns();
    let keys: std::collections::BTreeSet<_> = bound.iter().flat_map(|(_, findings)| &findings.keys).collect();
    sql.state_keys(keys.into_iter().copied());
    let stored = RoutineDesc { atomic: Some(Atomic::Bound(sql.clone())), ..routine.clone() };
    let ctx = PlanContext { search_path: &[], unquoted_body: BodyNames::of(&stored), ..ctx.clone() };
    for (statement, (_, findings)) in parse(&stored.code())?.iter().zip(&bound) {
        findings.check_read_back(&bind(&ctx, statement)?.1)?;
    }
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
        if !self.is_body || !matches!(e, A::Identifier(_) | A::CompoundIdentifier(_) | A::Value(_)) {
            return None;
        }
        Some(self.parameter_at(self.findings.expr(e)?.parameter?))
    }

    pub(super) fn parameter_at(&self, index: usize) -> Node<'q> {
        let has_columns = self.levels.iter().any(|level| !level.items.is_empty());
        Node::Column { qualifier: String::new(), name: Sql::parameter(index, has_columns), domain: None }
    }
}
