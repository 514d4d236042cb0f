"""Harmless differences that the seeds of `make chaos` meet, and that a grammar cannot avoid without losing coverage.

An entry is the grammar, the seed, the statement, and the SQLSTATEs of PostgreSQL and of Meridian. The rows and
messages of such a statement go unchecked. A change of a grammar moves these differences to other seeds.
"""

KNOWN = {
    # PostgreSQL gives two rebuilt indexes of a partition the same name.
    ("ddl", 12, "ALTER TABLE p ALTER b TYPE float4, ADD CHECK (b < 900)", "42P07", "00000"),
    # In a partitioned table, PostgreSQL looks for the column of SET NOT NULL before it adds columns.
    ("ddl", 27, "ALTER TABLE p ALTER d SET NOT NULL, ADD d date DEFAULT timestamp '2020-01-01 10:00'",
     "42703", "00000"),
    ("ddl", 28, "ALTER TABLE p ALTER b TYPE text USING b::text::text, ALTER d SET NOT NULL , "
     "ADD d date DEFAULT timestamp '2020-01-01 10:00'", "42703", "00000"),
    # PostgreSQL refuses a deferrable arbiter only if no earlier index has a conflict.
    ("ddl", 46, "INSERT INTO u (id, a) VALUES (400 + 26, '4') ON CONFLICT DO NOTHING RETURNING *", "00000", "55000"),
    # Meridian lets the condition of a BEFORE trigger name a generated column of NEW.
    ("ddl", 64, "CREATE TRIGGER g6 BEFORE UPDATE ON p FOR EACH ROW WHEN (NEW.d > '1') EXECUTE FUNCTION keep()",
     "42P17", "00000"),
    # Meridian can drop the default of a column that the same statement adds.
    ("ddl", 65, "ALTER TABLE u ADD d jsonb , DROP CONSTRAINT IF EXISTS k2 CASCADE , ALTER d DROP DEFAULT",
     "42703", "00000"),
    # Meridian stores no DEFAULT NULL, so it has none to cast.
    ("ddl", 81, "ALTER TABLE u ALTER d TYPE bigint USING d::text::bigint", "42804", "00000"),
    # PostgreSQL wants privileges for the subquery of an UPDATE policy's check, though this MERGE only deletes.
    ("rights", 25, "MERGE INTO open.b x USING (VALUES (5)) s (n) ON x.id = n WHEN MATCHED THEN DELETE",
     "42501", "00000"),
    # The error shows a partition's whole row to a role that may read it through the parent.
    ("rights", 31, "UPDATE open.p0 SET who = NULL WHERE id = 3", "23502", "23502"),
    # Meridian keeps FORCE ROW LEVEL SECURITY in a trigger that a foreign key's action fires, and so shows less.
    ("rights", 31, "UPDATE open.a SET id = 30 WHERE id = 3", "00000", "00000"),
}
