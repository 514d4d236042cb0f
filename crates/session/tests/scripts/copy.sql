create table t (a int primary key, b text, c float8)
----
CREATE TABLE

copy t from stdin
\copy
1	one	1.5
2	\N	2
3	tab\there	-3e10
----
COPY IN 3
COPY 3

select * from t order by a
----
[a | b | c]
1 | one | 1.5
2 | NULL | 2
3 | tab	here | -30000000000
SELECT 3

copy t (a, b) from stdin with (format csv, header)
\copy
a,b
4,"quoted, ""text"""
5,
----
COPY IN 2
COPY 2

copy t to stdout
----
COPY OUT 3
1	one	1.5
2	\N	2
3	tab\there	-30000000000
4	quoted, "text"	\N
5	\N	\N
COPY 5

copy (select b, a from t where a > 3 order by a) to stdout with (format csv, header)
----
COPY OUT 2
b,a
"quoted, ""text""",4
,5
COPY 2

begin read only; copy (select a from t where a = 4) to stdout; commit
----
BEGIN
COPY OUT 1
4
COPY 1
COMMIT

copy t from stdin
\copy
6	six
----
COPY IN 3
ERROR 22P04: missing data for column "c"

copy t from stdin
\copy
x	six	1
----
COPY IN 3
ERROR 22P02: invalid input syntax for type integer: "x"

copy t from stdin
\copy
1	dup	1
----
COPY IN 3
ERROR 23505: duplicate key value violates unique constraint "t_pkey"
DETAIL: Key (a)=(1) already exists.

begin; truncate t; copy t from stdin; commit
\copy
9	nine	9
----
BEGIN
TRUNCATE TABLE
COPY IN 3
COPY 1
COMMIT

select * from t
----
[a | b | c]
9 | nine | 9
SELECT 1

create table person (id int primary key, name text, born date)
----
CREATE TABLE

copy person from stdin (format csv, header)
\copy
id;name;born
1;Ada;1815-12-10
----
COPY IN 3
ERROR 22P02: invalid input syntax for type integer: "1;Ada;1815-12-10"
HINT: The line has semicolons between its fields. Use the option DELIMITER ';'.

copy person from stdin (format csv, header)
\copy
People
id,name,born
1,Ada,1815-12-10
----
COPY IN 3
ERROR 22P02: invalid input syntax for type integer: "id"
HINT: Line 2 holds the names of the columns, and HEADER skips only line 1. Remove the lines above it.

copy person from stdin (format csv, header)
\copy
id,name,born
1,Ada,1815-12-10
,,
----
COPY IN 3
ERROR 23502: null value in column "id" of relation "person" violates not-null constraint
DETAIL: Failing row contains (null, null, null).
HINT: Line 3 is empty. Remove empty lines from the data.

copy person from stdin (format csv, header)
\copy
born,id,name
1815-12-10,1,Ada
----
COPY IN 3
ERROR 22P02: invalid input syntax for type integer: "1815-12-10"
HINT: The header has 3 fields (born, id, name), and COPY reads 3 columns in the order (id, name, born). List the file's columns behind the table's name.

copy person from stdin (format csv, header)
\copy
id,name,born,
1,Ada,1815-12-10,
----
COPY IN 3
ERROR 22P04: extra data after last expected column
HINT: The header has 4 fields (id, name, born, ), and COPY reads 3 columns in the order (id, name, born). List the file's columns behind the table's name.

copy person from stdin (format csv, header)
\copy
id,born
1,1815-12-10
----
COPY IN 3
ERROR 22P04: missing data for column "born"
HINT: The header has 2 fields (id, born), and COPY reads 3 columns in the order (id, name, born). List the file's columns behind the table's name.

copy person from stdin (format csv, header)
\copy
id,name,born
1,Ada,soon
----
COPY IN 3
ERROR 22007: invalid input syntax for type date: "soon"

create domain positive as int check (value > 0)
----
CREATE DOMAIN

create table lenient (a positive, b text default 'none', c int[])
----
CREATE TABLE

copy lenient from stdin with (format csv, default 'auto', on_error ignore, log_verbosity silent, force_null *)
\copy
1,auto,{1}
x,auto,{2}
-3,auto,{3}
4,"auto",{
5,"auto",""
----
COPY IN 3
COPY 2

select * from lenient order by a
----
[a | b | c]
1 | none | {1}
5 | auto | NULL
SELECT 2

copy lenient from stdin with (format csv, on_error ignore, reject_limit 1)
\copy
x,,
y,,
----
COPY IN 3
ERROR 22P02: skipped more than REJECT_LIMIT (1) rows due to data type incompatibility

create view doubled as select a::int * 2 as twice from lenient
----
CREATE VIEW

create function halve() returns trigger language plpgsql as 'begin insert into lenient values (new.twice / 2); return new; end'
----
CREATE FUNCTION

create trigger halve instead of insert on doubled for each row execute function halve()
----
CREATE TRIGGER

copy doubled from stdin
\copy
14
----
COPY IN 1
COPY 1

select * from doubled order by 1
----
[twice]
2
10
14
SELECT 3
