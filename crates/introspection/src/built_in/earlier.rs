//! What releases up to 0.3 showed of built-in functions and PostgreSQL does not. Programs may rely on it, so it
//! stays under version 15.

use meridian_datum::PostgresVersion;

use super::listing::EARLIER_FUNCTIONS;
use super::procs::Proc;
use crate::pg_catalog::type_text;

/// The functions whose identity had neither the names nor the modes of their parameters.
const BARE: &str = "\
    concat concat_ws format json_array_element json_array_element_text json_build_array json_build_object \
    json_extract_path json_extract_path_text json_object_field json_object_field_text jsonb_array_element \
    jsonb_array_element_text jsonb_delete jsonb_extract_path jsonb_extract_path_text jsonb_insert \
    jsonb_object_field jsonb_object_field_text jsonb_path_exists jsonb_path_exists_tz jsonb_path_match \
    jsonb_path_match_tz jsonb_path_query_array jsonb_path_query_array_tz jsonb_path_query_first \
    jsonb_path_query_first_tz jsonb_set jsonb_set_lax make_date make_interval make_time make_timestamp \
    make_timestamptz num_nonnulls num_nulls parse_ident pg_create_logical_replication_slot \
    pg_event_trigger_table_rewrite_oid pg_identify_object pg_identify_object_as_address \
    pg_replication_slot_advance pg_sequence_parameters pg_terminate_backend";

/// The input functions of modifiers, whose identity did not name `cstring[]`.
const UNNAMED: &str = "\
    bittypmodin bpchartypmodin intervaltypmodin numerictypmodin timestamptypmodin timestamptztypmodin \
    timetypmodin timetztypmodin varbittypmodin varchartypmodin";

/// The overloads that only `pg_proc` has. No call and no name resolves to one.
pub(super) fn overloads() -> impl Iterator<Item = Proc> {
    EARLIER_FUNCTIONS.lines().map(|line| Proc { line: None, ..super::procs::listed(line) })
}

/// The result of `pg_get_function_identity_arguments`.
pub(crate) fn identity(function: &Proc, version: PostgresVersion) -> String {
    let is_among = |names: &str| !version.is_18() && names.split(' ').any(|name| name == function.name);
    if is_among(UNNAMED) {
        "???".to_owned()
    } else if is_among(BARE) {
        function.args.iter().map(|ty| type_text(*ty)).collect::<Vec<_>>().join(", ")
    } else {
        function.arguments(false)
    }
}
