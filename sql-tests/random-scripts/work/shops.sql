-- Shops of skewed sizes with $ROWS purchases. Keys are random, so the rows of an index range lie all over their table.
CREATE FUNCTION key_of(i int) RETURNS uuid LANGUAGE sql IMMUTABLE AS 'SELECT md5(i::text)::uuid';
-- One of 1 to n - 1, by Zipf's law. Of 1,000, the first has 10 % of the rows, the tenth 1.4 %, the last 0.015 %.
CREATE FUNCTION zipf(i bigint, n int) RETURNS int LANGUAGE sql IMMUTABLE
    AS 'SELECT floor(power(n::float8, i % 10007 / 10007::float8))::int';
CREATE TABLE shop (id int PRIMARY KEY, domain text NOT NULL UNIQUE, tier text NOT NULL);
-- A city determines its country. Only `surname` has an index.
CREATE TABLE buyer (id uuid PRIMARY KEY, shop int NOT NULL, city int NOT NULL, country int NOT NULL,
    surname text COLLATE "de-x-icu" NOT NULL, street text COLLATE "und-x-icu" NOT NULL);
-- The buyer determines the shop, and only the newest purchases are unpaid. `carrier` and `coupon` are independent.
CREATE TABLE purchase (id uuid PRIMARY KEY, shop int NOT NULL, buyer uuid NOT NULL, carrier int NOT NULL, coupon int,
    placed timestamptz NOT NULL, stage text NOT NULL, total int NOT NULL, memo text NOT NULL);
CREATE TABLE parcel (id uuid PRIMARY KEY, purchase uuid NOT NULL, grams int NOT NULL);
-- The statements that use this table fill it.
CREATE TABLE job (id int PRIMARY KEY, due int NOT NULL, done boolean NOT NULL);

INSERT INTO shop SELECT i, 'shop' || i, CASE WHEN i < 10 THEN 'gold' ELSE 'basic' END FROM generate_series(1, 1000) i;
INSERT INTO buyer
SELECT key_of(i), zipf(i * 613, 1000), i % 400, i % 400 / 8, translate(left(md5('s' || i), 9), '012345678', 'ÄöüßSMrné'),
    translate(left(md5('t' || i), 14), '01234567', 'åÉ -LKoñ')
FROM generate_series(1, $ROWS / 5) i;
INSERT INTO purchase
SELECT key_of(i), zipf((1 + i % ($ROWS / 5)) * 613, 1000), key_of(1 + i % ($ROWS / 5)), i % 47,
    CASE WHEN i % 3 > 0 THEN i % 41 END, moment(i),
    CASE WHEN i > $ROWS * 0.995 THEN 'unpaid' WHEN i > $ROWS * 0.97 THEN 'sent' ELSE 'done' END, i * 31 % 9973,
    repeat(md5('m' || i), 4)
FROM generate_series(1, $ROWS) i;
INSERT INTO parcel SELECT key_of(-i), key_of(i / 2 * 5 + 1), i % 900 FROM generate_series(1, $ROWS / 4) i;

CREATE INDEX ON buyer (shop);
CREATE INDEX ON buyer (city);
CREATE INDEX ON buyer (country);
CREATE INDEX ON buyer (surname);
CREATE INDEX ON purchase (shop);
CREATE INDEX ON purchase (buyer);
CREATE INDEX ON purchase (carrier);
CREATE INDEX ON purchase (coupon);
CREATE INDEX ON purchase (placed);
CREATE INDEX ON purchase (stage) WHERE stage <> 'done';
CREATE INDEX ON parcel (purchase);
CREATE INDEX ON job (due);
CREATE INDEX ON job (id) WHERE NOT done;
ALTER TABLE buyer ADD FOREIGN KEY (shop) REFERENCES shop;
ALTER TABLE purchase ADD FOREIGN KEY (buyer) REFERENCES buyer ON DELETE CASCADE;
ALTER TABLE parcel ADD FOREIGN KEY (purchase) REFERENCES purchase ON DELETE CASCADE;
