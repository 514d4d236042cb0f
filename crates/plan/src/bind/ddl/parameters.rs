//! Storage parameters of tables and indexes. They tune PostgreSQL's pages and vacuum, and have no effect in Meridian.
//! They are checked and stored so that catalogs and dumps show them.

use meridian_catalog::{AccessMethod, Hint, Part, Relation, index_parameters_text, must_be_owner};
use meridian_datum::{Result, SqlError, SqlState};

use super::DdlBinder;
use crate::bind::{At, undefined_table};
use crate::ddl::Ddl;
use crate::parse::TableName;
use crate::parse::ddl::{IndexElement, Parameter};

/// Checks the parameters of CREATE TABLE and returns those to store.
pub(super) fn storage_parameters(list: &[Parameter]) -> Result<Vec<(String, String)>> {
    let mut out = Vec::with_capacity(list.len());
    for Parameter { name, value: text, .. } in list.iter().cloned() {
        if name == "oids" {
            // Dumps of old PostgreSQL versions contain `oids = false`.
            if matches!(text.to_ascii_lowercase().as_str(), "false" | "off" | "0") {
                continue;
            }
            return Err(SqlError::new(
                SqlState::FEATURE_NOT_SUPPORTED,
                "tables declared WITH OIDS are not supported",
            ));
        }
        if out.iter().any(|(other, _)| *other == name) {
            return Err(repeated(&name));
        }
        check_parameter(&name, Some(&text))?;
        out.push((name, text));
    }
    Ok(out)
}

/// Checks one table parameter, except for those of row TTL, which `ttl` checks. `value` is `None` for RESET.
pub(super) fn check_parameter(name: &str, value: Option<&str>) -> Result<()> {
    let Some(value) = value else { return Ok(()) };
    if super::ttl::is_ttl_parameter(name) {
        return Ok(());
    }
    let own = name.strip_prefix("toast.").filter(|own| own.contains("vacuum")).unwrap_or(name);
    let is_switch = || {
        matches!(
            &*value.to_ascii_lowercase(),
            "on" | "off" | "true" | "false" | "yes" | "no" | "t" | "f" | "1" | "0"
        )
    };
    let most = f64::from(i32::MAX);
    let (kind, range) = match own {
        "vacuum_index_cleanup" if value.eq_ignore_ascii_case("auto") => return Ok(()),
        "autovacuum_enabled" | "vacuum_truncate" | "vacuum_index_cleanup" | "user_catalog_table" => {
            return if is_switch() { Ok(()) } else { Err(invalid_value("boolean", own, value)) };
        }
        "fillfactor" => ("integer", 10.0..=100.0),
        "parallel_workers" => ("integer", 0.0..=1024.0),
        "toast_tuple_target" => ("integer", 128.0..=8160.0),
        "vacuum_max_eager_freeze_failure_rate" => ("floating point", 0.0..=1.0),
        "log_autovacuum_min_duration" => ("integer", -1.0..=most),
        _ if !own.starts_with("autovacuum_") => return Err(unrecognized(name)),
        _ if own.ends_with("_scale_factor") || own.ends_with("_cost_delay") => {
            ("floating point", 0.0..=100.0)
        }
        _ => ("integer", -1.0..=most),
    };
    check_number(kind, own, value, range)
}

/// Checks an option of a column. A negative number of distinct values is a share of the rows.
pub(super) fn check_column_option(name: &str, value: &str) -> Result<()> {
    match name {
        "n_distinct" | "n_distinct_inherited" => check_number("floating point", name, value, -1.0..=f64::MAX),
        _ => Err(unrecognized(name)),
    }
}

fn check_number(kind: &str, name: &str, value: &str, range: std::ops::RangeInclusive<f64>) -> Result<()> {
    if range.contains(&value.parse::<f64>().map_err(|_| invalid_value(kind, name, value))?) {
        return Ok(());
    }
    Err(SqlError::invalid_parameter(format!("value {value} out of bounds for option \"{name}\""))
        .with_detail(format!("Valid values are between \"{}\" and \"{}\".", range.start(), range.end())))
}

fn invalid_value(kind: &str, name: &str, value: &str) -> SqlError {
    SqlError::invalid_parameter(format!("invalid value for {kind} option \"{name}\": {value}"))
}

/// Checks the parameters of CREATE INDEX, except for vector indexes.
pub(super) fn index_parameters(
    method: AccessMethod,
    with: &[Parameter],
    key: &[IndexElement],
) -> Result<Vec<(String, String)>> {
    let mut out: Vec<(String, String)> = Vec::with_capacity(with.len());
    for parameter in with {
        let (name, value) = (parameter.name.clone(), parameter.value.to_ascii_lowercase());
        if out.iter().any(|(other, _)| *other == name) {
            return Err(repeated(&name));
        }
        check_index_parameter(method, &name, &value)?;
        out.push((name, value));
    }
    for (at, element) in key.iter().enumerate() {
        let class = element.operator_class.as_ref().map_or("", TableName::last);
        for Parameter { name, value, .. } in &element.class_parameters {
            check_class_parameter(method, class, name, value)?;
            let stored = format!("{at}.{name}");
            if out.iter().any(|(other, _)| *other == stored) {
                return Err(repeated(name));
            }
            out.push((stored, value.clone()));
        }
    }
    Ok(out)
}

fn check_class_parameter(method: AccessMethod, class: &str, name: &str, value: &str) -> Result<()> {
    let has_signature = ["tsvector", "trgm", "hstore", "ltree", "intbig"].iter().any(|of| class.contains(of));
    let bounds = match name {
        "siglen" if method == AccessMethod::Gist && has_signature => 1.0..=2024.0,
        "numranges" if class == "gist__int_ops" => 1.0..=252.0,
        "values_per_range" if class.ends_with("_multi_ops") => 8.0..=256.0,
        "n_distinct_per_range" if class.ends_with("_bloom_ops") => -1.0..=f64::from(i32::MAX),
        "false_positive_rate" if class.ends_with("_bloom_ops") => 0.0001..=0.25,
        _ => return Err(unrecognized(name)),
    };
    if value.parse().is_ok_and(|number: f64| bounds.contains(&number)) {
        return Ok(());
    }
    Err(SqlError::invalid_parameter(format!("value {value} out of bounds for option \"{name}\"")))
}

fn check_index_parameter(method: AccessMethod, name: &str, value: &str) -> Result<()> {
    let is_switch = matches!(value, "on" | "off" | "true" | "false" | "yes" | "no" | "1" | "0");
    let (kind, is_valid) = match (method, name) {
        (
            AccessMethod::Btree | AccessMethod::Gist | AccessMethod::SpGist | AccessMethod::Hash,
            "fillfactor",
        ) => {
            return check_parameter(name, Some(value));
        }
        (AccessMethod::Btree, "deduplicate_items")
        | (AccessMethod::Gin, "fastupdate")
        | (AccessMethod::Brin, "autosummarize") => ("boolean", is_switch),
        (AccessMethod::Gin, "gin_pending_list_limit") => {
            ("integer", value.parse::<i32>().is_ok_and(|kb| kb >= 64))
        }
        (AccessMethod::Brin, "pages_per_range") => {
            ("integer", value.parse::<u32>().is_ok_and(|pages| (1..=131_072).contains(&pages)))
        }
        (AccessMethod::Bloom, "length") => ("integer", matches!(value.parse::<u32>(), Ok(1..=4096))),
        (AccessMethod::Bloom, _) if (1..=32).any(|n| name == format!("col{n}")) => {
            ("integer", matches!(value.parse::<u32>(), Ok(1..=4095)))
        }
        (AccessMethod::Gist, "buffering") => ("enum", matches!(value, "on" | "off" | "auto")),
        _ => return Err(unrecognized(name)),
    };
    if is_valid {
        return Ok(());
    }
    Err(invalid_value(kind, name, value))
}

impl DdlBinder<'_> {
    /// `ALTER INDEX ... SET (...)` and `RESET (...)`.
    pub(super) fn set_index_parameters(
        &mut self,
        name: &TableName,
        if_exists: bool,
        changes: &[(String, Option<String>)],
    ) -> Result<Ddl> {
        let (table, id) = match self.resolver.find_relation(&name.parts)? {
            Some(Relation::Index(table, id)) => (table, id),
            Some(_) => {
                let message = format!("\"{}\" is not an index", name.parts.last().map_or("", String::as_str));
                return Err(SqlError::new(SqlState::WRONG_OBJECT_TYPE, message));
            }
            None if if_exists => {
                let notice = format!("relation \"{}\" does not exist, skipping", name.parts.join("."));
                self.effects.notices.push(notice);
                return Ok(Ddl::Nothing);
            }
            None => return Err(undefined_table(&name.parts).at(name.position)),
        };
        let index = table.index(id).expect("a relation's index is its table's");
        if !self.resolver.authority().is(&table.owner) {
            return Err(must_be_owner("index", &index.name));
        }
        if index.near.is_some() {
            return Err(SqlError::unsupported("a new parameter for an index of vectors"));
        }
        let mut parameters = table.index_parameters(id);
        for (name, value) in changes {
            parameters.retain(|(other, _)| other != name);
            if let Some(value) = value {
                check_index_parameter(index.method, name, value)?;
                parameters.push((name.clone(), value.clone()));
            }
        }
        let (mut hints, key) = (table.notes.hints.clone(), (Part::Index(id), Hint::Parameters));
        hints.remove(&key);
        hints.extend(index_parameters_text(&parameters).map(|text| (key, text)));
        Ok(Ddl::Hint { table: table.id.into(), hints })
    }
}

fn unrecognized(name: &str) -> SqlError {
    SqlError::invalid_parameter(format!("unrecognized parameter \"{name}\""))
}

fn repeated(name: &str) -> SqlError {
    SqlError::invalid_parameter(format!("parameter \"{name}\" specified more than once"))
}
