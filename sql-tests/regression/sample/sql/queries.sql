-- Ten statements of this folder count, and two of them differ: version() and the lost connection.
COPY numbers FROM stdin;
0	zero;
\.
SELECT * FROM numbers;
SELECT n FROM numbers LIMIT 1;
SELECT 1 / (count(*) - 4) FROM numbers;
EXPLAIN SELECT * FROM numbers;
SELECT version();

-- Both sessions end here, and new ones run the rest.
SELECT pg_terminate_backend(pg_backend_pid()), pg_sleep(5);
SELECT count(*) = 4 AS is_loaded FROM numbers \gset
\if :is_loaded
SELECT name FROM numbers ORDER BY n;
\quit
\endif
SELECT 'not reached';
