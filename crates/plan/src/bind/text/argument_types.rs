//! The types to which a stored text casts the arguments of a built-in function.

use meridian_datum::{DataType, Ty, lookup_function};
use meridian_introspection::lookup_catalog_function;

use crate::bind::types::common_type;

/// The types that a function's arguments are cast to; unknown where they stay as they are.
pub(super) fn argument_types(name: &str, types: &[DataType]) -> Vec<DataType> {
    if let Some((_, types)) = lookup_catalog_function(name, types) {
        return types;
    }
    match (name, DataType::from_name("hstore")) {
        ("pg_partition_ancestors" | "pg_partition_tree", _) => return vec![DataType::RegClass],
        ("populate_record", Some(hstore)) => return vec![DataType::Unknown, hstore],
        _ => {}
    }
    if name == "generate_series" {
        let is_time =
            |t: &&DataType| matches!(t, DataType::Date | DataType::Timestamp | DataType::TimestampTz);
        let Some(first) = types.iter().find(|t| is_time(t) || **t == DataType::Interval) else {
            let widest = common_type("generate_series", types).unwrap_or(DataType::Int4);
            return vec![widest; types.len()];
        };
        let ty = if *first == DataType::Timestamp { DataType::Timestamp } else { DataType::TimestampTz };
        return vec![ty.clone(), ty, DataType::Interval];
    }
    // Functions that take a document apart into rows.
    match (name.split_once('_'), types) {
        (Some(("json", _)), [DataType::Unknown]) if lookup_function(name, types).is_err() => {
            return vec![DataType::Json];
        }
        (Some(("jsonb", _)), [DataType::Unknown]) if lookup_function(name, types).is_err() => {
            return vec![DataType::Jsonb];
        }
        _ => {}
    }
    let scalar = match name {
        "regexp_split_to_table" => "regexp_split_to_array",
        "string_to_table" => "string_to_array",
        other => other,
    };
    match lookup_function(scalar, types) {
        Ok(f) if f.arg_types.len() == types.len() => {
            let last = f.def.args.len().saturating_sub(1);
            let takes_any = |at: usize| f.def.args.get(at.min(last)) == Some(&Ty::Any);
            let taken = types.iter().zip(&f.arg_types).enumerate();
            let keeps = |at, from: &DataType| takes_any(at) && *from == DataType::Unknown;
            taken.map(|(at, (from, to))| if keeps(at, from) { from.clone() } else { to.clone() }).collect()
        }
        _ => vec![DataType::Unknown; types.len()],
    }
}
