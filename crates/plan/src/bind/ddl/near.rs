//! `CREATE INDEX ... USING hnsw` and `ivfflat`: indexes of vectors.

use meridian_catalog::AccessMethod;
use meridian_datum::plain::near::{LISTS_MAX, NearClass};
use meridian_datum::{DataType, Result, SqlError, SqlState};

use super::DdlBinder;
use crate::bind::At;
use crate::ddl::{KeyPart, NewNear};
use crate::parse::ddl::Parameter;

impl DdlBinder<'_> {
    /// The settings of a vector index; `None` for other methods. `with` holds its storage parameters.
    pub(super) fn near(
        &mut self,
        method: AccessMethod,
        (parts, types): (&[KeyPart], &[DataType]),
        with: &[Parameter],
    ) -> Result<Option<NewNear>> {
        if !matches!(method, AccessMethod::Hnsw | AccessMethod::Ivfflat) {
            return Ok(None);
        }
        let ([part], [ty]) = (parts, types) else {
            let message = format!("access method \"{}\" does not support multicolumn indexes", method.name());
            return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message));
        };
        let usual =
            Some(NearClass::ALL[0]).filter(|class| method == AccessMethod::Ivfflat && class.takes(ty));
        let Some(NearClass { distance, .. }) = part.class.map_or(usual, NearClass::by_oid) else {
            return Err(no_class(method, ty));
        };
        if ty.type_modifier() < 1 {
            let message = "column does not have dimensions";
            return Err(SqlError::new(SqlState::INVALID_PARAMETER_VALUE, message)
                .with_hint("Give it a type such as vector(1536)."));
        }
        let mut lists = None;
        let mut unused = Vec::new();
        for parameter in with {
            let name = parameter.name.as_str();
            let (least, most) = match (method, name) {
                (AccessMethod::Ivfflat, "lists") => (1, 32_768),
                (AccessMethod::Hnsw, "m") => (2, 100),
                (AccessMethod::Hnsw, "ef_construction") => (4, 1_000),
                _ => {
                    let message = format!("unrecognized parameter \"{name}\"");
                    return Err(
                        SqlError::new(SqlState::INVALID_PARAMETER_VALUE, message).at(parameter.position)
                    );
                }
            };
            if with.iter().filter(|other| other.name == name).count() > 1 {
                return Err(SqlError::invalid_parameter(format!(
                    "parameter \"{name}\" specified more than once"
                )));
            }
            let value = integer_value(parameter)?;
            if !(least..=most).contains(&value) {
                let message = format!("value {value} out of bounds for option \"{name}\"");
                let detail = format!("Valid values are between \"{least}\" and \"{most}\".");
                return Err(SqlError::new(SqlState::INVALID_PARAMETER_VALUE, message).with_detail(detail));
            }
            if name == "lists" { lists = Some(value.min(LISTS_MAX as u32)) } else { unused.push(name) }
        }
        if !unused.is_empty() {
            let names = unused.join(" and ");
            self.effects
                .notices
                .push(format!("{names} changes nothing: vectors lie in lists, not in a graph"));
        }
        Ok(Some(NewNear { distance, dimensions: ty.type_modifier() as usize, lists }))
    }
}

/// The parameters of `hnsw`. They have no effect, and are stored so that definitions and dumps show them.
pub(super) fn graph_parameters(with: &[Parameter]) -> Vec<(String, String)> {
    with.iter().filter(|p| p.name != "lists").map(|p| (p.name.clone(), p.value.clone())).collect()
}

fn integer_value(Parameter { name, value, position }: &Parameter) -> Result<u32> {
    value.parse().map_err(|_| {
        SqlError::invalid_parameter(format!("invalid value for integer option \"{name}\": {value}"))
            .at(*position)
    })
}

fn no_class(method: AccessMethod, ty: &DataType) -> SqlError {
    let message = format!(
        "data type {} has no default operator class for access method \"{}\"",
        ty.without_modifier(),
        method.name()
    );
    SqlError::new(SqlState::UNDEFINED_OBJECT, message).with_hint(
        "You must specify an operator class for the index or define a default operator class for the data type.",
    )
}
