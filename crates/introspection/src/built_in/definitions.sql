-- The bodies of built-in functions that are defined in SQL. Parameters and results are those of pg_proc.tsv.
--
-- A paragraph has the names of functions, then their indented body. `name/2` means only the overloads with two
-- arguments. `name=text`, or `name: text` on a line of its own, gives the text that replaces `{}` in the body.
-- A body that begins with BEGIN or DECLARE is PL/pgSQL. One that begins with FROM selects the OUT parameters by name.
-- Bodies run under the caller's search path, so relations need their schema.

-- Rules for the functions that other catalogs name for a purpose. Here `{}` is the type that they serve.
@input/1
    SELECT $1::text::{}

@input/3
    SELECT {}($1::text::{}, $3, false)

@output enum_out
    SELECT format('%s', $1)::cstring

@modifier_input
    SELECT to_regtypemod(format('{}(%s)', array_to_string($1, ',')))

@modifier_output
    SELECT regexp_replace(format_type('{}'::regtype, $1), '^"?\w+"?( varying)?', '')::cstring

@modifier_cast/2
    DECLARE fitted {};
    BEGIN
        EXECUTE format('SELECT $1::%s', format_type('{}'::regtype, $2)) INTO fitted USING $1;
        RETURN fitted;
    END

@modifier_cast/3
    DECLARE
        target text := format_type('{}'::regtype, $2);
        fitted {};
    BEGIN
        EXECUTE format('SELECT $1::%s', target) INTO fitted USING $1;
        IF NOT $3 AND rtrim(fitted::text) <> rtrim($1::text) THEN
            RAISE 'value too long for type %', target USING ERRCODE = '22001';
        END IF;
        RETURN fitted;
    END

@comparison
    SELECT ($1 > $2)::integer - ($1 < $2)::integer

@in_range
    SELECT CASE
        WHEN $4 AND $5 THEN $1 <= $2 - $3 WHEN $4 THEN $1 >= $2 - $3 WHEN $5 THEN $1 <= $2 + $3 ELSE $1 >= $2 + $3
    END

-- These types take a modifier without an error for what does not fit.
numeric_in="numeric" interval_in="interval" time_in="time" timetz_in=timetz timestamp_in="timestamp"
timestamptz_in=timestamptz
    SELECT pg_catalog.{}($1::text::pg_catalog.{}, $3)

int2vectorout oidvectorout
    SELECT $1::text::cstring

bttext_pattern_cmp btbpchar_pattern_cmp
    SELECT ($1 ~>~ $2)::integer - ($1 ~<~ $2)::integer

btrecordimagecmp
    SELECT ($1 *> $2)::integer - ($1 *< $2)::integer

regprocsend regproceduresend regopersend regoperatorsend regclasssend regcollationsend regtypesend regrolesend
regnamespacesend regconfigsend regdictionarysend
    SELECT oidsend($1::oid)

cidsend
    SELECT oidsend($1::text::oid)

xml_send pg_node_tree_send
    SELECT textsend($1::text)

-- Other names of functions and operators.
textlen=length dround=round dtrunc=trunc dexp=exp dlog1=ln dlog10=log numeric_sqrt=sqrt numeric_exp=exp numeric_ln=ln
    SELECT pg_catalog.{}($1)

numeric_log=log numeric_div_trunc=div
    SELECT pg_catalog.{}($1, $2)

range_intersect_agg_transfn multirange_intersect_agg_transfn
    SELECT $1 * $2

-- Each range of these types is in its canonical form already.
int4range_canonical int8range_canonical daterange_canonical
    SELECT $1

int4range_subdiff int8range_subdiff numrange_subdiff
    SELECT ($1::numeric - $2::numeric)::float8

daterange_subdiff
    SELECT ($1 - $2)::float8

tsrange_subdiff tstzrange_subdiff
    SELECT (extract(epoch FROM $1) - extract(epoch FROM $2))::float8

length/2
    SELECT length(convert_from($1, $2))

nameconcatoid
    SELECT (left($1, 62 - length($2::text)) || '_' || $2::text)::name

similar_escape
    SELECT CASE WHEN $2 IS NULL THEN similar_to_escape($1) ELSE similar_to_escape($1, $2) END

-- The overloads for other types have code of their own, and are found first.
overlaps
    SELECT CASE
        WHEN least($1, $2) < least($3, $4) AND least($3, $4) < greatest($1, $2) THEN true
        WHEN least($3, $4) < least($1, $2) AND least($1, $2) < greatest($3, $4) THEN true
        WHEN num_nulls($1, $2, $3, $4) = 0 THEN least($1, $2) = least($3, $4)
    END

pg_encoding_max_length
    SELECT CASE
        WHEN $1 IN (1, 2, 3, 5, 40) THEN 3 WHEN $1 IN (4, 6, 7, 39) THEN 4 WHEN $1 IN (35, 36, 37, 38, 41) THEN 2
        WHEN $1 BETWEEN 0 AND 34 THEN 1
    END

-- Text search over the rows of a query.
ts_stat/1=NULL::text ts_stat/2=$2
    BEGIN
        RETURN QUERY EXECUTE
            'SELECT lexeme, count(*)::integer, sum(entries)::integer FROM (
                SELECT lexeme, (SELECT count(*) FROM unnest(coalesce(weights, ARRAY[NULL])) weight
                    WHERE $1 IS NULL OR strpos(upper($1), weight) > 0) AS entries
                FROM (' || rtrim($1, E'; \n') || E'\n) documents (vector), unnest(vector)
            ) found WHERE entries > 0 GROUP BY lexeme ORDER BY lexeme COLLATE "C" DESC'
            USING {};
    END

ts_rewrite/2
    DECLARE
        rewritten tsquery := $1;
        pattern tsquery;
        replacement tsquery;
    BEGIN
        FOR pattern, replacement IN EXECUTE $2 LOOP
            rewritten := coalesce(ts_rewrite(rewritten, pattern, replacement), rewritten);
        END LOOP;
        RETURN rewritten;
    END

-- The functions from which PostgreSQL builds its views. Here the views have the code.
pg_show_all_settings=pg_settings pg_show_all_file_settings=pg_file_settings pg_cursor=pg_cursors pg_lock_status=pg_locks
pg_available_extensions=pg_available_extensions pg_available_extension_versions=pg_available_extension_versions
pg_prepared_statement=pg_prepared_statements pg_timezone_names=pg_timezone_names pg_config=pg_config
pg_timezone_abbrevs=pg_timezone_abbrevs pg_timezone_abbrevs_abbrevs=pg_timezone_abbrevs
pg_hba_file_rules=pg_hba_file_rules pg_ident_file_mappings=pg_ident_file_mappings pg_get_keywords=pg_get_keywords()
pg_get_replication_slots=pg_replication_slots pg_show_replication_origin_status=pg_replication_origin_status
pg_get_backend_memory_contexts=pg_backend_memory_contexts pg_get_shmem_allocations=pg_shmem_allocations
pg_get_shmem_allocations_numa=pg_shmem_allocations_numa pg_get_aios=pg_aios pg_get_wait_events=pg_wait_events
pg_stat_get_archiver=pg_stat_archiver pg_stat_get_wal=pg_stat_wal pg_stat_get_slru=pg_stat_slru pg_stat_get_io=pg_stat_io
pg_stat_get_wal_senders=pg_stat_replication pg_stat_get_wal_receiver=pg_stat_wal_receiver
pg_stat_get_recovery_prefetch=pg_stat_recovery_prefetch pg_stat_get_backend_io=pg_stat_io
    FROM pg_catalog.{}

pg_timezone_abbrevs_zone
    FROM pg_catalog.pg_timezone_names WHERE name = current_setting('TimeZone') AND abbrev ~ '^[A-Z]+$'

pg_prepared_xact
    FROM (
        SELECT x.*, r.oid AS ownerid, d.oid AS dbid FROM pg_catalog.pg_prepared_xacts x
        LEFT JOIN pg_catalog.pg_roles r ON rolname = x.owner LEFT JOIN pg_catalog.pg_database d ON datname = x.database
    ) x

pg_extension_update_paths
    SELECT a.version, b.version, NULL::text
    FROM pg_catalog.pg_available_extension_versions a JOIN pg_catalog.pg_available_extension_versions b USING (name)
    WHERE a.name = $1 AND a.version <> b.version

pg_stat_get_activity
    FROM (
        SELECT a.*, ssl, version AS sslversion, cipher AS sslcipher, bits AS sslbits, client_dn AS ssl_client_dn,
            client_serial AS ssl_client_serial, issuer_dn AS ssl_issuer_dn, false AS gss_auth, NULL::text AS gss_princ,
            false AS gss_enc, false AS gss_delegation
        FROM pg_catalog.pg_stat_activity a LEFT JOIN pg_catalog.pg_stat_ssl s ON s.pid = a.pid
        WHERE $1 IS NULL OR a.pid = $1
    ) a

pg_stat_get_subscription
    FROM pg_catalog.pg_stat_subscription WHERE pid IS NOT NULL AND ($1 IS NULL OR subid = $1)

-- There is no control file. Connectors read the identifier, the timeline and the place of the last checkpoint.
pg_control_system
    SELECT 1300, 202209061, meridian_system_identifier(), date_trunc('second', pg_postmaster_start_time())

pg_control_checkpoint
    SELECT c.lsn, c.lsn, NULL::text, 1, 1, false, NULL::text, NULL::oid, NULL::xid, NULL::xid, NULL::xid, NULL::oid,
        NULL::xid, NULL::xid, NULL::oid, NULL::xid, NULL::xid, now()
    FROM (SELECT coalesce(pg_last_wal_replay_lsn(), pg_current_wal_lsn())) c (lsn)

pg_control_recovery
    SELECT '0/0'::pg_lsn, 0, '0/0'::pg_lsn, '0/0'::pg_lsn, false

-- A partition is left out if one of the publications sends it as an ancestor.
pg_get_publication_tables
    FROM (
        WITH published AS (
            SELECT (SELECT p.oid FROM pg_catalog.pg_publication p WHERE p.pubname = n.name) AS pubid, t.*
            FROM unnest(ARRAY[$1]) n (name), unnest(
                meridian_published_tables(n.name), meridian_published_columns(n.name), meridian_published_rows(n.name)
            ) t (relid, attrs, qual)
        )
        SELECT * FROM published own WHERE NOT EXISTS (
            SELECT 1 FROM pg_partition_ancestors(own.relid) a (relid), published other
            WHERE other.relid = a.relid AND other.relid <> own.relid
        )
    ) x

-- pg_dump calls it for all sequences, so one that the caller cannot read gives NULL.
pg_get_sequence_data
    BEGIN
        IF (
            SELECT CASE WHEN relkind = 'S' AND NOT pg_is_other_temp_schema(relnamespace)
                THEN has_sequence_privilege(c.oid, 'SELECT') AND has_schema_privilege(relnamespace, 'USAGE') END
            FROM pg_catalog.pg_class c WHERE c.oid = $1::oid
        ) THEN
            EXECUTE format('SELECT last_value, is_called FROM %s', $1) INTO last_value, is_called;
        END IF;
    END

pg_stat_get_subscription_stats
    FROM pg_catalog.pg_stat_subscription_stats WHERE subid = $1

pg_stat_get_replication_slot
    FROM pg_catalog.pg_stat_replication_slots WHERE slot_name = $1

-- Only the building of an index reports its progress.
pg_stat_get_progress_info
    SELECT pid, datid, relid, 1::bigint + (command LIKE '% CONCURRENTLY')::integer, 0, 0, lockers_total, lockers_done,
        current_locker_pid, index_relid::bigint, 0, 0,
        CASE WHEN phase LIKE 'building%' THEN 2 WHEN phase LIKE 'index validation%' THEN 4 WHEN phase LIKE 'wait%' THEN 1
            ELSE 0 END,
        0, tuples_total, tuples_done, partitions_total, partitions_done, blocks_total, blocks_done, 0, 0, 0
    FROM pg_catalog.pg_stat_progress_create_index WHERE upper($1) = 'CREATE INDEX'

-- A session's number is its process id.
pg_stat_get_backend_idset
    SELECT pid FROM pg_catalog.pg_stat_activity ORDER BY pid

pg_stat_get_backend_pid=pid pg_stat_get_backend_dbid=datid pg_stat_get_backend_userid=usesysid
pg_stat_get_backend_activity=query pg_stat_get_backend_wait_event_type=wait_event_type
pg_stat_get_backend_wait_event=wait_event pg_stat_get_backend_activity_start=query_start
pg_stat_get_backend_xact_start=xact_start pg_stat_get_backend_start=backend_start
pg_stat_get_backend_client_addr=client_addr pg_stat_get_backend_client_port=client_port
    SELECT {} FROM pg_catalog.pg_stat_activity WHERE pid = $1

-- As in PostgreSQL, the counts of an object that does not exist are 0.
pg_stat_get_tuples_hot_updated=n_tup_hot_upd pg_stat_get_ins_since_vacuum=n_ins_since_vacuum
pg_stat_get_vacuum_count=vacuum_count pg_stat_get_autovacuum_count=autovacuum_count
pg_stat_get_analyze_count=analyze_count pg_stat_get_autoanalyze_count=autoanalyze_count
pg_stat_get_tuples_newpage_updated=n_tup_newpage_upd pg_stat_get_total_vacuum_time=total_vacuum_time
pg_stat_get_total_autovacuum_time=total_autovacuum_time pg_stat_get_total_analyze_time=total_analyze_time
pg_stat_get_total_autoanalyze_time=total_autoanalyze_time
    SELECT {} FROM pg_catalog.pg_stat_all_tables WHERE relid = $1 UNION ALL SELECT 0 LIMIT 1

pg_stat_get_tuples_fetched
    SELECT idx_tup_fetch FROM pg_catalog.pg_stat_all_indexes WHERE indexrelid = $1 UNION ALL SELECT 0 LIMIT 1

pg_stat_get_lastscan
    SELECT last_seq_scan FROM pg_catalog.pg_stat_all_tables WHERE relid = $1
    UNION ALL SELECT last_idx_scan FROM pg_catalog.pg_stat_all_indexes WHERE indexrelid = $1

pg_stat_get_blocks_fetched=hit+read pg_stat_get_blocks_hit=hit
    SELECT {} FROM (
        SELECT heap_blks_hit, heap_blks_read FROM pg_catalog.pg_statio_all_tables WHERE relid = $1
        UNION ALL SELECT idx_blks_hit, idx_blks_read FROM pg_catalog.pg_statio_all_indexes WHERE indexrelid = $1
        UNION ALL SELECT 0, 0
    ) blocks (hit, read) LIMIT 1

pg_stat_get_db_numbackends=numbackends pg_stat_get_db_blocks_fetched=blks_hit+blks_read pg_stat_get_db_blocks_hit=blks_hit
pg_stat_get_db_tuples_returned=tup_returned pg_stat_get_db_tuples_fetched=tup_fetched
pg_stat_get_db_tuples_inserted=tup_inserted pg_stat_get_db_tuples_updated=tup_updated
pg_stat_get_db_tuples_deleted=tup_deleted pg_stat_get_db_conflict_all=conflicts pg_stat_get_db_deadlocks=deadlocks
pg_stat_get_db_checksum_failures=checksum_failures pg_stat_get_db_temp_files=temp_files
pg_stat_get_db_temp_bytes=temp_bytes pg_stat_get_db_blk_read_time=blk_read_time
pg_stat_get_db_blk_write_time=blk_write_time pg_stat_get_db_session_time=session_time
pg_stat_get_db_active_time=active_time pg_stat_get_db_idle_in_transaction_time=idle_in_transaction_time
pg_stat_get_db_sessions=sessions pg_stat_get_db_sessions_abandoned=sessions_abandoned
pg_stat_get_db_sessions_fatal=sessions_fatal pg_stat_get_db_sessions_killed=sessions_killed
pg_stat_get_db_parallel_workers_to_launch=parallel_workers_to_launch
pg_stat_get_db_parallel_workers_launched=parallel_workers_launched
    SELECT {} FROM pg_catalog.pg_stat_database WHERE datid = $1 UNION ALL SELECT 0 LIMIT 1

pg_stat_get_db_checksum_last_failure=checksum_last_failure pg_stat_get_db_stat_reset_time=stats_reset
    SELECT {} FROM pg_catalog.pg_stat_database WHERE datid = $1

pg_stat_get_db_conflict_tablespace=confl_tablespace pg_stat_get_db_conflict_lock=confl_lock
pg_stat_get_db_conflict_snapshot=confl_snapshot pg_stat_get_db_conflict_bufferpin=confl_bufferpin
pg_stat_get_db_conflict_startup_deadlock=confl_deadlock pg_stat_get_db_conflict_logicalslot=confl_active_logicalslot
    SELECT {} FROM pg_catalog.pg_stat_database_conflicts WHERE datid = $1 UNION ALL SELECT 0 LIMIT 1

pg_stat_get_bgwriter_timed_checkpoints=checkpoints_timed pg_stat_get_bgwriter_requested_checkpoints=checkpoints_req
pg_stat_get_bgwriter_buf_written_checkpoints=buffers_checkpoint pg_stat_get_bgwriter_buf_written_clean=buffers_clean
pg_stat_get_bgwriter_maxwritten_clean=maxwritten_clean pg_stat_get_bgwriter_stat_reset_time=stats_reset
pg_stat_get_checkpoint_write_time=checkpoint_write_time pg_stat_get_checkpoint_sync_time=checkpoint_sync_time
pg_stat_get_buf_written_backend=buffers_backend pg_stat_get_buf_fsync_backend=buffers_backend_fsync
pg_stat_get_buf_alloc=buffers_alloc
    SELECT {} FROM pg_catalog.pg_stat_bgwriter

pg_stat_get_checkpointer_num_timed=num_timed pg_stat_get_checkpointer_num_requested=num_requested
pg_stat_get_checkpointer_num_performed=num_done pg_stat_get_checkpointer_restartpoints_timed=restartpoints_timed
pg_stat_get_checkpointer_restartpoints_requested=restartpoints_req
pg_stat_get_checkpointer_restartpoints_performed=restartpoints_done
pg_stat_get_checkpointer_buffers_written=buffers_written pg_stat_get_checkpointer_slru_written=slru_written
pg_stat_get_checkpointer_stat_reset_time=stats_reset pg_stat_get_checkpointer_write_time=write_time
pg_stat_get_checkpointer_sync_time=sync_time
    SELECT {} FROM pg_catalog.pg_stat_checkpointer

pg_stat_get_function_calls=calls pg_stat_get_function_total_time=total_time pg_stat_get_function_self_time=self_time
    SELECT {} FROM pg_catalog.pg_stat_user_functions WHERE funcid = $1

pg_stat_get_xact_function_calls=calls pg_stat_get_xact_function_total_time=total_time
pg_stat_get_xact_function_self_time=self_time
    SELECT {} FROM pg_catalog.pg_stat_xact_user_functions WHERE funcid = $1

pg_stat_have_stats
    BEGIN
        CASE lower($1)
        WHEN 'database' THEN
            RETURN $3::int8 = 0 AND EXISTS (SELECT FROM pg_catalog.pg_database WHERE oid = $2);
        WHEN 'relation' THEN
            RETURN EXISTS (SELECT FROM pg_catalog.pg_database WHERE oid = $2 AND datname = current_database())
                AND EXISTS (SELECT FROM pg_catalog.pg_class WHERE oid = $3::oid AND relkind IN ('r', 'm', 'i'));
        WHEN 'archiver', 'bgwriter', 'checkpointer', 'io', 'slru', 'wal' THEN
            RETURN true;
        WHEN 'backend', 'function', 'replslot', 'subscription' THEN
            RETURN false;
        ELSE
            RAISE 'invalid statistics kind: "%"', $1 USING ERRCODE = '22023';
        END CASE;
    END

pg_get_wal_replay_pause_state
    BEGIN
        IF NOT pg_is_in_recovery() THEN
            RAISE 'recovery is not in progress' USING ERRCODE = '55000';
        END IF;
        RETURN 'not paused';
    END

pg_numa_available
    SELECT false

-- No value has one of PostgreSQL's methods: the storage engine compresses whole blocks.
pg_column_compression
    SELECT NULL::text

pg_filenode_relation
    SELECT c.oid::regclass FROM pg_catalog.pg_class c WHERE $1 IN (0, 1663) AND pg_relation_filenode(c.oid) = $2

pg_tablespace_databases
    SELECT oid FROM pg_catalog.pg_database WHERE dattablespace = $1

-- What indexes can do.
pg_indexam_has_property
    SELECT CASE lower($2)
        WHEN 'can_order' THEN amname = 'btree'
        WHEN 'can_unique' THEN amname = 'btree'
        WHEN 'can_multi_col' THEN amname IN ('btree', 'gist', 'gin', 'brin', 'bloom')
        WHEN 'can_exclude' THEN amname IN ('btree', 'hash', 'gist', 'spgist')
        WHEN 'can_include' THEN amname IN ('btree', 'gist', 'spgist')
    END FROM pg_catalog.pg_am WHERE oid = $1 AND amtype = 'i'

pg_index_has_property
    SELECT CASE lower($2)
        WHEN 'clusterable' THEN amname IN ('btree', 'gist')
        WHEN 'index_scan' THEN amname NOT IN ('gin', 'brin', 'bloom')
        WHEN 'bitmap_scan' THEN amname NOT IN ('hnsw', 'ivfflat')
        WHEN 'backward_scan' THEN amname IN ('btree', 'hash')
    END FROM pg_catalog.pg_class c JOIN pg_catalog.pg_am a ON a.oid = relam WHERE c.oid = $1 AND amtype = 'i'

pg_indexam_progress_phasename
    SELECT (ARRAY['initializing', 'scanning table', 'sorting live tuples', 'sorting dead tuples',
        'loading tuples in tree'])[$2] WHERE $1 = 403 AND $2 BETWEEN 1 AND 5

-- Rights.
makeaclitem
    DECLARE
        words text[] := '{INSERT,SELECT,UPDATE,DELETE,TRUNCATE,REFERENCES,TRIGGER,EXECUTE,USAGE,CREATE,TEMPORARY,CONNECT,
            SET,ALTER SYSTEM,MAINTAIN}';
        word text;
        place integer;
        letters text := '';
    BEGIN
        FOREACH word IN ARRAY string_to_array($3, ',') LOOP
            place := array_position(words, regexp_replace(upper(trim(word)), '^TEMP$', 'TEMPORARY'));
            IF place IS NULL THEN
                RAISE 'unrecognized privilege type: "%"', trim(word) USING ERRCODE = '22023';
            END IF;
            letters := letters || substr('arwdDxtXUCTcsAm', place, 1) || CASE WHEN $4 THEN '*' ELSE '' END;
        END LOOP;
        RETURN format('%s=%s/%s', nullif($1, 0)::regrole, letters, $2::regrole)::aclitem;
    END

has_server_privilege/2: $1
has_server_privilege/3: $2
    BEGIN
        IF pg_typeof({}) = 'text'::regtype THEN
            RAISE 'server "%" does not exist', {} USING ERRCODE = '42704';
        END IF;
        RETURN NULL;
    END

has_foreign_data_wrapper_privilege/2: $1
has_foreign_data_wrapper_privilege/3: $2
    BEGIN
        IF pg_typeof({}) = 'text'::regtype THEN
            RAISE 'foreign-data wrapper "%" does not exist', {} USING ERRCODE = '42704';
        END IF;
        RETURN NULL;
    END

has_parameter_privilege/2
    SELECT has_parameter_privilege(current_user, $1, $2)

has_parameter_privilege/3
    DECLARE
        wanted text[] := regexp_split_to_array(upper(trim($3)), '\s*,\s*');
        asker oid;
    BEGIN
        IF EXISTS (SELECT FROM unnest(wanted) word WHERE word !~ '^(SET|ALTER SYSTEM)( WITH GRANT OPTION)?$') THEN
            RAISE 'unrecognized privilege type: "%"', $3 USING ERRCODE = '22023';
        END IF;
        asker := CASE WHEN pg_typeof($1) = 'name'::regtype THEN quote_ident($1::text) ELSE $1::text END::regrole;
        RETURN EXISTS (SELECT FROM pg_catalog.pg_roles r WHERE r.oid = asker AND rolsuper) OR EXISTS (
            SELECT FROM pg_catalog.pg_parameter_acl, aclexplode(paracl)
            WHERE parname = lower($2) AND (grantee = 0 OR pg_has_role(asker, grantee, 'USAGE'))
                AND (privilege_type = ANY (wanted) OR is_grantable AND privilege_type || ' WITH GRANT OPTION' = ANY (wanted))
        );
    END

-- The helpers of information_schema, which tools call in their own queries.
information_schema._pg_index_position
    SELECT array_position(string_to_array(indkey::text, ' '), $2::text) FROM pg_catalog.pg_index WHERE indexrelid = $1

information_schema._pg_truetypid: typbasetype ELSE ($1).atttypid
information_schema._pg_truetypmod: typtypmod ELSE ($1).atttypmod
    SELECT CASE ($2).typtype WHEN 'd' THEN ($2).{} END

information_schema._pg_char_max_length
    SELECT CASE WHEN $1 IN (1042, 1043) THEN nullif($2, -1) - 4 WHEN $1 IN (1560, 1562) THEN nullif($2, -1) END

information_schema._pg_char_octet_length
    SELECT CASE WHEN $2 = -1 THEN 1 << 30 WHEN $1 <> 25 THEN ($2 - 4) * 4 END WHERE $1 IN (25, 1042, 1043)

information_schema._pg_numeric_precision
    SELECT CASE $1::integer
        WHEN 21 THEN 16 WHEN 23 THEN 32 WHEN 20 THEN 64 WHEN 700 THEN 24 WHEN 701 THEN 53
        WHEN 1700 THEN (nullif($2, -1) - 4) >> 16 & 65535
    END

information_schema._pg_numeric_precision_radix
    SELECT CASE WHEN $1 = 1700 THEN 10 ELSE 2 END WHERE $1 IN (20, 21, 23, 700, 701, 1700)

information_schema._pg_numeric_scale
    SELECT CASE WHEN $1 = 1700 THEN (nullif($2, -1) - 4) & 65535 ELSE 0 END WHERE $1 IN (20, 21, 23, 1700)

information_schema._pg_datetime_precision
    SELECT CASE WHEN $1 = 1082 THEN 0 WHEN $2 < 0 OR $2 & 65535 = 65535 THEN 6 ELSE $2 & 65535 END
    WHERE $1 IN (1082, 1083, 1114, 1184, 1186, 1266)

information_schema._pg_interval_type
    SELECT upper(substring(format_type($1, $2) FROM '^interval\S* (.*)')) WHERE $1 = 1186
