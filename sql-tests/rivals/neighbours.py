"""The schema and the statements of `run.py`. A job's table has too many rows for a change in one step."""

SCHEMA = """
    DROP SCHEMA public CASCADE; CREATE SCHEMA public; GRANT USAGE ON SCHEMA public TO PUBLIC;
    CREATE TYPE size AS (w int); CREATE TYPE mood AS ENUM ('calm'); CREATE DOMAIN word AS text;
    CREATE FUNCTION half(int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS 'BEGIN RETURN $1 / 2; END';
    CREATE TABLE p (id int PRIMARY KEY, code int CONSTRAINT by_code UNIQUE); INSERT INTO p VALUES (1, 1);
    CREATE TABLE t (id int PRIMARY KEY, code int CONSTRAINT to_code REFERENCES p (code), a text, b int, s size, m mood);
    INSERT INTO t SELECT g, 1, g, 1 FROM generate_series(1, 150) g;
    CREATE TABLE line (t int PRIMARY KEY); INSERT INTO line VALUES (1);
    CREATE TABLE heir (LIKE t);
    CREATE TABLE whole (id int, p int CONSTRAINT to_p REFERENCES p) PARTITION BY RANGE (id);
    CREATE TABLE low PARTITION OF whole FOR VALUES FROM (0) TO (1000); INSERT INTO whole SELECT id, 1 FROM t;
    CREATE TABLE part AS SELECT id + 1000 AS id, 1 AS p FROM t;
    CREATE TABLE apart (id int PRIMARY KEY)"""

DEPENDENTS = [
    "ALTER TABLE line ADD CONSTRAINT to_t FOREIGN KEY (t) REFERENCES t",
    "CREATE VIEW lowered AS SELECT lower(a) FROM ONLY t",
    "CREATE VIEW of_b AS SELECT b FROM ONLY t",
    "CREATE POLICY own ON t USING (a LIKE '1%')",
    "ALTER TABLE heir INHERIT t",
]
CASCADES = ["ALTER TABLE p DROP CONSTRAINT by_code CASCADE", "DROP TABLE p CASCADE", "DROP TYPE mood CASCADE"]
TYPES = [
    "ALTER TYPE size ADD ATTRIBUTE h int; UPDATE t SET s.h = 7 WHERE id = 150",
    "ALTER TYPE mood ADD VALUE 'glad'; UPDATE t SET m = 'glad' WHERE id = 150",
]
FUNCTIONS = ["DROP FUNCTION half", "ALTER FUNCTION half RENAME TO halved"]
PARTITIONS = [
    "CREATE TABLE high PARTITION OF whole FOR VALUES FROM (2000) TO (3000)",
    "CREATE TABLE middle PARTITION OF whole FOR VALUES FROM (1500) TO (1600)",
    "ALTER TABLE whole DETACH PARTITION low",
]

# Each job with the changes that may concern it. A neighbour's statements run one by one, until one fails.
JOBS = {
    "ALTER TABLE t ALTER id TYPE bigint USING id + 1000, ALTER a TYPE int USING a::int": DEPENDENTS + CASCADES + TYPES,
    "ALTER TABLE t ALTER a TYPE word USING a || '!'": [*DEPENDENTS, "DROP DOMAIN word", "DROP DOMAIN word CASCADE"],
    "ALTER TABLE t ALTER b TYPE bigint USING half(id)": DEPENDENTS + CASCADES + FUNCTIONS,
    "ALTER TABLE t DROP b, ADD CONSTRAINT positive CHECK (id > 0)": DEPENDENTS + CASCADES,
    "ALTER TABLE t ADD CONSTRAINT low_half CHECK (half(id) < 100)": DEPENDENTS + CASCADES + FUNCTIONS,
    "ALTER TABLE t ADD CONSTRAINT to_id FOREIGN KEY (b) REFERENCES p": [
        *CASCADES, "ALTER TABLE p DROP CONSTRAINT p_pkey CASCADE", "ALTER TABLE p RENAME id TO number"],
    "CREATE UNIQUE INDEX by_mood ON t (m, id)": CASCADES + TYPES,
    "CREATE INDEX by_half ON t (half(id), s)": FUNCTIONS + TYPES,
    "CREATE UNIQUE INDEX by_id ON whole (id)": PARTITIONS,
    "CREATE INDEX by_p ON whole (p, id)": PARTITIONS,
    "ALTER TABLE whole ATTACH PARTITION part FOR VALUES FROM (1000) TO (2000)": PARTITIONS + CASCADES,
}

# These must not wait for any job.
UNRELATED = ["ALTER TABLE apart ADD note text", "GRANT SELECT ON apart TO PUBLIC", "COMMENT ON TYPE size IS 'wide'"]
GRANTS = [
    "GRANT SELECT ON t, whole, low, part TO PUBLIC",
    "REVOKE ALL ON t, whole, low, part FROM PUBLIC",
    "GRANT SELECT ON t, whole TO PUBLIC; GRANT SELECT ON low, part TO PUBLIC",
]

# Writes whose outcomes show what the catalogs may hide. They are rolled back.
PROBES = [
    "INSERT INTO t (id, code) VALUES (160, 1)",
    "INSERT INTO t (id, code) VALUES (5000, 9)",
    "INSERT INTO whole VALUES (2500, 1), (2500, 1)",
    "INSERT INTO part VALUES (5000, 1)",
    "INSERT INTO line VALUES (7777)",
    "DELETE FROM p",
]
