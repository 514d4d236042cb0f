-- Doubtful definitions: the finding, the statements that mend it, whether it is invalid, and the owner if these
-- statements evaluate a check. An invalid one is dropped, because its text has lost its meaning. A valid one is created
-- again, which fixes its names and literals.
WITH doubt AS (
    SELECT relation, kind, name, bool_or(setting = 'invalid') AS is_invalid, min(stored_value) AS error,
        string_agg(replace(setting, 'guessed', 'search_path'), ' and ' ORDER BY setting)
            FILTER (WHERE setting <> 'renames') AS settings, bool_or(setting = 'renames') AS renames
    FROM meridian.stored_expressions()
    WHERE session_value IS NULL AND setting <> 'unrepeatable' AND relation !~ '^pg_temp'
        -- An inherited check is mended with its parent's.
        AND (kind, relation, name) NOT IN (SELECT 'check', conrelid::regclass::text, conname::text
            FROM pg_constraint WHERE contype = 'c' AND coninhcount > 0)
    GROUP BY relation, kind, name
), rel AS (
    SELECT d.*, c.oid, c.relnamespace, c.reloptions, c.relowner
    FROM doubt d JOIN pg_class c ON c.oid::regclass::text = d.relation
), dom AS (
    SELECT d.*, t.oid, t.typdefault, t.typowner
    FROM doubt d JOIN pg_type t ON t.typtype = 'd' AND format('%s.%I', t.typnamespace::regnamespace, t.typname) = d.relation
), routine AS (
    SELECT d.*, p.oid, count(*) OVER (PARTITION BY d.relation, d.kind, d.name) AS overloads
    FROM doubt d JOIN pg_proc p ON p.oid >= 16384 AND format('%s.%I', p.pronamespace::regnamespace, p.proname) = d.relation
    WHERE p.prokind IN ('f', 'p') AND (d.kind = 'body' OR d.kind = 'default' AND d.name = ANY (p.proargnames || ''::text))
), part (relation, kind, name, definition, removal, renewal) AS (
    SELECT relation, kind, name, def, removal,
        format(E'%s\nALTER TABLE %s ADD CONSTRAINT %I %s;', removal, relation, name, def)
    FROM rel JOIN pg_constraint k ON kind = 'check' AND k.conrelid = rel.oid AND k.conname = name,
        pg_get_constraintdef(k.oid) def, format('ALTER TABLE %s DROP CONSTRAINT %I;', relation, name) removal
    UNION ALL
    SELECT relation, kind, name, def, removal,
        format(E'%s\nALTER DOMAIN %s ADD CONSTRAINT %I %s;', removal, relation, name, def)
    FROM dom JOIN pg_constraint k ON kind = 'check' AND k.contypid = dom.oid AND k.conname = name,
        pg_get_constraintdef(k.oid) def, format('ALTER DOMAIN %s DROP CONSTRAINT %I;', relation, name) removal
    UNION ALL
    SELECT relation, kind, name, def,
        CASE kind WHEN 'default' THEN format('ALTER TABLE ONLY %s ALTER %I DROP DEFAULT;', relation, name)
            ELSE format('ALTER TABLE %s ALTER %I DROP EXPRESSION;', relation, name) END,
        format('ALTER TABLE ONLY %s ALTER %I SET DEFAULT %s;', relation, name, def)
    FROM rel JOIN pg_attribute a ON kind IN ('default', 'column') AND a.attrelid = rel.oid AND a.attname = name
        JOIN pg_attrdef e ON e.adrelid = rel.oid AND e.adnum = a.attnum, pg_get_expr(e.adbin, e.adrelid) def
    UNION ALL
    SELECT relation, kind, name, typdefault, format('ALTER DOMAIN %s DROP DEFAULT;', relation),
        format('ALTER DOMAIN %s SET DEFAULT %s;', relation, typdefault)
    FROM dom WHERE kind = 'default'
    UNION ALL
    SELECT relation, kind, name, def, removal, format(E'%s\n%s;', removal, def)
        || CASE t.tgenabled WHEN 'O' THEN '' ELSE format(E'\nALTER TABLE %s %s TRIGGER %I;', relation,
            CASE t.tgenabled WHEN 'D' THEN 'DISABLE' WHEN 'R' THEN 'ENABLE REPLICA' ELSE 'ENABLE ALWAYS' END, name) END
    FROM rel JOIN pg_trigger t ON kind = 'trigger' AND t.tgrelid = rel.oid AND t.tgname = name,
        pg_get_triggerdef(t.oid) def, format('DROP TRIGGER %I ON %s;', name, relation) removal
    UNION ALL
    -- Dropping a restrictive policy would show rows, so an invalid policy admits none instead.
    SELECT relation, kind, name, def,
        format('ALTER POLICY %I ON %s%s%s;', name, relation, CASE WHEN p.polqual IS NOT NULL THEN ' USING (false)' END,
            CASE WHEN p.polwithcheck IS NOT NULL THEN ' WITH CHECK (false)' END),
        format('ALTER POLICY %I ON %s %s;', name, relation, def)
    FROM rel JOIN pg_policy p ON kind = 'policy' AND p.polrelid = rel.oid AND p.polname = name,
        concat_ws(' ', 'USING (' || pg_get_expr(p.polqual, p.polrelid) || ')',
            'WITH CHECK (' || pg_get_expr(p.polwithcheck, p.polrelid) || ')') def
    UNION ALL
    SELECT relation, kind, name, pg_get_indexdef(i.oid),
        CASE WHEN EXISTS (SELECT FROM pg_constraint k WHERE k.conindid = i.oid AND k.contype = 'x')
            THEN format('ALTER TABLE %s DROP CONSTRAINT %I;', relation, name)
            ELSE format('DROP INDEX %s;', i.oid::regclass) END, NULL
    FROM rel JOIN pg_class i ON kind = 'index' AND i.relnamespace = rel.relnamespace AND i.relname = name
    UNION ALL
    -- The rows of an invalid materialized view can't be computed again, so it is not dropped.
    SELECT relation, kind, name, def, CASE kind WHEN 'view' THEN format('DROP VIEW %s;', relation) END,
        CASE kind WHEN 'view' THEN format(E'CREATE OR REPLACE VIEW %s%s AS\n%s;', relation,
            ' WITH (' || nullif(array_to_string(reloptions, ', '), '') || ')', rtrim(def, ';')) END
    FROM (SELECT *, pg_get_viewdef(oid) AS def FROM rel WHERE kind IN ('view', 'materialized view')) v
    UNION ALL
    -- The doubt does not say which overload it means. Renewing all of them is harmless, and dropping them is not.
    SELECT relation, kind, name, def, CASE WHEN overloads = 1 THEN format('DROP ROUTINE %s;', oid::regprocedure) END,
        rtrim(def, E'\n') || ';'
    FROM routine, pg_get_functiondef(oid) def
)
SELECT format('%s %I of %s ', kind, name, relation)
        || CASE WHEN is_invalid THEN format(E'is invalid: %s\nWrite it anew. It was: %s', error, definition)
            ELSE concat_ws(E'\nIt also ',
                CASE WHEN renames THEN format(E'follows the renames of a column that it does not read.\n'
                    || 'If one has happened, it is wrong already. Compare it with the text that you wrote: %s', definition) END,
                CASE WHEN settings IS NOT NULL THEN
                    format(E'depends on each session''s %s.\nCreate it again under the setting that you mean.', settings) END) END,
    CASE WHEN is_invalid THEN removal
        -- A check runs as it is added, so it gets the session's path only if its names need that.
        WHEN kind = 'check' AND settings !~ 'search_path' THEN renewal
        ELSE E'SET LOCAL search_path TO DEFAULT;\n' || renewal END,
    is_invalid, CASE kind WHEN 'check' THEN (SELECT rolname FROM pg_roles WHERE pg_roles.oid = coalesce(relowner, typowner) AND NOT rolsuper) END
FROM doubt LEFT JOIN part USING (relation, kind, name)
    LEFT JOIN (SELECT relation, kind, name, relowner FROM rel) r USING (relation, kind, name)
    LEFT JOIN (SELECT relation, kind, name, typowner FROM dom) t USING (relation, kind, name)
UNION ALL
SELECT format('index %s is missing from partitions of %s', c.oid::regclass, i.indrelid::regclass),
    CASE WHEN NOT EXISTS (SELECT FROM pg_constraint k WHERE k.conindid = c.oid) THEN
        format(E'DROP INDEX %s;\n%s;', c.oid::regclass, replace(pg_get_indexdef(c.oid),
            format(' ON ONLY %s USING ', i.indrelid::regclass), format(' ON %s USING ', i.indrelid::regclass))) END,
    false, NULL
FROM pg_index i JOIN pg_class c ON c.oid = i.indexrelid
WHERE c.relkind = 'I' AND NOT i.indisvalid AND NOT c.relispartition
UNION ALL
SELECT format('foreign key %I of %s has no unique index to refer to', conname, conrelid::regclass),
    format('CREATE UNIQUE INDEX ON %s (%s);', confrelid::regclass,
        (SELECT string_agg(quote_ident(attname), ', ' ORDER BY array_position(confkey, attnum))
         FROM pg_attribute WHERE attrelid = confrelid AND attnum = ANY (confkey))), false, NULL
FROM pg_constraint WHERE contype = 'f' AND conindid = 0 AND conparentid = 0
UNION ALL
SELECT format('partition %s lacks the constraint %I of %s', c.oid::regclass, k.conname, k.conrelid::regclass),
    format('ALTER TABLE %s ADD %s%s;', c.oid::regclass,
        CASE k.contype WHEN 'c' THEN format('CONSTRAINT %I ', k.conname) END, pg_get_constraintdef(k.oid)), false,
    (SELECT rolname FROM pg_roles WHERE pg_roles.oid = c.relowner AND NOT rolsuper)
FROM pg_inherits h JOIN pg_class c ON c.oid = h.inhrelid AND c.relispartition AND c.relkind IN ('r', 'p')
    JOIN pg_constraint k ON k.conrelid = h.inhparent AND k.contype IN ('c', 'p')
WHERE NOT EXISTS (SELECT FROM pg_constraint own WHERE own.conrelid = c.oid
    AND CASE k.contype WHEN 'c' THEN own.conname = k.conname ELSE own.contype IN ('p', 'u') END)
ORDER BY 1
