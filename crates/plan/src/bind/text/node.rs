//! Expressions as PostgreSQL's parser leaves them, and their text.
//!
//! Where the text has parentheses follows `ruleutils.c`: the plain form has them around every operator, the pretty one where
//! reading it needs them. The stored text has both, with marks (see [`meridian_catalog::Sql`]).

use meridian_catalog::{FUNCTION_MARK, extension_of, quote_ident};
use meridian_datum::{DataType, Datum, EvalContext, TimeZone, to_text};
use sqlparser::ast;

use super::Writer;
use crate::bind::extension::{extension_filling, extension_of_rows};
use meridian_datum::Result;

/// What a cast runs.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum By {
    /// A function.
    Function,
    /// Nothing, or the text of the value.
    Text,
}

/// A key of ORDER BY.
#[derive(Debug)]
pub(super) struct Key<'q> {
    pub(super) node: Node<'q>,
    pub(super) options: &'q ast::OrderByOptions,
}

/// What follows OVER.
#[derive(Debug)]
pub(super) enum Over<'q> {
    Named(String),
    Spec(Window<'q>),
}

/// A window's definition.
#[derive(Debug)]
pub(super) struct Window<'q> {
    pub(super) base: Option<String>,
    pub(super) partition: Vec<Node<'q>>,
    pub(super) order: Vec<Key<'q>>,
    /// The frame, unless it is the one that all windows have.
    pub(super) frame: Vec<Piece<'q>>,
}

/// A part of what is spelled with key words.
#[derive(Debug)]
pub(super) enum Piece<'q> {
    Text(String),
    Node(Node<'q>),
    /// An argument of a call. It shows an implied cast, without which the text could choose another overload.
    Argument(Node<'q>),
    /// Words on a new line, with the changes of the indentation before and after them.
    Line(&'static str, i32, i32),
    OrderBy(Vec<Key<'q>>),
    Window(Box<Window<'q>>),
}

/// An expression.
#[derive(Debug)]
pub(super) enum Node<'q> {
    Const {
        value: Datum,
        ty: DataType,
    },
    /// A column, with the dot of its qualifier.
    Column {
        qualifier: String,
        name: String,
        /// The type beneath, where it has a domain: what asks for that type casts to it.
        domain: Option<DataType>,
    },
    /// A field of a row, by its quoted name or its mark.
    Field {
        row: Box<Node<'q>>,
        name: String,
    },
    /// `CURRENT_DATE` and its kin.
    KeyWord(String),
    Operator {
        symbol: String,
        args: Vec<Node<'q>>,
    },
    Call {
        name: String,
        args: Vec<Node<'q>>,
        variadic: bool,
    },
    /// `EXTRACT(year FROM x)` and its kin.
    Syntax(Vec<Piece<'q>>),
    AtTimeZone {
        value: Box<Node<'q>>,
        zone: Box<Node<'q>>,
    },
    Cast {
        input: Box<Node<'q>>,
        to: DataType,
        implicit: bool,
        by: By,
    },
    And(Vec<Node<'q>>),
    Or(Vec<Node<'q>>),
    Not(Box<Node<'q>>),
    Distinct(Box<(Node<'q>, Node<'q>)>),
    /// `x IS NULL` and its kin.
    Test {
        input: Box<Node<'q>>,
        words: &'static str,
    },
    /// `x = ANY (array)`
    Quantified {
        left: Box<Node<'q>>,
        symbol: String,
        all: bool,
        array: Box<Node<'q>>,
    },
    Array {
        elements: Vec<Node<'q>>,
        ty: DataType,
    },
    Subscript {
        array: Box<Node<'q>>,
        subscripts: Vec<Node<'q>>,
    },
    Row(Vec<Node<'q>>),
    /// COALESCE, NULLIF, GREATEST, LEAST.
    Conditional {
        name: &'static str,
        args: Vec<Node<'q>>,
    },
    Case {
        operand: Option<Box<Node<'q>>>,
        branches: Vec<(Node<'q>, Node<'q>)>,
        otherwise: Box<Node<'q>>,
    },
    Aggregate {
        name: String,
        distinct: bool,
        star: bool,
        /// `WITHIN GROUP (ORDER BY ...)`
        within: Vec<Key<'q>>,
        args: Vec<Node<'q>>,
        variadic: bool,
        order: Vec<Key<'q>>,
        filter: Option<Box<Node<'q>>>,
        over: Option<Over<'q>>,
    },
    Subquery {
        left: Vec<Node<'q>>,
        words: String,
        query: &'q ast::Query,
    },
    Collate {
        input: Box<Node<'q>>,
        collation: String,
    },
}

impl Node<'_> {
    /// What is called like a function: PostgreSQL puts parentheses around it where it orders or groups.
    fn is_call(&self) -> bool {
        use Node as N;
        matches!(
            self,
            N::Call { .. }
                | N::Syntax(_)
                | N::AtTimeZone { .. }
                | N::Aggregate { .. }
                | N::Cast { by: By::Function, .. }
        )
    }

    /// Whether the pretty form needs no parentheses around it within `parent`.
    fn is_simple(&self, parent: &Node<'_>) -> bool {
        use Node as N;
        match self {
            N::Const { .. }
            | N::Column { .. }
            | N::Field { .. }
            | N::KeyWord(_)
            | N::Call { .. }
            | N::Syntax(_)
            | N::AtTimeZone { .. }
            | N::Array { .. }
            | N::Subscript { .. }
            | N::Row(_)
            | N::Conditional { .. }
            | N::Case { .. }
            | N::Aggregate { .. }
            | N::Cast { by: By::Function, .. } => true,
            N::Cast { input, by: By::Text, .. } => input.is_simple(self),
            N::Operator { symbol, args } => match parent {
                N::Operator { symbol: outer, args: operands } => {
                    let (Some(own), Some(outer)) = (priority(symbol, args), priority(outer, operands)) else {
                        return false;
                    };
                    own > outer
                        || own == outer && operands.first().is_some_and(|first| std::ptr::eq(first, self))
                }
                _ => parent.separates(),
            },
            N::Subquery { .. } | N::Test { .. } | N::Distinct(_) => parent.separates(),
            N::And(_) | N::Not(_) if matches!(parent, N::And(_) | N::Or(_)) => true,
            N::Or(_) if matches!(parent, N::Or(_)) => true,
            N::And(_) | N::Or(_) | N::Not(_) => !parent.is_connective() && parent.separates(),
            N::Quantified { .. } | N::Collate { .. } => false,
        }
    }

    /// Whether the pretty form needs parentheses around it before the `words` that compare it with a subquery.
    /// PostgreSQL prints none, which changes the meaning of `(a OR b) IN (...)`.
    fn binds_loosely(&self, words: &str) -> bool {
        use Node as N;
        let compares = |symbol: &str| matches!(symbol, "=" | "<>" | "<" | "<=" | ">" | ">=" | "IN");
        match self {
            N::Operator { symbol, .. } => compares(symbol) || !words.split_whitespace().take(1).all(compares),
            _ => {
                self.is_connective() || matches!(self, N::Test { .. } | N::Distinct(_) | N::Quantified { .. })
            }
        }
    }

    fn is_connective(&self) -> bool {
        matches!(self, Node::And(_) | Node::Or(_) | Node::Not(_))
    }

    /// Whether its operands stand between signs of its own, or bind tighter than it anyway.
    fn separates(&self) -> bool {
        use Node as N;
        self.is_connective()
            || matches!(
                self,
                N::Call { .. }
                    | N::Subscript { .. }
                    | N::Array { .. }
                    | N::Row(_)
                    | N::Conditional { .. }
                    | N::Aggregate { .. }
                    | N::Case { .. }
            )
    }
}

/// A function's name in stored SQL. Those of extensions have a schema that may get another name.
fn function_name(name: &str) -> String {
    if let Some(extension) = extension_of_rows(name).or_else(|| extension_filling(name)) {
        return extension.marked(name);
    }
    if extension_of(name).is_some() { format!("\"{FUNCTION_MARK}{name}\"") } else { quote_ident(name) }
}

/// Writes a function's name by `quote`, behind its schema if that is one with built-in functions.
fn called(name: &str, quote: fn(&str) -> String) -> String {
    match name.split_once('.') {
        Some((schema @ ("pg_catalog" | "meridian" | "information_schema"), own)) => {
            format!("{schema}.{}", quote(own))
        }
        // The mark of an extension is no part of the name.
        _ if name.starts_with("/*") => name.to_owned(),
        _ => quote(name),
    }
}

/// How tightly the operators of arithmetic bind, which alone are known to everyone.
fn priority(symbol: &str, args: &[Node<'_>]) -> Option<u8> {
    match (symbol, args.len()) {
        ("+" | "-", 2) => Some(1),
        ("*" | "/" | "%", 2) => Some(2),
        _ => None,
    }
}

/// Steps of indentation, as in PostgreSQL.
pub(super) const STEP: i32 = 8;
pub(super) const JOIN: i32 = 4;
pub(super) const ITEM: i32 = 4;

impl<'q> Writer<'_, 'q> {
    /// A parenthesis of the plain form.
    pub(super) fn open(&mut self) {
        self.out.push_str("\0(");
    }

    pub(super) fn close(&mut self) {
        self.out.push_str("\0)");
    }

    /// An operand, in parentheses of the pretty form where it needs them.
    fn operand(&mut self, node: &Node<'q>, shows_casts: bool, parent: &Node<'q>) -> Result<()> {
        let is_simple = node.is_simple(parent);
        self.text(if is_simple { "" } else { "\0[" });
        self.node(node, shows_casts)?;
        self.text(if is_simple { "" } else { "\0]" });
        Ok(())
    }

    /// The operator `node` with its operands, without parentheses around them all.
    fn operation(&mut self, node: &Node<'q>, symbol: &str, args: &[Node<'q>]) -> Result<()> {
        let [left, right] = args else {
            self.texts(&[symbol, " "]);
            return args.iter().try_for_each(|a| self.operand(a, true, node));
        };
        let continues = |own: &str, operands: &[Node<'q>]| match priority(symbol, args) {
            None => own == symbol && !matches!(symbol, "=" | "<>" | "<" | "<=" | ">" | ">="),
            known => known == priority(own, operands),
        };
        match left {
            Node::Operator { symbol, args } if self.is_lean && args.len() == 2 && continues(symbol, args) => {
                self.operation(left, symbol, args)?;
            }
            _ => self.operand(left, true, node)?,
        }
        self.texts(&[" ", symbol, " "]);
        self.operand(right, true, node)
    }

    pub(super) fn list(&mut self, nodes: &[Node<'q>]) -> Result<()> {
        self.argument_list(nodes, false)
    }

    fn argument_list(&mut self, nodes: &[Node<'q>], is_variadic: bool) -> Result<()> {
        for (i, node) in nodes.iter().enumerate() {
            self.text(if i > 0 { ", " } else { "" });
            self.text(if is_variadic && i + 1 == nodes.len() { "VARIADIC " } else { "" });
            self.node(node, true)?;
        }
        Ok(())
    }

    /// An expression. Without `shows_casts` an implied cast at its top is left out.
    pub(super) fn node(&mut self, node: &Node<'q>, shows_casts: bool) -> Result<()> {
        use Node as N;
        match node {
            N::Const { value, ty } => self.constant(value, ty, false),
            N::Column { qualifier, name, .. } => {
                self.text(qualifier);
                self.text(name);
            }
            N::Field { row, name } => {
                // Renames find the fields of a text without references by the parenthesis before them.
                let is_field = self.rows.is_none() && matches!(**row, N::Field { .. } | N::Subscript { .. });
                self.text(if is_field { "" } else { "(" });
                self.node(row, true)?;
                self.text(if is_field { "" } else { ")" });
                self.texts(&[".", name]);
            }
            N::KeyWord(word) => self.text(word),
            N::Operator { symbol, args } => {
                self.open();
                self.operation(node, symbol, args)?;
                self.close();
            }
            N::Call { name, args, variadic } => {
                self.texts(&[&called(name, function_name), "("]);
                self.argument_list(args, *variadic)?;
                self.text(")");
            }
            N::Syntax(pieces) => self.pieces(pieces)?,
            N::AtTimeZone { value, zone } => {
                self.text("(");
                self.operand(value, false, node)?;
                self.text(" AT TIME ZONE ");
                self.operand(zone, false, node)?;
                self.text(")");
            }
            N::Cast { input, implicit: true, .. } if !shows_casts => return self.operand(input, false, node),
            N::Cast { input, to, .. } => {
                match &**input {
                    // The type is said once.
                    N::Const { value, ty } if ty.same_type(to) && ty.is_domain() == to.is_domain() => {
                        self.constant_value(value, ty)
                    }
                    _ => {
                        self.open();
                        self.operand(input, false, node)?;
                        self.close();
                    }
                }
                let ty = self.type_name(to);
                self.texts(&["::", &ty]);
            }
            N::And(parts) | N::Or(parts) => {
                self.open();
                for (i, part) in parts.iter().enumerate() {
                    let word = if matches!(node, N::And(_)) { " AND " } else { " OR " };
                    self.text(if i > 0 { word } else { "" });
                    self.operand(part, false, node)?;
                }
                self.close();
            }
            N::Not(input) => {
                self.open();
                self.text("NOT ");
                self.operand(input, false, node)?;
                self.close();
            }
            N::Distinct(sides) => {
                self.open();
                self.operand(&sides.0, true, node)?;
                self.text(" IS DISTINCT FROM ");
                self.operand(&sides.1, true, node)?;
                self.close();
            }
            N::Test { input, words } => {
                self.open();
                self.operand(input, words.ends_with("NULL"), node)?;
                self.texts(&[" ", words]);
                self.close();
            }
            N::Quantified { left, symbol, all, array } => {
                self.open();
                self.operand(left, true, node)?;
                self.texts(&[" ", symbol, if *all { " ALL (" } else { " ANY (" }]);
                self.operand(array, true, node)?;
                self.text(")");
                self.close();
            }
            N::Array { elements, ty } => {
                self.text("ARRAY[");
                self.list(elements)?;
                self.text("]");
                if elements.is_empty() {
                    let ty = self.type_name(ty);
                    self.texts(&["::", &ty]);
                }
            }
            N::Subscript { array, subscripts } => {
                let is_column = matches!(**array, N::Column { .. } | N::Field { .. });
                self.text(if is_column { "" } else { "(" });
                self.node(array, true)?;
                self.text(if is_column { "" } else { ")" });
                for subscript in subscripts {
                    self.text("[");
                    self.node(subscript, false)?;
                    self.text("]");
                }
            }
            N::Row(items) => {
                self.text("ROW(");
                self.list(items)?;
                self.text(")");
            }
            N::Conditional { name, args } => {
                self.texts(&[name, "("]);
                self.list(args)?;
                self.text(")");
            }
            N::Case { operand, branches, otherwise } => {
                self.key_word("CASE", 0, ITEM, 0);
                if let Some(operand) = operand {
                    self.text(" ");
                    self.node(operand, true)?;
                }
                for (condition, value) in branches {
                    self.key_word("WHEN ", 0, 0, 0);
                    self.node(condition, false)?;
                    self.text(" THEN ");
                    self.node(value, true)?;
                }
                self.key_word("ELSE ", 0, 0, 0);
                self.node(otherwise, true)?;
                self.key_word("END", -ITEM, 0, 0);
            }
            N::Aggregate { name, distinct, star, within, args, variadic, order, filter, over } => {
                self.texts(&[&called(name, quote_ident), if *distinct { "(DISTINCT " } else { "(" }]);
                self.text(if *star { "*" } else { "" });
                self.argument_list(args, *variadic)?;
                if !order.is_empty() {
                    self.text(" ORDER BY ");
                    self.keys(order)?;
                }
                if !within.is_empty() {
                    self.text(") WITHIN GROUP (ORDER BY ");
                    self.keys(within)?;
                }
                if let Some(filter) = filter {
                    self.text(") FILTER (WHERE ");
                    self.node(filter, false)?;
                }
                self.text(")");
                match over {
                    None => {}
                    Some(Over::Named(name)) => self.texts(&[" OVER ", &quote_ident(name)]),
                    Some(Over::Spec(window)) => {
                        self.text(" OVER ");
                        self.window(window)?;
                    }
                }
            }
            N::Subquery { left, words, query } => {
                self.text(if words == "ARRAY" { "ARRAY(" } else { "(" });
                if let [only] = left.as_slice() {
                    let is_loose = only.binds_loosely(words);
                    self.text(if is_loose { "\0[" } else { "" });
                    self.node(only, true)?;
                    self.text(if is_loose { "\0]" } else { "" });
                } else if !left.is_empty() {
                    self.text("(");
                    self.list(left)?;
                    self.text(")");
                }
                let has_own = !words.is_empty() && words != "ARRAY";
                if has_own {
                    self.texts(&[words, "("]);
                }
                self.nested(query, false)?;
                self.text(if has_own { "))" } else { ")" });
            }
            N::Collate { input, collation } => {
                self.open();
                self.operand(input, true, node)?;
                self.texts(&[" COLLATE ", &quote_ident(collation)]);
                self.close();
            }
        }
        Ok(())
    }

    fn pieces(&mut self, pieces: &[Piece<'q>]) -> Result<()> {
        pieces.iter().try_for_each(|piece| match piece {
            Piece::Text(text) => {
                self.text(text);
                Ok(())
            }
            Piece::Node(node) => self.node(node, false),
            Piece::Argument(node) => self.node(node, true),
            Piece::Line(words, before, after) => {
                self.key_word(words, *before, *after, 0);
                Ok(())
            }
            Piece::OrderBy(keys) => {
                self.text(" ORDER BY ");
                self.keys(keys)
            }
            Piece::Window(window) => self.window(window),
        })
    }

    /// What rows are grouped or sorted by.
    pub(super) fn key(&mut self, node: &Node<'q>) -> Result<()> {
        match node {
            Node::Const { value, ty } => {
                self.constant(value, ty, true);
                Ok(())
            }
            Node::Column { .. } => self.node(node, true),
            _ => {
                let (open, close) = if node.is_call() { ("(", ")") } else { ("\0[", "\0]") };
                self.text(open);
                self.node(node, true)?;
                self.text(close);
                Ok(())
            }
        }
    }

    pub(super) fn keys(&mut self, keys: &[Key<'q>]) -> Result<()> {
        for (i, key) in keys.iter().enumerate() {
            self.text(if i > 0 { ", " } else { "" });
            self.key(&key.node)?;
            self.text(direction(key.options));
        }
        Ok(())
    }

    pub(super) fn window(&mut self, w: &Window<'q>) -> Result<()> {
        self.text("(");
        let start = self.out.len();
        if let Some(base) = &w.base {
            self.text(&quote_ident(base));
        }
        if !w.partition.is_empty() {
            self.text("PARTITION BY ");
            for (i, node) in w.partition.iter().enumerate() {
                self.text(if i > 0 { ", " } else { "" });
                self.key(node)?;
            }
        }
        if !w.order.is_empty() {
            self.text(if self.out.len() > start { " ORDER BY " } else { "ORDER BY " });
            self.keys(&w.order)?;
        }
        if !w.frame.is_empty() {
            self.text(if self.out.len() > start { " " } else { "" });
            self.pieces(&w.frame)?;
        }
        self.text(")");
        Ok(())
    }

    /// A constant that reads back as one of the same type. With `labels` the type is always said.
    fn constant(&mut self, value: &Datum, ty: &DataType, labels: bool) {
        if !value.is_null() {
            self.pin_fields(ty);
        }
        if let Some(text) = meridian_catalog::stored_constant(value, ty, self.ctx.snapshot) {
            return self.text(&text);
        }
        let label = match ty {
            _ if value.is_null() => true,
            DataType::Bool | DataType::Unknown => labels,
            DataType::Int4 => labels || printed(value, ty).starts_with('-'),
            DataType::Numeric(None) => labels || !is_float(&printed(value, ty)),
            _ => true,
        };
        self.constant_value(value, ty);
        if label {
            let ty = self.type_name(ty);
            self.texts(&["::", &ty]);
        }
    }

    fn constant_value(&mut self, value: &Datum, ty: &DataType) {
        if value.is_null() {
            return self.text("NULL");
        }
        if *ty == DataType::Bool {
            return self.text(if value.expect_bool() == Some(true) { "true" } else { "false" });
        }
        let text = match value {
            Datum::Enum(label) => label.stored_text(),
            // Stored text is bound without a search path, so it would not find an extension's type by name.
            Datum::Int(oid)
                if *ty == DataType::RegType
                    && DataType::from_oid(*oid as u32, -1)
                        .is_some_and(|named| named.element().unwrap_or(named).extension().is_some()) =>
            {
                oid.to_string()
            }
            _ => printed(value, ty),
        };
        let is_bare = match ty {
            DataType::Int4 => !text.starts_with('-'),
            DataType::Numeric(_) => is_float(&text),
            _ => false,
        };
        if is_bare {
            return self.text(&text);
        }
        if *ty == DataType::RegClass
            && let Some(oid) = value.expect_int()
            && let Some(mark) = self.mark_of_class(oid as u32)
        {
            return self.texts(&["'", &mark, "'"]);
        }
        self.texts(&["'", &text.replace('\'', "''"), "'"]);
    }
}

/// The words for a direction, where it is not the usual one.
pub(super) fn direction(options: &ast::OrderByOptions) -> &'static str {
    let is_bytewise = crate::bind::order::is_bytewise(options);
    match crate::bind::order::direction(options) {
        (false, false) if is_bytewise => " USING ~<~ NULLS LAST",
        (false, true) if is_bytewise => " USING ~<~ NULLS FIRST",
        (true, false) if is_bytewise => " USING ~>~ NULLS LAST",
        (true, true) if is_bytewise => " USING ~>~ NULLS FIRST",
        (false, false) => "",
        (false, true) => " NULLS FIRST",
        (true, true) => " DESC",
        (true, false) => " DESC NULLS LAST",
    }
}

/// A value with settings that are the same everywhere.
fn printed(value: &Datum, ty: &DataType) -> String {
    to_text(&EvalContext::new(TimeZone::Utc, 0, 0), value, ty)
}

/// Whether a number reads back as a numeric by itself.
fn is_float(text: &str) -> bool {
    text.starts_with(|c: char| c.is_ascii_digit()) && text.contains(['.', 'e', 'E'])
}
