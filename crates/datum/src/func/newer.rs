//! The built-in functions and aggregates that PostgreSQL 15 lacks.
//!
//! Programs of 15 often define such a function themselves, and nodes of the release before cannot call it.

use crate::types::DataType;

/// Names that 15 does not have at all.
const NAMES: &str = "\
    any_value any_value_transfn array_reverse array_sample array_shuffle array_sort binary_quantize hamming_distance jaccard_distance \
    bytea_larger bytea_smaller casefold \
    crc32 crc32c date_add date_subtract erf erfc gamma hashbool hashboolextended hashbytea hashbyteaextended hashcid \
    hashcidextended hashdate hashdateextended hashxid hashxid8 hashxid8extended hashxidextended icu_unicode_version \
    json_agg_strict json_object_agg_strict json_object_agg_unique json_object_agg_unique_strict jsonb_agg_strict \
    jsonb_object_agg_strict jsonb_object_agg_unique jsonb_object_agg_unique_strict jsonb_populate_record_valid xmltext \
    lgamma pg_basetype pg_column_toast_chunk_id pg_input_error_info pg_input_is_valid random_normal record_larger \
    record_smaller timestamptz_hash timestamptz_hash_extended to_bin to_oct to_regtypemod unicode_assigned \
    unicode_version uuid_extract_timestamp uuid_extract_version uuidv4 uuidv7";

/// Names that 15 has, and release 0.3 had not.
const ADDED: &str = "\
    anyarray_send anycompatiblearray_send box_send circle_send cstring_send hash_aclitem hash_aclitem_extended \
    hash_multirange hash_multirange_extended hash_range hash_range_extended hash_record hash_record_extended hashenum \
    hashenumextended hashoidvector hashoidvectorextended hashtid hashtidextended int2vectorsend jsonb_hash \
    jsonb_hash_extended line_send lseg_send multirange_send oidvectorsend path_send pg_snapshot_send point_send \
    poly_send range_send satisfies_hash_partition txid_snapshot_send \
    armor dearmor pgp_sym_decrypt_bytea pgp_sym_encrypt_bytea";

/// `true` if a call with these arguments can only mean a function that came with PostgreSQL 16 or later.
pub fn is_newer_than_15(name: &str, args: &[DataType]) -> bool {
    match (name, args) {
        ("random", [_, _]) | ("timezone", [_]) | ("generate_series", [_, _, _, _]) => true,
        ("reverse" | "min" | "max", [DataType::Bytea]) | ("min" | "max", [DataType::Record]) => true,
        ("json_strip_nulls" | "jsonb_strip_nulls", [_, _]) => true,
        _ => NAMES.split(' ').chain(ADDED.split(' ')).any(|newer| newer == name),
    }
}
