//! Operators, functions and aggregates under a collation.

use std::sync::Arc;

use meridian_catalog::collation::{DEFAULT, is_collatable};
use meridian_datum::collation::{ASCII, INITCAP, LOWER, UPPER, has_keys};
use meridian_datum::{
    AggregateFn, DataType, Datum, FunctionDef, ResolvedFunction, Result, SqlError, SqlState,
    lookup_aggregate, lookup_function, lookup_operator,
};

use super::{Derived, Need, indeterminate};
use crate::bind::{Binder, conjunction};
use crate::collated::{self, as_label, key, unlabel};
use crate::expr::Expr;
use crate::physical::{AggregateCall, Aggregation, WindowCall, WindowFunction};

/// How the value of an aggregate or a window function becomes that of its expression.
pub(in crate::bind) struct Outcome {
    collation: Derived,
    /// The function gives sort keys of values of this type.
    keys_of: Option<DataType>,
}

fn need_of(name: &str) -> Option<Need> {
    match name {
        "<" | "<=" | ">" | ">=" => Some(Need::Order),
        "=" | "<>" | "@>" | "<@" | "&&" | "array_position" | "array_positions" => Some(Need::Equality),
        _ => None,
    }
}

/// The kind of search that a function makes, if it matches parts of texts.
fn search_of(name: &str) -> Option<&'static str> {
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
    pub(in crate::bind) fn with_collation(&mut self, mut e: Expr) -> Result<Expr> {
        // The fields of a row keep their own collations.
        if self.verbatim || !self.has_collations() || matches!(e, Expr::Row(_)) || as_label(&e).is_some() {
            return Ok(e);
        }
        match &mut e {
            Expr::InSet { input, set, .. } => {
                if let Some(collator) = self.collator(self.derive(input)?, &input.ty(), Need::Equality)? {
                    let mut keys: Vec<Datum> = set.iter().map(|value| collator.key(value)).collect();
                    keys.sort();
                    keys.dedup();
                    unlabel(input);
                    (**input, *set) = (key(input, collator), keys.into());
                }
            }
            Expr::AnyAll { function, left, array, .. } => {
                let (name, derived) = (function.def.name, self.common_collation([&**left, &**array])?);
                self.check_search(name, derived)?;
                if let Some(need) = need_of(name)
                    && let Some(collator) = self.collator(derived, &left.ty(), need)?
                {
                    unlabel(left);
                    unlabel(array);
                    (**left, **array) = (key(left, collator), key(array, collator));
                    *function = Arc::new(lookup_operator(name, Some(&left.ty()), &left.ty())?);
                }
            }
            Expr::Extremum { args, ty, .. } => {
                let derived = self.common_collation(args.iter())?;
                if let Some(collator) = self.collator(derived, ty, Need::Order)? {
                    args.iter_mut().for_each(|a| *a = key(a, collator));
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
        if self.verbatim || !function.arg_types.iter().any(is_collatable) || !self.has_collations() {
            return Ok(self.folded(function, args));
        }
        let name = function.def.name;
        if name == "meridian_hash_partition" {
            args.iter_mut().try_for_each(|part| self.collate_key(part, Need::Equality))?;
            return Ok(collated::call(function.def, args, function.result_type));
        }
        let derived = self.common_collation(&args)?;
        for a in &mut args {
            unlabel(a);
        }
        let call = match (name, args.as_slice()) {
            (_, [first, ..]) if !has_keys(&first.ty()) => self.folded(function, args),
            ("lower", [_]) => self.cased(&LOWER, function, args, derived)?,
            ("upper", [_]) => self.cased(&UPPER, function, args, derived)?,
            ("initcap", [_]) => self.cased(&INITCAP, function, args, derived)?,
            ("~~*" | "!~~*", [_, _]) => self.ilike(function, args, derived)?,
            // Without a delimiter, nothing is searched for.
            ("string_to_array", [_, Expr::Const(Datum::Null, _)]) => self.folded(function, args),
            _ => self.compared(function, args, derived)?,
        };
        self.labelled(call, derived)
    }

    fn compared(
        &mut self,
        mut function: ResolvedFunction,
        mut args: Vec<Expr>,
        derived: Derived,
    ) -> Result<Expr> {
        let name = function.def.name;
        self.check_search(name, derived)?;
        if let (Some(need), Some(second)) = (need_of(name), args.get(1))
            && let Some(collator) = self.collator(derived, &second.ty(), need)?
        {
            args.iter_mut().take(2).for_each(|a| *a = key(a, collator));
            let types: Vec<DataType> = args.iter().map(Expr::ty).collect();
            function = match name.starts_with("array_") {
                true => lookup_function(name, &types)?,
                false => lookup_operator(name, types.first(), &types[1])?,
            };
        }
        Ok(self.folded(function, args))
    }

    fn check_search(&self, name: &str, derived: Derived) -> Result<()> {
        match search_of(name) {
            Some(what) if self.collator(derived, &DataType::Text, Need::Equality)?.is_some() => {
                let message = format!("nondeterministic collations are not supported for {what}");
                Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message))
            }
            _ => Ok(()),
        }
    }

    fn cased(
        &mut self,
        def: &'static FunctionDef,
        mut function: ResolvedFunction,
        mut args: Vec<Expr>,
        derived: Derived,
    ) -> Result<Expr> {
        let conflict = |_, _| indeterminate(&format!("{}() function", def.name));
        if let Some(cases) = self.agreed(derived, |rules| rules.cases, conflict)? {
            args.push(Expr::Const(Datum::text(cases), DataType::Text));
            function =
                ResolvedFunction { def, arg_types: vec![DataType::Text; 2], result_type: DataType::Text };
        }
        Ok(self.folded(function, args))
    }

    /// ILIKE is LIKE over lower case. The operator stays where it agrees with that, because indexes serve it.
    fn ilike(&mut self, function: ResolvedFunction, args: Vec<Expr>, derived: Derived) -> Result<Expr> {
        self.check_search(function.def.name, derived)?;
        let rules = derived.oid().map(|oid| self.collation_rules(oid)).transpose()?.unwrap_or_default();
        let is_ascii = rules.cases == Some(ASCII);
        if !is_ascii && !rules.collator.is_some_and(|c| c.has_own_cases()) {
            return Ok(self.folded(function, args));
        }
        let lower = lookup_function("lower", &[DataType::Text])?;
        let lowered = args.iter().map(|a| self.cased(&LOWER, lower.clone(), vec![a.clone()], derived));
        let lowered = lowered.collect::<Result<Vec<_>>>()?;
        let like =
            lookup_operator(function.def.name.trim_end_matches('*'), Some(&DataType::Text), &DataType::Text)?;
        let like = self.folded(like, lowered);
        let is_implied = is_ascii
            && function.def.name == "~~*"
            && !args.iter().any(|a| a.is_volatile() || a.has_subquery());
        Ok(if is_implied { conjunction(vec![self.folded(function, args), like]) } else { like })
    }

    /// Turns an expression that rows are sorted or grouped by into its sort key, if it needs one.
    pub(in crate::bind) fn collate_key(&self, e: &mut Expr, need: Need) -> Result<()> {
        if self.has_collations() {
            let collator = self.clause_collator(self.derive(e)?, &e.ty(), need)?;
            unlabel(e);
            if let Some(collator) = collator {
                *e = key(e, collator);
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
        if !self.has_collations() {
            return Ok(None);
        }
        call.order_args.iter_mut().try_for_each(|e| self.collate_key(e, Need::Order))?;
        let direct = call.direct_arguments().len();
        if direct > 0 && call.order_by.is_empty() {
            // A hypothetical rank compares each direct argument with its column.
            let (values, columns) = call.args.split_at_mut(direct);
            for (value, column) in values.iter_mut().zip(columns) {
                let derived = self.common_collation([&*value, &*column])?;
                if let Some(collator) = self.clause_collator(derived, &column.ty(), Need::Order)? {
                    (*value, *column) = (key(value, collator), key(column, collator));
                }
            }
            return Ok(None);
        }
        let function =
            if let Aggregation::BuiltIn(function) = &mut call.function { Some(function) } else { None };
        self.over_keys(function, &mut call.args, call.distinct).map(Some)
    }

    pub(in crate::bind) fn collate_window_call(&self, call: &mut WindowCall) -> Result<Option<Outcome>> {
        if !self.has_collations() {
            return Ok(None);
        }
        let function =
            if let WindowFunction::Aggregate(function) = &mut call.function { Some(function) } else { None };
        let outcome = self.over_keys(function, &mut call.args, false)?;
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
    ) -> Result<Outcome> {
        let mut outcome = Outcome { collation: self.common_collation(args.iter())?, keys_of: None };
        for a in args.iter_mut() {
            unlabel(a);
        }
        let need = match function.as_ref().map(|function| function.name) {
            Some("min" | "max") => Need::Order,
            _ if is_distinct => Need::Equality,
            _ => return Ok(outcome),
        };
        let Some(value) = args.first_mut() else { return Ok(outcome) };
        let Some(collator) = self.collator(outcome.collation, &value.ty(), need)? else { return Ok(outcome) };
        let Some(function) = function.filter(|f| matches!(f.name, "min" | "max" | "count" | "array_agg"))
        else {
            return Err(SqlError::unsupported(
                "DISTINCT in this aggregate under a nondeterministic collation",
            )
            .with_hint("Use array_agg(DISTINCT ...), and convert its result."));
        };
        *value = key(value, collator);
        outcome.keys_of = Some(function.result_type.clone()).filter(has_keys);
        *function = Arc::new(lookup_aggregate(function.name, &[value.ty()])?);
        Ok(outcome)
    }

    /// The expression for the column that holds the value of an aggregate or a window function.
    pub(in crate::bind) fn collated_outcome(
        &mut self,
        column: Expr,
        outcome: Option<Outcome>,
    ) -> Result<Expr> {
        match outcome {
            None => Ok(column),
            Some(Outcome { collation, keys_of: None }) => self.labelled(column, collation),
            Some(Outcome { collation, keys_of: Some(ty) }) => {
                self.labelled(collated::text(column, ty), collation)
            }
        }
    }
}
