-- Reads the results of write.sql that pg_dump does not show.
SET enable_seqscan = off;
SELECT count(*), sum(n), twice(21) FROM items WHERE label > '';
SELECT count(*) FROM loaded WHERE pad > '';
SELECT md5(body) FROM restored WHERE title = '2';
SELECT * FROM meridian.check_table('items');
SELECT * FROM moods ORDER BY mood;
SELECT rolpassword FROM pg_authid WHERE rolname = current_database();
SELECT slot_name FROM pg_replication_slots WHERE database = current_database();
SELECT count(*) FROM pg_stats WHERE tablename = 'items';
\c - :DBNAME
SHOW work_mem;
SELECT id FROM items ORDER BY id;
