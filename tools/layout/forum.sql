-- The tables of forum.py.
CREATE TABLE members (
    id int PRIMARY KEY, name varchar(40) NOT NULL UNIQUE, country char(2), is_active bool NOT NULL DEFAULT true,
    credit numeric(10, 2) NOT NULL DEFAULT 0, posts int NOT NULL DEFAULT 0 CHECK (posts >= 0), profile jsonb
);
CREATE TABLE topics (
    id bigint PRIMARY KEY, title text NOT NULL, views int NOT NULL DEFAULT 0, posts int NOT NULL DEFAULT 0,
    changed timestamp
);
CREATE TABLE posts (
    topic bigint REFERENCES topics, number int, author int NOT NULL REFERENCES members, body text NOT NULL,
    written timestamptz NOT NULL DEFAULT now(), score float8 NOT NULL DEFAULT 0,
    PRIMARY KEY (topic, number)
);
CREATE TABLE logins (token uuid PRIMARY KEY, member int NOT NULL, uses int NOT NULL DEFAULT 1);
CREATE TABLE mails (id bigserial PRIMARY KEY, member int NOT NULL, subject text);
CREATE TABLE visits (member int, topic bigint, at timestamp, referrer text);

INSERT INTO members (id, name, country, profile)
SELECT n, 'member ' || n, chr(65 + n % 26) || 'A', jsonb_build_object('theme', n % 3) FROM generate_series(0, 19999) n;
INSERT INTO topics (id, title) SELECT n, md5(n::text) FROM generate_series(0, 4999) n;
INSERT INTO posts (topic, number, author, body)
SELECT n / 5, -n % 5, n % 20000, repeat('word ', n % 40) FROM generate_series(0, 24999) n;
CREATE INDEX ON posts (author, written);
ANALYZE;
