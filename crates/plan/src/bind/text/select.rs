//! Prints one SELECT: its list, DISTINCT, WHERE, GROUP BY, HAVING and ORDER BY.

use meridian_catalog::{Mark, Side, quote_ident};
use meridian_datum::{DataType, Result, SqlError};
use sqlparser::ast::{self, SelectItem};

use super::findings::unbound;
use super::node::{By, Key, Node, STEP};
use super::{Names, Output, Source, TableColumn, Writer};
use crate::bind::column_name::column_name;
use crate::bind::expr::strip_nested;
use crate::bind::name_of;
use crate::bind::scope::{FromScope, ScopeColumn, ScopeTable};
use crate::parse::markers::is_empty_list;

impl<'q> Writer<'_, 'q> {
    /// The columns of a select list, `*` spelled out.
    pub(super) fn outputs(&mut self, select: &'q ast::Select, types: &[DataType]) -> Result<Vec<Output<'q>>> {
        self.outputs_of(&select.projection, self.findings.from(select), types)
    }

    /// The same of any list of items over `scope`.
    pub(super) fn outputs_of(
        &mut self,
        list: &'q [SelectItem],
        scope: Option<&'q FromScope>,
        types: &[DataType],
    ) -> Result<Vec<Output<'q>>> {
        let mut outputs = Vec::with_capacity(list.len());
        let star = |table: &ScopeTable, c: &ScopeColumn| Output {
            source: Source::Star(TableColumn::of(table, c)),
            name: c.name.to_string(),
            ty: None,
        };
        for item in list.iter().filter(|item| !is_empty_list(item)) {
            match item {
                SelectItem::UnnamedExpr(e) if crate::bind::row::is_expanded(e) => {
                    for (at, field) in self.ty(e).fields().iter().enumerate() {
                        outputs.push(Output {
                            source: Source::Field(e, at),
                            name: field.name.clone(),
                            ty: None,
                        });
                    }
                }
                SelectItem::UnnamedExpr(e) | SelectItem::ExprWithAlias { expr: e, .. } => {
                    let name = match item {
                        SelectItem::ExprWithAlias { alias, .. } => name_of(alias),
                        _ => column_name(e).unwrap_or("?column?".into()),
                    };
                    outputs.push(Output {
                        source: Source::Expr(e),
                        name,
                        ty: types.get(outputs.len()).cloned(),
                    });
                }
                SelectItem::Wildcard(_) => {
                    let scope = scope.ok_or_else(|| SqlError::internal("a query was bound"))?;
                    if let Some(level) = self.levels.last_mut() {
                        let mut seen = std::collections::HashSet::new();
                        level.repeated = scope
                            .columns
                            .iter()
                            .map(|(c, _)| c.name.clone())
                            .filter(|name| !seen.insert(name.clone()))
                            .collect();
                    }
                    let listed =
                        scope.columns.iter().filter(|(c, t)| scope.tables[*t].lists(c, self.ctx.snapshot));
                    outputs.extend(listed.map(|(c, t)| star(&scope.tables[*t], c)));
                }
                SelectItem::QualifiedWildcard(..) => {
                    let table = self.findings.starred(item).ok_or_else(|| unbound(item))?;
                    let columns = table.columns.iter().filter(|c| table.lists(c, self.ctx.snapshot));
                    outputs.extend(columns.map(|c| star(table, c)));
                }
                _ => return Err(SqlError::unsupported("this form of a select list in a view")),
            }
        }
        Ok(outputs)
    }

    pub(super) fn output_node(&mut self, output: &Output<'q>) -> Result<Node<'q>> {
        match (&output.source, &output.ty) {
            (Source::Star(column), _) => self.star_column(column),
            (&Source::Expr(e), Some(ty)) if self.ty(e) == DataType::Unknown => self.coerced(e, ty),
            (&Source::Field(e, at), _) => self.field_at(e, at),
            (&Source::Expr(e), _) => self.settled(e).map(|node| self.unexpanded(e, node)),
        }
    }

    /// An item of a select list or of a row. Without a cast, a whole row's `t.*` would be read as columns there.
    pub(super) fn unexpanded(&mut self, e: &ast::Expr, node: Node<'q>) -> Node<'q> {
        match node {
            Node::Column { qualifier, name, domain } if name == super::names::whole_row_mark() => {
                let name = format!("{name}::{}", self.type_name(&self.ty(e)));
                Node::Column { qualifier, name, domain }
            }
            Node::Column { ref name, .. } if name == "*" => {
                Node::Cast { input: Box::new(node), to: self.ty(e), implicit: false, by: By::Text }
            }
            node => node,
        }
    }

    pub(super) fn select(
        &mut self,
        s: &'q ast::Select,
        outputs: &[Output<'q>],
        names: Names,
        own: &[String],
    ) -> Result<()> {
        self.indent += STEP;
        self.text(" SELECT");
        match &s.distinct {
            Some(ast::Distinct::On(keys)) => {
                self.text(" DISTINCT ON (");
                for (i, e) in keys.iter().enumerate() {
                    self.text(if i > 0 { ", " } else { "" });
                    let node = self.key_node(e, outputs)?;
                    self.key(&node)?;
                }
                self.text(")");
            }
            Some(ast::Distinct::Distinct) => self.text(" DISTINCT"),
            _ => {}
        }
        self.output_list(outputs, names, own)?;
        self.items(" FROM ", &s.from)?;
        self.condition(" WHERE ", 1, s.selection.as_ref())?;
        self.group_by(&s.group_by, outputs)?;
        self.condition(" HAVING ", 0, s.having.as_ref())?;
        for (i, window) in s.named_window.iter().enumerate() {
            if i == 0 {
                self.key_word(" WINDOW ", -STEP, STEP, 1);
            } else {
                self.text(", ");
            }
            let ast::NamedWindowExpr::WindowSpec(spec) = &window.1 else {
                return Err(SqlError::unsupported("a window defined as another one"));
            };
            self.texts(&[&quote_ident(&name_of(&window.0)), " AS "]);
            let spec = self.window_spec(spec)?;
            self.window(&spec)?;
        }
        Ok(())
    }

    pub(super) fn output_list(&mut self, outputs: &[Output<'q>], names: Names, own: &[String]) -> Result<()> {
        for (i, output) in outputs.iter().enumerate() {
            self.text(if i > 0 { ", " } else { " " });
            let node = self.output_node(output)?;
            self.item_of_list(i == 0, |w| w.output(&node, i, &output.name, names, own))?;
        }
        Ok(())
    }

    /// The items of FROM or USING behind that word, if there are any.
    pub(super) fn items(&mut self, word: &str, items: &'q [ast::TableWithJoins]) -> Result<()> {
        for (i, item) in items.iter().enumerate() {
            if i == 0 {
                self.key_word(word, -STEP, STEP, 2);
                self.joined(item)?;
            } else {
                self.text(", ");
                self.item_of_list(false, |w| w.joined(item))?;
            }
        }
        Ok(())
    }

    /// A condition behind its word, which is indented by `plus`.
    pub(super) fn condition(&mut self, word: &str, plus: i32, e: Option<&'q ast::Expr>) -> Result<()> {
        let Some(e) = e else { return Ok(()) };
        self.key_word(word, -STEP, STEP, plus);
        let node = self.coerced(e, &DataType::Bool)?;
        self.node(&node, false)
    }

    /// A column of a select list, with its name where it has not got that anyway.
    fn output(&mut self, node: &Node<'q>, at: usize, name: &str, names: Names, own: &[String]) -> Result<()> {
        let alias = match names {
            Names::OfView | Names::BehindView => format!("\"\0:{}\"", at + 1),
            Names::Visible | Names::Hidden => quote_ident(name),
        };
        if let Node::Column { qualifier, name: column, .. } = node {
            if *column == alias || names == Names::Hidden && name == "?column?" {
                self.texts(&[qualifier, column]);
            } else {
                self.texts(&[qualifier, "\0~", column, "\0= AS ", &alias, "\0;"]);
            }
            return Ok(());
        }
        self.node(node, true)?;
        let name = own.get(at).map_or(name, String::as_str);
        if matches!(names, Names::OfView | Names::Visible) || name != "?column?" {
            self.texts(&[" AS ", &alias]);
        }
        Ok(())
    }

    fn group_by(&mut self, group_by: &'q ast::GroupByExpr, outputs: &[Output<'q>]) -> Result<()> {
        let ast::GroupByExpr::Expressions(exprs, _) = group_by else { return Ok(()) };
        let (is_distinct, exprs) = crate::parse::markers::grouping_keys(exprs);
        if !exprs.is_empty() {
            self.key_word(" GROUP BY ", -STEP, STEP, 1);
            self.text(if is_distinct { "DISTINCT " } else { "" });
        }
        self.grouping_elements(exprs, outputs)
    }

    fn grouping_elements(&mut self, elements: &'q [ast::Expr], outputs: &[Output<'q>]) -> Result<()> {
        for (i, e) in elements.iter().enumerate() {
            self.text(if i > 0 { ", " } else { "" });
            let (word, sets) = match strip_nested(e) {
                ast::Expr::GroupingSets(sets) => ("GROUPING SETS (", sets),
                ast::Expr::Rollup(sets) => ("ROLLUP(", sets),
                ast::Expr::Cube(sets) => ("CUBE(", sets),
                ast::Expr::Tuple(list) if list.is_empty() => {
                    self.text("()");
                    continue;
                }
                ast::Expr::Tuple(list) => {
                    self.grouping_elements(list, outputs)?;
                    continue;
                }
                _ => {
                    let node = self.key_node(e, outputs)?;
                    self.key(&node)?;
                    continue;
                }
            };
            self.text(word);
            for (i, set) in sets.iter().enumerate() {
                self.text(if i > 0 { ", " } else { "" });
                let is_bare = set.len() == 1
                    && !matches!(strip_nested(&set[0]), ast::Expr::Tuple(list) if !list.is_empty())
                    && (!word.starts_with('G')
                        || matches!(set[0], ast::Expr::Rollup(_) | ast::Expr::Cube(_)));
                self.text(if is_bare { "" } else { "(" });
                self.grouping_elements(set, outputs)?;
                self.text(if is_bare { "" } else { ")" });
            }
            self.text(")");
        }
        Ok(())
    }

    /// What a key of ORDER BY, DISTINCT ON or GROUP BY stands for: a place or a name of the select list, or itself.
    fn key_node(&mut self, e: &'q ast::Expr, outputs: &[Output<'q>]) -> Result<Node<'q>> {
        let Some((place, is_repeated)) = self.findings.key(e) else { return self.settled(e) };
        if !is_repeated {
            let own = outputs.get(place).ok_or_else(|| unbound(e))?;
            let node = self.output_node(own)?;
            // A column that a join merges has no qualifier, so another item's alias could take its name.
            let is_taken = matches!(&node, Node::Column { qualifier, name, .. } if qualifier.is_empty()
                && outputs.iter().any(|other| other.name != own.name && is_fixed_as(name, &other.name)));
            if !is_taken {
                return Ok(node);
            }
        }
        Ok(Node::Column { qualifier: String::new(), name: (place + 1).to_string(), domain: None })
    }

    pub(super) fn order_by(&mut self, keys: &'q [ast::OrderByExpr], outputs: &[Output<'q>]) -> Result<()> {
        if keys.is_empty() {
            return Ok(());
        }
        self.key_word(" ORDER BY ", -STEP, STEP, 1);
        let mut written = Vec::with_capacity(keys.len());
        for key in keys {
            written.push(Key { node: self.key_node(&key.expr, outputs)?, options: &key.options });
        }
        self.keys(&written)
    }
}

/// `true` if the text of a column always shows this name. A side of USING that cannot be renamed names both sides.
fn is_fixed_as(text: &str, name: &str) -> bool {
    match Mark::of(text.trim_matches('"')) {
        Some(Mark::Merged(left, right)) => [left, right].contains(&Side::Name(name)),
        _ => quote_ident(name) == text,
    }
}
