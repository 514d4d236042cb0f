//! Calls of functions, aggregates and window functions, and what the grammar spells with key words.

use meridian_datum::{DataType, Datum, Result, SqlError, is_aggregate};
use sqlparser::ast;

use super::Writer;
use super::choices::Choice;
use super::expr::is_star;
use super::node::{Key, Node, Over, Piece, Window};
use crate::bind::extension::{is_overloaded_by_citext, stored_overload};
use crate::bind::func::{CallSyntax, call_with_names, is_row_constructor};
use crate::bind::key_word_calls::{conditional_word, is_key_word};
use crate::bind::literal::literal_type;
use crate::bind::name_of;
use crate::parse::exclusion;
use crate::physical::FrameExclusion;

impl<'q> Writer<'_, 'q> {
    /// `(a, b) OVERLAPS (c, d)`
    pub(super) fn overlaps(&mut self, sides: [Vec<&'q ast::Expr>; 2]) -> Result<Node<'q>> {
        let mut pieces = Vec::new();
        let ty = self.choices.find(|choice| match choice {
            Choice::BuiltIn(signature) if signature.name == "overlaps" => signature.taken.first(),
            _ => None,
        });
        for (before, end) in ["((", ", ", ") OVERLAPS (", ", "].into_iter().zip(sides.concat()) {
            let node = match ty.filter(|_| self.ty(end) == DataType::Unknown) {
                Some(ty) => self.coerced(end, ty)?,
                None => self.expr(end)?,
            };
            pieces.extend([Piece::Text(before.to_owned()), Piece::Node(node)]);
        }
        pieces.push(Piece::Text("))".to_owned()));
        Ok(Node::Syntax(pieces))
    }

    pub(super) fn function(&mut self, whole: &'q ast::Expr, f: &'q ast::Function) -> Result<Node<'q>> {
        if let ast::FunctionArguments::Subquery(query) = &f.args {
            return Ok(Node::Subquery { left: Vec::new(), words: "ARRAY".to_owned(), query });
        }
        if let Some(construct) = self.construct(whole, f)? {
            return Ok(construct);
        }
        let written = f.name.0.last().and_then(|part| part.as_ident()).map(name_of).unwrap_or_default();
        let is_users =
            self.choices.routine(&crate::parse::dotted::join(std::slice::from_ref(&written))).is_some();
        let mut call = call_with_names(f, &|| is_users)?;
        if !is_users && is_overloaded_by_citext(&written) {
            call.name = written;
        }
        if is_row_constructor(f) {
            return self.row(&call.args);
        }
        let types: Vec<DataType> = call.args.iter().map(|a| self.ty(a)).collect();
        let aggregates = self.choices.has(|choice| matches!(choice, Choice::Aggregate));
        if call.over.is_some() || !call.within_group.is_empty() || aggregates {
            return self.aggregate(&call, &types, self.ty(whole).without_modifier());
        }
        if matches!(f.args, ast::FunctionArguments::None) {
            return Ok(Node::KeyWord(call.name.to_uppercase()));
        }
        if !is_key_word(&f.name)
            && let Some((name, mut args)) =
                self.user_call(&call.written, &call.args, &call.names, call.variadic)?
        {
            let variadic = call.variadic || self.gather(&call.written, &call.args, &call.names, &mut args);
            return Ok(Node::Call { name, args, variadic });
        }
        if let Some(name) = conditional_word(&call.name) {
            let ty = self.ty(whole).without_modifier();
            let types = match call.args.as_slice() {
                [l, r] if name == "NULLIF" => return self.null_if(l, r, ty),
                args if name == "GROUPING" => args.iter().map(|a| self.ty(a)).collect(),
                args => vec![ty; args.len()],
            };
            return Ok(Node::Conditional { name, args: self.arguments(&call.args, &types)? });
        }
        if matches!(call.name.as_str(), "current_timestamp" | "localtimestamp" | "localtime" | "current_time")
        {
            let digits = call.args.first().map(|digits| format!("({digits})")).unwrap_or_default();
            return Ok(Node::KeyWord(format!("{}{digits}", call.name.to_uppercase())));
        }
        if let Some(node) = self.spanner_call(&call)? {
            return Ok(node);
        }
        if call.written == crate::bind::returning::MERGE_ACTION_FUNCTION {
            return Ok(Node::KeyWord("MERGE_ACTION()".to_owned()));
        }
        for choice in self.choices.0 {
            match (choice, call.args.as_slice()) {
                (Choice::Range(range), args) => {
                    // The name is the type's, which may change.
                    let name = self.type_name(range).trim_matches('"').to_owned();
                    return Ok(Node::Call { name, args: self.taken_arguments("", args)?, variadic: false });
                }
                (Choice::Cast(to), [arg]) => {
                    let node = self.expr(arg)?;
                    return self.cast(node, &types[0], to, false);
                }
                (Choice::Field(row), [arg]) => return self.field_of(arg, row, &call.name),
                _ => {}
            }
        }
        let args = self.taken_arguments(&call.name, &call.args)?;
        Ok(Node::Call { name: self.built_in_name(&call.name, &call.args), args, variadic: call.variadic })
    }

    /// The name of a built-in function. It keeps a written `pg_catalog` where a user's function could take its place.
    pub(super) fn built_in_name(&self, name: &str, args: &[&'q ast::Expr]) -> String {
        if self.choices.has(|choice| matches!(choice, Choice::Shadowed)) {
            return format!("pg_catalog.{name}");
        }
        let given: Vec<DataType> = args.iter().map(|arg| self.ty(arg)).collect();
        let taken = self.choices.taken(name, &given);
        let first = taken.first().filter(|ty| **ty != DataType::Unknown).or(given.first());
        first.and_then(|ty| stored_overload(name, ty)).unwrap_or_else(|| name.to_owned())
    }

    /// `type 'text'`. A constant does not tell a domain or a length, so a literal with one becomes a cast.
    pub(super) fn typed_literal(&self, whole: &ast::Expr, literal: &ast::TypedString) -> Result<Node<'q>> {
        let to = literal_type(literal, self.findings.lookups.data_type(&literal.data_type)?);
        let is_constant = self.findings.expr(whole).is_none_or(|found| found.constant.is_some());
        let is_cast = to.is_domain() || to.type_modifier() >= 0 || !is_constant;
        match literal.value.value.clone().into_string().filter(|_| is_cast) {
            Some(text) => {
                let untyped = Node::Const { value: Datum::from(text), ty: DataType::Unknown };
                self.cast(untyped, &DataType::Unknown, &to, false)
            }
            None => self.constant_of(whole),
        }
    }

    /// `ROW(...)` with the columns that its stars stand for now.
    pub(super) fn row(&mut self, args: &[&'q ast::Expr]) -> Result<Node<'q>> {
        let mut items = Vec::with_capacity(args.len());
        for arg in args {
            match arg {
                _ if !is_star(arg) => items.push(self.settled(arg).map(|node| self.unexpanded(arg, node))?),
                // The star of a scalar function is its value.
                ast::Expr::CompoundIdentifier(_) if self.row_named_by(arg).is_none() => {
                    items.push(self.settled(arg)?)
                }
                ast::Expr::CompoundIdentifier(_) => items.extend(self.columns_of_star(arg)?),
                _ => {
                    for at in 0..self.ty(arg).fields().len() {
                        items.push(self.field_at(arg, at)?);
                    }
                }
            }
        }
        Ok(Node::Row(items))
    }

    /// A call that the grammar spells with a key word.
    pub(super) fn call(&mut self, name: &str, args: &[&'q ast::Expr]) -> Result<Node<'q>> {
        if let Some((mark, mut nodes)) = self.user_call(name, args, &[], false)? {
            let variadic = self.gather(name, args, &[], &mut nodes);
            return Ok(Node::Call { name: mark, args: nodes, variadic });
        }
        Ok(Node::Call { name: name.to_owned(), args: self.taken_arguments(name, args)?, variadic: false })
    }

    fn aggregate(&mut self, call: &CallSyntax<'q>, types: &[DataType], result: DataType) -> Result<Node<'q>> {
        let taken: Vec<DataType> = match call.name.as_str() {
            // Numbers are summed as they are.
            name if is_aggregate(name) && call.within_group.is_empty() => types
                .iter()
                .zip(self.choices.taken(name, types))
                .map(|(from, to)| match from {
                    DataType::Unknown => to,
                    // These take any type.
                    _ if matches!(call.name.as_str(), "count" | "array_agg") => DataType::Unknown,
                    DataType::Varchar(_) => DataType::Text,
                    own => own.clone(),
                })
                .collect(),
            _ if call.name.starts_with("percentile_") => {
                let fraction = |ty: &DataType| {
                    if ty.is_array() { DataType::array(DataType::Float8) } else { DataType::Float8 }
                };
                types.iter().map(fraction).collect()
            }
            _ if call.name == "ntile" => vec![DataType::Int4],
            _ if matches!(
                call.name.as_str(),
                "lag" | "lead" | "first_value" | "last_value" | "nth_value"
            ) =>
            {
                vec![result.clone(), DataType::Int4, result]
            }
            _ => types.to_vec(),
        };
        let over = match call.over {
            None => None,
            Some(ast::WindowType::NamedWindow(name)) => Some(Over::Named(name_of(name))),
            Some(ast::WindowType::WindowSpec(spec)) => Some(Over::Spec(self.window_spec(spec)?)),
        };
        let (name, args, variadic) = match self.user_call(&call.written, &call.args, &[], call.variadic)? {
            Some((name, mut args)) => {
                // PostgreSQL's grammar has no VARIADIC behind DISTINCT.
                let variadic =
                    call.variadic || !call.distinct && self.gather(&call.written, &call.args, &[], &mut args);
                (name, args, variadic)
            }
            None => (self.built_in_name(&call.name, &call.args), self.arguments(&call.args, &taken)?, false),
        };
        Ok(Node::Aggregate {
            name,
            within: call.within_group.iter().map(|key| self.order_key(key)).collect::<Result<_>>()?,
            distinct: call.distinct,
            star: call.star,
            args,
            variadic,
            order: call
                .order_by
                .iter()
                .map(|key| {
                    // A key that is an argument, too, is cast as that is.
                    let argument = call.args.iter().position(|arg| **arg == key.expr);
                    let mut written = self.order_key(key)?;
                    if let Some(ty) = argument.and_then(|at| taken.get(at)) {
                        written.node = self.coerced(&key.expr, ty)?;
                    }
                    Ok(written)
                })
                .collect::<Result<_>>()?,
            filter: call.filter.map(|f| self.coerced(f, &DataType::Bool)).transpose()?.map(Box::new),
            over,
        })
    }

    pub(super) fn order_key(&mut self, key: &'q ast::OrderByExpr) -> Result<Key<'q>> {
        Ok(Key { node: self.settled(&key.expr)?, options: &key.options })
    }

    /// The first key of a window's order, which it may have from the window that it refines.
    pub(super) fn first_key(&self, spec: &'q ast::WindowSpec) -> Option<&'q ast::Expr> {
        let of_base = || self.levels.last()?.window_keys.get(&name_of(&exclusion(spec).1?)).copied();
        spec.order_by.first().map(|key| &key.expr).or_else(of_base)
    }

    pub(super) fn window_spec(&mut self, spec: &'q ast::WindowSpec) -> Result<Window<'q>> {
        let (excluded, base) = exclusion(spec);
        let partition = spec.partition_by.iter().map(|e| self.settled(e)).collect::<Result<_>>()?;
        let order = spec.order_by.iter().map(|k| self.order_key(k)).collect::<Result<_>>()?;
        let mut frame = Vec::new();
        if let Some(f) = &spec.window_frame {
            let mut text = format!("{} ", f.units);
            let bounds: Vec<_> = std::iter::once(&f.start_bound).chain(&f.end_bound).collect();
            if bounds.len() == 2 {
                text.push_str("BETWEEN ");
            }
            for (i, bound) in bounds.into_iter().enumerate() {
                text.push_str(if i > 0 { " AND " } else { "" });
                let (distance, side) = match bound {
                    ast::WindowFrameBound::CurrentRow => {
                        text.push_str("CURRENT ROW");
                        continue;
                    }
                    ast::WindowFrameBound::Preceding(e) => (e, "PRECEDING"),
                    ast::WindowFrameBound::Following(e) => (e, "FOLLOWING"),
                };
                match distance {
                    None => text.push_str("UNBOUNDED "),
                    Some(e) => {
                        frame.push(Piece::Text(std::mem::take(&mut text)));
                        // A literal is of the type that distances have.
                        let key = self.first_key(spec).filter(|_| f.units == ast::WindowFrameUnits::Range);
                        let types = key.and_then(|key| super::super::window::range_types(&self.ty(key)).ok());
                        let is_literal = self.ty(e) == DataType::Unknown;
                        frame.push(Piece::Node(
                            match types.map_or(DataType::Int8, |(_, distance)| distance) {
                                distance if is_literal => self.coerced(e, &distance)?,
                                _ => self.settled(e)?,
                            },
                        ));
                        text.push(' ');
                    }
                }
                text.push_str(side);
            }
            frame.push(Piece::Text(text));
        }
        let excluded = match excluded {
            FrameExclusion::None => None,
            FrameExclusion::CurrentRow => Some("EXCLUDE CURRENT ROW"),
            FrameExclusion::Group => Some("EXCLUDE GROUP"),
            FrameExclusion::Ties => Some("EXCLUDE TIES"),
        };
        if let Some(words) = excluded {
            frame.push(Piece::Text(if frame.is_empty() {
                format!("RANGE UNBOUNDED PRECEDING {words}")
            } else {
                format!(" {words}")
            }));
        }
        Ok(Window { base: base.as_ref().map(name_of), partition, order, frame })
    }

    pub(super) fn key_word_function(&mut self, e: &'q ast::Expr) -> Result<Node<'q>> {
        use ast::Expr as A;
        let mut pieces = Vec::new();
        let mut push = |text: &str, node: Option<Node<'q>>| {
            pieces.push(Piece::Text(text.to_owned()));
            pieces.extend(node.map(Piece::Node));
        };
        match e {
            A::Extract { field, expr, .. } => {
                let types = self.choices.taken("extract", &[DataType::Text, self.ty(expr)]);
                let value = self.arguments(&[expr], &types[1..])?.pop();
                push(&format!("EXTRACT({} FROM ", crate::bind::special::field_name(field)), value);
            }
            A::Position { expr, r#in } => {
                let mut args = self.taken_arguments("position", &[r#in, expr])?;
                push("POSITION((", args.pop());
                push(") IN (", args.pop());
                push(")", None);
            }
            A::Substring { expr, substring_from, substring_for, special, shorthand } => {
                let parts = [
                    ("SUBSTRING(", Some(expr)),
                    (" FROM ", substring_from.as_ref()),
                    (" FOR ", substring_for.as_ref()),
                ];
                let (words, args): (Vec<_>, Vec<_>) =
                    parts.into_iter().filter_map(|(words, part)| Some((words, &**part?))).unzip();
                let args = self.taken_arguments("substring", &args)?;
                if *special {
                    let name = if *shorthand { "substr" } else { "substring" }.to_owned();
                    return Ok(Node::Call { name, args, variadic: false });
                }
                words.into_iter().zip(args).for_each(|(words, arg)| push(words, Some(arg)));
            }
            A::Trim { trim_where, trim_what, expr, trim_characters } => {
                let (side, name) = match trim_where {
                    Some(ast::TrimWhereField::Leading) => ("LEADING", "ltrim"),
                    Some(ast::TrimWhereField::Trailing) => ("TRAILING", "rtrim"),
                    _ => ("BOTH", "btrim"),
                };
                let what = trim_what.as_deref().or_else(|| trim_characters.iter().flatten().next());
                let args: Vec<&ast::Expr> = std::iter::once(&**expr).chain(what).collect();
                // `TRIM(BOTH FROM a)` needs a rewrite of tokens, which no release makes in a stored expression.
                if self.rows.is_some() && what.is_none() {
                    return self.call(name, &args);
                }
                let mut args = self.taken_arguments(name, &args)?;
                push(&format!("TRIM({side}"), None);
                if what.is_some() {
                    push(" ", args.pop());
                }
                push(" FROM ", args.pop());
            }
            A::Overlay { expr, overlay_what, overlay_from, overlay_for } => {
                let mut args = vec![&**expr, overlay_what, overlay_from];
                args.extend(overlay_for.as_deref());
                let args = self.taken_arguments("overlay", &args)?;
                for (words, arg) in ["OVERLAY(", " PLACING ", " FROM ", " FOR "].into_iter().zip(args) {
                    push(words, Some(arg));
                }
            }
            A::Ceil { expr, .. } | A::Floor { expr, .. } => {
                let name = if matches!(e, A::Ceil { .. }) { "ceil" } else { "floor" };
                return self.call(name, &[expr]);
            }
            _ => return Err(SqlError::internal("not a keyword function")),
        }
        push(")", None);
        Ok(Node::Syntax(pieces))
    }
}
