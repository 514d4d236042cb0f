-- Objects of every kind, whose rows in the system catalogs compare.py compares. A statement ends a line with a semicolon.
CREATE SCHEMA shop AUTHORIZATION catalogs_owner;
COMMENT ON SCHEMA shop IS 'the shop';
GRANT USAGE ON SCHEMA shop TO catalogs_reader;
ALTER DEFAULT PRIVILEGES FOR ROLE catalogs_owner IN SCHEMA shop GRANT SELECT ON TABLES TO catalogs_reader;
ALTER DEFAULT PRIVILEGES FOR ROLE catalogs_owner REVOKE EXECUTE ON FUNCTIONS FROM PUBLIC;

CREATE COLLATION shop.bytes FROM "C";
CREATE TYPE shop.mood AS ENUM ('low', 'high');
CREATE FUNCTION shop.is_short(word text) RETURNS boolean LANGUAGE sql IMMUTABLE AS 'SELECT length(word) < 80';
CREATE DOMAIN shop.code AS varchar(12) COLLATE shop.bytes NOT NULL DEFAULT 'none' CHECK (shop.is_short(VALUE));
CREATE DOMAIN shop.short_code AS shop.code CHECK (VALUE <> '');
CREATE DOMAIN shop.scores AS numeric(6, 2)[];
CREATE TYPE shop.address AS (street text COLLATE "C", zip shop.code, floors int[], mood shop.mood, since timestamp(3));
CREATE TYPE shop.pair AS (a int, b text);
COMMENT ON TYPE shop.mood IS 'a mood';
COMMENT ON COLUMN shop.address.zip IS 'a code';
ALTER TYPE shop.mood OWNER TO catalogs_owner;
GRANT USAGE ON TYPE shop.address TO catalogs_reader;
GRANT USAGE ON DOMAIN shop.code TO catalogs_reader;

CREATE SEQUENCE shop.tickets AS integer START 5 INCREMENT 2 MAXVALUE 999 CYCLE;
GRANT USAGE, SELECT ON shop.tickets TO catalogs_reader;
CREATE TABLE shop.customers (
    id bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
    code shop.code UNIQUE,
    name text COLLATE shop.bytes NOT NULL CHECK (shop.is_short(name)),
    gone int,
    home shop.address,
    moods shop.mood[],
    ticket int DEFAULT nextval('shop.tickets'),
    balance numeric(12, 2) DEFAULT 0,
    doubled numeric GENERATED ALWAYS AS (balance * 2) STORED,
    CONSTRAINT solvent CHECK (balance >= 0 OR ticket IS NULL)
) WITH (fillfactor = 80);
ALTER TABLE shop.customers DROP COLUMN gone;
ALTER TABLE shop.customers ADD COLUMN level smallint DEFAULT 1;
ALTER TABLE shop.customers OWNER TO catalogs_owner;
ALTER TABLE shop.customers ALTER name SET STATISTICS 50, ALTER name SET STORAGE EXTERNAL;
COMMENT ON TABLE shop.customers IS 'customers';
COMMENT ON COLUMN shop.customers.balance IS 'in euros';
COMMENT ON CONSTRAINT solvent ON shop.customers IS 'no debts';
GRANT SELECT (name), UPDATE (balance) ON shop.customers TO catalogs_reader;
CREATE TABLE shop.orders (
    id serial PRIMARY KEY,
    customer bigint NOT NULL REFERENCES shop.customers ON DELETE CASCADE,
    follows int REFERENCES shop.orders ON UPDATE SET NULL DEFERRABLE INITIALLY DEFERRED,
    placed date,
    days daterange,
    note varchar(40),
    extra jsonb,
    words tsvector,
    EXCLUDE USING gist (days WITH &&),
    UNIQUE (customer, placed) INCLUDE (note)
);
GRANT SELECT, INSERT ON shop.orders TO catalogs_reader WITH GRANT OPTION;
CREATE INDEX orders_recent ON shop.orders (placed DESC NULLS LAST, note COLLATE shop.bytes) WHERE follows IS NULL;
CREATE INDEX orders_short ON shop.orders (shop.is_short(note), (customer + 1));
CREATE INDEX orders_extra ON shop.orders USING gin (extra);
CREATE INDEX orders_words ON shop.orders USING gist (words);
CREATE INDEX orders_hashed ON shop.orders USING hash (note);
CREATE INDEX orders_blocks ON shop.orders USING brin (placed);
CREATE UNIQUE INDEX customers_name ON shop.customers (name);
COMMENT ON INDEX shop.orders_recent IS 'recent orders';
ALTER TABLE shop.orders CLUSTER ON orders_pkey, REPLICA IDENTITY FULL;
CREATE TABLE shop.kinds (
    a bit(3), b varbit(5), c char(2), d time(2), e timetz, f interval day to second(2), g interval(1), h real, i "char",
    j name, k uuid, l bytea, m money, n inet, o int[][], p shop.short_code, q shop.scores, r timetz(1), s numeric(4, -1),
    t shop.pair[]
);
CREATE UNLOGGED TABLE shop.scratch (n int, CHECK (true));
CREATE TABLE shop.pairs OF shop.pair;
CREATE TABLE shop.animals (name text NOT NULL, legs int DEFAULT 4 CHECK (legs >= 0));
CREATE TABLE shop.birds (wings int) INHERITS (shop.animals);
CREATE TABLE shop.events (id int, day date, customer bigint REFERENCES shop.customers, PRIMARY KEY (id, day))
    PARTITION BY RANGE (day);
CREATE INDEX ON shop.events (customer);
CREATE TABLE shop.events_old PARTITION OF shop.events FOR VALUES FROM (MINVALUE) TO ('2020-01-01');
CREATE TABLE shop.events_new PARTITION OF shop.events DEFAULT;
CREATE TABLE shop.letters (word text) PARTITION BY LIST (lower(word));

CREATE VIEW shop.names WITH (security_barrier) AS SELECT id, name AS shown, balance + 1 AS more FROM shop.customers
    WHERE shop.is_short(name) WITH LOCAL CHECK OPTION;
ALTER VIEW shop.names ALTER shown SET DEFAULT 'unknown';
CREATE VIEW shop.sales AS SELECT o.id AS sale, n.shown, o.customer, 'low'::shop.mood AS mood
    FROM shop.orders AS o JOIN shop.names AS n ON n.id = o.customer;
CREATE VIEW shop.counts AS SELECT count(*) AS "all {of} (them)" FROM shop.orders;
CREATE VIEW shop.nested AS WITH o AS (SELECT id, customer FROM shop.orders) SELECT s.id FROM (SELECT id FROM o) AS s;
CREATE VIEW shop.everyone AS SELECT name FROM shop.customers UNION SELECT name FROM shop.animals;
CREATE VIEW shop.grouped AS SELECT c.id, c.name, count(*) AS n FROM shop.customers AS c GROUP BY c.id;
CREATE MATERIALIZED VIEW shop.totals AS SELECT customer, count(*) AS n FROM shop.orders GROUP BY customer;
CREATE UNIQUE INDEX ON shop.totals (customer);

CREATE FUNCTION shop.touch() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NEW; END';
CREATE FUNCTION shop.split(whole text, parts int[] DEFAULT '{}', OUT head shop.mood, OUT rest text[])
    LANGUAGE sql STRICT SECURITY DEFINER SET search_path = shop AS 'SELECT NULL::shop.mood, ARRAY[whole]';
CREATE FUNCTION shop.newest(VARIADIC ids int[]) RETURNS SETOF shop.orders LANGUAGE sql STABLE ROWS 5
    AS 'SELECT * FROM shop.orders';
CREATE FUNCTION shop.listing() RETURNS TABLE (n int, code shop.code) LANGUAGE plpgsql AS 'BEGIN END';
CREATE FUNCTION shop.next_name() RETURNS text LANGUAGE sql BEGIN ATOMIC
    SELECT name || nextval('shop.tickets') FROM shop.customers WHERE shop.is_short(name); END;
CREATE PROCEDURE shop.tidy(INOUT n int) LANGUAGE plpgsql AS 'BEGIN END';
CREATE FUNCTION shop.add(int, int) RETURNS int LANGUAGE sql IMMUTABLE RETURN $1 + $2;
CREATE FUNCTION shop.rank(shop.mood) RETURNS int LANGUAGE sql IMMUTABLE AS 'SELECT 1';
CREATE FUNCTION shop.watch() RETURNS event_trigger LANGUAGE plpgsql AS 'BEGIN END';
CREATE AGGREGATE shop.total(int) (SFUNC = shop.add, STYPE = int, INITCOND = '0');
CREATE OPERATOR shop.<+> (FUNCTION = shop.add, LEFTARG = int, RIGHTARG = int);
CREATE CAST (shop.mood AS int) WITH FUNCTION shop.rank(shop.mood) AS ASSIGNMENT;
COMMENT ON FUNCTION shop.touch() IS 'does nothing';
GRANT EXECUTE ON FUNCTION shop.split TO catalogs_reader;

CREATE TRIGGER touched BEFORE UPDATE OF name, balance ON shop.customers FOR EACH ROW WHEN (NEW.level > 1)
    EXECUTE FUNCTION shop.touch('a');
CREATE TRIGGER counted AFTER INSERT ON shop.orders REFERENCING NEW TABLE AS fresh EXECUTE FUNCTION shop.touch();
CREATE CONSTRAINT TRIGGER checked AFTER DELETE ON shop.orders DEFERRABLE FOR EACH ROW EXECUTE FUNCTION shop.touch();
CREATE TRIGGER spread AFTER INSERT ON shop.events FOR EACH ROW EXECUTE FUNCTION shop.touch();
CREATE TRIGGER instead INSTEAD OF INSERT ON shop.sales FOR EACH ROW EXECUTE FUNCTION shop.touch();
ALTER TABLE shop.orders ENABLE ROW LEVEL SECURITY;
CREATE POLICY own ON shop.orders FOR SELECT TO catalogs_reader USING (customer IN (SELECT id FROM shop.customers));
CREATE STATISTICS shop.together ON customer, placed FROM shop.orders;
CREATE STATISTICS shop.derived ON customer, (id + 1), abs(id) FROM shop.orders;
ALTER STATISTICS shop.derived SET STATISTICS 7;
CREATE INDEX orders_twice ON shop.orders (customer, (id * 2));
ALTER INDEX shop.orders_twice ALTER COLUMN 2 SET STATISTICS 9;
CREATE PUBLICATION catalogs_some FOR TABLE shop.orders (id, customer) WHERE (id > 0), shop.customers;
CREATE PUBLICATION catalogs_shop FOR TABLES IN SCHEMA public;

CREATE TABLE shop.samples (id int PRIMARY KEY, tens int, word text);
CREATE STATISTICS shop.sampled ON tens, word FROM shop.samples;
INSERT INTO shop.samples SELECT n, n / 10, CASE WHEN n >= 10 THEN 'w' || n / 10 END FROM generate_series(0, 29) AS n;
ANALYZE shop.samples;
CREATE EVENT TRIGGER catalogs_watch ON sql_drop WHEN TAG IN ('DROP TABLE') EXECUTE FUNCTION shop.watch();
