//! Functions that yield rows, in FROM and in select lists.

use std::sync::Arc;

use meridian_datum::plain::{range_in, ranges_of};
use meridian_datum::{
    ArrayValue, CastContext, Code, DataType, Datum, FunctionDef, ResolvedFunction, Result, SqlError,
    SqlState, Ty, Volatility, is_set_function, lookup_function, lookup_set_function,
};
use meridian_introspection::CatalogFunction;
use sqlparser::ast::{self, FunctionArg, FunctionArgExpr};

use super::arguments::{has_parameters, in_order};
use super::collation::without_collations;
use super::expr::{Clause, Cx, position};
use super::from::{FromItem, named};
use super::json::JsonRows;
use super::rows_from::first_name;
use super::scope::{FromScope, Scope, ScopeColumn, ScopeTable};
use super::text::Choice;
use super::{At, Binder, name_of, names_of, position_of};
use crate::ddl::events::Report;
use crate::expr::Expr;
use crate::logical::Rel;
use crate::parse::Category;
use crate::parse::markers::is_rows_from;
use crate::physical::{ACCESS_COLUMNS, SetFunction, column_type};

/// Functions that yield rows.
pub(super) fn is_set_returning(name: &str) -> bool {
    matches!(
        name,
        "generate_series"
            | "generate_subscripts"
            | "unnest"
            | "regexp_split_to_table"
            | "string_to_table"
            | "pg_get_keywords"
            | "aclexplode"
            | "information_schema._pg_expandarray"
            | "pg_partition_ancestors"
            | "pg_partition_tree"
            | "pg_get_publication_tables"
            | "pg_listening_channels"
            | "meridian.truetime"
            | "meridian.partitions"
            | "meridian.node_of"
            | "meridian.split_at"
            | "meridian.check_table"
            | "meridian.merge_at"
            | "meridian.scrub"
            | "meridian.move_replica"
            | "meridian.transfer_leader"
            | "meridian.add_replica"
            | "meridian.add_witness"
            | "meridian.promote_replica"
            | "meridian.demote_replica"
            | "meridian.remove_replica"
    ) || is_set_function(name)
        || Report::named(name).is_some()
        || meridian_introspection::is_defined_set(name)
        || super::slot_changes::is_named(name)
}

/// `true` for the alias in a view of release 0.3, where a domain over a composite type was one column in FROM.
fn names_whole_domain(alias: &ast::TableAlias, result: &DataType) -> bool {
    let (row, mut names) = (result.base(), alias.columns.iter().map(|c| name_of(&c.name)));
    let (Some(field), Some(first)) = (row.fields().first(), names.next()) else { return false };
    result.is_domain()
        && first != field.name
        && names.all(|name| name == "ordinality")
        && (row.fields().len() > 1 || first == name_of(&alias.name))
}

/// `true` if the function's columns are the fields of rows, even if there is only one.
fn has_fields(function: &SetFunction) -> bool {
    matches!(function, SetFunction::Given(_) | SetFunction::JsonRecords { .. })
        || matches!(function, SetFunction::Routine(r) if r.gives_rows())
}

/// `true` if a function of one column gives values rather than rows.
fn gives_values(function: &SetFunction, args: &[Expr]) -> bool {
    match (function, args) {
        // ROWS FROM has wrapped the value of a function that yields no rows.
        (SetFunction::Lockstep(_), [Expr::Row(_)]) => true,
        (SetFunction::Lockstep(each), _) => !each.iter().any(|(function, _)| has_fields(function)),
        _ => !has_fields(function),
    }
}

/// The ranges of a multirange, as an array.
static RANGES: FunctionDef = FunctionDef {
    name: "unnest",
    args: &[],
    variadic: false,
    result: Ty::Any,
    strict: true,
    volatility: Volatility::Immutable,
    eval: Code::Typed(|_, call, args| {
        let ty = call.result_type.element().expect("the result is an array");
        Ok(Datum::Array(Arc::new(ArrayValue::new(ty, ranges_of(&args[0])))))
    }),
    kernel: None,
    extension: "",
};

/// A function that yields rows, its arguments, and the names and types of its columns.
pub(super) type Rows = (SetFunction, Vec<Expr>, Vec<(Arc<str>, DataType)>);

impl Binder<'_> {
    pub(super) fn table_function(
        &mut self,
        name: &ast::ObjectName,
        args: &[FunctionArg],
        ordinality: bool,
        alias: Option<&ast::TableAlias>,
        left: &FromScope,
        parent: &Scope<'_>,
    ) -> Result<FromItem> {
        if let Some(table) = crate::parse::constructs::Phrase::of_table(args) {
            return self.table_construct(&table, ordinality, alias, left, parent);
        }
        let parts = names_of(name)?;
        let at = position_of(name);
        let function =
            self.of_extension(&parts).cloned().unwrap_or_else(|| crate::parse::dotted::join(&parts));
        // Older nodes find no marked name here, so CREATE must not read one back before the gate opens.
        let function = match function.strip_prefix(meridian_catalog::FUNCTION_MARK) {
            Some(own) if self.ctx.snapshot.has(meridian_types::Gate::Sql6) => own.to_owned(),
            _ if super::key_word_calls::is_key_word(name) => format!("pg_catalog.{function}"),
            _ => function,
        };
        let mut names = Vec::with_capacity(args.len());
        let mut exprs = Vec::with_capacity(args.len());
        for a in args {
            match a {
                FunctionArg::Unnamed(FunctionArgExpr::Expr(e)) => {
                    names.push(None);
                    exprs.push(e);
                }
                FunctionArg::Named { name, arg: FunctionArgExpr::Expr(e), .. }
                | FunctionArg::ExprNamed {
                    name: ast::Expr::Identifier(name),
                    arg: FunctionArgExpr::Expr(e),
                    ..
                } if has_parameters(&function) || !self.resolver.routines_named(&function).is_empty() => {
                    names.push(Some(name_of(name)));
                    exprs.push(e);
                }
                _ => return Err(SqlError::unsupported("this form of argument").at(at)),
            }
        }
        if names.iter().any(Option::is_some) && self.resolver.routines_named(&function).is_empty() {
            let named = names.drain(..).zip(exprs).map(|(name, e)| (name.map(|name| (name, at)), e));
            exprs = in_order(&function, named.collect(), at)?;
            names.resize(exprs.len(), None);
        }
        self.function_item(&function, (&exprs, &names), ordinality, alias, left, parent, at)
    }

    #[expect(clippy::too_many_arguments, reason = "the parts of one grammar rule")]
    pub(super) fn function_item(
        &mut self,
        name: &str,
        (args, names): (&[&ast::Expr], &[Option<String>]),
        ordinality: bool,
        alias: Option<&ast::TableAlias>,
        left: &FromScope,
        parent: &Scope<'_>,
        at: u32,
    ) -> Result<FromItem> {
        let mut scope = Scope::child(parent);
        scope.from = left.clone();
        let mut cx = Cx::new(&scope, Clause::FromFunction);
        let (written, name) = (name, name.trim_start_matches("pg_catalog."));
        let first = args.first().filter(|_| is_rows_from(name)).and_then(|call| first_name(call));
        let short = first.unwrap_or_else(|| crate::parse::dotted::split(name).1);
        if name == "pg_get_keywords" && args.is_empty() && !ordinality {
            return self.key_words(alias);
        }
        let (plain, mut collations) = without_collations(alias);
        let alias = plain.as_ref().or(alias);
        let earlier = self.findings.as_ref().map_or(0, |findings| findings.pending_results());
        let (function, args, mut outputs) = match name {
            _ if is_rows_from(name) => self.side_by_side(args, alias, &mut collations, &mut cx)?,
            _ => self.function_columns(written, (args, names, false), alias, &mut cx, at)?,
        };
        let bare = alias.map(|a| ast::TableAlias {
            columns: a
                .columns
                .iter()
                .map(|c| ast::TableAliasColumnDef { data_type: None, ..c.clone() })
                .collect(),
            ..a.clone()
        });
        // The types of a column definition list have been read.
        let alias = bare.as_ref();
        if ordinality {
            outputs.push(("ordinality".into(), DataType::Int8));
        }
        let cols = self.draft.new_cols(outputs.len());
        if let Some(findings) = &mut self.findings {
            findings.note_function_item(cols.first().copied(), earlier);
        }
        self.note_function(&function, &args, &cols)?;
        self.note_defined_collations(&collations, &cols, &outputs).at(at)?;
        // A function's only column takes the alias of the table.
        let is_named = matches!(&function, SetFunction::Rows(def) if def.columns[0].0 != def.name)
            || matches!(&function, SetFunction::Routine(r) if r.output_name().is_some());
        let are_values = gives_values(&function, &args);
        // Text that an earlier release has stored may call the only field of ROWS FROM by the alias, too.
        let takes_alias = are_values || (!has_fields(&function) && self.resolver.reads_stored_text());
        let single = outputs.len() == 1 + usize::from(ordinality) && !is_named && takes_alias;
        let is_scalar = outputs.len() == 1 && !ordinality && are_values;
        let columns: Vec<ScopeColumn> = outputs
            .iter()
            .zip(&cols)
            .enumerate()
            .map(|(i, ((n, ty), id))| ScopeColumn {
                name: match alias {
                    Some(a) if single && i == 0 => name_of(&a.name).into(),
                    _ => n.clone(),
                },
                expr: Expr::column(*id, ty.clone()),
                hidden: false,
                origin: (0, 0),
            })
            .collect();
        // A domain over the row type checks the whole row. The condition holds unless that check fails.
        let checked = match (&function, args.first()) {
            (SetFunction::JsonRecords { fields, .. }, Some(Expr::Domain { rules, .. })) => {
                let values = columns[..fields.len()].iter().map(|c| c.expr.clone()).collect();
                let row = Box::new(super::row::packed(values, rules.ty.base()));
                Some(Expr::Domain { input: row, rules: rules.clone() })
            }
            (SetFunction::Routine(routine), _) if routine.result.is_domain() && routine.gives_rows() => {
                let values = columns[..routine.columns.len()].iter().map(|c| c.expr.clone()).collect();
                let row = super::row::packed(values, routine.result.base());
                Some(self.make_domain(row, &routine.result, CastContext::Implicit, at)?)
            }
            _ => None,
        };
        // Only the errors of the check count, so the condition is true for every value.
        let row_check = checked.map(|checked| {
            let is_null = Expr::IsNull { input: Box::new(checked), negated: false };
            Expr::IsNull { input: Box::new(is_null), negated: true }
        });
        // Stored definitions keep the anonymous rows that all releases give them.
        let keeps_type = !ordinality
            && alias.is_none_or(|alias| alias.columns.is_empty())
            && self.findings.is_none()
            && !self.resolver.reads_stored_text();
        let typed = |ty: DataType| super::row::type_column(&ty).filter(|_| keeps_type && !ty.is_domain());
        let row_type = match (&function, args.as_slice()) {
            (SetFunction::Routine(routine), _) if !ordinality => super::row::type_column(&routine.result),
            (SetFunction::Given(_), [rows]) => rows.ty().element().and_then(typed),
            (SetFunction::JsonRecords { .. }, [base, ..]) => typed(base.ty()),
            _ => None,
        };
        let inlined = match &function {
            SetFunction::Routine(routine) if !ordinality => {
                self.inlined_rows(routine, &args, &cols, &outputs)
            }
            _ => None,
        };
        if let (SetFunction::Routine(routine), None) = (&function, &inlined) {
            self.note_unseen_reads(routine);
        }
        let rel = match function {
            SetFunction::JsonRecords { .. } if outputs.iter().any(|(_, ty)| ty.user_type().is_some()) => {
                // Values from JSON have met no check of a domain yet.
                let read = self.draft.new_cols(cols.len());
                let mut exprs = Vec::with_capacity(cols.len());
                for ((col, read), (_, ty)) in cols.into_iter().zip(&read).zip(&outputs) {
                    let value =
                        self.coerce(Expr::column(*read, ty.of_values()), ty, CastContext::Assignment, 0)?;
                    exprs.push((col, self.check_fields(value, ty)?));
                }
                Rel::Project {
                    input: Box::new(Rel::Function { function, args, ordinality, cols: read }),
                    exprs,
                }
            }
            _ => inlined.unwrap_or(Rel::Function { function, args, ordinality, cols }),
        };
        let rel = match row_check {
            Some(check) => rel.filter(vec![check]),
            None => rel,
        };
        // Where its rows are mere values, the table's name alone is the value, whatever the column is called.
        let value = (is_named && outputs.len() == 1).then(|| columns[0].clone());
        let mut item = match alias {
            Some(a) => named(rel, columns, None, a)?,
            None => FromItem {
                rel,
                scope: FromScope::of_table(ScopeTable {
                    alias: short.into(),
                    schema: None,
                    columns,
                    invisible: false,
                    is_optional: false,
                }),
            },
        };
        item.scope.tables[0].columns.extend(row_type);
        if is_scalar {
            let is_renamed = single && alias.is_some_and(|alias| !alias.columns.is_empty());
            item.scope.tables[0].columns.push(super::row::scalar_column(is_renamed));
        }
        if let Some(value) = value {
            let name = item.scope.tables[0].alias.clone();
            if item.scope.columns.iter().all(|(c, _)| c.name != name) {
                item.scope.columns.push((ScopeColumn { name, hidden: true, ..value }, 0));
            }
        }
        Ok(item)
    }

    /// The function that a name means where it yields rows.
    pub(super) fn function_rows(
        &mut self,
        name: &str,
        mut args: Vec<(Expr, u32)>,
        (written, names, is_variadic): (&[&ast::Expr], &[Option<String>], bool),
        alias: Option<&ast::TableAlias>,
        at: u32,
    ) -> Result<Rows> {
        if is_variadic {
            self.check_upgraded("VARIADIC in a call of a function that gives rows").at(at)?;
        }
        let domains: Vec<_> = written.iter().map(|arg| self.domain_of(arg)).collect();
        let mut names = names.to_vec();
        super::params::drop_out_placeholders(&mut args, &mut names);
        let (written, name) = (name, name.trim_start_matches("pg_catalog."));
        if let Some(rows) = JsonRows::named(name) {
            return self.json_rows(name, rows, args, alias, at);
        }
        // A view that was made under 15 keeps the columns of 15, which begin with `relid`.
        let is_stored_by_15 = self.resolver.stored.is_some()
            && alias.and_then(|alias| alias.columns.first()).is_some_and(|c| name_of(&c.name) == "relid");
        match self.routine_rows(written, (&args, &names, is_variadic), &domains, alias, at)? {
            Some(found) => Ok(found),
            None if is_variadic => self.variadic_rows(name, args.into_iter().map(|(a, _)| a).collect(), at),
            None => {
                let (mut function, mut args, outputs) = self.set_function(name, args, is_stored_by_15, at)?;
                if let ("string_to_table", SetFunction::UnnestCall(split)) = (name, &mut function) {
                    let derived = self.common_collation(&args)?;
                    self.collate_search(Arc::make_mut(split), &mut args, derived)?;
                }
                if name.starts_with("regexp_") {
                    let derived = self.common_collation(&args)?;
                    self.collate_pattern(name, &mut args, derived);
                }
                Ok((function, args, outputs))
            }
        }
    }

    /// The same in FROM, where the fields of composite values are columns. `was_variadic`: the caller has taken that
    /// word off the last argument.
    pub(super) fn function_columns(
        &mut self,
        name: &str,
        (args, names, was_variadic): (&[&ast::Expr], &[Option<String>], bool),
        alias: Option<&ast::TableAlias>,
        cx: &mut Cx<'_, '_>,
        at: u32,
    ) -> Result<Rows> {
        let since = self.findings.as_ref().map_or(0, |findings| findings.begin());
        self.note_shadow(name);
        let rows = self.columns_of_call(name, (args, names, was_variadic), alias, cx, at);
        if let Some(findings) = &mut self.findings {
            let choices = findings.end(since);
            findings.note_call(at, args, choices);
        }
        rows
    }

    fn columns_of_call(
        &mut self,
        name: &str,
        (args, names, was_variadic): (&[&ast::Expr], &[Option<String>], bool),
        alias: Option<&ast::TableAlias>,
        cx: &mut Cx<'_, '_>,
        at: u32,
    ) -> Result<Rows> {
        let (args, is_variadic) = super::arguments::without_variadic(args.to_vec());
        let bound = args.iter().map(|a| Ok((self.expr(a, cx)?, position(a)))).collect::<Result<_>>()?;
        let (mut function, mut args, mut outputs) =
            self.function_rows(name, bound, (&args, names, is_variadic || was_variadic), alias, at)?;
        if let Some(rows) = self.defined_rows(name, (&function, &args[..], &outputs[..]), alias, at)? {
            if let Some(findings) = &mut self.findings {
                findings.note_result(None, rows.2.len());
            }
            return Ok(rows);
        }
        if matches!(function, SetFunction::Unnest) && self.unnests_apart(args.iter().map(Expr::ty)) {
            self.chose(|| Choice::UnnestEach);
            return Ok(self.unnested_apart(args, outputs));
        }
        if let SetFunction::Routine(routine) = &function
            && self.resolver.stored.is_some()
            && alias.is_some_and(|alias| names_whole_domain(alias, &routine.result))
        {
            let whole = crate::routine::Routine { columns: Vec::new(), ..(**routine).clone() };
            let outputs = vec![(Arc::from(whole.desc.head.name.as_str()), whole.result.clone())];
            if let Some(findings) = &mut self.findings {
                findings.note_result(None, outputs.len());
            }
            return Ok((SetFunction::Routine(Arc::new(whole)), args, outputs));
        }
        if let SetFunction::Routine(routine) = &function
            && !routine.gives_rows()
            && routine.result.base().is_composite()
        {
            // One value of a domain over a composite type.
            let call = Expr::Routine { routine: routine.clone(), args: std::mem::take(&mut args) };
            outputs[0].1 = call.ty();
            function = SetFunction::Scalar(call);
        }
        if let Some(findings) = &mut self.findings {
            let row = match (&function, outputs.as_slice()) {
                (SetFunction::Routine(routine), _) => Some(routine.result.base()),
                (SetFunction::JsonRecords { .. }, _) => args.first().map(|base| base.ty().base()),
                (SetFunction::Unnest | SetFunction::Scalar(_), [(_, ty)]) => Some(ty.clone()),
                _ => None,
            };
            findings.note_result(row.filter(DataType::is_composite), outputs.len());
        }
        let fields = match outputs.as_slice() {
            [(_, ty)] if ty.is_composite() => ty.fields(),
            _ => return Ok((function, args, outputs)),
        };
        let rows = match function {
            SetFunction::Unnest => args,
            SetFunction::Scalar(row) => {
                vec![Expr::Array { ty: DataType::array(row.ty()), elements: vec![row] }]
            }
            other => return Ok((other, args, outputs)),
        };
        let columns: Vec<_> = fields.iter().map(|f| (Arc::from(f.name.as_str()), f.ty.of_values())).collect();
        Ok((SetFunction::Given(columns.iter().map(|(_, ty)| ty.clone()).collect()), rows, columns))
    }

    /// `pg_get_keywords()`, by which drivers learn what to quote.
    fn key_words(&mut self, alias: Option<&ast::TableAlias>) -> Result<FromItem> {
        let text = |s: &str| Expr::Const(Datum::text(s), DataType::Text);
        let rows = crate::parse::key_words(self.postgres_version()).into_iter().map(|k| {
            let (code, description) = match k.category {
                Category::Unreserved => ("U", "unreserved"),
                Category::ColumnName => ("C", "unreserved (cannot be function or type name)"),
                Category::TypeOrFunction => ("T", "reserved (can be function or type name)"),
                Category::Reserved => ("R", "reserved"),
            };
            let label = if k.is_bare_label { "can be bare label" } else { "requires AS" };
            vec![text(k.word), text(code), Expr::bool(k.is_bare_label), text(description), text(label)]
        });
        let rows: Vec<Vec<Expr>> = rows.collect();
        let cols = self.draft.new_cols(5);
        let names = ["word", "catcode", "barelabel", "catdesc", "baredesc"];
        let columns = names.iter().zip(&cols).zip(&rows[0]).map(|((name, id), value)| ScopeColumn {
            name: (*name).into(),
            expr: Expr::column(*id, value.ty()),
            hidden: false,
            origin: (0, 0),
        });
        let columns = columns.collect();
        let rel = Rel::Values { cols, rows };
        match alias {
            Some(a) => named(rel, columns, None, a),
            None => {
                let alias = "pg_get_keywords".into();
                let table = ScopeTable { alias, schema: None, columns, invisible: false, is_optional: false };
                Ok(FromItem { rel, scope: FromScope::of_table(table) })
            }
        }
    }

    /// A function in FROM: which, its arguments as it takes them, and its columns.
    pub(super) fn set_function(
        &mut self,
        name: &str,
        args: Vec<(Expr, u32)>,
        is_stored_by_15: bool,
        at: u32,
    ) -> Result<(SetFunction, Vec<Expr>, Vec<(Arc<str>, DataType)>)> {
        let undefined = |args: &[(Expr, u32)]| {
            let types: Vec<String> = args.iter().map(|(a, _)| a.ty().to_string()).collect();
            let message = format!("function {name}({}) does not exist", types.join(", "));
            SqlError::new(SqlState::UNDEFINED_FUNCTION, message)
                .with_hint(
                    "No function matches the given name and argument types. You might need to add explicit type casts.",
                )
                .at(at)
        };
        if let Some(report) = Report::named(name).filter(|_| args.is_empty()) {
            return Ok((SetFunction::DdlReport(report), Vec::new(), report.columns()));
        }
        match name {
            "generate_series" => {
                if !(2..=4).contains(&args.len()) {
                    return Err(undefined(&args));
                }
                let (function, args, ty) = self.generate_series(args, at)?;
                Ok((function, args, vec![(name.into(), ty)]))
            }
            "generate_subscripts" if args.len() == 3 && args[0].0.ty().is_array() => {
                let function = super::builtin::subscripts_of(args[0].0.ty());
                let cast = args.into_iter().zip(&function.arg_types);
                let cast = cast
                    .map(|((a, p), ty)| self.coerce(a, ty, CastContext::Implicit, p))
                    .collect::<Result<_>>()?;
                Ok((SetFunction::UnnestCall(Arc::new(function)), cast, vec![(name.into(), DataType::Int4)]))
            }
            "generate_subscripts" => {
                let mut exprs = args.into_iter();
                let (Some((array, _)), Some((dim, p)), None) = (exprs.next(), exprs.next(), exprs.next())
                else {
                    return Err(undefined(&[]));
                };
                if !array.ty().is_array() && !array.as_const().is_some_and(Datum::is_null) {
                    return Err(undefined(&[(array, at), (dim, p)]));
                }
                let dim = self.coerce(dim, &DataType::Int4, CastContext::Implicit, p)?;
                Ok((SetFunction::GenerateSubscripts, vec![array, dim], vec![(name.into(), DataType::Int4)]))
            }
            "unnest" if args.len() == 1 && range_in(&args[0].0.ty()).is_some() => {
                let (multirange, _) = args.into_iter().next().expect("one");
                let ty = range_in(&multirange.ty()).expect("a multirange");
                let function = ResolvedFunction {
                    def: &RANGES,
                    arg_types: vec![multirange.ty()],
                    result_type: DataType::array(ty.clone()),
                };
                Ok((SetFunction::UnnestCall(Arc::new(function)), vec![multirange], vec![(name.into(), ty)]))
            }
            "unnest" if args.len() > 1 || args.iter().any(|a| !matches!(a.0.ty(), DataType::Plain(_))) => {
                let mut outputs = Vec::with_capacity(args.len());
                for (a, _) in &args {
                    match a.ty().element() {
                        Some(t) => outputs.push((Arc::<str>::from("unnest"), t)),
                        None => return Err(undefined(&args)),
                    }
                }
                Ok((SetFunction::Unnest, args.into_iter().map(|(a, _)| a).collect(), outputs))
            }
            "regexp_split_to_table" | "string_to_table" => {
                let scalar =
                    if name == "string_to_table" { "string_to_array" } else { "regexp_split_to_array" };
                let types: Vec<DataType> = args.iter().map(|(a, _)| a.ty()).collect();
                let function = lookup_function(scalar, &types).at(at)?;
                let mut cast = Vec::with_capacity(args.len());
                for ((a, p), t) in args.into_iter().zip(&function.arg_types) {
                    cast.push(self.coerce(a, t, CastContext::Implicit, p)?);
                }
                Ok((SetFunction::UnnestCall(Arc::new(function)), cast, vec![(name.into(), DataType::Text)]))
            }
            // Drivers find the columns of keys by it.
            "information_schema._pg_expandarray" if args.len() == 1 => {
                let Some(element) = args[0].0.ty().element() else { return Err(undefined(&args)) };
                let (array, _) = args.into_iter().next().expect("one");
                let one = Expr::Const(Datum::Int(1), DataType::Int4);
                let count = self.call_named("array_length", vec![array.clone(), one.clone()], at)?;
                let both = vec![(SetFunction::Unnest, 1), (SetFunction::GenerateSeries(DataType::Int4), 3)];
                let outputs = vec![("x".into(), element), ("n".into(), DataType::Int4)];
                Ok((SetFunction::Lockstep(both), vec![array, one.clone(), count, one], outputs))
            }
            "coalesce" | "nullif" | "greatest" | "least" if !args.is_empty() => {
                let value = self.conditional(name, args, at)?.ok_or_else(|| undefined(&[]))?;
                let outputs = vec![(name.into(), value.ty())];
                Ok((SetFunction::Scalar(value), Vec::new(), outputs))
            }
            "aclexplode" => {
                let [(list, p)] = <[_; 1]>::try_from(args).map_err(|args| undefined(&args))?;
                let list = self.coerce(list, &DataType::array(DataType::Text), CastContext::Implicit, p)?;
                let outputs = ACCESS_COLUMNS.map(|(name, ty)| (name.into(), ty)).to_vec();
                Ok((SetFunction::AccessItems, vec![list], outputs))
            }
            "pg_partition_ancestors" | "pg_partition_tree" => {
                use CatalogFunction as F;
                let [(relation, p)] = <[_; 1]>::try_from(args).map_err(|args| undefined(&args))?;
                let relation = self.coerce(relation, &DataType::RegClass, CastContext::Implicit, p)?;
                let columns = match name {
                    "pg_partition_tree" => vec![
                        ("relid", F::PartitionTree),
                        ("parentrelid", F::PartitionParents),
                        ("isleaf", F::PartitionLeaves),
                        ("level", F::PartitionLevels),
                    ],
                    _ => vec![("relid", F::PartitionAncestors)],
                };
                let element = |f: F| f.result_type().element().unwrap_or(DataType::RegClass);
                let outputs =
                    columns.iter().map(|(name, f)| (Arc::<str>::from(*name), element(*f))).collect();
                let call = |(_, function)| Expr::Session { function, args: vec![relation.clone()] };
                Ok((SetFunction::Unnest, columns.into_iter().map(call).collect(), outputs))
            }
            // Since PostgreSQL 16 it takes several names and has another column. That one is defined in SQL.
            "pg_get_publication_tables" if is_stored_by_15 || !self.postgres_version().is_18() => {
                use CatalogFunction as F;
                let [(name, p)] = <[_; 1]>::try_from(args).map_err(|args| undefined(&args))?;
                let name = self.coerce(name, &DataType::Text, CastContext::Implicit, p)?;
                let columns = [
                    ("relid", F::PublishedTables),
                    ("attrs", F::PublishedColumns),
                    ("qual", F::PublishedRows),
                ];
                let element = |f: F| f.result_type().element().unwrap_or(DataType::Text);
                let outputs = columns.map(|(name, f)| (Arc::<str>::from(name), element(f))).to_vec();
                let call = |(_, function)| Expr::Session { function, args: vec![name.clone()] };
                Ok((SetFunction::Unnest, columns.map(call).to_vec(), outputs))
            }
            // In a select list these are records.
            "pg_create_logical_replication_slot"
            | "pg_replication_slot_advance"
            | "pg_identify_object"
            | "pg_identify_object_as_address"
            | "pg_input_error_info"
            | "pg_sequence_parameters" => {
                let call = self.call_named(name, args.into_iter().map(|(a, _)| a).collect(), at)?;
                let outputs: Vec<(Arc<str>, DataType)> =
                    call.ty().fields().iter().map(|f| (Arc::from(f.name.as_str()), f.ty.clone())).collect();
                Ok((
                    SetFunction::Given(outputs.iter().map(|(_, ty)| ty.clone()).collect()),
                    vec![call],
                    outputs,
                ))
            }
            _ if super::slot_changes::is_named(name) && args.len() >= 3 => self.slot_changes(name, args),
            "pg_listening_channels" if args.is_empty() => {
                let function = CatalogFunction::ListeningChannels;
                let outputs = vec![(name.into(), DataType::Text)];
                Ok((SetFunction::Unnest, vec![Expr::Session { function, args: Vec::new() }], outputs))
            }
            _ if is_set_function(name) => {
                let types: Vec<DataType> = args.iter().map(|(a, _)| a.ty()).collect();
                let Some(def) = lookup_set_function(name, &types) else { return Err(undefined(&args)) };
                let mut cast = Vec::with_capacity(args.len());
                for ((a, p), ty) in args.into_iter().zip(def.args) {
                    cast.push(self.coerce(a, &column_type(*ty), CastContext::Implicit, p)?);
                }
                self.define_search_argument(def.name, def.args, &mut cast)?;
                let outputs = def.columns.iter().map(|(name, ty)| (Arc::from(*name), column_type(*ty)));
                Ok((SetFunction::Rows(def), cast, outputs.collect()))
            }
            _ => match name.strip_prefix("meridian.") {
                Some(short) => self.cluster_function(short, args, at),
                None => {
                    let exprs: Vec<Expr> = args.into_iter().map(|(a, _)| a).collect();
                    if let Some(rows) = self.rows_defined_in_sql(name, &exprs, false, at)? {
                        return Ok(rows);
                    }
                    let call = self.call_named(name, exprs, at)?;
                    let call = self.settle(call)?;
                    let ty = call.ty();
                    Ok((SetFunction::Scalar(call), Vec::new(), vec![(name.into(), ty)]))
                }
            },
        }
    }

    fn generate_series(
        &mut self,
        args: Vec<(Expr, u32)>,
        at: u32,
    ) -> Result<(SetFunction, Vec<Expr>, DataType)> {
        let types: Vec<DataType> = args.iter().map(|(a, _)| a.ty()).collect();
        let temporal =
            |t: &DataType| matches!(t, DataType::Date | DataType::Timestamp | DataType::TimestampTz);
        let is_timestamp = |t: &DataType| t.same_type(&DataType::Timestamp);
        let missing = || {
            let names: Vec<String> = types.iter().map(ToString::to_string).collect();
            let message = format!("function generate_series({}) does not exist", names.join(", "));
            SqlError::new(SqlState::UNDEFINED_FUNCTION, message).at(at)
        };
        self.check_newer_function("generate_series", &types).at(at)?;
        if types.len() == 4 && !types[..2].iter().all(|t| temporal(t) || *t == DataType::Unknown) {
            return Err(missing());
        }
        let (ty, step_ty) = if types.len() == 4
            || types == [DataType::Unknown, DataType::Unknown, DataType::Interval]
        {
            (DataType::TimestampTz, DataType::Interval)
        } else if types[..2].iter().any(temporal) {
            let zoned = types[..2].contains(&DataType::TimestampTz) || !types[..2].iter().any(is_timestamp);
            if types.len() != 3 {
                return Err(missing());
            }
            (if zoned { DataType::TimestampTz } else { DataType::Timestamp }, DataType::Interval)
        } else if types.iter().any(|t| matches!(t, DataType::Numeric(_))) {
            (DataType::Numeric(None), DataType::Numeric(None))
        } else if types.contains(&DataType::Int8) {
            (DataType::Int8, DataType::Int8)
        } else if types.iter().all(|t| matches!(t, DataType::Int4 | DataType::Int2 | DataType::Unknown)) {
            (DataType::Int4, DataType::Int4)
        } else {
            return Err(missing());
        };
        let mut out = Vec::with_capacity(3);
        for (i, (a, p)) in args.into_iter().enumerate() {
            let to = [&ty, &ty, &step_ty, &DataType::Text][i];
            out.push(self.coerce(a, to, CastContext::Implicit, p)?);
        }
        if out.len() == 2 {
            let one = Expr::Const(Datum::Int(1), DataType::Int4);
            out.push(self.coerce(one, &step_ty, CastContext::Implicit, at)?);
        }
        Ok((SetFunction::GenerateSeries(ty.clone()), out, ty))
    }
}
