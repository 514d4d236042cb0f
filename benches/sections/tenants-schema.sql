-- A service that sends the invoices of 1,024 firms. Values are computed, so both servers get the same rows.
-- A firm's size is about inverse to its number: firm 1 has 18 % of the contacts and invoices.
SET timezone = 'UTC';
CREATE TABLE firm (id int PRIMARY KEY, subdomain text NOT NULL UNIQUE);
CREATE TABLE contact (
    id uuid PRIMARY KEY, firm int NOT NULL REFERENCES firm, surname text COLLATE "de-x-icu" NOT NULL, iban text NOT NULL
);
CREATE TABLE invoice (
    id uuid PRIMARY KEY, firm int NOT NULL REFERENCES firm, contact uuid NOT NULL REFERENCES contact,
    clerk int NOT NULL, issued timestamptz NOT NULL, is_paid bool NOT NULL, total numeric(12, 2) NOT NULL,
    address jsonb NOT NULL, terms text NOT NULL
);
CREATE TABLE item (
    id uuid PRIMARY KEY, invoice uuid NOT NULL REFERENCES invoice ON DELETE CASCADE, article int NOT NULL,
    cents int NOT NULL
);
CREATE TABLE mail (id uuid, sent timestamptz, firm int NOT NULL, outcome text NOT NULL, PRIMARY KEY (id, sent))
    PARTITION BY RANGE (sent);
DO $$ BEGIN FOR month IN 1..12 LOOP
    EXECUTE format('CREATE TABLE mail_%s PARTITION OF mail FOR VALUES FROM (%L) TO (%L)',
                   month, make_date(2029, month, 1), make_date(2029, month, 1) + interval '1 month'); END LOOP; END $$;

INSERT INTO firm SELECT f, 'firm-' || f FROM generate_series(1, 1024) f;
INSERT INTO contact
    SELECT md5('contact ' || c)::uuid, 1 + c / 11 % (1 << (c % 11)),
           translate(substr(md5('surname ' || c), 1, 10), '0123456789', 'öÜßRstNlmh'), 'DE' || 7000000 + c
    FROM generate_series(1, :contacts) c;
INSERT INTO invoice
    SELECT md5('invoice ' || v)::uuid, 1 + c / 11 % (1 << (c % 11)), md5('contact ' || c)::uuid, v % 53,
           timestamptz '2029-01-01 00:00+00' + v::bigint * 31000000 / :invoices * interval '1 second',
           v % 37 <> 0, v % 90001 / 100.0, jsonb_build_object('city', 'city ' || c % 400, 'postcode', 10000 + c),
           repeat(md5('terms ' || v), 5)
    FROM (SELECT v, (1 + v::bigint * 104729 % :contacts)::int AS c FROM generate_series(1, :invoices) v) numbered;
INSERT INTO item
    SELECT md5('item ' || t)::uuid, md5('invoice ' || 1 + t % :invoices)::uuid, t % 4999, t % 20011
    FROM generate_series(1, 2 * :invoices) t;
INSERT INTO mail
    SELECT md5('mail ' || m)::uuid,
           timestamptz '2029-01-01 00:00+00' + m::bigint * 31000000 / :invoices * interval '1 second',
           1 + m / 11 % (1 << (m % 11)), CASE WHEN m % 29 = 0 THEN 'bounced' ELSE 'delivered' END
    FROM generate_series(1, :invoices) m;

CREATE INDEX ON contact (firm);
CREATE UNIQUE INDEX ON contact (iban);
CREATE INDEX ON invoice (firm, issued);
CREATE INDEX ON invoice (contact);
CREATE INDEX ON invoice (clerk);
CREATE INDEX ON invoice (issued);
CREATE INDEX ON item (invoice);
CREATE INDEX ON item (article);
CREATE INDEX ON mail (firm, sent);

CREATE ROLE bookkeeper;
GRANT SELECT ON invoice, item TO bookkeeper;
ALTER TABLE invoice ENABLE ROW LEVEL SECURITY;
ALTER TABLE item ENABLE ROW LEVEL SECURITY;
CREATE POLICY of_firm ON invoice USING (firm = current_setting('billing.firm')::int);
CREATE POLICY of_invoice ON item USING (EXISTS (SELECT FROM invoice WHERE invoice.id = item.invoice));
VACUUM ANALYZE;
