#!/bin/bash
# Quartz (Java): a cluster of four schedulers shares jobs through the database, and fires each trigger once.
. "$(dirname "$0")/../common.sh"
from_debian default-jdk-headless libquartz2-java libpostgresql-jdbc-java unzip
new_database
watch_errors
schema() { unzip -p /usr/share/java/quartz2.jar '*/tables_postgres.sql' | sql; }
step schema schema
sql -c 'CREATE TABLE fired (name text, count int)'
export CLASSPATH=$(printf '/usr/share/java/%s.jar:' quartz2 HikariCP slf4j-{api,simple} postgresql).
step compile javac -d . "$files/Cluster.java"
step "four schedulers" java -XX:TieredStopAtLevel=1 Cluster
expect "triggers, and the count in each job's data" '40|40|4' "$(sql -c 'SELECT count(*), count(DISTINCT name), max(count) FROM fired')"
expect "triggers left" 0 "$(sql -c 'SELECT count(*) FROM qrtz_triggers')"
