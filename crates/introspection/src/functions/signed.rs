//! Names with the types of their arguments, and names of operators: `regprocedure`, `regoperator`, `regoper`.

use meridian_catalog::{EXTENSIONS, Object, ObjectId, OperatorDesc, quote_ident};
use meridian_datum::{DataType, Result, SqlError, SqlState};

use super::Scope;
use super::reg::{
    Names, builtin_function_text, routine_text, search_schemas, split_name, type_text_in, undefined,
};
use super::routine::routine;
use crate::built_in::{operators, procs};

fn with_types(name: &str, types: &[u32], scope: Scope<'_>) -> String {
    let text = |oid: &u32| match oid {
        0 => "NONE".to_owned(),
        _ => type_text_in(*oid, scope).unwrap_or_else(|| oid.to_string()),
    };
    format!("{name}({})", types.iter().map(text).collect::<Vec<_>>().join(","))
}

/// `abs(numeric)`
pub(super) fn procedure_text(oid: u32, scope: Scope<'_>) -> Option<String> {
    let Some(routine) = routine(scope, oid) else {
        return procs::by_oid(oid, scope.session.postgres_version())
            .map(|p| with_types(&builtin_function_text(p, scope), &p.args, scope));
    };
    let types: Vec<u32> = routine.inputs().map(|p| p.ty.oid()).collect();
    Some(with_types(&routine_text(routine, scope), &types, scope))
}

/// `+(integer,integer)`, or for a `regoper` the symbol. That has its schema where it does not tell the operator.
pub(super) fn operator_text(oid: u32, ty: &DataType, scope: Scope<'_>) -> Option<String> {
    let (name, operands, schema) = match scope.snapshot.object(ObjectId(oid)) {
        Some(Object::Operator(own)) => {
            let schema = scope.snapshot.schema_by_id(own.head.schema)?;
            (own.head.name.as_str(), operands(own), schema.name.as_str())
        }
        _ => operators::by_oid(oid).map(|o| (o.name, o.operands, "pg_catalog"))?,
    };
    let namesakes = operators::all().iter().filter(|o| o.name == name && o.extension.is_none()).count()
        + scope.snapshot.operators().filter(|o| o.head.name == name).count();
    let is_found = search_schemas(scope).iter().any(|own| own == schema)
        && (namesakes <= 1 || *ty == DataType::RegOperator);
    let name = if is_found { name.to_owned() } else { format!("{}.{name}", quote_ident(schema)) };
    Some(if *ty == DataType::RegOperator { with_types(&name, &operands, scope) } else { name })
}

/// The left and the right type of a user's operator. A prefix operator has 0 on the left.
fn operands(operator: &OperatorDesc) -> [u32; 2] {
    match operator.operands.as_slice() {
        [left, right] => [left.oid(), right.oid()],
        only => [0, only[0].oid()],
    }
}

/// The places of a character outside of quotation marks, parentheses and brackets.
fn outside(text: &str, wanted: char) -> impl Iterator<Item = usize> + '_ {
    let (mut is_quoted, mut depth) = (false, 0);
    text.char_indices().filter_map(move |(at, c)| {
        let is_outside = !is_quoted && depth == 0;
        match c {
            '"' => is_quoted = !is_quoted,
            '(' | '[' if !is_quoted => depth += 1,
            ')' | ']' if !is_quoted => depth -= 1,
            _ => {}
        }
        (is_outside && c == wanted).then_some(at)
    })
}

/// The name before the parentheses, if there are any.
pub(super) fn name_in(text: &str) -> &str {
    outside(text, '(').next().map_or(text, |at| &text[..at])
}

impl Names<'_> {
    /// The types in the parentheses. Where `allows_none`, the word NONE is 0.
    fn argument_types(&self, text: &str, allows_none: bool) -> Result<Vec<u32>> {
        let malformed = |message| SqlError::new(SqlState::INVALID_TEXT_REPRESENTATION, message);
        let list = text[name_in(text).len()..].strip_prefix('(');
        let list = list.ok_or_else(|| malformed("expected a left parenthesis"))?;
        let list = list.strip_suffix(')').ok_or_else(|| malformed("expected a right parenthesis"))?;
        if list.trim().is_empty() {
            return Ok(Vec::new());
        }
        let mut from = 0;
        let ty = |end: usize| {
            let name = list[std::mem::replace(&mut from, end + 1)..end].trim();
            if name.is_empty() {
                return Err(malformed("expected a type name"));
            }
            if allows_none && name.eq_ignore_ascii_case("none") {
                return Ok(0);
            }
            self.parse(name, &DataType::RegType)?.ok_or_else(|| undefined(name, &DataType::RegType))
        };
        outside(list, ',').chain([list.len()]).map(ty).collect()
    }

    /// The function of a text such as `app.f(int, text)`.
    pub(super) fn procedure(&self, text: &str) -> Result<Option<u32>> {
        let types = self.argument_types(text, false)?;
        let found = self.functions(name_in(text), true)?.into_iter().find(|(_, own)| *own == types);
        Ok(found.map(|(oid, _)| oid))
    }

    /// The operator of a symbol, which for a `regoperator` has two types behind it.
    pub(super) fn operator(&self, text: &str, to: &DataType) -> Result<Option<u32>> {
        let types = (*to == DataType::RegOperator).then(|| self.argument_types(text, true)).transpose()?;
        match types.as_deref() {
            None | Some([_, _]) => {}
            Some([_]) => {
                return Err(SqlError::new(SqlState::UNDEFINED_PARAMETER, "missing argument")
                    .with_hint("Use NONE to denote the missing argument of a unary operator."));
            }
            Some(_) => {
                return Err(SqlError::new(SqlState::TOO_MANY_ARGUMENTS, "too many arguments")
                    .with_hint("Provide two argument types for operator."));
            }
        }
        let mut parts = split_name(name_in(text))?;
        let symbol = parts.pop().unwrap_or_default();
        let qualified = parts.pop();
        let fits =
            |name: &str, own: [u32; 2]| name == symbol && types.as_ref().is_none_or(|types| *types == own);
        let is_here = |extension: Option<u32>| match EXTENSIONS.iter().find(|e| Some(e.object) == extension) {
            Some(extension) => self.has_extension(extension, qualified.as_deref()),
            None => matches!(qualified.as_deref(), None | Some("pg_catalog")),
        };
        let built_in = operators::all().iter().filter(|o| fits(o.name, o.operands) && is_here(o.extension));
        let schemas = self.schemas(qualified.as_deref());
        let of_users = self.snapshot.operators().filter(|o| fits(&o.head.name, operands(o)));
        let of_users = of_users.filter(|o| schemas.contains(&o.head.schema)).map(|o| o.head.id.0);
        // One with the types of an earlier one is hidden by it.
        let mut found = built_in.map(|o| o.oid).chain(of_users).take(if types.is_some() { 1 } else { 2 });
        match (found.next(), found.next()) {
            (Some(_), Some(_)) => Err(SqlError::new(
                SqlState::AMBIGUOUS_FUNCTION,
                format!("more than one operator named {text}"),
            )),
            (only, _) => Ok(only),
        }
    }
}
