-- Breaks rules in the ways that this release still allows: by a function that is not immutable, and as a replica.
CREATE SCHEMA "A b";
CREATE TYPE step AS ENUM ('0');
CREATE FUNCTION share(int) RETURNS int IMMUTABLE LANGUAGE plpgsql
    AS 'BEGIN RETURN $1 / cardinality(enum_range(NULL::public.step)); END';
CREATE TABLE "A b"."it's
""odd"" %s" ("the n" int PRIMARY KEY);
CREATE UNIQUE INDEX shares ON "A b"."it's
""odd"" %s" (share("the n"));
INSERT INTO "A b"."it's
""odd"" %s" VALUES (2), (3), (4);
CREATE TABLE parent (id serial PRIMARY KEY, n int CONSTRAINT enough CHECK (share(n) > 0),
    part int GENERATED ALWAYS AS (share(id)) STORED);
CREATE TABLE child (id int PRIMARY KEY, parent int REFERENCES parent ON DELETE CASCADE);
INSERT INTO parent VALUES (1, 1), (2, 8);
INSERT INTO child VALUES (1, 1), (2, 2);
CREATE DOMAIN ample AS int CHECK (share(VALUE) > 0);
CREATE TYPE pair AS (n ample);
CREATE TABLE box (pair pair);
INSERT INTO box VALUES (ROW(1)), (ROW(8));
CREATE TABLE rate (zone int4range, days int4range, PRIMARY KEY (zone, days WITHOUT OVERLAPS));
CREATE TABLE trip (zone int4range, days int4range, CONSTRAINT covered FOREIGN KEY (zone, PERIOD days) REFERENCES rate MATCH FULL);
INSERT INTO rate VALUES ('[1,2)', '[1,5)');
INSERT INTO trip VALUES ('[1,2)', '[2,3)'), (NULL, NULL);
SET session_replication_role = replica;
INSERT INTO trip VALUES ('[1,2)', '[4,6)'), ('[1,2)', NULL);
INSERT INTO child VALUES (3, 9);
RESET session_replication_role;
