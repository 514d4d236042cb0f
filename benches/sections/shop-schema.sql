CREATE TABLE seller (id bigserial PRIMARY KEY, name text NOT NULL);
CREATE TABLE buyer (id bigserial PRIMARY KEY, seller bigint NOT NULL REFERENCES seller, name text NOT NULL);
CREATE TABLE article (id bigserial PRIMARY KEY, cents int NOT NULL, sold int NOT NULL DEFAULT 0);
CREATE TABLE purchase (
    id bigserial PRIMARY KEY, seller bigint NOT NULL REFERENCES seller, buyer bigint NOT NULL REFERENCES buyer,
    items int NOT NULL DEFAULT 0
);
CREATE TABLE item (
    id bigserial PRIMARY KEY, seller bigint NOT NULL REFERENCES seller, purchase bigint NOT NULL REFERENCES purchase,
    article bigint NOT NULL REFERENCES article
);
CREATE INDEX purchase_seller ON purchase (seller);
CREATE INDEX purchase_buyer ON purchase (buyer);
CREATE INDEX item_seller ON item (seller);
CREATE INDEX item_purchase ON item (purchase);
CREATE INDEX item_article ON item (article);
INSERT INTO seller SELECT n, 'seller ' || n FROM generate_series(0, 99) n;
INSERT INTO buyer SELECT n, n % 100, 'buyer ' || n FROM generate_series(0, 2999) n;
INSERT INTO article SELECT n, 100 + n FROM generate_series(0, 2999) n;
ANALYZE seller, buyer, article;
