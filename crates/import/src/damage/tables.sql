-- The relations that store rows: oid, name.
SELECT c.oid, c.oid::regclass::text
FROM pg_class c
WHERE c.relkind IN ('r', 'm') AND c.oid >= 16384 AND c.relpersistence <> 't' AND c.relispopulated
ORDER BY 2
