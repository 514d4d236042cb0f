//! The items of FROM, and their joins.

use meridian_catalog::{Part, Relation, quote_ident};
use meridian_datum::{DataType, Result, SqlError};
use sqlparser::ast::{self, JoinConstraint, JoinOperator, TableFactor};

use super::names::{factors, fixed_name};
use super::node::{JOIN, Node, STEP};
use super::{Choice, Writer};
use crate::bind::arguments::{in_order, without_variadic};
use crate::bind::from::alias_of;
use crate::bind::join::constraint_of;
use crate::bind::key_word_calls::conditional_word;
use crate::bind::scope::FromScope;
use crate::bind::{name_of, names_of, position_of};
use crate::parse::markers::{defined_column, is_rows_from, join_alias};

impl<'q> Writer<'_, 'q> {
    /// An item of FROM with its joins.
    pub(super) fn joined(&mut self, item: &'q ast::TableWithJoins) -> Result<()> {
        // Joins are read from the left: the first has the innermost parentheses.
        item.joins.iter().for_each(|_| self.open());
        self.factor(&item.relation)?;
        let mut left = Vec::new();
        factors(&item.relation, &mut left);
        for join in &item.joins {
            self.join(join, &left)?;
            self.close();
            factors(&join.relation, &mut left);
        }
        Ok(())
    }

    /// Names the columns that joins merge. In a full join, or after a cast, such a column belongs to neither side.
    pub(super) fn note_merged(&mut self, item: &'q ast::TableWithJoins) -> Result<()> {
        // Nested joins come first, so that the outermost join decides the name.
        for factor in item.joins.iter().map(|join| &join.relation).chain([&item.relation]) {
            if let TableFactor::NestedJoin { table_with_joins, .. } = factor {
                self.note_merged(table_with_joins)?;
            }
        }
        let mut left = Vec::new();
        factors(&item.relation, &mut left);
        for join in &item.joins {
            let mut names = self.using_list(join)?;
            let alias = names.pop_if(|name| join_alias(name).is_some());
            for name in names {
                self.declare_merged(name, &left, &join.relation, alias.as_deref().and_then(join_alias));
            }
            factors(&join.relation, &mut left);
        }
        Ok(())
    }

    /// The names of the columns that a join merges.
    pub(super) fn merged_by(&self, join: &ast::Join) -> Result<Vec<String>> {
        let mut names = self.using_list(join)?;
        names.retain(|name| join_alias(name).is_none());
        Ok(names)
    }

    /// The names in USING, followed by its alias, or those that NATURAL stands for.
    fn using_list(&self, join: &ast::Join) -> Result<Vec<String>> {
        match constraint_of(&join.join_operator) {
            Some(JoinConstraint::Using(names)) => {
                names.iter().map(|n| Ok(names_of(n)?.pop().unwrap_or_default())).collect()
            }
            Some(natural @ JoinConstraint::Natural) => Ok(self.natural_names(natural, &join.relation)),
            _ => Ok(Vec::new()),
        }
    }

    pub(super) fn join(&mut self, join: &'q ast::Join, left: &[&'q TableFactor]) -> Result<()> {
        use JoinOperator as J;
        let (word, constraint) = match &join.join_operator {
            J::Join(c) | J::Inner(c) => (" JOIN ", Some(c)),
            J::Left(c) | J::LeftOuter(c) => (" LEFT JOIN ", Some(c)),
            J::Right(c) | J::RightOuter(c) => (" RIGHT JOIN ", Some(c)),
            J::FullOuter(c) => (" FULL JOIN ", Some(c)),
            _ => (" CROSS JOIN ", None),
        };
        let mut names = self.using_list(join)?;
        let alias = names.pop_if(|name| join_alias(name).is_some());
        let is_cross =
            matches!(constraint, Some(JoinConstraint::Natural)) && names.is_empty() && word == " JOIN ";
        self.key_word(if is_cross { " CROSS JOIN " } else { word }, -STEP, STEP, JOIN);
        let is_nested = matches!(&join.relation, TableFactor::NestedJoin { alias: None, .. });
        self.text(if is_nested { "\0[" } else { "" });
        self.factor(&join.relation)?;
        self.text(if is_nested { "\0]" } else { "" });
        if let Some(JoinConstraint::On(e)) = constraint {
            self.text(" ON ");
            self.open();
            let node = self.coerced(e, &DataType::Bool)?;
            self.node(&node, false)?;
            self.close();
        } else if !names.is_empty() {
            let names = names.iter().map(|n| self.merged_name(n, left, &join.relation));
            let names = names.collect::<Vec<_>>().join(", ");
            self.texts(&[" USING (", &names, ")"]);
            if let Some(alias) = alias.as_deref().and_then(join_alias) {
                self.texts(&[" AS ", &quote_ident(alias)]);
            }
        } else if word != " JOIN " && word != " CROSS JOIN " {
            self.text(" ON TRUE");
        }
        Ok(())
    }

    fn natural_names(&self, natural: &JoinConstraint, right: &TableFactor) -> Vec<String> {
        let names = |scope: Option<&FromScope>| -> Vec<String> {
            let columns = scope.into_iter().flat_map(|s| &s.columns).filter(|(c, _)| !c.hidden);
            columns.map(|(c, _)| c.name.to_string()).collect()
        };
        let right = names(self.findings.item(right));
        names(self.findings.from(natural)).into_iter().filter(|name| right.contains(name)).collect()
    }

    /// An item of FROM under its alias.
    pub(super) fn factor(&mut self, factor: &'q TableFactor) -> Result<()> {
        let shown = self.item(factor).and_then(|item| item.shown.clone());
        let alias = alias_of(factor);
        let mut has_columns = alias.is_some_and(|a| !a.columns.is_empty());
        let mut has_alias = true;
        match factor {
            TableFactor::Table { name, args: None, .. } => {
                let relation = self.findings.relation(name).cloned();
                let (text, own) = match &relation {
                    Some(Relation::Table(t)) => (self.mark(t.id.into(), Part::Whole), None),
                    Some(Relation::Object(o)) => (self.mark(o.id(), Part::Whole), None),
                    Some(Relation::Virtual(v)) if v.differs_by_version() => {
                        let is_bare = v.schema == "pg_catalog" && !self.is_hidden(v.name);
                        let schema = if is_bare { String::new() } else { format!("{}.", v.schema) };
                        let mark =
                            if self.findings.is_of_18(name) { meridian_catalog::Sql::OF_18 } else { "" };
                        (format!("{mark}{schema}{}", v.name), Some(v.name.to_owned()))
                    }
                    _ => {
                        let own = names_of(name)?.pop();
                        (fixed_name(name, own.as_ref().is_some_and(|own| self.is_hidden(own)))?, own)
                    }
                };
                let is_only = relation.is_some() && self.clauses.is_only(position_of(name));
                self.text(if is_only { "ONLY " } else { "" });
                self.text(&text);
                has_alias = alias.is_some() || own != shown;
            }
            TableFactor::Table {
                name,
                args: Some(ast::TableFunctionArgs { args, .. }),
                with_ordinality,
                ..
            }
            | TableFactor::Function { name, args, with_ordinality, .. } => {
                if let Some(table) = crate::parse::constructs::Phrase::of_table(args) {
                    self.table_construct(&table)?;
                    has_alias = alias.is_some() || shown.as_deref() != Some(table.key);
                } else {
                    self.table_function(name, args, *with_ordinality)?;
                    has_columns = true;
                }
            }
            TableFactor::UNNEST { array_exprs, with_ordinality, .. } => {
                let args: Vec<&ast::Expr> = array_exprs.iter().collect();
                self.text(if args.iter().any(|e| self.has_column(e)) { "LATERAL " } else { "" });
                self.choices = self.findings.call(0, &args);
                if self.unnests_apart() {
                    self.rows_from_arrays(&args)?;
                } else {
                    let call = self.call("unnest", &args)?;
                    self.node(&call, true)?;
                }
                self.text(if *with_ordinality { " WITH ORDINALITY" } else { "" });
                has_columns = true;
            }
            TableFactor::Derived { lateral, subquery, .. } => {
                self.text(if *lateral { "LATERAL (" } else { "(" });
                self.nested(subquery, true)?;
                self.text(")");
            }
            TableFactor::NestedJoin { table_with_joins, alias } => {
                self.text(if alias.is_some() { "(" } else { "" });
                self.open_joins.push(factor);
                self.joined(table_with_joins)?;
                self.open_joins.pop();
                self.text(if alias.is_some() { ")" } else { "" });
                has_alias = alias.is_some();
            }
            _ => return Err(SqlError::unsupported("this item of FROM in a view")),
        }
        if let Some(name) = shown.filter(|_| has_alias) {
            self.texts(&[" ", &quote_ident(&name)]);
            if let Some(alias) = alias.filter(|a| a.columns.iter().any(|c| c.data_type.is_some())) {
                self.definitions(alias)?;
            } else if has_columns {
                let names = self.column_names(factor);
                self.text(&names);
            } else if matches!(factor, TableFactor::NestedJoin { .. }) {
                let names = self.names_if_repeated(factor);
                self.text(&names);
            }
        }
        match factor {
            TableFactor::Table { sample: Some(sample), .. } => self.sample(sample),
            _ => Ok(()),
        }
    }

    /// A column definition list, in its parentheses.
    fn definitions(&mut self, alias: &ast::TableAlias) -> Result<()> {
        let mut columns = Vec::new();
        for (name, ty) in alias.columns.iter().filter_map(|c| Some((&c.name, c.data_type.as_ref()?))) {
            let (name, collation) = defined_column(name);
            let ty = self.type_name(&self.findings.lookups.data_type(ty)?);
            columns.push(format!(
                "{} {ty}{}",
                quote_ident(&name_of(&name)),
                self.collate_clause(&collation)?
            ));
        }
        self.texts(&["(", &columns.join(", "), ")"]);
        Ok(())
    }

    /// The COLLATE clause of a column definition, if it has one.
    fn collate_clause(&mut self, name: &[String]) -> Result<String> {
        if name.is_empty() {
            return Ok(String::new());
        }
        if !self.ctx.snapshot.has(meridian_types::Gate::Catalog4) {
            return Err(SqlError::unsupported(
                "COLLATE in a stored column definition list before cluster version 4",
            ));
        }
        Ok(format!(" COLLATE {}", quote_ident(&self.findings.lookups.collation(name)?)))
    }

    fn sample(&mut self, sample: &'q ast::TableSampleKind) -> Result<()> {
        let (ast::TableSampleKind::BeforeTableAlias(sample) | ast::TableSampleKind::AfterTableAlias(sample)) =
            sample;
        let (method, args) = crate::bind::sample::method_of(sample)?;
        self.texts(&[" TABLESAMPLE ", &method, " ("]);
        let share = self.expr(args.first().expect("the binder has found one argument"))?;
        self.node(&share, false)?;
        self.text(")");
        if let Some(seed) = &sample.seed {
            self.texts(&[" REPEATABLE (", &seed.value.to_string(), ")"]);
        }
        Ok(())
    }

    fn unnests_apart(&self) -> bool {
        self.choices.has(|choice| matches!(choice, Choice::UnnestEach))
    }

    fn rows_from_arrays(&mut self, arrays: &[&'q ast::Expr]) -> Result<()> {
        self.text("ROWS FROM(");
        self.each_unnest(arrays)?;
        self.text(")");
        Ok(())
    }

    fn each_unnest(&mut self, arrays: &[&'q ast::Expr]) -> Result<()> {
        for (i, array) in arrays.iter().enumerate() {
            let call = self.call("unnest", &[*array])?;
            self.text(if i > 0 { ", " } else { "" });
            self.node(&call, true)?;
        }
        Ok(())
    }

    fn table_function(
        &mut self,
        name: &ast::ObjectName,
        args: &'q [ast::FunctionArg],
        ordinality: bool,
    ) -> Result<()> {
        use ast::{FunctionArg as A, FunctionArgExpr::Expr as Value};
        let argument = |arg: &'q A| match arg {
            A::Unnamed(Value(e)) => Ok((None, e)),
            A::Named { name, arg: Value(e), .. }
            | A::ExprNamed { name: ast::Expr::Identifier(name), arg: Value(e), .. } => {
                Ok((Some(name_of(name)), e))
            }
            _ => Err(SqlError::unsupported("this form of argument in a view")),
        };
        let (names, args): (Vec<_>, Vec<_>) =
            args.iter().map(argument).collect::<Result<Vec<_>>>()?.into_iter().unzip();
        let (args, variadic) = without_variadic(args);
        let at = position_of(name);
        self.choices = self.findings.call(at, &args);
        self.text(if args.iter().any(|e| self.has_column(e)) { "LATERAL " } else { "" });
        let parts = names_of(name)?;
        let (written, function) =
            (crate::parse::dotted::join(&parts), parts.last().cloned().unwrap_or_default());
        if is_rows_from(&function) {
            self.text("ROWS FROM(");
            for (i, item) in args.iter().copied().enumerate() {
                let (call, list) = crate::parse::definitions::split(item);
                self.text(if i > 0 { ", " } else { "" });
                let ast::Expr::Function(f) = call else {
                    return Err(SqlError::internal("ROWS FROM has calls"));
                };
                let own = crate::bind::func::call_syntax(f)?;
                self.choices = self.findings.call(own.position, &own.args);
                if self.unnests_apart() {
                    self.each_unnest(&own.args)?;
                    continue;
                }
                let call = self.function(call, f)?;
                self.node(&call, true)?;
                if let Some(list) = list {
                    self.text(" AS ");
                    self.definitions(&list)?;
                }
            }
            self.text(")");
        } else if self.unnests_apart() {
            self.rows_from_arrays(&args)?;
        } else if let Some(name) =
            conditional_word(&function).filter(|_| self.choices.routine(&written).is_none())
        {
            let args = self.taken_arguments(&function, &args)?;
            self.node(&Node::Conditional { name, args }, true)?;
        } else {
            let (name, args, variadic) = match self.user_call(&written, &args, &names, variadic)? {
                Some((name, mut nodes)) => {
                    let variadic = variadic || self.gather(&written, &args, &names, &mut nodes);
                    (name, nodes, variadic)
                }
                None if written.starts_with("spanner.") => {
                    return Err(SqlError::unsupported(format!("{written} in FROM of a stored query")));
                }
                None => {
                    let name = match parts.as_slice() {
                        [schema, _] if schema == "meridian" || schema == "information_schema" => written,
                        _ => self.built_in_name(&function, &args),
                    };
                    let named = names.into_iter().zip(args).map(|(name, e)| (name.map(|name| (name, at)), e));
                    let args = in_order(&function, named.collect(), at)?;
                    (name, self.taken_arguments(&function, &args)?, variadic)
                }
            };
            let call = Node::Call { name, args, variadic };
            self.node(&call, true)?;
        }
        self.text(if ordinality { " WITH ORDINALITY" } else { "" });
        Ok(())
    }
}
