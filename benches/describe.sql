-- The kinds of query with which tools describe a whole schema. {names} and {oids} list the tables.

-- SQLAlchemy: columns
SELECT a.attname, format_type(a.atttypid, a.atttypmod), a.attnotnull, c.relname, d.description, a.attgenerated,
    CASE WHEN a.atthasdef THEN (SELECT pg_get_expr(adbin, adrelid) FROM pg_attrdef
        WHERE a.atthasdef AND adrelid = a.attrelid AND adnum = a.attnum) END,
    CASE WHEN a.attidentity <> '' THEN (SELECT json_build_object('start', seqstart, 'cache', seqcache) FROM pg_sequence
        WHERE a.attidentity <> ''
        AND seqrelid = pg_get_serial_sequence(a.attrelid::regclass::text, a.attname)::regclass::oid) END,
    CASE WHEN a.attcollation <> 0 AND (SELECT typcollation FROM pg_type WHERE oid = a.atttypid) <> a.attcollation
        THEN (SELECT collname FROM pg_collation WHERE oid = a.attcollation) END
FROM pg_class c LEFT JOIN pg_attribute a ON c.oid = a.attrelid AND a.attnum > 0 AND NOT a.attisdropped
LEFT JOIN pg_description d ON d.objoid = a.attrelid AND d.objsubid = a.attnum
JOIN pg_namespace n ON n.oid = c.relnamespace
WHERE c.relkind = ANY (ARRAY['r'::varchar, 'p', 'f']) AND pg_table_is_visible(c.oid) AND n.nspname <> 'pg_catalog'
    AND c.relname IN ({names})
ORDER BY c.relname, a.attnum;

-- SQLAlchemy: keys
SELECT k.conrelid, array_agg(a.attname::text ORDER BY k.place), k.conname, min(k.description)
FROM pg_attribute a JOIN (
    SELECT conrelid, conname, unnest(indkey) AS attnum, generate_subscripts(indkey, 1) AS place, description
    FROM pg_constraint c JOIN pg_index ON conindid = indexrelid LEFT JOIN pg_description ON objoid = c.oid
    WHERE contype = 'p' AND conrelid IN ({oids})) k ON a.attnum = k.attnum AND a.attrelid = k.conrelid
WHERE k.conrelid IN ({oids}) GROUP BY k.conrelid, k.conname ORDER BY k.conrelid, k.conname;

-- SQLAlchemy: foreign keys
SELECT c.relname, k.conname, CASE WHEN k.oid IS NOT NULL THEN pg_get_constraintdef(k.oid, true) END, pn.nspname, description
FROM pg_class c LEFT JOIN pg_constraint k ON c.oid = k.conrelid AND k.contype = 'f'
LEFT JOIN pg_class p ON p.oid = k.confrelid LEFT JOIN pg_namespace pn ON p.relnamespace = pn.oid
LEFT JOIN pg_description ON objoid = k.oid JOIN pg_namespace n ON n.oid = c.relnamespace
WHERE c.relkind = ANY (ARRAY['r'::varchar, 'p']) AND n.nspname = 'public' AND c.relname IN ({names})
ORDER BY c.relname, k.conname;

-- SQLAlchemy: indexes
SELECT i.indrelid, c.relname, i.indisunique, k.conrelid IS NOT NULL, i.indoption, c.reloptions, parts.elements,
    CASE WHEN i.indpred IS NOT NULL THEN pg_get_expr(i.indpred, i.indrelid) END
FROM pg_index i JOIN pg_class c ON i.indexrelid = c.oid
LEFT JOIN (
    SELECT p.indexrelid, array_agg(CASE WHEN p.attnum = 0 THEN pg_get_indexdef(p.indexrelid, p.place + 1, true)
        ELSE a.attname::text END ORDER BY p.place) AS elements
    FROM (SELECT indexrelid, indrelid, unnest(indkey) AS attnum, generate_subscripts(indkey, 1) AS place FROM pg_index
        WHERE NOT indisprimary AND indrelid IN ({oids})) p
    LEFT JOIN pg_attribute a ON a.attnum = p.attnum AND a.attrelid = p.indrelid
    WHERE p.indrelid IN ({oids}) GROUP BY p.indexrelid) parts ON i.indexrelid = parts.indexrelid
LEFT JOIN pg_constraint k ON i.indrelid = k.conrelid AND i.indexrelid = k.conindid AND k.contype IN ('p', 'u', 'x')
WHERE i.indrelid IN ({oids}) AND NOT i.indisprimary ORDER BY i.indrelid, c.relname;

-- Prisma: columns
SELECT t.namespace, i.table_name, i.column_name, format_type(a.atttypid, a.atttypmod), i.numeric_precision, i.data_type,
    i.udt_name, pg_get_expr(d.adbin, d.adrelid), i.is_nullable, i.is_identity, col_description(a.attrelid, i.ordinal_position)
FROM information_schema.columns i JOIN pg_attribute a ON a.attname = i.column_name
JOIN (SELECT c.oid, relname, nspname AS namespace FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
    AND nspname = ANY ('{public}') WHERE reltype > 0) t
    ON t.oid = a.attrelid AND t.relname = i.table_name AND t.namespace = i.table_schema
LEFT JOIN pg_attrdef d ON d.adrelid = a.attrelid AND d.adnum = a.attnum
WHERE i.table_schema = ANY ('{public}') ORDER BY t.namespace, i.table_name, i.ordinal_position;

-- Prisma: foreign keys
SELECT k.oid, own.attname, p.relname, theirs.attname, k.confdeltype, pn.nspname, k.conname, k.table_name
FROM (SELECT unnest(conkey) AS child, unnest(confkey) AS parent, c.relname AS table_name, k.oid, conrelid, confrelid,
        generate_subscripts(conkey, 1) AS place, conname, confdeltype
    FROM pg_class c JOIN pg_constraint k ON conrelid = c.oid JOIN pg_namespace n ON c.relnamespace = n.oid
    WHERE nspname = ANY ('{public}') AND contype = 'f' ORDER BY place) k
JOIN pg_attribute theirs ON theirs.attrelid = k.confrelid AND theirs.attnum = k.parent
JOIN pg_class p ON p.oid = k.confrelid JOIN pg_attribute own ON own.attrelid = k.conrelid AND own.attnum = k.child
JOIN pg_namespace pn ON p.relnamespace = pn.oid ORDER BY k.table_name, k.conname, k.place;

-- Rails: columns
SELECT a.attrelid, a.attname, format_type(a.atttypid, a.atttypmod), pg_get_expr(d.adbin, d.adrelid), a.attnotnull,
    c.collname, col_description(a.attrelid, a.attnum)
FROM pg_attribute a LEFT JOIN pg_attrdef d ON a.attrelid = d.adrelid AND a.attnum = d.adnum
LEFT JOIN pg_type t ON a.atttypid = t.oid LEFT JOIN pg_collation c ON a.attcollation = c.oid AND a.attcollation <> t.typcollation
WHERE a.attrelid IN ({oids}) AND a.attnum > 0 AND NOT a.attisdropped ORDER BY a.attrelid, a.attnum;

-- Rails: indexes
SELECT DISTINCT t.relname, i.relname, d.indisunique, d.indkey::text, pg_get_indexdef(d.indexrelid), obj_description(i.oid, 'pg_class')
FROM pg_class t JOIN pg_index d ON t.oid = d.indrelid JOIN pg_class i ON d.indexrelid = i.oid
LEFT JOIN pg_namespace n ON n.oid = t.relnamespace
WHERE i.relkind IN ('i', 'I') AND NOT d.indisprimary AND n.nspname = ANY (current_schemas(false)) ORDER BY 1, 2;

-- Django: constraints
SELECT t.relname, c.conname, c.contype, t.reloptions,
    ARRAY(SELECT attname FROM unnest(c.conkey) WITH ORDINALITY k (number, place)
        JOIN pg_attribute a ON k.number = a.attnum WHERE a.attrelid = c.conrelid ORDER BY k.place),
    (SELECT p.relname || '.' || a.attname FROM pg_attribute a JOIN pg_class p ON a.attrelid = p.oid
        WHERE a.attrelid = c.confrelid AND a.attnum = c.confkey[1])
FROM pg_constraint c JOIN pg_class t ON c.conrelid = t.oid WHERE t.relname IN ({names}) AND pg_table_is_visible(t.oid);

-- JDBC: getColumns
SELECT * FROM (
    SELECT n.nspname, c.relname, a.attname, a.atttypid, a.attnotnull OR (t.typtype = 'd' AND t.typnotnull), a.atttypmod,
        row_number() OVER (PARTITION BY a.attrelid ORDER BY a.attnum) AS place, nullif(a.attidentity, ''),
        pg_get_expr(def.adbin, def.adrelid), dsc.description, t.typbasetype
    FROM pg_namespace n JOIN pg_class c ON c.relnamespace = n.oid JOIN pg_attribute a ON a.attrelid = c.oid
    JOIN pg_type t ON a.atttypid = t.oid LEFT JOIN pg_attrdef def ON a.attrelid = def.adrelid AND a.attnum = def.adnum
    LEFT JOIN pg_description dsc ON c.oid = dsc.objoid AND a.attnum = dsc.objsubid
    LEFT JOIN pg_class dc ON dc.oid = dsc.classoid AND dc.relname = 'pg_class'
    LEFT JOIN pg_namespace dn ON dc.relnamespace = dn.oid AND dn.nspname = 'pg_catalog'
    WHERE c.relkind IN ('r', 'p', 'v', 'f', 'm') AND a.attnum > 0 AND NOT a.attisdropped AND n.nspname LIKE 'public'
        AND c.relname LIKE '%') c
WHERE attname LIKE '%' ORDER BY nspname, relname, place;

-- JDBC: getImportedKeys
SELECT pn.nspname, p.relname, pa.attname, fn.nspname, f.relname, fa.attname, place.n, k.conname, i.relname
FROM pg_namespace pn, pg_class p, pg_attribute pa, pg_namespace fn, pg_class f, pg_attribute fa, pg_constraint k,
    generate_series(1, 32) place (n), pg_class i
WHERE pn.oid = p.relnamespace AND p.oid = pa.attrelid AND pa.attnum = k.confkey[place.n] AND k.confrelid = p.oid
    AND fn.oid = f.relnamespace AND f.oid = fa.attrelid AND fa.attnum = k.conkey[place.n] AND k.conrelid = f.oid
    AND k.contype = 'f' AND i.relkind IN ('i', 'I') AND i.oid = k.conindid AND fn.nspname = 'public'
ORDER BY pn.nspname, p.relname, k.conname, place.n;

-- JDBC: getTables
SELECT n.nspname, c.relname, c.relkind, d.description FROM pg_namespace n, pg_class c
LEFT JOIN pg_description d ON c.oid = d.objoid AND d.objsubid = 0 AND d.classoid = 'pg_class'::regclass
WHERE c.relnamespace = n.oid AND c.relname LIKE '%' AND c.relkind = 'r' AND n.nspname !~ '^pg_'
    AND n.nspname <> 'information_schema' ORDER BY 1, 2;

-- information_schema: columns
SELECT c.table_name, c.column_name, c.data_type, c.column_default, c.is_nullable, t.table_type
FROM information_schema.columns c JOIN information_schema.tables t USING (table_schema, table_name)
WHERE c.table_schema = 'public' ORDER BY c.table_name, c.ordinal_position;

-- information_schema: keys
SELECT c.table_name, c.constraint_name, c.constraint_type, k.column_name, r.unique_constraint_name
FROM information_schema.table_constraints c
JOIN information_schema.key_column_usage k USING (constraint_schema, constraint_name)
LEFT JOIN information_schema.referential_constraints r USING (constraint_schema, constraint_name)
WHERE c.table_schema = 'public' ORDER BY 1, 2, k.ordinal_position;

-- information_schema: routines
SELECT r.routine_name, p.parameter_name, p.data_type FROM information_schema.routines r
LEFT JOIN information_schema.parameters p USING (specific_schema, specific_name) WHERE r.routine_schema = 'public';

-- Owned sequences
SELECT s.relname, t.relname, a.attname FROM pg_class s JOIN pg_depend d ON d.objid = s.oid AND d.deptype IN ('a', 'i')
JOIN pg_class t ON t.oid = d.refobjid JOIN pg_attribute a ON a.attrelid = t.oid AND a.attnum = d.refobjsubid
WHERE s.relkind = 'S' AND d.classid = 'pg_class'::regclass;

-- Functions of users
SELECT p.proname, pg_get_function_arguments(p.oid) FROM pg_proc p JOIN pg_namespace n ON n.oid = p.pronamespace
WHERE n.nspname NOT IN ('pg_catalog', 'information_schema', 'meridian')
    AND NOT EXISTS (SELECT FROM pg_depend WHERE objid = p.oid AND deptype = 'e');
