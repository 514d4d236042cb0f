CREATE TABLE depot (id int PRIMARY KEY, town text NOT NULL);
INSERT INTO depot SELECT n, md5('town ' || n) FROM generate_series(1, :parcels / 6) n;
CREATE TABLE parcel (id uuid PRIMARY KEY, route int NOT NULL, grams int NOT NULL, label text NOT NULL);
INSERT INTO parcel
SELECT md5('parcel ' || n)::uuid, n % :routes, n % 1009,
       encode(sha512(('from ' || n)::bytea) || sha512(('to ' || n)::bytea), 'base64')
FROM generate_series(1, :parcels) n;
CREATE INDEX ON parcel (route);
VACUUM ANALYZE;
