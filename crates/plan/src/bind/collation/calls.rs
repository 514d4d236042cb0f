//! Operators, functions and aggregates under a collation.

use std::sync::Arc;

use meridian_catalog::collation::{DEFAULT, is_collatable};
use meridian_datum::collation::{
    CASEFOLD, INITCAP, LOWER, UPPER, collated_search, has_keys, is_document_without_texts,
};
use meridian_datum::{
    AggregateFn, DataType, Datum, ResolvedFunction, Result, SqlError, SqlState, lookup_aggregate,
    lookup_function, lookup_operator, lookup_ordered_set,
};
use meridian_types::Gate;
use sqlparser::ast;

use super::cases::has_cases;
use super::shape::{Shape, has_bytes, has_rows};
use super::{Derived, Need};
use crate::bind::Binder;
use crate::collated::{self, Keying, as_label, unlabel};
use crate::expr::Expr;
use crate::physical::{AggregateCall, Aggregation, WindowCall, WindowFunction};

/// How the value of an aggregate or a window function becomes that of its expression.
pub(in crate::bind) struct Outcome {
    collation: Derived,
    /// The shape of the rows among the arguments.
    rows: Shape,
    /// Their type, if the function gives them back.
    row_type: Option<DataType>,
    /// The function gives sort keys of values of this type.
    keys_of: Option<DataType>,
}

fn need_of(name: &str) -> Option<Need> {
    match name {
        "<" | "<=" | ">" | ">=" | "width_bucket" => Some(Need::Order),
        "=" | "<>" | "@>" | "<@" | "&&" => Some(Need::Equality),
        "array_position" | "array_positions" | "array_remove" | "array_replace" => Some(Need::Equality),
        _ => None,
    }
}

/// The number of a call's first arguments that it compares, or puts in their place.
fn compared_arguments(name: &str) -> usize {
    match name {
        "array_replace" => 3,
        "array_sort" => 1,
        _ => 2,
    }
}

/// The kind of search that a function makes, if it matches parts of texts.
pub(super) fn search_of(name: &str) -> Option<&'static str> {
    match name {
        "~~" | "!~~" | "like" | "notlike" => Some("LIKE"),
        "~~*" | "!~~*" => Some("ILIKE"),
        "~" | "!~" | "~*" | "!~*" => Some("regular expressions"),
        "^@" | "starts_with" | "strpos" | "position" | "replace" | "split_part" | "string_to_array" => {
            Some("substring searches")
        }
        _ => name.starts_with("regexp_").then_some("regular expressions"),
    }
}

impl Binder<'_> {
    /// Finishes an expression whose operands are bound: lowers the comparisons that are no calls, and moves labels up.
    pub(in crate::bind) fn with_collation(&mut self, mut e: Expr, syntax: &ast::Expr) -> Result<Expr> {
        // The fields of a row keep their own collations.
        if matches!(e, Expr::Row(_)) || as_label(&e).is_some() {
            return Ok(e);
        }
        // Parentheses, casts and inlined calls hand up a list that is lowered already, and has lost its labels.
        let is_list =
            matches!(syntax, ast::Expr::InList { .. } | ast::Expr::AnyOp { .. } | ast::Expr::AllOp { .. });
        match &mut e {
            Expr::InSet { input, set, .. } if is_list && self.may_collate(&input.ty()) => {
                if let Some(keying) = self.keying(&self.shape(input)?, Need::Equality)? {
                    let mut keys: Vec<Datum> =
                        set.iter().map(|value| keying.of_constant(value)).collect::<Result<_>>()?;
                    keys.sort();
                    keys.dedup();
                    (**input, *set) = (keying.of(input), keys.into());
                }
            }
            Expr::AnyAll { function, left, array, .. } if is_list && self.may_collate(&left.ty()) => {
                let name = function.def.name;
                let derived = self.common_collation([&**left, &**array])?;
                self.check_search(name, derived)?;
                if let Some(ilike) = self.ilike_for_citext(function, derived)? {
                    (**left, **array) = (self.text_operand(left)?, self.text_operand(array)?);
                    *function = Arc::new(ilike);
                    return self.with_patterns(e, derived);
                }
                if has_cases(name) && has_keys(&left.ty()) {
                    return self.with_patterns(e, derived);
                }
                if let Some(keying) = self.keying_of_call(name, [&**left, &**array])? {
                    (**left, **array) = (keying.of(left), keying.of(array));
                    *function = Arc::new(lookup_operator(name, Some(&left.ty()), &left.ty())?);
                }
            }
            Expr::Extremum { args, ty, .. } if self.may_collate(ty) => {
                let derived = self.common_collation(args.iter())?;
                if let Some(keying) = self.keying(&self.common_shape(args.iter())?, Need::Order)? {
                    args.iter_mut().for_each(|a| *a = keying.of(a));
                    let of_texts = std::mem::replace(ty, args[0].ty());
                    return self.labelled(collated::text(e, of_texts), derived);
                }
            }
            _ => {}
        }
        if !self.draft.collations.has_labels {
            return Ok(e);
        }
        let derived = self.derive(&e)?;
        self.labelled(e, derived)
    }

    /// A call whose arguments have their types.
    pub(in crate::bind) fn collated_call(
        &mut self,
        function: ResolvedFunction,
        mut args: Vec<Expr>,
    ) -> Result<Expr> {
        let name = function.def.name;
        // The type `name` has the collation "C".
        let has_name = || args.iter().any(|a| a.any(&mut |e| e.ty() == DataType::Name));
        let may_collate =
            function.arg_types.iter().any(|ty| has_rows(ty) || has_bytes(ty)) || self.has_collations();
        if !(may_collate || (has_cases(name) && has_name())) {
            return Ok(self.folded(function, args));
        }
        if let Some(call) = self.collated_comparison(&function, &args)? {
            return Ok(call);
        }
        if let Some(keying) = self.keying_of_hash(name, &args)? {
            args[0] = keying.of(&args[0]);
            let arg_types = args.iter().map(Expr::ty).collect();
            return Ok(self.folded(ResolvedFunction { arg_types, ..function }, args));
        }
        let keying = match args.as_slice() {
            [array, ..] if name == "array_sort" => self.keying(&self.shape(array)?, Need::Order)?,
            [first, second, ..] => self.keying_of_call(name, [first, second])?,
            _ => None,
        };
        if let Some(keying) = keying {
            let derived = self.common_collation(&args)?;
            let call = self.over_key_arguments(&function, args, &keying)?;
            return self.labelled(call, derived);
        }
        if !function.arg_types.iter().any(is_collatable) {
            return Ok(self.folded(function, args));
        }
        if name == "meridian_hash_partition" {
            args.iter_mut().try_for_each(|part| self.collate_key(part, Need::Equality))?;
            return Ok(collated::call(function.def, args, function.result_type));
        }
        let derived = self.common_collation(&args)?;
        for a in args.iter_mut().filter(|a| !has_rows(&a.ty())) {
            unlabel(a);
        }
        if let Some(ilike) = self.ilike_for_citext(&function, derived)? {
            let texts = args.iter().map(|a| self.text_operand(a)).collect::<Result<Vec<_>>>()?;
            return self.ilike(ilike, texts, derived);
        }
        let call = match (name, args.as_slice()) {
            (_, [first, ..]) if !has_keys(&first.ty()) => self.folded(function, args),
            ("lower", [_]) => self.cased(&LOWER, function, args, derived)?,
            ("upper", [_]) => self.cased(&UPPER, function, args, derived)?,
            ("initcap", [_]) => self.cased(self.as_all_nodes_have(&INITCAP), function, args, derived)?,
            ("casefold", [_]) => self.cased(&CASEFOLD, function, args, derived)?,
            // The added condition serves only plans. The text of a definition would lose it in an array.
            ("=", [_, _]) if self.draft.collations.in_filter && self.findings.is_none() => {
                self.equality(function, args)?
            }
            ("~~*" | "!~~*", [_, _]) => self.ilike(function, args, derived)?,
            // Without a delimiter, nothing is searched for.
            ("string_to_array", [_, Expr::Const(Datum::Null, _)]) => self.folded(function, args),
            _ => self.search(function, args, derived)?,
        };
        self.labelled(call, derived)
    }

    /// `text_larger`, `bttextcmp` and their kin over sort keys; `None` for other calls, and if the bytes decide. Nodes
    /// of version 5 always compare the bytes.
    fn collated_comparison(&mut self, function: &ResolvedFunction, args: &[Expr]) -> Result<Option<Expr>> {
        let symbols: &[&str] = match function.def.name {
            "text_larger" | "bpchar_larger" | "array_larger" | "record_larger" => &[">", "<="],
            "text_smaller" | "bpchar_smaller" | "array_smaller" | "record_smaller" => &["<", ">="],
            "bttextcmp" | "bpcharcmp" | "btnamecmp" | "btarraycmp" | "jsonb_cmp" => &["<", "=", ">"],
            _ => return Ok(None),
        };
        let ([first, second], true) = (args, self.ctx.snapshot.has(Gate::Sql6)) else { return Ok(None) };
        let Some(keying) = self.keying_of_call("<", [first, second])? else { return Ok(None) };
        let derived = self.common_collation(args)?;
        let keys = [self.shared(keying.of(first)), self.shared(keying.of(second))];
        let gives_sign = symbols.len() == 3;
        let results = match gives_sign {
            true => [-1, 0, 1].map(|sign| Expr::Const(Datum::Int(sign), DataType::Int4)).to_vec(),
            false => keys.to_vec(),
        };
        let (of_keys, ty) = (keys[0].ty(), results[0].ty());
        let mut branches = Vec::with_capacity(symbols.len());
        for (symbol, result) in symbols.iter().copied().zip(results) {
            let order = lookup_operator(symbol, Some(&of_keys), &of_keys)?;
            branches.push((self.folded(order, keys.to_vec()), result));
        }
        let chosen = Expr::Case { branches, otherwise: Box::new(Expr::null(ty.clone())), ty };
        if gives_sign {
            return Ok(Some(chosen));
        }
        self.labelled(collated::text(chosen, function.result_type.clone()), derived).map(Some)
    }

    /// How a hash function makes a key of its value, so that equal texts have one hash. Nodes of version 5 hash the bytes.
    fn keying_of_hash(&self, name: &str, args: &[Expr]) -> Result<Option<Keying>> {
        let plain = name.trim_end_matches("extended").trim_end_matches('_');
        let is_hash = matches!(plain, "hashtext" | "hashbpchar" | "hash_array" | "hash_record");
        let Some(value) = args.first().filter(|_| is_hash && self.ctx.snapshot.has(Gate::Sql6)) else {
            return Ok(None);
        };
        // A row that carries its collations gets a key even if none of them matters, and would lose its fields' types.
        let keying = self.keying(&self.shape(value)?, Need::Equality)?;
        Ok(keying.filter(|keying| !matches!(keying, Keying::Own { .. })))
    }

    /// A call that may match parts of texts.
    fn search(
        &mut self,
        mut function: ResolvedFunction,
        mut args: Vec<Expr>,
        derived: Derived,
    ) -> Result<Expr> {
        let name = function.def.name;
        if !self.collate_search(&mut function, &mut args, derived)? {
            self.check_search(name, derived)?;
            self.collate_pattern(name, &mut args, derived);
        }
        Ok(self.folded(function, args))
    }

    /// Makes a search compare by a nondeterministic collation. `false` if the call is no such search.
    pub(in crate::bind) fn collate_search(
        &self,
        function: &mut ResolvedFunction,
        args: &mut Vec<Expr>,
        derived: Derived,
    ) -> Result<bool> {
        if let Some(def) = collated_search(function.def.name).filter(|_| function.def.extension.is_empty())
            && let Some(collator) = self.collator(derived, Need::Equality)?
        {
            self.check_upgraded("a search under a nondeterministic collation")?;
            args.push(Expr::Const(Datum::text(collator.name()), DataType::Text));
            function.arg_types.push(DataType::Text);
            function.def = def;
            return Ok(true);
        }
        Ok(false)
    }

    /// How a function or an operator makes keys of its operands, if it compares them and a collation changes that.
    fn keying_of_call(&self, name: &str, operands: [&Expr; 2]) -> Result<Option<Keying>> {
        let Some(need) = need_of(name) else { return Ok(None) };
        // No collation changes a comparison with NULL, and beside a row that literal has no row type to make a key of.
        let is_null = |e: &&Expr| e.as_const().is_some_and(Datum::is_null);
        if operands.iter().any(is_null) && operands.iter().any(|e| has_rows(&e.ty())) {
            return Ok(None);
        }
        let shapes = [self.shape(operands[0])?, self.shape(operands[1])?];
        // Without a key, an index can serve the comparison of a document with a number.
        if shapes.contains(&Shape::Fixed)
            || operands.iter().any(|e| e.as_const().is_some_and(is_document_without_texts))
        {
            return Ok(None);
        }
        let [first, second] = shapes;
        self.keying(&self.merged(first, second)?, need)
    }

    fn over_key_arguments(
        &mut self,
        function: &ResolvedFunction,
        mut args: Vec<Expr>,
        keying: &Keying,
    ) -> Result<Expr> {
        let name = function.def.name;
        args.iter_mut().take(compared_arguments(name)).for_each(|a| *a = keying.of(a));
        let types: Vec<DataType> = args.iter().map(Expr::ty).collect();
        let of_keys = match name.starts_with(char::is_alphabetic) {
            true => lookup_function(name, &types)?,
            false => lookup_operator(name, types.first(), &types[1])?,
        };
        let call = self.folded(of_keys, args);
        let gives_keys = matches!(name, "array_remove" | "array_replace" | "array_sort");
        Ok(if gives_keys { collated::text(call, function.result_type.clone()) } else { call })
    }

    pub(super) fn check_search(&self, name: &str, derived: Derived) -> Result<()> {
        match search_of(name) {
            Some(what) if self.collator(derived, Need::Equality)?.is_some() => {
                let message = format!("nondeterministic collations are not supported for {what}");
                Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message))
            }
            _ => Ok(()),
        }
    }

    /// Turns an expression that rows are sorted or grouped by into its sort key, if it needs one.
    pub(in crate::bind) fn collate_key(&self, e: &mut Expr, need: Need) -> Result<()> {
        if self.may_collate(&e.ty()) {
            let keying = self.clause_keying(&self.shape(e)?, need)?;
            unlabel(e);
            if let Some(keying) = keying {
                *e = keying.of(e);
            }
        }
        Ok(())
    }

    /// The collation that a routine's variables get from its arguments, unless that is the default.
    pub(in crate::bind) fn collation_of_call(&self, args: &[Expr]) -> Result<Option<u32>> {
        if !self.has_collations() {
            return Ok(None);
        }
        Ok(self.common_collation(args)?.oid().filter(|oid| *oid != DEFAULT))
    }

    pub(in crate::bind) fn collate_aggregate(&self, call: &mut AggregateCall) -> Result<Option<Outcome>> {
        if !call.args.iter().chain(&call.order_args).any(|a| self.may_collate(&a.ty())) {
            return Ok(None);
        }
        call.order_args.iter_mut().try_for_each(|e| self.collate_key(e, Need::Order))?;
        let direct = call.direct_arguments().len();
        if direct > 0 && call.order_by.is_empty() {
            // A hypothetical rank compares each direct argument with its column.
            let (values, columns) = call.args.split_at_mut(direct);
            for (value, column) in values.iter_mut().zip(columns) {
                let shape = self.common_shape([&*value, &*column])?;
                if let Some(keying) = self.clause_keying(&shape, Need::Order)? {
                    (*value, *column) = (keying.of(value), keying.of(column));
                }
            }
            if let Aggregation::BuiltIn(function) = &mut call.function {
                Arc::make_mut(function).arg_types = call.args.iter().map(Expr::ty).collect();
            }
            return Ok(None);
        }
        let function =
            if let Aggregation::BuiltIn(function) = &mut call.function { Some(function) } else { None };
        let is_built_in = function.is_some();
        self.over_keys(function, &mut call.args, call.distinct, is_built_in).map(Some)
    }

    pub(in crate::bind) fn collate_window_call(&self, call: &mut WindowCall) -> Result<Option<Outcome>> {
        if !call.args.iter().any(|a| self.may_collate(&a.ty())) {
            return Ok(None);
        }
        let is_built_in = !matches!(call.function, WindowFunction::Fold(_));
        let function =
            if let WindowFunction::Aggregate(function) = &mut call.function { Some(function) } else { None };
        let outcome = self.over_keys(function, &mut call.args, false, is_built_in)?;
        if outcome.keys_of.is_some() {
            call.ty = call.args[0].ty();
        }
        Ok(Some(outcome))
    }

    /// Lets an aggregate that compares its values run over their sort keys.
    fn over_keys(
        &self,
        function: Option<&mut Arc<AggregateFn>>,
        args: &mut [Expr],
        is_distinct: bool,
        is_built_in: bool,
    ) -> Result<Outcome> {
        let mut outcome = Outcome {
            collation: self.common_collation(args.iter())?,
            rows: self.shape_of_result(&DataType::Record, args.iter())?,
            row_type: self.draft.row_types.common(args.iter()).filter(|_| is_built_in),
            keys_of: None,
        };
        let need = match function.as_ref().map(|function| function.name) {
            Some("min" | "max") => Some(Need::Order),
            Some("mode") => Some(Need::Equality),
            // The other aggregates of texts heed order, so DISTINCT compares their order arguments.
            Some("count") if is_distinct => Some(Need::Equality),
            _ => None,
        };
        let keying = match (need, args.first()) {
            (Some(need), Some(value)) => self.keying(&self.shape(value)?, need)?,
            _ => None,
        };
        for a in args.iter_mut() {
            unlabel(a);
        }
        let (Some(function), Some(keying), [value, ..]) = (function, keying, args) else {
            return Ok(outcome);
        };
        *value = keying.of(value);
        outcome.keys_of = (function.name != "count").then(|| function.result_type.clone());
        *function = Arc::new(match function.name {
            "mode" => lookup_ordered_set("mode", &[], &[value.ty()], vec![(false, false)])?,
            name => lookup_aggregate(name, &[value.ty()])?,
        });
        Ok(outcome)
    }

    /// The expression for the column that holds the value of an aggregate or a window function.
    pub(in crate::bind) fn collated_outcome(
        &mut self,
        column: Expr,
        outcome: Option<Outcome>,
    ) -> Result<Expr> {
        let Some(Outcome { collation, rows, row_type, keys_of }) = outcome else { return Ok(column) };
        if let Expr::Column { index, ty } = &column {
            self.note_shape(*index, ty, rows);
            self.draft.row_types.set(*index, row_type);
        }
        let value = match keys_of {
            Some(ty) => collated::text(column, ty),
            None => column,
        };
        self.labelled(value, collation)
    }
}
