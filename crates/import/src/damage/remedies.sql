-- Statements for the table `damage.relation`, which has a value of another type:
--   1, 2   counts that fail if a row, or a key, can't be read
--   3      the count of rows that repeat a primary key
--   4      the rewrite
--   5-7    copy the sound rows, and set aside those with an unreadable value, an unreadable key, or a repeated key
--   8      drop the foreign keys that refer to the table or its ancestors, and replace its rows by the sound ones
--   9      add those foreign keys again
WITH rel AS (
    SELECT oid, relkind, oid::regclass::text AS name, coalesce(pg_partition_root(oid), oid::regclass) AS root,
        -- New rows of an available table would lack the siblings of the old ones, and the copies' pending updates.
        oid::regclass::text NOT IN (SELECT format('%I.%I', schema_name, table_name) FROM meridian.available_tables) AS may_refill
    FROM pg_class WHERE oid = current_setting('damage.relation')::regclass
), col AS (
    SELECT attnum, attname, quote_ident(attname) AS name, atttypid, attgenerated = '' AS is_written,
        array_position(k.conkey, attnum) AS key_part
    FROM rel JOIN pg_attribute ON attrelid = rel.oid AND attnum > 0 AND NOT attisdropped
        LEFT JOIN pg_constraint k ON k.conrelid = rel.oid AND k.contype = 'p'
    UNION ALL
    -- The catalog omits the hidden column. Without it, all rows would move into this node's region.
    SELECT 32767::int2, 'meridian_region', 'meridian_region', 'text'::regtype, true, NULL
    FROM rel JOIN meridian.localities l ON format('%I.%I', l.schema_name, l.table_name) = rel.name
    WHERE l.locality = 'REGIONAL BY ROW'
), locator AS (
    SELECT name, key_part FROM col WHERE key_part IS NOT NULL
    UNION ALL SELECT 'ctid', 1 WHERE NOT EXISTS (SELECT FROM col WHERE key_part IS NOT NULL)
), list AS (
    SELECT (SELECT string_agg(name, ', ' ORDER BY key_part) FROM locator) AS keys,
        (SELECT string_agg(format('t.%s = "its key".%1$s', name), ' AND ' ORDER BY key_part) FROM locator) AS lookup,
        (SELECT string_agg(name, ', ' ORDER BY attnum) FROM col WHERE is_written) AS written,
        (SELECT string_agg(name, ', ' ORDER BY attnum) FROM col WHERE is_written AND key_part IS NULL) AS others,
        -- A key of another type lies outside the range of its column's type.
        (SELECT name || CASE WHEN atttypid IN ('int2'::regtype, 'int4'::regtype, 'int8'::regtype)
                THEN ' BETWEEN -9223372036854775808 AND 9223372036854775807'
            WHEN atttypid IN ('date'::regtype, 'timestamp'::regtype, 'timestamptz'::regtype)
                THEN ' BETWEEN ''-infinity'' AND ''infinity'''
            WHEN atttypid = 'uuid'::regtype THEN format(' BETWEEN %L AND %L', repeat('0', 32), repeat('f', 32))
            WHEN atttypid IN ('text'::regtype, 'varchar'::regtype, 'bytea'::regtype) THEN ' >= ''''' END
         FROM col WHERE key_part = 1) AS sound_keys
), incoming AS (
    SELECT string_agg(format(E'ALTER TABLE %s DROP CONSTRAINT %I;\n', conrelid::regclass, conname), '') AS drops,
        string_agg(format(E'ALTER TABLE %s ADD CONSTRAINT %I %s;\n', conrelid::regclass, conname,
            pg_get_constraintdef(k.oid)), '') AS adds
    FROM rel JOIN pg_constraint k ON k.contype = 'f' AND k.conparentid = 0
    WHERE k.confrelid IN (SELECT rel.oid UNION ALL SELECT relid::oid FROM pg_partition_ancestors(rel.oid))
)
SELECT CASE relkind WHEN 'm' THEN 'SELECT 0' ELSE format('SELECT count(ROW(%s)::text) FROM ONLY %s', written, name) END,
    format('SELECT count(ROW(%s)::text) FROM ONLY %s', keys, name),
    format('SELECT count(*) FROM %s > 1', numbered),
    -- A volatile default rewrites all rows and indexes, and unlike a change of type, it is allowed under views.
    CASE relkind WHEN 'm' THEN format('REFRESH MATERIALIZED VIEW %s;', name) ELSE
        format(E'ALTER TABLE %s ADD COLUMN "to rewrite" float8 DEFAULT pg_catalog.random();\n'
            'ALTER TABLE %1$s DROP COLUMN "to rewrite";', root) END,
    CASE WHEN may_refill THEN format(E'CREATE TABLE set_aside.sound AS SELECT %s FROM ONLY %s WITH NO DATA;\nDO %L;', written, name, format(
        E'DECLARE "its key" record; "its values" jsonb; BEGIN\n'
        'FOR "its key" IN SELECT %s FROM ONLY %s LOOP BEGIN\n'
        '  INSERT INTO set_aside.sound SELECT %3$s FROM ONLY %2$s t WHERE %4$s;\n'
        '  IF NOT FOUND THEN RAISE data_exception; END IF;\n'
        'EXCEPTION WHEN data_corrupted THEN\n  "its values" := pg_catalog.jsonb_build_object();\n%5$s'
        '  INSERT INTO set_aside.rows VALUES (%2$L, ''unreadable'', "its values");\nEND; END LOOP; END',
        keys, name, written, lookup,
        (SELECT string_agg(format(E'  BEGIN "its values" := "its values" || (SELECT pg_catalog.jsonb_build_object(%L, t.%s) '
            'FROM ONLY %s t WHERE %s); EXCEPTION WHEN data_corrupted THEN NULL; END;\n', attname, col.name, rel.name, lookup),
            '' ORDER BY attnum) FROM col WHERE is_written))) END,
    CASE WHEN may_refill AND sound_keys IS NOT NULL THEN
        format(sift, written, name, format('ONLY %s WHERE %s', name, sound_keys), others, 'unreadable') END,
    CASE WHEN may_refill THEN format(sift, written, name, numbered || ' = 1', written, 'repeat the primary key') END,
    format(E'%sTRUNCATE ONLY %s;\nINSERT INTO %2$s (%s) OVERRIDING SYSTEM VALUE TABLE set_aside.sound;\n'
        'DROP TABLE set_aside.sound;', drops, name, written),
    adds
FROM rel, list, incoming,
    format('(SELECT %s, pg_catalog.row_number() OVER (PARTITION BY %s) AS "its number" FROM ONLY %s) r WHERE "its number"',
        written, keys, name) numbered,
    concat(E'CREATE TABLE set_aside.sound AS SELECT %1$s FROM %3$s;\n'
        'INSERT INTO set_aside.rows SELECT %2$L, %5$L, * FROM (\n'
        '  SELECT pg_catalog.to_jsonb(r.*) FROM (SELECT %4$s FROM ONLY %2$s) r\n'
        '  EXCEPT ALL SELECT pg_catalog.to_jsonb(r.*) FROM (SELECT %4$s FROM set_aside.sound) r) lost;') sift
