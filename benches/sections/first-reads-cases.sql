-- Each title ends with its number of repetitions, and :n counts them. Only a case's last statement is timed and
-- repeated. The order matters: each case finds the caches as the earlier ones have left them.

-- # first fetches: 20
SELECT sum(grams) FROM parcel WHERE route = :n
-- # the same fetches again: 20
SELECT min(grams) FROM parcel WHERE route = :n
-- # first scan: 1
SELECT sum(grams) FROM parcel WHERE grams <> 1
-- # second scan: 1
SELECT sum(grams) FROM parcel WHERE grams <> 2
-- # third scan: 1
SELECT sum(grams) FROM parcel WHERE grams <> 3
-- # fetches after the scans: 20
SELECT sum(grams) FROM parcel WHERE route = :routes / 10 + :n
-- # fetches after an index on another table: 20
CREATE INDEX ON depot (town);
SELECT sum(grams) FROM parcel WHERE route = :routes / 5 + :n
-- # a scan after that index: 1
SELECT sum(grams) FROM parcel WHERE grams <> 4
-- # a scan after scattered updates: 1
SELECT sum(grams) FROM parcel WHERE grams <> 5;
UPDATE parcel SET grams = grams + 10 WHERE route < 4;
SELECT sum(grams) FROM parcel WHERE grams <> 6
-- # delete the parcels of a route: 20
DELETE FROM parcel WHERE route = :routes / 4 + :n
-- # fetches from a table that was never scanned: 20
CREATE TABLE returned (id uuid PRIMARY KEY, route int NOT NULL, grams int NOT NULL, label text NOT NULL);
CREATE INDEX ON returned (route);
INSERT INTO returned SELECT * FROM parcel WHERE route >= :routes * 7 / 10;
SELECT sum(grams) FROM returned WHERE route = :routes - 1 - :n
