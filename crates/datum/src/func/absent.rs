//! PostgreSQL's functions that are not here, so that a call is refused by name and not taken for a misspelling.
//!
//! docs/built-in-functions.md has the reasons.

/// Names; one that ends with `*` stands for all that begin so.
const ABSENT: &str = "\
    xml xmlagg xmlcomment xmlconcat xmlexists xml_is_well_formed* xpath xpath_exists cursor_to_xml* database_to_xml* \
    query_to_xml* schema_to_xml* table_to_xml* \
    lo_export lo_import \
    pg_current_snapshot txid_current_snapshot pg_xact_status txid_status pg_last_committed_xact \
    pg_xact_commit_timestamp* pg_get_multixact_members \
    pg_backup_start pg_backup_stop pg_create_restore_point pg_switch_wal pg_walfile_name* pg_promote pg_wal_replay_* \
    pg_stat_get_* pg_stat_reset_* pg_stat_have_stats pg_get_wal_* pg_control_* pg_create_physical_replication_slot \
    pg_copy_physical_replication_slot pg_copy_logical_replication_slot pg_logical_slot_* \
    pg_replication_origin_* \
    pg_ls_* pg_read_file pg_read_binary_file pg_stat_file pg_current_logfile pg_rotate_logfile pg_reload_conf \
    pg_log_backend_memory_contexts pg_relation_filepath pg_filenode_relation pg_tablespace_databases \
    pg_column_compression pg_mcv_list_items \
    has_foreign_data_wrapper_privilege has_server_privilege has_parameter_privilege \
    pg_import_system_collations \
    pg_get_object_address pg_get_catalog_foreign_keys pg_index_has_property \
    pg_indexam_has_property pg_settings_get_flags makeaclitem setseed to_ascii ts_stat \
    hash_record* hash_range* hash_multirange* jsonb_hash* hashenum*";

/// Whether PostgreSQL has a function of this name that is known to be missing here.
pub(super) fn is_absent(name: &str, arguments: usize) -> bool {
    // This form runs a query.
    (name, arguments) == ("ts_rewrite", 2)
        || ABSENT
            .split(' ')
            .any(|entry| entry.strip_suffix('*').map_or(entry == name, |start| name.starts_with(start)))
}

#[cfg(test)]
mod tests {
    use crate::func::{all_functions, all_set_functions};

    #[test]
    fn no_listed_function_is_there() {
        let names = all_functions().map(|def| def.name).chain(all_set_functions().map(|def| def.name));
        assert_eq!(names.filter(|name| super::is_absent(name, 0)).collect::<Vec<_>>(), [""; 0]);
    }
}
