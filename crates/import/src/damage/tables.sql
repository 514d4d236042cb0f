-- The relations that store rows: oid, name, owner.
SELECT c.oid, c.oid::regclass::text, (SELECT rolname FROM pg_roles WHERE pg_roles.oid = c.relowner AND NOT rolsuper)
FROM pg_class c
WHERE c.relkind IN ('r', 'm') AND c.oid >= 16384 AND c.relpersistence <> 't' AND c.relispopulated
ORDER BY 2
