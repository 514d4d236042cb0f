-- An issue tracker with $ROWS tickets. All values are computed, so that both servers hold the same rows.
CREATE EXTENSION pg_trgm;
CREATE TYPE state AS ENUM ('new', 'open', 'held', 'closed');
CREATE FUNCTION moment(i int) RETURNS timestamptz LANGUAGE sql IMMUTABLE AS 'SELECT to_timestamp(1735689600 + i * 600)';
CREATE TABLE org (id int PRIMARY KEY, name text NOT NULL UNIQUE, region text NOT NULL);
CREATE TABLE person (id int PRIMARY KEY, org int NOT NULL, boss int, email varchar(80) NOT NULL, name text NOT NULL,
    born date NOT NULL, active boolean NOT NULL, address inet NOT NULL, prefs jsonb NOT NULL, skills text[] NOT NULL,
    notes int NOT NULL DEFAULT 0);
CREATE TABLE profile (person int PRIMARY KEY, bio text NOT NULL, code char(8) NOT NULL, score float8 NOT NULL,
    away int4range NOT NULL);
CREATE TABLE ticket (id bigint PRIMARY KEY, org int NOT NULL, author int NOT NULL, assignee int, state state NOT NULL,
    priority smallint NOT NULL, created timestamptz NOT NULL, due date, deleted timestamp, slug varchar(40) NOT NULL,
    token uuid NOT NULL, cost numeric(10,2) NOT NULL, urgent boolean NOT NULL, title text NOT NULL);
CREATE TABLE note (id int PRIMARY KEY, ticket bigint NOT NULL, author int NOT NULL, written timestamp NOT NULL,
    likes int NOT NULL, body text NOT NULL);
CREATE TABLE label (id int PRIMARY KEY, name text NOT NULL UNIQUE);
CREATE TABLE tagging (ticket bigint, label int, PRIMARY KEY (ticket, label));
CREATE TABLE event (id int, at timestamptz, kind text NOT NULL, subject int NOT NULL, PRIMARY KEY (id, at))
    PARTITION BY RANGE (at);
CREATE TABLE event_1 PARTITION OF event FOR VALUES FROM (MINVALUE) TO ('2025-02-01');
CREATE TABLE event_2 PARTITION OF event FOR VALUES FROM ('2025-02-01') TO ('2025-06-01');
CREATE TABLE event_3 PARTITION OF event FOR VALUES FROM ('2025-06-01') TO (MAXVALUE);
CREATE TABLE stock (id int PRIMARY KEY, amount int NOT NULL CHECK (amount >= 0), version int NOT NULL DEFAULT 0);
CREATE TABLE history (id bigserial PRIMARY KEY, subject bigint NOT NULL, change jsonb);
CREATE TABLE vote (id int PRIMARY KEY, person int NOT NULL REFERENCES person DEFERRABLE INITIALLY DEFERRED);
CREATE TABLE reply (id int PRIMARY KEY, person int NOT NULL);
CREATE TABLE booking (id int PRIMARY KEY, place int UNIQUE DEFERRABLE, during int4range, EXCLUDE USING gist (during WITH &&));

INSERT INTO org SELECT i, 'org' || i, 'r' || i % 5 FROM generate_series(1, 100) i;
INSERT INTO label SELECT i, 'label' || i FROM generate_series(1, 500) i;
INSERT INTO person
SELECT i, 1 + i % 100, nullif(i / 6, 0), 'User' || i || '@example.com', left(md5(i::text), 10), date '1960-01-01' + i * 7 % 15000,
    i % 10 > 0, inet '10.0.0.0' + i * 8, jsonb_build_object('ref', 'r' || i, 'team', i / 10, 'k' || i % 500, true),
    ARRAY['s' || i % 700, 's' || i % 499]
FROM generate_series(1, $ROWS / 5) i;
INSERT INTO profile
SELECT i, 'likes w' || i % 900 || ' and w' || i % 701, 'c' || i, i * 37 % 20011 / 4.0, int4range(i, i + 5)
FROM generate_series(1, $ROWS / 5) i WHERE i % 20 > 0;
INSERT INTO ticket
SELECT i, 1 + i * 13 % 100, 1 + i::bigint * 7919 % ($ROWS / 5), CASE WHEN i % 499 > 0 THEN 1 + i * 31 % ($ROWS / 10) END,
    CASE WHEN i % 503 = 0 THEN 'new' WHEN i % 997 = 0 THEN 'held' WHEN i % 7 = 0 THEN 'open' ELSE 'closed' END::state,
    i % 11 % 5, moment(i), CASE WHEN i % 3 > 0 THEN date '2025-01-01' + i * 17 % ($ROWS / 20) END,
    CASE WHEN i % 401 = 0 THEN timestamp '2026-01-01' + i * interval '1 s' END, 'slug-' || i, md5(i::text)::uuid,
    i::bigint * 7907 % $ROWS / 10.0, i % 991 = 0, 'Title ' || i % 5003
FROM generate_series(1, $ROWS) i;
INSERT INTO note
SELECT i, 1 + i::bigint * 7919 % ($ROWS / 4) * 3, 1 + i * 101 % ($ROWS / 5), timestamp '2025-01-01' + i * interval '10 min', i % 23,
    'note ' || i
FROM generate_series(1, $ROWS) i;
INSERT INTO tagging SELECT i * 2, 1 + (i + k * 131) % 500 FROM generate_series(1, $ROWS / 2) i, generate_series(1, 2) k;
INSERT INTO event SELECT i, moment(i), 'k' || i % 3, 1 + i * 11 % ($ROWS / 10) FROM generate_series(1, $ROWS / 2) i;
INSERT INTO stock SELECT i, 100 FROM generate_series(1, $ROWS / 5) i;
INSERT INTO booking SELECT i, i, int4range(i * 10, i * 10 + 5) FROM generate_series(1, $ROWS / 50) i;

CREATE UNIQUE INDEX ON person (email);
CREATE INDEX ON person (lower(email));
CREATE INDEX ON person (org, name);
CREATE INDEX ON person (boss);
CREATE INDEX ON person (name text_pattern_ops);
CREATE INDEX ON person (born DESC);
CREATE INDEX ON person (address);
CREATE INDEX ON person ((prefs ->> 'ref'));
CREATE INDEX ON person USING gin (prefs);
CREATE INDEX ON person USING gin (skills);
CREATE INDEX ON person USING gin (name gin_trgm_ops);
CREATE INDEX ON profile USING hash (code);
CREATE INDEX ON profile (score);
CREATE INDEX ON profile USING gist (away);
CREATE INDEX ON profile USING gin (to_tsvector('english', bio));
CREATE INDEX ON ticket (org, state, created DESC);
CREATE INDEX ON ticket (author, created);
CREATE INDEX ON ticket (assignee);
CREATE INDEX ON ticket (created);
CREATE INDEX ON ticket (due);
CREATE INDEX ON ticket (cost) INCLUDE (priority);
CREATE UNIQUE INDEX ON ticket (slug);
CREATE UNIQUE INDEX ON ticket (token);
CREATE INDEX ON ticket (deleted) WHERE deleted IS NOT NULL;
CREATE INDEX ON ticket (priority DESC, id) WHERE state IN ('new', 'held');
CREATE INDEX ON ticket (urgent, id);
CREATE INDEX ON ticket (title) WHERE deleted IS NULL;
CREATE INDEX ON note (ticket, written);
CREATE INDEX ON note (author);
CREATE INDEX ON note (written);
CREATE INDEX ON tagging (label);
CREATE INDEX ON event (at);
CREATE INDEX ON event (subject, kind);
ALTER TABLE person ADD FOREIGN KEY (org) REFERENCES org;
ALTER TABLE person ADD FOREIGN KEY (boss) REFERENCES person ON DELETE SET NULL;
ALTER TABLE profile ADD FOREIGN KEY (person) REFERENCES person ON DELETE CASCADE;
ALTER TABLE ticket ADD FOREIGN KEY (author) REFERENCES person ON DELETE CASCADE;
ALTER TABLE ticket ADD FOREIGN KEY (assignee) REFERENCES person ON DELETE SET NULL;
ALTER TABLE note ADD FOREIGN KEY (ticket) REFERENCES ticket ON DELETE CASCADE ON UPDATE CASCADE;
ALTER TABLE tagging ADD FOREIGN KEY (ticket) REFERENCES ticket ON DELETE CASCADE ON UPDATE CASCADE;
ALTER TABLE tagging ADD FOREIGN KEY (label) REFERENCES label;

CREATE VIEW live AS SELECT * FROM ticket WHERE deleted IS NULL;
CREATE VIEW guarded WITH (security_barrier) AS SELECT * FROM ticket WHERE priority < 4;
CREATE VIEW detailed AS
SELECT t.*, a.name, (SELECT count(*) FROM note n WHERE n.ticket = t.id) AS notes FROM ticket t LEFT JOIN person a ON a.id = t.assignee;
CREATE VIEW workload AS SELECT author, count(*) AS tickets, max(created) AS latest FROM ticket GROUP BY author;
CREATE VIEW feed AS SELECT id, author, 'ticket' AS kind FROM ticket UNION ALL SELECT ticket, author, 'note' FROM note;

CREATE FUNCTION all_tickets() RETURNS SETOF ticket LANGUAGE sql STABLE AS 'SELECT * FROM ticket';
CREATE FUNCTION tickets_of(who int) RETURNS SETOF ticket LANGUAGE sql STABLE AS 'SELECT * FROM ticket WHERE author = who';
CREATE FUNCTION is_by(t_author int, who int) RETURNS boolean LANGUAGE sql IMMUTABLE AS 'SELECT t_author = who';
CREATE FUNCTION name_of(who int) RETURNS text LANGUAGE sql STABLE AS 'SELECT name FROM person WHERE id = who';
CREATE FUNCTION me() RETURNS int LANGUAGE plpgsql STABLE AS $$ BEGIN RETURN current_setting('app.person')::int; END $$;
CREATE FUNCTION taxed(cost numeric) RETURNS numeric LANGUAGE plpgsql IMMUTABLE AS $$
BEGIN IF cost > 100 THEN RETURN round(cost * 1.2, 2); END IF; RETURN cost; END $$;
CREATE FUNCTION find_tickets(who int, named text) RETURNS SETOF ticket LANGUAGE plpgsql STABLE AS $$
BEGIN RETURN QUERY SELECT * FROM ticket WHERE (who IS NULL OR author = who) AND (named IS NULL OR slug = named); END $$;
CREATE FUNCTION squares(n int) RETURNS TABLE (k int, square bigint) LANGUAGE plpgsql AS $$
BEGIN FOR i IN 1..n LOOP k := i; square := i::bigint * i; RETURN NEXT; END LOOP; END $$;
CREATE FUNCTION touch() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN NEW.version := OLD.version + 1; RETURN NEW; END $$;
CREATE FUNCTION audit() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN INSERT INTO history (subject, change) VALUES (OLD.id, to_jsonb(OLD)); RETURN NULL; END $$;
CREATE FUNCTION audit_all() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN INSERT INTO history (subject) SELECT a.id FROM added a JOIN ticket t ON t.id = -a.id; RETURN NULL; END $$;
CREATE FUNCTION tally() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN UPDATE person SET notes = notes + 1 WHERE id = NEW.person; RETURN NULL; END $$;
CREATE TRIGGER touch BEFORE UPDATE ON stock FOR EACH ROW EXECUTE FUNCTION touch();
CREATE TRIGGER audit AFTER UPDATE OR DELETE ON stock FOR EACH ROW EXECUTE FUNCTION audit();
CREATE TRIGGER audit_all AFTER INSERT ON stock REFERENCING NEW TABLE AS added EXECUTE FUNCTION audit_all();
CREATE TRIGGER tally AFTER INSERT ON reply FOR EACH ROW EXECUTE FUNCTION tally();
