-- A database for `meridian import` whose rows could not be written anew. The cluster has a superuser called chief.
CREATE ROLE chief;
CREATE USER app IN ROLE chief;
CREATE USER helpdesk CREATEROLE IN ROLE pg_read_all_data;
CREATE USER reader REPLICATION;
ALTER SYSTEM SET datestyle = 'iso, dmy';
SELECT pg_reload_conf();
CREATE DATABASE firm OWNER chief;
\connect firm
SET ROLE app;
CREATE DOMAIN size AS int;
CREATE TYPE box_of AS (width size);
CREATE TABLE item (id int PRIMARY KEY, place int UNIQUE DEFERRABLE, price int, size size, boxes box_of[]);
CREATE INDEX by_price ON item (price);
CREATE TABLE witness (id serial PRIMARY KEY, who name);
CREATE FUNCTION seen() RETURNS trigger LANGUAGE plpgsql
    AS 'BEGIN INSERT INTO public.witness (who) VALUES (current_user); RETURN new; END';
CREATE TRIGGER seen BEFORE INSERT ON item FOR EACH ROW EXECUTE FUNCTION seen();
ALTER TABLE item ENABLE ALWAYS TRIGGER seen;
INSERT INTO item VALUES (1, 1, 0, 0, '{(0)}'), (2, 2, 1, 1, NULL);
ALTER TABLE item ADD CONSTRAINT priced CHECK (price > 0) NOT VALID, ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
ALTER DOMAIN size ADD CONSTRAINT large CHECK (VALUE > 0) NOT VALID;
REVOKE INSERT, UPDATE ON item FROM app;

-- These checks hold only for the writer, and at the time of the write.
CREATE FUNCTION is_app() RETURNS bool LANGUAGE plpgsql IMMUTABLE AS $$BEGIN PERFORM FROM witness; RETURN user = 'app'; END$$;
CREATE TABLE parent (id int PRIMARY KEY CHECK (is_app()), at timestamptz DEFAULT now() CHECK (at >= now()));
CREATE UNLOGGED TABLE child (id int REFERENCES parent CHECK (is_app()));
CREATE UNLOGGED TABLE draft (LIKE parent INCLUDING ALL);
CREATE TRIGGER seen BEFORE INSERT ON draft FOR EACH ROW EXECUTE FUNCTION seen();
ALTER TABLE draft ENABLE ALWAYS TRIGGER seen;
INSERT INTO parent VALUES (1);
INSERT INTO draft VALUES (1);

SET ROLE chief;
CREATE TABLE ticket (id int GENERATED ALWAYS AS IDENTITY PRIMARY KEY, body text);
CREATE INDEX by_body ON ticket USING hash (body);
CREATE POLICY own ON ticket TO chief, helpdesk USING (true);
INSERT INTO ticket (body) VALUES (repeat('x', 28000));
CREATE TABLE sale (month int PRIMARY KEY) PARTITION BY LIST (month);
CREATE TABLE sale_2 (LIKE sale INCLUDING ALL);
INSERT INTO sale_2 VALUES (2);
CREATE FUNCTION inner_count() RETURNS bigint LANGUAGE plpgsql SECURITY DEFINER
    AS 'BEGIN RETURN (SELECT count(*) FROM public.inner_view); END';
CREATE MATERIALIZED VIEW outer_view AS SELECT inner_count() AS n WITH NO DATA;
CREATE MATERIALIZED VIEW inner_view AS SELECT month FROM sale_2;
REFRESH MATERIALIZED VIEW outer_view;
SELECT lo_from_bytea(1, 'a'), lo_from_bytea(2, 'b');
