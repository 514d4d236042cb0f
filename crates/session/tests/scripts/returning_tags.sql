# A write counts its rows also when RETURNING shows an oid as a name.

create table t (a int primary key)
----
CREATE TABLE

insert into t values (1) returning tableoid::regclass as source
----
[source]
t
INSERT 0 1

delete from t returning pg_typeof(a) as kind
----
[kind]
integer
DELETE 1
