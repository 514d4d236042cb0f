//! CREATE AGGREGATE.

use meridian_catalog::{
    AggregateDesc, Callee, Fold, Language, Memo, Mode, Parameter, Planning, Returns, RoutineDesc,
    RoutineVolatility,
};
use meridian_datum::{DataType, Result, SqlError, SqlState, parse_text};

use super::DdlBinder;
use crate::bind::At;
use crate::bind::polymorphic::check_result;
use crate::ddl::Ddl;
use crate::parse::{ParameterSyntax, Setting, TableName};

/// Options that tell PostgreSQL how to share, ship or size a state, or to use an index. None changes a result.
const PLANNING: &[&str] =
    &["sspace", "msspace", "finalfunc_modify", "mfinalfunc_modify", "sortop", "parallel"];

/// Options of a fold, which have an `m` before them for moving frames.
const OF_FOLD: &[&str] = &["sfunc", "stype", "initcond", "finalfunc", "finalfunc_extra"];

fn invalid(message: impl Into<String>) -> SqlError {
    SqlError::new(SqlState::INVALID_FUNCTION_DEFINITION, message.into())
}

/// An option. Old definitions have a 1 behind some names.
fn option<'o>(options: &'o [Setting], name: &str) -> Option<&'o Setting> {
    options.iter().rev().find(|o| o.name.strip_suffix('1').unwrap_or(&o.name) == name)
}

impl DdlBinder<'_> {
    pub(super) fn create_aggregate(
        &mut self,
        name: &TableName,
        or_replace: bool,
        parameters: Option<&[ParameterSyntax]>,
        options: &[Setting],
    ) -> Result<Ddl> {
        let (schema, own) = self.place_of(&name.parts).at(name.position)?;
        self.check_aggregate_options(options)?;
        let parameters = match (parameters, option(options, "basetype")) {
            (Some(parameters), None) => self.parameters(parameters)?,
            (Some(_), Some(_)) => {
                return Err(invalid("basetype is redundant with aggregate input type specification"));
            }
            (None, None) => return Err(invalid("aggregate input type must be specified")),
            (None, Some(base)) if base.text().eq_ignore_ascii_case("any") => Vec::new(),
            (None, Some(base)) => {
                let ty = self.routine_type(&base.data_type(self.source)?)?.without_modifier();
                vec![Parameter { name: String::new(), ty, mode: Mode::In, default: None }]
            }
        };
        if parameters.iter().any(|p| p.mode.is_output()) {
            return Err(SqlError::new(
                SqlState::FEATURE_NOT_SUPPORTED,
                "aggregates cannot have output arguments",
            ));
        }
        let inputs: Vec<DataType> = parameters.iter().map(|p| p.ty.clone()).collect();
        let (forward, result) = self.fold(options, "", &inputs)?;
        check_result(inputs.iter(), [&forward.state, &result].into_iter())?;
        let both = [forward.state.clone(), forward.state.clone()];
        let combine = option(options, "combinefunc")
            .map(|o| self.callee(&o.function(self.source)?, &both))
            .transpose()?;
        let moving = match (option(options, "mstype"), option(options, "minvfunc")) {
            (None, None) => None,
            (Some(_), Some(inverse)) => {
                let (fold, moving_result) = self.fold(options, "m", &inputs)?;
                if moving_result != result {
                    return Err(invalid(format!(
                        "moving-aggregate implementation returns type {moving_result}, but plain implementation returns type {result}"
                    )));
                }
                let types = [std::slice::from_ref(&fold.state), &inputs].concat();
                let (inverse, undone) = self.callee(&inverse.function(self.source)?, &types)?;
                let are_own = inverse.routine().is_some() && fold.step.routine().is_some();
                if are_own && self.is_strict(&inverse) != self.is_strict(&fold.step) {
                    return Err(invalid(
                        "strictness of aggregate's forward and inverse transition functions must match",
                    ));
                }
                if undone.polymorphic().is_none() && !undone.same_type(&fold.state) {
                    let message = format!("return type of inverse transition function is not {}", fold.state);
                    return Err(SqlError::new(SqlState::DATATYPE_MISMATCH, message));
                }
                Some((fold, inverse))
            }
            _ => return Err(invalid("aggregate mstype and minvfunc must be specified together")),
        };
        let parallel = match option(options, "parallel").map(Setting::text).as_deref() {
            None | Some("unsafe") => 'u',
            Some("safe") => 's',
            Some("restricted") => 'r',
            Some(_) => {
                let message = "parameter \"parallel\" must be SAFE, RESTRICTED, or UNSAFE";
                return Err(SqlError::new(SqlState::SYNTAX_ERROR, message));
            }
        };
        let desc = RoutineDesc {
            head: super::user_type::new_head(schema, own),
            is_procedure: false,
            parameters,
            returns: Returns::Value(result),
            returns_set: false,
            language: Language::Sql,
            body: String::new(),
            volatility: RoutineVolatility::Immutable,
            is_strict: false,
            is_definer: false,
            settings: Vec::new(),
            planning: Planning { parallel, ..Planning::default() },
            aggregate: Some(Box::new(AggregateDesc {
                forward,
                combine: combine.map(|(callee, _)| callee),
                moving,
            })),
            atomic: None,
            memo: Memo::default(),
        };
        self.put_routine(desc, or_replace)
    }

    fn check_aggregate_options(&mut self, options: &[Setting]) -> Result<()> {
        for Setting { name, .. } in options {
            let plain = name.strip_suffix('1').unwrap_or(name);
            let is_known = PLANNING.contains(&plain)
                || OF_FOLD.contains(&plain.strip_prefix('m').unwrap_or(plain))
                || matches!(plain, "basetype" | "combinefunc" | "minvfunc");
            if matches!(plain, "serialfunc" | "deserialfunc" | "hypothetical") {
                return Err(SqlError::unsupported(format!("{} of an aggregate", plain.to_uppercase())));
            }
            if !is_known {
                self.effects
                    .tell(SqlState::SYNTAX_ERROR, format!("aggregate attribute \"{name}\" not recognized"));
            }
        }
        Ok(())
    }

    /// The fold whose options have this prefix, and the type of its result.
    fn fold(&mut self, options: &[Setting], prefix: &str, inputs: &[DataType]) -> Result<(Fold, DataType)> {
        let own = |name: &str| option(options, &format!("{prefix}{name}"));
        let needed = |name: &str| {
            own(name).ok_or_else(|| invalid(format!("aggregate {prefix}{name} must be specified")))
        };
        let state = self.routine_type(&needed("stype")?.data_type(self.source)?)?.without_modifier();
        check_result(inputs.iter(), std::iter::once(&state))?;
        let all = [std::slice::from_ref(&state), inputs].concat();
        let name = needed("sfunc")?.function(self.source)?;
        let (step, stepped) = self.callee(&name, &all)?;
        if stepped.polymorphic().is_none() && state.polymorphic().is_none() && !stepped.same_type(&state) {
            let message = format!("return type of transition function {name} is not {state}");
            return Err(SqlError::new(SqlState::DATATYPE_MISMATCH, message));
        }
        let initial = own("initcond").map(Setting::text);
        match &initial {
            Some(text) if state.polymorphic().is_none() => drop(parse_text(self.ctx.eval, text, &state)?),
            Some(_) => {}
            // The first row's argument becomes the state.
            None if self.is_strict(&step) && !inputs.first().is_some_and(|first| first.same_type(&state)) => {
                return Err(invalid(
                    "must not omit initial value when transition function is strict and transition type is not compatible with input type",
                ));
            }
            None => {}
        }
        let finish_takes_arguments =
            own("finalfunc_extra").is_some_and(|o| !matches!(&*o.text(), "false" | "off" | "0"));
        let taken = if finish_takes_arguments { &all } else { &all[..1] };
        let finish = own("finalfunc").map(|o| self.callee(&o.function(self.source)?, taken)).transpose()?;
        let (finish, result) =
            finish.map_or((None, state.clone()), |(finish, result)| (Some(finish), result));
        Ok((Fold { state, initial, step, finish, finish_takes_arguments }, result))
    }

    /// Whether a user's function is strict. What is built in tells that only to a call.
    fn is_strict(&self, callee: &Callee) -> bool {
        callee.routine().is_some() && self.resolver.routines_named(&callee.name()).iter().any(|r| r.is_strict)
    }
}
