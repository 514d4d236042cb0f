-- A schema with many kinds of objects, for the tools that inspect a database.
CREATE TYPE cargo AS ENUM ('bulk', 'box', 'liquid');
CREATE DOMAIN call_sign AS text CHECK (VALUE ~ '^[A-Z0-9]{4,7}$');
CREATE TYPE draught AS (fore numeric(4, 1), aft numeric(4, 1));
CREATE SEQUENCE receipt_number START 1000 INCREMENT 10;
CREATE TABLE ship (
    id int GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
    name varchar(80) NOT NULL,
    sign call_sign UNIQUE,
    carries cargo NOT NULL DEFAULT 'box',
    flags text[] NOT NULL DEFAULT '{}',
    tons int CHECK (tons > 0),
    is_large boolean GENERATED ALWAYS AS (tons > 50000) STORED,
    papers jsonb
);
CREATE TABLE berth (quay char(1), number smallint, metres numeric(5, 1), PRIMARY KEY (quay, number));
CREATE TABLE visit (
    id bigserial PRIMARY KEY,
    ship_id int NOT NULL REFERENCES ship ON DELETE CASCADE,
    quay char(1) NOT NULL,
    number smallint NOT NULL,
    arrives timestamptz(0) NOT NULL DEFAULT now(),
    leaves timestamptz,
    receipt bigint DEFAULT nextval('receipt_number'),
    token uuid NOT NULL DEFAULT gen_random_uuid(),
    CONSTRAINT visit_berth FOREIGN KEY (quay, number) REFERENCES berth DEFERRABLE,
    CONSTRAINT visit_in_order CHECK (leaves > arrives)
);
CREATE INDEX visit_by_ship ON visit (ship_id, arrives DESC) INCLUDE (leaves);
CREATE INDEX visit_open ON visit (quay) WHERE leaves IS NULL;
CREATE UNIQUE INDEX ship_by_name ON ship (lower(name));
CREATE INDEX ship_papers ON ship USING gin (papers);
CREATE TABLE tide (at date NOT NULL, metres real) PARTITION BY RANGE (at);
CREATE TABLE tide_2030 PARTITION OF tide FOR VALUES FROM ('2030-01-01') TO ('2031-01-01');
CREATE VIEW in_port AS
    SELECT v.id, s.name AS ship, v.quay FROM visit v JOIN ship s ON s.id = v.ship_id WHERE v.leaves IS NULL;
CREATE MATERIALIZED VIEW traffic AS SELECT quay, count(*) AS visits FROM visit GROUP BY quay;
CREATE FUNCTION fee(tons int, days int DEFAULT 1) RETURNS numeric LANGUAGE sql IMMUTABLE AS 'SELECT tons * days * 0.02';
CREATE FUNCTION ships_with(kind cargo) RETURNS TABLE (id int, name text) LANGUAGE sql STABLE
    AS 'SELECT id, name::text FROM ship WHERE carries = kind';
CREATE FUNCTION trim_name() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN NEW.name := trim(NEW.name); RETURN NEW; END';
CREATE TRIGGER trim_name BEFORE INSERT OR UPDATE OF name ON ship FOR EACH ROW EXECUTE FUNCTION trim_name();
ALTER TABLE visit ENABLE ROW LEVEL SECURITY;
CREATE POLICY public_quays ON visit FOR SELECT USING (quay <> 'N');
GRANT SELECT ON ship, in_port TO PUBLIC;
COMMENT ON TABLE ship IS 'Registered ships';
COMMENT ON COLUMN ship.tons IS 'Gross tonnage';
INSERT INTO ship (name, sign, tons) SELECT 'Ship ' || n, 'SGN' || n, 1000 * n FROM generate_series(1, 60) AS n;
INSERT INTO berth SELECT 'A', n, 100 + n FROM generate_series(1, 5) AS n;
INSERT INTO visit (ship_id, quay, number) SELECT n % 60 + 1, 'A', n % 5 + 1 FROM generate_series(1, 200) AS n;
ANALYZE;
