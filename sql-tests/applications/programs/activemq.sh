#!/bin/bash
# ActiveMQ (Java) keeps messages in the database: four clients send, the broker restarts, and they receive.
. "$(dirname "$0")/../common.sh"
from_debian default-jdk-headless libactivemq-java libpostgresql-jdbc-java
new_database
watch_errors
# The broker sends all its DDL at every start.
expect_error '(42P07|42701|42704|42P16)'
export CLASSPATH=$(printf '%s:' /usr/share/java/{activemq-{broker,client,jdbc-store,kahadb-store},hawtbuf,geronimo-{jms,j2ee-management}*,slf4j-{api,simple},postgresql}.jar).
step compile javac -d . "$files/Broker.java"
step "four producers" java -XX:TieredStopAtLevel=1 Broker send
expect "stored messages" 200 "$(sql -c 'SELECT count(*) FROM activemq_msgs')"
step "four consumers" java -XX:TieredStopAtLevel=1 Broker receive
expect "messages left" 0 "$(sql -c 'SELECT count(*) FROM activemq_msgs')"
