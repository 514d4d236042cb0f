-- The rules that rows must obey. The columns are the fields of `Rule`.
WITH RECURSIVE rel AS (
    SELECT oid, relkind, relowner, oid::regclass::text AS name,
        CASE relkind WHEN 'r' THEN 'ONLY ' ELSE '' END || oid::regclass::text AS source
    FROM pg_class WHERE relkind IN ('r', 'p') AND oid >= 16384 AND relpersistence <> 't'
), col AS (
    SELECT rel.oid, rel.relkind, rel.name, rel.source, a.attnum, a.attname, a.attnotnull, a.attgenerated, a.atttypid,
        a.atttypmod, a.attcollation, format_type(a.atttypid, a.atttypmod) AS type
    FROM rel JOIN pg_attribute a ON a.attrelid = rel.oid AND a.attnum > 0 AND NOT a.attisdropped
), listed AS (
    SELECT * FROM meridian.stored_expressions()
), index_part AS (
    SELECT i.indexrelid, n, format('(%s)', pg_get_indexdef(i.indexrelid, n, false))
        || coalesce(' COLLATE ' || nullif(i.indcollation[n - 1], 0)::regcollation::text, '') AS expr
    FROM rel JOIN pg_index i ON i.indrelid = rel.oid AND (i.indisunique OR i.indisexclusion) AND i.indisvalid
        JOIN pg_class c ON c.oid = i.indexrelid, generate_series(1, i.indnkeyatts::int) n
    -- An index that reads settings has its own, so this session would compute other keys.
    WHERE (rel.name, c.relname::text) NOT IN (SELECT s.relation, s.name FROM listed s WHERE s.kind = 'index')
), op AS (
    SELECT o.oid, format('OPERATOR(%s.%s)', oprnamespace::regnamespace, oprname) AS name,
        CASE WHEN t.typtype <> 'p' THEN t.oid END AS right_type
    FROM pg_operator o JOIN pg_type t ON t.oid = oprright
), nested (whole, part) AS (
    -- The type of each column and each domain, with itself and all types that its values contain.
    SELECT oid, oid FROM pg_type WHERE oid IN (SELECT atttypid FROM col) OR oid >= 16384 AND typtype = 'd'
    UNION
    SELECT whole, next.part FROM nested JOIN (
        SELECT oid, coalesce(nullif(typbasetype, 0), typelem) FROM pg_type
        UNION ALL SELECT t.oid, atttypid FROM pg_type t JOIN pg_attribute ON attrelid = typrelid
            WHERE t.oid >= 16384 AND attnum > 0
        UNION ALL SELECT rngtypid, rngsubtype FROM pg_range
        UNION ALL SELECT rngmultitypid, rngsubtype FROM pg_range
    ) next (oid, part) ON next.oid = nested.part AND next.part <> 0
), zoned AS (
    SELECT whole FROM nested WHERE part IN ('timestamptz'::regtype, 'timetz'::regtype)
), timed AS (
    -- The checks that read times or the names of objects, and whether one of these is an instant.
    SELECT k.oid, bool_or(part = 'timestamptz'::regtype) AS is_zoned
    FROM (SELECT oid, contypid FROM pg_constraint WHERE contype = 'c'
        UNION ALL SELECT k.oid, atttypid FROM pg_constraint k
            JOIN col ON col.oid = conrelid AND (attnum = ANY (conkey) OR 0 = ANY (conkey)) WHERE contype = 'c') k (oid, type)
        JOIN nested ON whole = k.type JOIN pg_type t ON t.oid = part
            AND (t.typcategory IN ('D', 'T') OR t.oid < 16384 AND t.typname ~ '^reg')
    GROUP BY k.oid
), changeable AS (
    -- Checks that may read the clock, the session or other rows. A sound row can fail them later.
    SELECT k.oid, contypid
    FROM pg_constraint k LEFT JOIN timed USING (oid), pg_get_constraintdef(k.oid) def
    WHERE contype = 'c' AND k.oid >= 16384 AND (def ~ '\m(CURRENT_|LOCALTIME|SESSION_USER|SYSTEM_USER|USER\M|with time zone)'
        OR is_zoned OR def ~ '\mage\('
        OR (coalesce(nullif(conrelid, 0)::regclass::text, contypid::regtype::text), conname::text)
            IN (SELECT s.relation, s.name FROM listed s WHERE s.kind = 'check')
        -- The text of a time depends on the session's formats, and that of a name on its path.
        OR def ~ '\)::(date|time|interval)' OR timed.oid IS NOT NULL AND def ~ '\)::(text|character|bpchar)'
        OR EXISTS (SELECT FROM regexp_matches(def, '("(?:[^"]|"")+"|[\w$]+)\(', 'g') called
            JOIN pg_proc p ON quote_ident(proname) = called[1] GROUP BY proname
            HAVING bool_and(provolatile <> 'i') OR bool_or(provolatile <> 'i' AND p.oid >= 16384)))
), referenced AS (
    -- The columns that foreign keys refer to, with their children's modifier. A new value there would leave orphans.
    SELECT coalesce(tree.relid::oid, confrelid) AS oid, its.attname, own.atttypmod AS child_modifier
    FROM pg_constraint k CROSS JOIN generate_subscripts(confkey, 1) n
        JOIN col its ON its.oid = confrelid AND its.attnum = confkey[n]
        JOIN col own ON own.oid = conrelid AND own.attnum = conkey[n]
        LEFT JOIN LATERAL pg_partition_tree(confrelid) tree ON true
    WHERE contype = 'f'
), primary_key AS (
    SELECT conrelid AS oid, conkey, array_agg(quote_ident(attname) ORDER BY array_position(conkey, attnum)) AS names
    FROM pg_constraint JOIN col ON col.oid = conrelid AND attnum = ANY (conkey)
    WHERE contype = 'p' AND relkind = 'r' GROUP BY conrelid, conkey
), nest AS (
    -- The rows of a nested table go with their parent even for a replica. The catalog shows only a key of this form.
    -- Its columns may have been renamed, and a declared key that is NOT VALID may stand for it.
    SELECT DISTINCT confrelid AS parent, conrelid AS child
    FROM pg_constraint k JOIN primary_key own ON own.oid = conrelid JOIN primary_key its ON its.oid = confrelid
    WHERE contype = 'f' AND confdeltype = 'c' AND confkey = its.conkey AND k.conkey = own.conkey[:cardinality(confkey)]
), beneath (oid, child, path) AS (
    SELECT parent, child, ARRAY[parent, child] FROM nest WHERE parent <> child
    UNION ALL
    SELECT oid, nest.child, path || nest.child FROM beneath JOIN nest ON nest.parent = beneath.child
    WHERE nest.child <> ALL (path)
), rule (oid, parent, scope, what, condition, mend) AS (
    -- The planner answers IS NULL from the definition.
    SELECT col.oid, 0::oid, 'row', format('have NULL in the NOT NULL column %I', attname),
        format('pg_catalog.num_nulls(%I) > 0', attname), NULL::text
    FROM col JOIN pg_type t ON t.oid = atttypid
    WHERE relkind = 'r' AND (attnotnull OR t.typnotnull)
        AND format('%s.%s', col.oid, attnum) <> ALL (current_setting('damage.not_valid')::text[])
    UNION ALL
    SELECT col.oid, 0, 'row', format('have a value in %I that its type %s forbids', attname, type),
        -- The general test looks its type up for each row, so the common types have their own.
        CASE WHEN atttypid IN ('varchar'::regtype, 'bpchar'::regtype)
                THEN format('pg_catalog.char_length(%I) > %s', attname, atttypmod - 4)
            WHEN atttypid = 'numeric'::regtype THEN format('pg_catalog.abs(%I) >= 1e%s AND %1$I <> ''NaN''', attname,
                ((atttypmod - 4) >> 16) - ((((atttypmod - 4) & 2047) # 1024) - 1024))
            -- A cast to `text` may be a user's, or cut blanks. A NULL can only be tried within an array.
            ELSE format('NOT CASE WHEN pg_catalog.num_nulls(%I) = 0 '
                'THEN pg_catalog.pg_input_is_valid(pg_catalog.concat(%1$I), %L) ELSE %s END', attname, type,
                CASE WHEN t.typtype = 'd' AND t.typarray <> 0 AND NOT t.typnotnull
                    THEN format('pg_catalog.pg_input_is_valid(''{NULL}'', %L)', type || '[]') ELSE 'true' END) END,
        CASE WHEN t.oid IN (SELECT whole FROM nested JOIN changeable ON contypid = part) THEN '' END
    FROM col JOIN pg_type t ON t.oid = atttypid
    WHERE relkind = 'r' AND (atttypmod >= 0 AND t.typcategory IN ('S', 'N', 'V', 'A')
            OR t.oid IN (SELECT whole FROM nested JOIN pg_type d ON d.oid = part AND d.typtype = 'd'))
        AND t.oid NOT IN (SELECT whole FROM nested JOIN pg_constraint ON contypid = part AND NOT convalidated)
        -- The name of an overloaded function or operator can't be read back.
        AND t.oid NOT IN (SELECT whole FROM nested WHERE part IN ('regproc'::regtype, 'regoper'::regtype))
    UNION ALL
    SELECT oid, 0, 'row', format('have more digits in %I than %s allows', attname, type), condition,
        CASE WHEN EXISTS (SELECT FROM referenced r WHERE (r.oid, r.attname) = (col.oid, col.attname) AND child_modifier <> atttypmod)
            THEN '' ELSE format('UPDATE %s SET %I = %s WHERE %s;', source, attname, rounded, condition) END
    FROM col, format('pg_catalog.round(%I, %s)', attname, (((atttypmod - 4) & 2047) # 1024) - 1024) rounded,
        format('%I <> %s', attname, rounded) condition
    WHERE relkind = 'r' AND atttypid = 'numeric'::regtype AND atttypmod >= 0 AND attgenerated = ''
    UNION ALL
    -- A column that reads settings can't be compared in this session. The version is normally the database's.
    SELECT col.oid, 0, 'row', format('have an outdated value in the generated column %I', attname), condition,
        CASE WHEN (col.oid, attname) IN (SELECT r.oid, r.attname FROM referenced r)
            THEN '' ELSE format('UPDATE %s SET %I = DEFAULT WHERE %s;', source, attname, condition) END
    FROM col JOIN pg_attrdef e ON e.adrelid = col.oid AND e.adnum = attnum,
        format('%I::text IS DISTINCT FROM (%s)::%s::text', attname, pg_get_expr(e.adbin, e.adrelid), type) condition
    WHERE relkind = 'r' AND attgenerated = 's' AND (name, attname::text) NOT IN (
        SELECT s.relation, s.name FROM listed s WHERE s.kind = 'column' AND s.setting <> 'postgres_version')
    UNION ALL
    SELECT rel.oid, 0, 'row', format('violate the check %I', k.conname),
        format('(%s) IS FALSE', pg_get_expr(k.conbin, k.conrelid)), CASE WHEN k.oid IN (SELECT oid FROM changeable) THEN '' END
    FROM rel JOIN pg_constraint k ON k.conrelid = rel.oid AND k.contype = 'c' AND k.convalidated
    -- A partition may lack its parent's check.
    WHERE relkind = 'r' OR EXISTS (SELECT FROM pg_inherits h WHERE h.inhparent = rel.oid
        AND NOT EXISTS (SELECT FROM pg_constraint own WHERE own.conrelid = h.inhrelid AND own.conname = k.conname))
    UNION ALL
    SELECT rel.oid, 0, 'row', 'belong to another partition', condition,
        -- Nested rows can't follow their parent into another partition.
        CASE WHEN rel.oid IN (SELECT nest.parent FROM nest) OR EXISTS (SELECT FROM pg_partition_ancestors(rel.oid) a (relid)
            WHERE a.relid::text IN (SELECT s.relation FROM listed s WHERE s.kind = 'partition key')) THEN '' ELSE
        format(E'WITH gone AS (DELETE FROM %s WHERE %s RETURNING *%7$s),\n'
            'saved AS (INSERT INTO set_aside.rows\n'
            '  SELECT %3$L, ''moved'', pg_catalog.to_jsonb(gone.*), pg_catalog.concat(gone.*) FROM gone)\n'
            'INSERT INTO %s (%s%7$s) OVERRIDING SYSTEM VALUE SELECT %5$s%7$s FROM gone%6$s;',
            source, condition, name, pg_partition_root(rel.oid),
            (SELECT string_agg(quote_ident(attname), ', ' ORDER BY attnum) FROM pg_attribute
             WHERE attrelid = rel.oid AND attnum > 0 AND NOT attisdropped AND attgenerated = ''),
            CASE WHEN NOT EXISTS (SELECT FROM pg_index i WHERE i.indrelid = rel.oid AND NOT i.indimmediate)
                THEN ' ON CONFLICT DO NOTHING' END,
            (SELECT ', meridian_region' FROM meridian.localities l WHERE l.locality = 'REGIONAL BY ROW'
                AND format('%I.%I', l.schema_name, l.table_name) = pg_partition_root(rel.oid)::text)) END
    FROM rel, pg_get_partition_constraintdef(rel.oid) bound, format('(%s) IS FALSE', bound) condition
    WHERE relkind = 'r' AND bound IS NOT NULL
        -- `satisfies_hash_partition` hashes the bytes of a text, whatever its collation.
        AND NOT EXISTS (SELECT FROM pg_partition_ancestors(rel.oid) a (relid)
            JOIN pg_partitioned_table p ON p.partrelid = a.relid AND p.partstrat = 'h'
            JOIN pg_collation c ON c.oid = ANY (p.partcollation) AND NOT c.collisdeterministic)
    UNION ALL
    SELECT col.oid, 0, CASE relkind WHEN 'r' THEN 'row' ELSE 'table' END,
        format('have a value in %I that the sequence %s will give again', attname, s.seqrelid::regclass), condition,
        -- A change of the step holds up `nextval`. Otherwise the sequence could pass the maximum during the scan, and go back.
        format(E'ALTER SEQUENCE %s INCREMENT BY 2; ALTER SEQUENCE %1$s INCREMENT BY 1;\n'
            'SELECT pg_catalog.setval(%1$L, pg_catalog.max(%I)) FROM %s WHERE %s;', s.seqrelid::regclass, attname,
            source, condition)
    FROM col JOIN pg_depend d ON d.classid = 'pg_class'::regclass AND d.refobjid = col.oid AND d.refobjsubid = attnum
        JOIN pg_sequence s ON s.seqrelid = d.objid AND s.seqincrement = 1 AND NOT s.seqcycle,
        -- The values of a bit-reversed sequence cover its whole range, and say nothing of its counter.
        format('%I >= (SELECT last_value::numeric + is_called::int FROM %s) AND (SELECT pg_catalog.max(%1$I) FROM %3$s) < %4$s',
            attname, s.seqrelid::regclass, source, s.seqmax / 4) condition
    WHERE atttypid IN ('int2'::regtype, 'int4'::regtype, 'int8'::regtype)
    UNION ALL
    -- An index that agrees with its table proves uniqueness, unless it is deferrable or partitioned.
    SELECT rel.oid, 0, CASE WHEN relkind = 'r' AND i.indimmediate THEN 'index' ELSE 'table' END,
        format('repeat a key of the unique index %s', i.indexrelid::regclass),
        -- A partitioned table may have no `ctid`. Each partition has its own rule, so this one only compares them.
        format('%1$s AND (tableoid, %2$s) IN (SELECT t, c FROM (SELECT tableoid, %2$s, pg_catalog.rank() '
            'OVER (PARTITION BY %3$s ORDER BY %4$s) FROM %5$s WHERE %1$s) numbered (t, c, n) WHERE n > 1)',
            concat_ws(' AND ', coalesce('(' || pg_get_expr(i.indpred, i.indrelid) || ')', 'true'),
                CASE WHEN NOT i.indnullsnotdistinct THEN filled END),
            CASE relkind WHEN 'r' THEN 'ctid' ELSE format('ROW(%s)::text COLLATE pg_catalog."C"', keys) END, keys,
            CASE relkind WHEN 'r' THEN 'ctid' ELSE 'tableoid' END, source), NULL
    FROM rel JOIN pg_index i ON i.indrelid = rel.oid AND i.indisunique AND NOT i.indisexclusion
        -- One call can't take parts of different collations.
        JOIN (SELECT indexrelid, string_agg(expr, ', ' ORDER BY n) AS keys,
                string_agg(format('pg_catalog.num_nulls(%s) = 0', expr), ' AND ' ORDER BY n) AS filled
            FROM index_part GROUP BY 1) p USING (indexrelid)
    UNION ALL
    -- Places are compared as texts, so that the planner joins by the constraint's equalities.
    SELECT rel.oid, 0, CASE WHEN k.condeferrable THEN 'table' ELSE 'index' END,
        format('conflict with another row under the exclusion constraint %I', k.conname),
        format('ctid IN (SELECT b.ctid FROM (%s) a JOIN (%1$s) b ON %s AND a.ctid::text < b.ctid::text)',
            format('SELECT ctid, %s FROM %s WHERE %s', string_agg(format('%s AS k%s', p.expr, n), ', ' ORDER BY n), source,
                coalesce(min(pg_get_expr(i.indpred, i.indrelid)), 'true')),
            string_agg(format('a.k%s %s b.k%1$s', n, op.name), ' AND ' ORDER BY n)), NULL
    FROM rel JOIN pg_constraint k ON k.conrelid = rel.oid AND k.conexclop IS NOT NULL
        JOIN pg_index i ON i.indexrelid = k.conindid JOIN index_part p ON p.indexrelid = k.conindid
        JOIN op ON op.oid = k.conexclop[n]
    WHERE relkind = 'r'
    GROUP BY rel.oid, source, k.conname, k.condeferrable
    UNION ALL
    SELECT rel.oid, parent.oid, 'reference', format('have no parent in %s under the foreign key %I', parent.name, k.conname),
        format('pg_catalog.num_nulls(%s) < %s AND NOT EXISTS (SELECT FROM %s "its parent" WHERE %s%s)',
            string_agg(quote_ident(own.attname), ', ' ORDER BY n), CASE k.confmatchtype WHEN 'f' THEN count(*) ELSE 1 END,
            parent.source,
            -- The key compares by its operator's type and its parent's collation.
            string_agg(format('"its parent".%I %s %s.%I%s%s', its.attname,
                CASE WHEN is_period THEN 'OPERATOR(pg_catalog.&&)' ELSE op.name END, rel.name, own.attname,
                '::' || format_type(nullif(op.right_type, own.atttypid), -1),
                ' COLLATE ' || nullif(nullif(its.attcollation, own.attcollation), 0)::regcollation::text), ' AND ' ORDER BY n),
            -- Several parents may cover a period together.
            min(format(' HAVING %s.%I OPERATOR(pg_catalog.<@) pg_catalog.range_agg("its parent".%I)',
                rel.name, own.attname, its.attname)) FILTER (WHERE is_period)),
        -- A time with a zone equals one without only in some zones.
        CASE WHEN bool_or((own.atttypid IN (TABLE zoned)) <> (its.atttypid IN (TABLE zoned))) THEN '' END
    FROM rel JOIN pg_constraint k ON k.conrelid = rel.oid AND k.contype = 'f' AND k.convalidated AND k.conparentid = 0
        JOIN rel parent ON parent.oid = k.confrelid CROSS JOIN generate_subscripts(k.conkey, 1) n
        JOIN col own ON own.oid = rel.oid AND own.attnum = k.conkey[n]
        JOIN col its ON its.oid = parent.oid AND its.attnum = k.confkey[n]
        JOIN op ON op.oid = k.conpfeqop[n],
        -- Sessions of version 15 have no `conperiod`.
        LATERAL (SELECT n = cardinality(k.conkey) AND pg_get_constraintdef(k.oid) ~ ', PERIOD ') period (is_period)
    GROUP BY rel.oid, rel.name, parent.oid, parent.name, parent.source, k.conname, k.confmatchtype
)
SELECT rel.oid, parent, scope, name, source, what, condition,
    coalesce(mend,
        -- The parents are chosen once, because more of them may meet the condition when children are gone.
        (SELECT format(E'CREATE TABLE set_aside.parents AS SELECT ctid::text AS "its place", %s FROM %s WHERE %s;\n'
                '%s\n%s\nDROP TABLE set_aside.parents;', array_to_string(its.names, ', '), source, condition,
            string_agg(format(removal, 'ONLY ' || child::regclass::text,
                format('(%s) IN (SELECT %s FROM set_aside.parents)', array_to_string(own.names[:cardinality(its.names)], ', '),
                    array_to_string(its.names, ', ')),
                child::regclass, 'go with their parent'), E'\n' ORDER BY cardinality(path) DESC, child),
            format(removal, source, 'ctid::text IN (SELECT "its place" FROM set_aside.parents)', name, what))
         FROM beneath b JOIN primary_key its ON its.oid = b.oid JOIN primary_key own ON own.oid = child
         WHERE b.oid = rel.oid GROUP BY its.names),
        format(removal, source, condition, name, what)),
    (SELECT rolname FROM pg_roles WHERE pg_roles.oid = relowner AND NOT rolsuper)
FROM rule JOIN rel USING (oid),
    -- JSON is easy to search, but only the row's text keeps each value exactly.
    concat(E'WITH gone AS (DELETE FROM %s WHERE %s RETURNING *)\n'
        'INSERT INTO set_aside.rows SELECT %L, %L, pg_catalog.to_jsonb(gone.*), pg_catalog.concat(gone.*) FROM gone;') removal
-- Invalid rows go first, because they fail an update.
ORDER BY name, mend IS NOT NULL, what
