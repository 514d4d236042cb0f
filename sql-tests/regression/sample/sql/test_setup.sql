\getenv abs_srcdir PG_ABS_SRCDIR
CREATE TABLE numbers (n int PRIMARY KEY, name text);
\set filename :abs_srcdir '/data/numbers.data'
COPY numbers FROM :'filename';
