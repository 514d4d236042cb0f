#!/bin/bash
# EclipseLink (Java, JPA) makes its schema, lends books to four threads under row locks, and calls stored routines.
. "$(dirname "$0")/../common.sh"
from_debian default-jdk-headless libeclipselink-java libpostgresql-jdbc-java
new_database
watch_errors
# The schema generator finds out by trying whether an object exists.
expect_error '42P01 relation "(book|loan|book_subjects|sequence)" does not exist'
sql <<'END'
CREATE FUNCTION fee(days int, OUT cents int, OUT currency text) LANGUAGE sql AS $$ SELECT 20 * days, 'EUR' $$;
CREATE FUNCTION titles() RETURNS refcursor LANGUAGE plpgsql AS $$
    DECLARE found refcursor; BEGIN OPEN found FOR SELECT title FROM book; RETURN found; END $$;
CREATE PROCEDURE count_loans(OUT total int) LANGUAGE plpgsql AS $$ BEGIN total := count(*) FROM loan; END $$;
END
cp -r "$files/META-INF" .
export CLASSPATH=$(printf '/usr/share/java/%s.jar:' eclipselink org.eclipse.persistence.jpa.jpql eclipselink-jpa-2.1-spec postgresql).
step compile javac -proc:none -d . "$files/Library.java"
step "four readers borrow" java -XX:TieredStopAtLevel=1 Library
