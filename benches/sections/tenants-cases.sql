-- Each title ends with its number of repetitions, and :n counts them. Cases that write come last.

-- # a contact by a unique index: 100
SELECT id, surname FROM contact WHERE iban = 'DE' || 7000000 + :n
-- # an invoice with its items: 100
SELECT v.total, t.article, t.cents FROM invoice v JOIN item t ON t.invoice = v.id WHERE v.id = md5('invoice :n')::uuid
-- # a page of the largest firm: 30
SELECT v.id, v.total, c.surname FROM invoice v JOIN contact c ON c.id = v.contact
WHERE v.firm = 1 ORDER BY v.issued DESC LIMIT 40 OFFSET 40 * :n
-- # debts of a middling firm, by its name: 20
SELECT v.contact, sum(v.total) FROM firm f JOIN invoice v ON v.firm = f.id
WHERE f.subdomain = 'firm-' || 8 + :n AND NOT v.is_paid GROUP BY v.contact
-- # two indexes at once: 20
SELECT id, total FROM invoice WHERE firm = 3 + :n % 2 AND clerk = :n
-- # a week of scattered rows: 10
SELECT address ->> 'city', sum(total) FROM invoice
WHERE issued BETWEEN timestamptz '2029-03-01' + :n * interval '7 days'
                 AND timestamptz '2029-03-08' + :n * interval '7 days'
GROUP BY 1 ORDER BY 2 DESC, 1 LIMIT 10
-- # buyers of an article, over three tables: 20
SELECT DISTINCT c.iban FROM item t JOIN invoice v ON v.id = t.invoice JOIN contact c ON c.id = v.contact
WHERE t.article = 100 + :n
-- # a page in German order: 10
SELECT surname FROM contact WHERE firm <= 2 ORDER BY surname LIMIT 30 OFFSET 30 * :n
-- # a report over all items: 3
SELECT v.clerk, sum(t.cents) FROM invoice v JOIN item t ON t.invoice = v.id WHERE t.article <> :n GROUP BY v.clerk
-- # a page under a policy: 30
SET LOCAL ROLE bookkeeper; SET LOCAL billing.firm = ':n';
SELECT id, total FROM invoice ORDER BY issued DESC LIMIT 40
-- # a join under two policies: 10
SET LOCAL ROLE bookkeeper; SET LOCAL billing.firm = '2:n';
SELECT sum(t.cents) FROM invoice v JOIN item t ON t.invoice = v.id
-- # the latest rows of 12 partitions: 30
SELECT id, outcome FROM mail WHERE firm = :n ORDER BY sent DESC LIMIT 15
-- # counts of five days: 30
SELECT outcome, count(*) FROM mail
WHERE sent >= timestamptz '2029-01-01' + :n * interval '7 days'
  AND sent < timestamptz '2029-01-06' + :n * interval '7 days'
GROUP BY outcome
-- # insert a row with a foreign key: 100
INSERT INTO item VALUES (md5('single :n')::uuid, md5('invoice :n')::uuid, 1, 100)
-- # insert 1,000 rows with random keys: 10
INSERT INTO item SELECT md5('batch :n ' || t)::uuid, md5('invoice ' || 1 + (t * 149 + :n) % :invoices)::uuid, t, 100
FROM generate_series(1, 1000) t
-- # update a firm's rows: 10
UPDATE invoice SET is_paid = true, clerk = 0 WHERE firm = 32 + :n
-- # delete the 500 oldest, with their items: 10
DELETE FROM invoice WHERE id = ANY (ARRAY(SELECT id FROM invoice ORDER BY issued LIMIT 500))
