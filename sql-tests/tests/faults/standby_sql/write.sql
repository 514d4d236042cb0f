-- Makes every kind of thing that a standby must follow, in a new database. psql sets :name and :backups.
CREATE DATABASE :name;
CREATE ROLE :name LOGIN PASSWORD :'name';
ALTER ROLE :name SET work_mem = '7MB';
\c :name

CREATE TYPE mood AS ENUM ('low', 'high');
CREATE TABLE items (id serial PRIMARY KEY, n int, label text, mood mood DEFAULT 'low');
INSERT INTO items (n, label) SELECT i, md5(i::text) FROM generate_series(1, 1500) i;
CREATE FUNCTION twice(int) RETURNS int LANGUAGE plpgsql AS 'BEGIN RETURN 2 * $1; END';
CREATE PUBLICATION everything FOR TABLE items;
SELECT pg_create_logical_replication_slot(:'name', 'pgoutput');

-- Index builds, rewrites and restores write beneath timestamps that the standby has passed.
ALTER TABLE items ALTER n TYPE numeric;
CREATE UNIQUE INDEX by_label ON items (label);
CREATE INDEX dropped_index ON items (n);
DROP INDEX dropped_index;
UPDATE items SET mood = 'high', label = upper(label) WHERE id % 7 = 0;
DELETE FROM items WHERE id % 11 = 0;
CREATE TABLE documents (id int PRIMARY KEY, title text UNIQUE, body text);
INSERT INTO documents SELECT d, d, string_agg(md5((d * i)::text), '' ORDER BY i)
FROM generate_series(1, 2) d, generate_series(1, 5000) i GROUP BY d;
BACKUP TABLE documents INTO :'backups';
RESTORE TABLE documents FROM :'backups' INTO restored;

-- An index of this size, made inside a transaction, lies hidden at the shards until the commit.
BEGIN;
CREATE TABLE loaded (id int PRIMARY KEY, pad text);
INSERT INTO loaded SELECT i, repeat(md5(i::text), 10) FROM generate_series(1, 1500) i;
CREATE INDEX by_pad ON loaded (pad);
COMMIT;

CREATE TABLE emptied AS SELECT generate_series(1, 1500) AS id;
TRUNCATE emptied;
INSERT INTO emptied VALUES (-1);
CREATE TABLE dropped AS SELECT generate_series(1, 200) AS id;
DROP TABLE dropped;

CREATE TABLE parts (id int PRIMARY KEY) PARTITION BY RANGE (id);
CREATE TABLE parts_low PARTITION OF parts FOR VALUES FROM (0) TO (50);
CREATE TABLE parts_rest PARTITION OF parts DEFAULT;
INSERT INTO parts SELECT generate_series(1, 80);
CREATE MATERIALIZED VIEW moods AS SELECT mood, count(*) FROM items GROUP BY mood;
SELECT lo_from_bytea(4711, 'a large object');

GRANT SELECT ON items TO :name;
ALTER TABLE items ENABLE ROW LEVEL SECURITY;
CREATE POLICY few ON items USING (id <= 3);
SELECT setval('items_id_seq', 5000);
ANALYZE items;
