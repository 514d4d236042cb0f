//! The catalog functions with their names and signatures.

use super::signature::{A, R, Signature};

macro_rules! catalog_functions {
    ($($(#[$doc:meta])* $variant:ident -> $result:ident: $($name:literal($($arg:ident),*)),*;)*) => {
        /// A function that is evaluated with a [`CatalogSnapshot`](meridian_catalog::CatalogSnapshot) and a session.
        #[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
        pub enum CatalogFunction {
            $($(#[$doc])* $variant,)*
        }

        impl CatalogFunction {
            pub(super) fn result(self) -> R {
                match self {
                    $(CatalogFunction::$variant => R::$result,)*
                }
            }
        }

        pub(super) const SIGNATURES: &[Signature] = &[
            $($(Signature { name: $name, args: &[$(A::$arg),*], function: CatalogFunction::$variant },)*)*
        ];
    };
}

catalog_functions! {
    /// What clients recognise the server by.
    Version -> Text: "version"();
    /// The session's database.
    CurrentDatabase -> Name: "current_database"(), "current_catalog"();
    /// The region of the session's node, or the primary one where the database does not have that.
    GatewayRegion -> Text: "gateway_region"();
    /// A region, if the session's database has it; an error otherwise.
    DatabaseRegion -> Text: "database_region"(Text);
    /// The first bucket of claims that is at home in the gateway's region, and the one behind its last.
    GatewayBuckets -> Int4Array: "gateway_buckets"();
    /// Where unqualified names are created.
    CurrentSchema -> Name: "current_schema"();
    /// The search path, as far as it exists.
    CurrentSchemas -> NameArray: "current_schemas"(Bool);
    /// The role whose privileges count.
    CurrentUser -> Name: "current_user"(), "current_role"(), "user"(), "getpgusername"();
    /// The role that logged in.
    SessionUser -> Name: "session_user"();
    /// How the client has shown who it is, and the name that it has proven.
    SystemUser -> Text: "system_user"();
    /// The number that cancel requests name.
    BackendPid -> Int4: "pg_backend_pid"();
    /// The node's address.
    ServerAddress -> Inet: "inet_server_addr"();
    /// The node's port.
    ServerPort -> Int4: "inet_server_port"();
    /// The client's address.
    ClientAddress -> Inet: "inet_client_addr"();
    /// The client's port.
    ClientPort -> Int4: "inet_client_port"();
    /// A number of the transaction.
    TransactionId -> Int8: "txid_current"();
    /// The same as an `xid8`.
    FullTransactionId -> Xid8: "pg_current_xact_id"();
    /// The same, where the transaction has written or been asked for it.
    AssignedTransactionId -> Int8: "txid_current_if_assigned"();
    /// The same as an `xid8`.
    AssignedFullTransactionId -> Xid8: "pg_current_xact_id_if_assigned"();
    /// The transactions that were open at the statement's read timestamp.
    CurrentSnapshot -> Snapshot: "pg_current_snapshot"();
    /// The same as a `txid_snapshot`.
    CurrentTxidSnapshot -> TxidSnapshot: "txid_current_snapshot"();
    /// When the node started.
    ServerStart -> TimestampTz: "pg_postmaster_start_time"(), "pg_conf_load_time"();
    /// The text that the client has sent.
    CurrentQuery -> Text: "current_query"();
    /// Reads a setting of the session.
    CurrentSetting -> Text: "current_setting"(Text), "current_setting"(Text, Bool);
    /// Changes a setting of the session.
    SetConfig -> Text: "set_config"(Text, Text, Bool);
    /// Whether the session runs on a standby.
    IsStandby -> Bool: "pg_is_in_recovery"();
    /// Always false.
    False -> Bool: "pg_is_wal_replay_paused"(), "pg_jit_available"(),
        "pg_is_other_temp_schema"(Oid);
    /// Whether policies decide which rows of a table the current role sees.
    RowSecurityActive -> Bool: "row_security_active"(Object);
    /// How many triggers the call is within.
    TriggerDepth -> Int4: "pg_trigger_depth"();
    /// The table for which a `table_rewrite` trigger is called.
    RewrittenTable -> Oid: "pg_event_trigger_table_rewrite_oid"();
    /// Why that table is rewritten.
    RewriteReason -> Int4: "pg_event_trigger_table_rewrite_reason"();
    /// The schema of the session's temporary objects, or 0.
    TemporarySchema -> Oid: "pg_my_temp_schema"();
    /// The sessions that another one waits for.
    BlockingPids -> Int4Array: "pg_blocking_pids"(Int4);
    /// True if a session waits for one of these. PostgreSQL's `isolationtester` asks it.
    IsBlockedBy -> Bool: "pg_isolation_test_session_is_blocked"(Int4, Int4Array);
    /// No session waits for a safe snapshot.
    NoPids -> Int4Array: "pg_safe_snapshot_blocking_pids"(Int4);
    /// Cancels what a session runs.
    CancelBackend -> Bool: "pg_cancel_backend"(Int4);
    /// Ends a session, and waits until it is gone where it is told for how many milliseconds.
    TerminateBackend -> Bool: "pg_terminate_backend"(Int4), "pg_terminate_backend"(Int4, Int8);
    /// Tells the sessions that listen, once the transaction has committed.
    Notify -> Void: "pg_notify"(Text, Text);
    /// What the session listens to, of which `pg_listening_channels` makes rows.
    ListeningChannels -> TextArray: "meridian_listening_channels"();
    /// A column of the key of the row on which a cursor stands, as text.
    CursorKey -> Text: "meridian_cursor_key"(Text, Oid, Int4);
    /// A part of the key that `WHERE CURRENT OF` has found. Only plans call it: with the number of the clause, that of the
    /// part, and a NULL whose type replaces the result's.
    CursorValue -> Text:;
    /// The JSON of an array or an anonymous row whose parts may have users' casts to `json`. Only plans call it: with the
    /// value, and a NULL of its type as far as that is known.
    JsonByCasts -> Json:;
    /// Whether the commits of a receipt have outlived all failovers.
    ReceiptOutcome -> Text: "meridian.outcome"(Text);
    /// A receipt for the commits of two others.
    MergeReceipts -> Text: "meridian.merge_receipts"(Text, Text);
    /// Refuses a text that is no schedule of pg_cron.
    CheckSchedule -> Bool: "meridian_check_schedule"(Text);
    /// How much of the queue of notifications is taken.
    NotificationQueueUsage -> Float8: "pg_notification_queue_usage"();
    /// The name under which other transactions read this one's snapshot.
    ExportSnapshot -> Text: "pg_export_snapshot"();
    /// Waits for some seconds.
    Sleep -> Void: "pg_sleep"(Float8);
    /// Waits for some time.
    SleepFor -> Void: "pg_sleep_for"(Interval);
    /// Waits until some moment.
    SleepUntil -> Void: "pg_sleep_until"(TimestampTz);
    /// Waits for an advisory lock of the session.
    AdvisoryLock -> Void: "pg_advisory_lock"(Int8), "pg_advisory_lock"(Int4, Int4);
    /// The same for one that others may have, too.
    AdvisoryLockShared -> Void: "pg_advisory_lock_shared"(Int8), "pg_advisory_lock_shared"(Int4, Int4);
    /// Waits for an advisory lock of the transaction.
    AdvisoryXactLock -> Void: "pg_advisory_xact_lock"(Int8), "pg_advisory_xact_lock"(Int4, Int4);
    /// The same for one that others may have, too.
    AdvisoryXactLockShared -> Void: "pg_advisory_xact_lock_shared"(Int8), "pg_advisory_xact_lock_shared"(Int4, Int4);
    /// Takes an advisory lock of the session if it is free.
    TryAdvisoryLock -> Bool: "pg_try_advisory_lock"(Int8), "pg_try_advisory_lock"(Int4, Int4);
    /// The same for one that others may have, too.
    TryAdvisoryLockShared -> Bool: "pg_try_advisory_lock_shared"(Int8), "pg_try_advisory_lock_shared"(Int4, Int4);
    /// Takes an advisory lock of the transaction if it is free.
    TryAdvisoryXactLock -> Bool: "pg_try_advisory_xact_lock"(Int8), "pg_try_advisory_xact_lock"(Int4, Int4);
    /// The same for one that others may have, too.
    TryAdvisoryXactLockShared -> Bool: "pg_try_advisory_xact_lock_shared"(Int8),
        "pg_try_advisory_xact_lock_shared"(Int4, Int4);
    /// Gives up an advisory lock of the session.
    AdvisoryUnlock -> Bool: "pg_advisory_unlock"(Int8), "pg_advisory_unlock"(Int4, Int4);
    /// The same for one that others may have, too.
    AdvisoryUnlockShared -> Bool: "pg_advisory_unlock_shared"(Int8), "pg_advisory_unlock_shared"(Int4, Int4);
    /// Gives up all advisory locks of the session.
    AdvisoryUnlockAll -> Void: "pg_advisory_unlock_all"();
    /// Bodies are kept as text, and none is parsed beforehand.
    GetFunctionBody -> Text: "pg_get_function_sqlbody"(Oid);
    /// The default of a function's argument.
    GetArgumentDefault -> Text: "pg_get_function_arg_default"(Oid, Int4);
    /// The tables of a publication, of which `pg_get_publication_tables` makes rows together with the following.
    PublishedTables -> OidArray: "meridian_published_tables"(Text);
    /// The columns of them that are sent.
    PublishedColumns -> VectorArray: "meridian_published_columns"(Text);
    /// The rows of them whose changes are sent.
    PublishedRows -> TextArray: "meridian_published_rows"(Text);
    /// Whether a publication may have a relation.
    IsPublishable -> Bool: "pg_relation_is_publishable"(Class);
    /// The index by which subscribers know the rows of a table.
    ReplicaIndex -> RegClass: "pg_get_replica_identity_index"(Class);
    /// A standby's frontier; NULL on a primary.
    StandbyTime -> TimestampTz: "pg_last_xact_replay_timestamp"();
    /// The same as a place in the changes.
    StandbyLsn -> Lsn: "pg_last_wal_receive_lsn"(), "pg_last_wal_replay_lsn"();
    /// `seq_scan` of the statistics views.
    Scans -> Int8: "pg_stat_get_numscans"(Oid);
    /// `seq_tup_read` of the statistics views.
    ReturnedRows -> Int8: "pg_stat_get_tuples_returned"(Oid);
    /// `n_tup_ins` of the statistics views.
    InsertedRows -> Int8: "pg_stat_get_tuples_inserted"(Oid);
    /// `n_tup_upd` of the statistics views.
    UpdatedRows -> Int8: "pg_stat_get_tuples_updated"(Oid);
    /// `n_tup_del` of the statistics views.
    DeletedRows -> Int8: "pg_stat_get_tuples_deleted"(Oid);
    /// `n_live_tup` of the statistics views.
    LiveRows -> Int8: "pg_stat_get_live_tuples"(Oid);
    /// `n_dead_tup` of the statistics views.
    DeadRows -> Int8: "pg_stat_get_dead_tuples"(Oid);
    /// `n_mod_since_analyze` of the statistics views.
    ChangedRows -> Int8: "pg_stat_get_mod_since_analyze"(Oid);
    /// `last_vacuum` of the statistics views.
    LastVacuum -> TimestampTz: "pg_stat_get_last_vacuum_time"(Oid);
    /// `last_analyze` of the statistics views.
    LastAnalyze -> TimestampTz: "pg_stat_get_last_analyze_time"(Oid);
    /// `last_autoanalyze` of the statistics views.
    LastAutoAnalyze -> TimestampTz: "pg_stat_get_last_autoanalyze_time"(Oid);
    /// `xact_commit` of the statistics views.
    Commits -> Int8: "pg_stat_get_db_xact_commit"(Oid);
    /// `xact_rollback` of the statistics views.
    Rollbacks -> Int8: "pg_stat_get_db_xact_rollback"(Oid);
    /// Resets the counts of the database.
    ResetCounts -> Void: "pg_stat_reset"();
    /// Resets those of a table or an index.
    ResetRelationCounts -> Void: "pg_stat_reset_single_table_counters"(Oid);
    /// Sets the numbers of a table or an index in `pg_class`.
    RestoreRelationStats -> Bool: "pg_restore_relation_stats"(Many);
    /// Sets them for a row of an UPDATE of `pg_class`: an oid, and pairs of columns and values.
    UpdateSizes -> Bool: "meridian_update_sizes"(Many);
    /// Sets a column's row of `pg_stats`.
    RestoreAttributeStats -> Bool: "pg_restore_attribute_stats"(Many);
    /// Makes the numbers of a table or an index those of a new one.
    ClearRelationStats -> Void: "pg_clear_relation_stats"(Text, Text);
    /// Removes a column's row of `pg_stats`.
    ClearAttributeStats -> Void: "pg_clear_attribute_stats"(Text, Text, Text, Bool);
    /// Resets those of a view about the whole cluster.
    ResetSharedCounts -> Void: "pg_stat_reset_shared"(Text);
    /// Resets `pg_stat_statements`.
    ResetStatementCounts -> Void: "pg_stat_statements_reset"();
    /// Has nothing to do, since each statement reads the current counts.
    RefreshCounts -> Void: "pg_stat_clear_snapshot"(), "pg_stat_force_next_flush"();
    /// The time of something that never happens here: NULL.
    Never -> TimestampTz: "pg_stat_get_snapshot_timestamp"(),
        "pg_stat_get_last_autovacuum_time"(Oid);
    /// Up to where all changes are known.
    CurrentLsn -> Lsn: "pg_current_wal_lsn"(), "pg_current_wal_flush_lsn"(), "pg_current_wal_insert_lsn"();
    /// The number that `IDENTIFY_SYSTEM` gives.
    SystemIdentifier -> Int8: "meridian_system_identifier"();
    /// Draws the transaction's id in a database with dense ids; with `false` only if the transaction has written.
    DrawTransactionId -> Bool: "meridian_draw_transaction_id"(Bool);
    /// Makes a replication slot.
    CreateSlot -> Record: "pg_create_logical_replication_slot"(Name, Name),
        "pg_create_logical_replication_slot"(Name, Name, Bool),
        "pg_create_logical_replication_slot"(Name, Name, Bool, Bool),
        "pg_create_logical_replication_slot"(Name, Name, Bool, Bool, Bool);
    /// Drops one.
    DropSlot -> Void: "pg_drop_replication_slot"(Name);
    /// Passes over changes that a slot's subscriber has not read.
    AdvanceSlot -> Record: "pg_replication_slot_advance"(Name, Lsn);
    /// Moves a subscription's own place.
    AdvanceOrigin -> Void: "pg_replication_origin_advance"(Text, Lsn);
    /// Writes a message for subscribers into the change log. It is durable without the last argument, `flush`, too.
    EmitMessage -> Lsn: "pg_logical_emit_message"(Bool, Text, Text), "pg_logical_emit_message"(Bool, Text, Bytea),
        "pg_logical_emit_message"(Bool, Text, Text, Bool), "pg_logical_emit_message"(Bool, Text, Bytea, Bool);
    /// How a table is partitioned.
    GetPartkeydef -> Text: "pg_get_partkeydef"(Oid);
    /// What the rows of a partition have in common.
    GetPartitionConstraintdef -> Text: "pg_get_partition_constraintdef"(Oid);
    /// The topmost table or index above one.
    PartitionRoot -> RegClass: "pg_partition_root"(Class);
    /// A table or an index and those above it, of which `pg_partition_ancestors` makes rows.
    PartitionAncestors -> RegClassArray: "meridian_partition_ancestors"(Class);
    /// The same with those below it, of which `pg_partition_tree` makes rows together with the following.
    PartitionTree -> RegClassArray: "meridian_partition_tree"(Class);
    /// Their parents.
    PartitionParents -> RegClassArray: "meridian_partition_parents"(Class);
    /// Whether they have rows of their own.
    PartitionLeaves -> BoolArray: "meridian_partition_leaves"(Class);
    /// How deep they lie.
    PartitionLevels -> Int4Array: "meridian_partition_levels"(Class);
    /// The comment on an object: its oid, and the catalog that has its row.
    ObjectDescription -> Text: "obj_description"(Oid), "obj_description"(Oid, Name);
    /// The comment on a column.
    ColumnDescription -> Text: "col_description"(Oid, Int4);
    /// The comment on a database or a role.
    SharedDescription -> Text: "shobj_description"(Oid, Name);
    /// The access list of an object that has none of its own.
    AccessDefault -> TextArray: "acldefault"(Text, Oid);
    /// Stored expressions are SQL text already.
    GetExpr -> Text: "pg_get_expr"(Text, Oid), "pg_get_expr"(Text, Oid, Bool);
    /// The statement that makes an index, or one of its columns.
    GetIndexdef -> Text: "pg_get_indexdef"(Oid), "pg_get_indexdef"(Oid, Int4, Bool);
    /// The clause that makes a constraint.
    GetConstraintdef -> Text: "pg_get_constraintdef"(Oid), "pg_get_constraintdef"(Oid, Bool);
    /// The query of a view.
    GetViewdef -> Text: "pg_get_viewdef"(Object), "pg_get_viewdef"(Object, Bool),
        "pg_get_viewdef"(Object, Int4);
    /// The rule behind a view.
    GetRuledef -> Text: "pg_get_ruledef"(Oid), "pg_get_ruledef"(Oid, Bool);
    /// A role's name.
    GetUserbyid -> Name: "pg_get_userbyid"(Oid);
    /// The sequence behind a column.
    GetSerialSequence -> Text: "pg_get_serial_sequence"(Text, Text);
    /// Takes the next value of a sequence.
    NextValue -> Int8: "nextval"(Class);
    /// The value that the session took last of a sequence.
    CurrentValue -> Int8: "currval"(Class);
    /// The value that the session took last of any sequence.
    LastValue -> Int8: "lastval"();
    /// Says where a sequence goes on.
    SetValue -> Int8: "setval"(Class, Int8), "setval"(Class, Int8, Bool);
    /// The last value that anybody took of a sequence.
    SequenceLastValue -> Int8: "pg_sequence_last_value"(Class);
    /// What a sequence was made with.
    SequenceParameters -> Record: "pg_sequence_parameters"(Oid);
    /// The names of the types in a list of oids.
    TypeNames -> Text: "oidvectortypes"(OidVector);
    /// The result type of a function.
    GetFunctionResult -> Text: "pg_get_function_result"(Oid);
    /// The argument types of a function.
    GetFunctionArguments -> Text: "pg_get_function_arguments"(Oid);
    /// The same without defaults.
    GetFunctionIdentity -> Text: "pg_get_function_identity_arguments"(Oid);
    /// The statement that makes a trigger.
    GetTriggerDef -> Text: "pg_get_triggerdef"(Oid), "pg_get_triggerdef"(Oid, Bool);
    /// The statement that makes a statistics object.
    GetStatisticsDef -> Text: "pg_get_statisticsobjdef"(Oid);
    /// Its columns.
    GetStatisticsColumns -> Text: "pg_get_statisticsobjdef_columns"(Oid);
    /// Its expressions.
    GetStatisticsExpressions -> TextArray: "pg_get_statisticsobjdef_expressions"(Oid);
    /// The statement that makes a function.
    GetFunctionDef -> Text: "pg_get_functiondef"(Oid);
    /// A type's name in SQL.
    FormatType -> Text: "format_type"(Oid, Int4);
    /// Whether an unqualified name finds the relation.
    TableIsVisible -> Bool: "pg_table_is_visible"(Oid);
    /// Whether an unqualified name finds the type.
    TypeIsVisible -> Bool: "pg_type_is_visible"(Oid);
    /// Whether an unqualified name finds the function.
    FunctionIsVisible -> Bool: "pg_function_is_visible"(Oid);
    /// Whether the search path has the operator's schema.
    OperatorIsVisible -> Bool: "pg_operator_is_visible"(Oid);
    /// Whether the search path has the schema of the statistics object.
    StatisticsIsVisible -> Bool: "pg_statistics_obj_is_visible"(Oid);
    /// Whether an unqualified name finds the text search configuration.
    SearchConfigIsVisible -> Bool: "pg_ts_config_is_visible"(Oid);
    /// Whether an unqualified name finds the dictionary.
    SearchDictionaryIsVisible -> Bool: "pg_ts_dict_is_visible"(Oid);
    /// All of these lie in `pg_catalog`.
    IsVisible -> Bool: "pg_opclass_is_visible"(Oid), "pg_opfamily_is_visible"(Oid),
        "pg_conversion_is_visible"(Oid),
        "pg_ts_parser_is_visible"(Oid),
        "pg_ts_template_is_visible"(Oid);
    /// The name of an encoding.
    EncodingToChar -> Name: "pg_encoding_to_char"(Int4);
    /// The number of an encoding.
    CharToEncoding -> Int4: "pg_char_to_encoding"(Name);
    /// The only encoding.
    DatabaseEncoding -> Name: "getdatabaseencoding"();
    ClientEncoding -> Name: "pg_client_encoding"();
    /// About how large a relation is.
    TableSize -> Int8: "pg_table_size"(Class);
    /// The same, but for a table at least the pages of its rows.
    RelationSize -> Int8: "pg_relation_size"(Class), "pg_relation_size"(Class, Text);
    /// About how large the secondary indexes are.
    IndexesSize -> Int8: "pg_indexes_size"(Class);
    /// Both.
    TotalRelationSize -> Int8: "pg_total_relation_size"(Class);
    /// About how large a database is.
    DatabaseSize -> Int8: "pg_database_size"(Object);
    /// About how large everything is.
    TablespaceSize -> Int8: "pg_tablespace_size"(Object);
    /// The number of bytes that a text such as `10 MB` means.
    SizeBytes -> Int8: "pg_size_bytes"(Text);
    /// Bytes with a unit.
    SizePretty -> Text: "pg_size_pretty"(Int8), "pg_size_pretty"(Numeric);
    /// There are no tablespace folders.
    TablespaceLocation -> Text: "pg_tablespace_location"(Oid);
    /// The number of a relation's storage.
    RelationFilenode -> Oid: "pg_relation_filenode"(Class);
    /// What may be done to a relation: bits of insert, update and delete.
    RelationIsUpdatable -> Int4: "pg_relation_is_updatable"(Class, Bool);
    /// Whether UPDATE may set a column.
    ColumnIsUpdatable -> Bool: "pg_column_is_updatable"(Class, Int2, Bool);
    /// An object in words.
    DescribeObject -> Text: "pg_describe_object"(Oid, Oid, Int4);
    /// How many ranges of a `brin` index lacked a summary.
    Summarize -> Int4: "brin_summarize_new_values"(Class), "brin_summarize_range"(Class, Int8);
    /// There are no summaries to forget.
    Desummarize -> Void: "brin_desummarize_range"(Class, Int8);
    /// How many pages of a `gin` index were pending.
    CleanPendingList -> Int8: "gin_clean_pending_list"(Class);
    /// An object's kind, schema, name and identity.
    IdentifyObject -> Record: "pg_identify_object"(Oid, Oid, Int4);
    /// An object's kind, names and arguments.
    ObjectAsAddress -> Record: "pg_identify_object_as_address"(Oid, Oid, Int4);
    /// How an index sorts a column.
    IndexColumnProperty -> Bool: "pg_index_column_has_property"(Class, Int4, Text);
    /// Whether a role may do something with a relation.
    TablePrivilege -> Bool: "has_table_privilege"(Object, Text), "has_table_privilege"(Object, Object, Text);
    /// The same of some column of it.
    AnyColumnPrivilege -> Bool: "has_any_column_privilege"(Object, Text),
        "has_any_column_privilege"(Object, Object, Text);
    /// The same of a sequence.
    SequencePrivilege -> Bool: "has_sequence_privilege"(Object, Text),
        "has_sequence_privilege"(Object, Object, Text);
    /// The same of a column.
    ColumnPrivilege -> Bool: "has_column_privilege"(Object, Object, Text),
        "has_column_privilege"(Object, Object, Object, Text);
    /// The same of a schema.
    SchemaPrivilege -> Bool: "has_schema_privilege"(Object, Text), "has_schema_privilege"(Object, Object, Text);
    /// The same of a database.
    DatabasePrivilege -> Bool: "has_database_privilege"(Object, Text), "has_database_privilege"(Object, Object, Text);
    /// The same of a function.
    FunctionPrivilege -> Bool: "has_function_privilege"(Object, Text),
        "has_function_privilege"(Object, Object, Text);
    /// The same of a type.
    TypePrivilege -> Bool: "has_type_privilege"(Object, Text), "has_type_privilege"(Object, Object, Text);
    /// The same of a language.
    LanguagePrivilege -> Bool: "has_language_privilege"(Object, Text),
        "has_language_privilege"(Object, Object, Text);
    /// The same of a tablespace.
    TablespacePrivilege -> Bool: "has_tablespace_privilege"(Object, Text),
        "has_tablespace_privilege"(Object, Object, Text);
    /// Whether a role has the rights of another, or may take its place.
    HasRole -> Bool: "pg_has_role"(Object, Text), "pg_has_role"(Object, Object, Text);
    /// Whether a role has a privilege on a large object.
    LoPrivilege -> Bool: "has_largeobject_privilege"(Oid, Text), "has_largeobject_privilege"(Object, Oid, Text);
    /// The access list of an object, by its catalog, its oid and its column.
    ObjectAccess -> TextArray: "pg_get_acl"(Oid, Oid, Int4);
    /// Makes a large object with an oid that is free.
    LoCreateAny -> Oid: "lo_creat"(Int4);
    /// Makes one with this oid, unless that is 0.
    LoCreate -> Oid: "lo_create"(Oid);
    /// The same, with contents.
    LoFromBytea -> Oid: "lo_from_bytea"(Oid, Bytea);
    /// Writes at an offset.
    LoPut -> Void: "lo_put"(Oid, Int8, Bytea);
    /// Removes a large object.
    LoUnlink -> Int4: "lo_unlink"(Oid);
    /// Writes at a descriptor's place.
    LoWrite -> Int4: "lowrite"(Int4, Bytea);
    /// Sets the size.
    LoTruncate -> Int4: "lo_truncate"(Int4, Int4), "lo_truncate64"(Int4, Int8);
    /// The contents, or a part of them.
    LoGet -> Bytea: "lo_get"(Oid), "lo_get"(Oid, Int8, Int4);
    /// Opens a descriptor, until the transaction ends.
    LoOpen -> Int4: "lo_open"(Oid, Int4);
    /// Closes one.
    LoClose -> Int4: "lo_close"(Int4);
    /// Reads at its place.
    LoRead -> Bytea: "loread"(Int4, Int4);
    /// Moves its place.
    LoSeek -> Int4: "lo_lseek"(Int4, Int4, Int4);
    /// The same beyond 2 GB.
    LoSeek64 -> Int8: "lo_lseek64"(Int4, Int8, Int4);
    /// Its place.
    LoTell -> Int4: "lo_tell"(Int4);
    /// The same beyond 2 GB.
    LoTell64 -> Int8: "lo_tell64"(Int4);
    /// `obj_description` of a large object.
    LoDescription -> Text: "meridian_lo_description"(Oid, Name);
    /// A relation by name, or NULL.
    ToRegclass -> RegClass: "to_regclass"(Text);
    /// A type by name, or NULL.
    ToRegtype -> RegType: "to_regtype"(Text);
    /// `to_regtypemod(name)`
    ToRegtypemod -> Int4: "to_regtypemod"(Text);
    /// `pg_basetype(type)`
    BaseType -> RegType: "pg_basetype"(RegType);
    /// `pg_input_is_valid(text, type)`
    InputIsValid -> Bool: "pg_input_is_valid"(Text, Text);
    /// `pg_input_error_info(text, type)`
    InputErrorInfo -> Record: "pg_input_error_info"(Text, Text);
    /// A function by name, or NULL.
    ToRegproc -> RegProc: "to_regproc"(Text);
    /// A schema by name, or NULL.
    ToRegnamespace -> RegNamespace: "to_regnamespace"(Text);
    /// A role by name, or NULL.
    ToRegrole -> RegRole: "to_regrole"(Text);
    /// The cast of a text to `regclass`.
    RegclassIn -> RegClass: "regclassin"(Text);
    /// The cast of a text to `regtype`.
    RegtypeIn -> RegType: "regtypein"(Text);
    /// The cast of a text to `regproc`.
    RegprocIn -> RegProc: "regprocin"(Text);
    /// The cast of a text to `regnamespace`.
    RegnamespaceIn -> RegNamespace: "regnamespacein"(Text);
    /// The cast of a text to `regrole`.
    RegroleIn -> RegRole: "regrolein"(Text);
    /// The cast of `regclass` to a text.
    RegclassOut -> Text: "regclassout"(Class);
    /// The cast of `regtype` to a text.
    RegtypeOut -> Text: "regtypeout"(Oid);
    /// The cast of `regproc` to a text.
    RegprocOut -> Text: "regprocout"(Oid);
    /// The cast of `regnamespace` to a text.
    RegnamespaceOut -> Text: "regnamespaceout"(Oid);
    /// The cast of `regrole` to a text.
    RegroleOut -> Text: "regroleout"(Oid);
    /// A `regprocedure` by name, or NULL.
    ToRegprocedure -> RegProcedure: "to_regprocedure"(Text);
    /// The cast of a text to `regprocedure`.
    RegprocedureIn -> RegProcedure: "regprocedurein"(Text);
    /// The cast of `regprocedure` to a text.
    RegprocedureOut -> Text: "regprocedureout"(Oid);
    /// A `regoper` by name, or NULL.
    ToRegoper -> RegOper: "to_regoper"(Text);
    /// The cast of a text to `regoper`.
    RegoperIn -> RegOper: "regoperin"(Text);
    /// The cast of `regoper` to a text.
    RegoperOut -> Text: "regoperout"(Oid);
    /// A `regoperator` by name, or NULL.
    ToRegoperator -> RegOperator: "to_regoperator"(Text);
    /// The cast of a text to `regoperator`.
    RegoperatorIn -> RegOperator: "regoperatorin"(Text);
    /// The cast of `regoperator` to a text.
    RegoperatorOut -> Text: "regoperatorout"(Oid);
    /// A `regcollation` by name, or NULL.
    ToRegcollation -> RegCollation: "to_regcollation"(Text);
    /// The cast of a text to `regcollation`.
    RegcollationIn -> RegCollation: "regcollationin"(Text);
    /// The cast of `regcollation` to a text.
    RegcollationOut -> Text: "regcollationout"(Oid);
    /// Whether the search path finds a collation.
    CollationIsVisible -> Bool: "pg_collation_is_visible"(Oid);
    /// The version of a collation's order in this release.
    CollationVersion -> Text: "pg_collation_actual_version"(Oid);
    /// The same of a database's default collation.
    DatabaseCollationVersion -> Text: "pg_database_collation_actual_version"(Oid);
}
