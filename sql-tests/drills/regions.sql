-- Rows at home in three regions, for `meridian demo --latency world` (docs/performance.md).
ALTER DATABASE defaultdb SET PRIMARY REGION "us-east";
ALTER DATABASE defaultdb ADD REGION "europe-west";
ALTER DATABASE defaultdb ADD REGION "asia-northeast";
CREATE TABLE customers (id int PRIMARY KEY, name text) LOCALITY REGIONAL BY ROW;
CREATE TABLE rates (id int PRIMARY KEY, rate numeric) LOCALITY GLOBAL;
INSERT INTO customers (id, name, meridian_region)
VALUES (1, 'Ada', 'us-east'), (2, 'Emmy', 'europe-west'), (3, 'Toshiko', 'asia-northeast');
INSERT INTO rates VALUES (1, 1.08);
