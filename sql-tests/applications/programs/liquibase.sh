#!/bin/bash
# Liquibase (Java): four deployments race to migrate, and a changelog made from the result builds the schema again.
. "$(dirname "$0")/../common.sh"
from_debian default-jdk-headless
from_npm liquibase@4.28.1
new_database
watch_errors
expect_error '42P01 relation "(public.)?databasechangelog'
cp "$files/changelog.yaml" .
export LIQUIBASE_COMMAND_URL=$JDBC_URL LIQUIBASE_CHANGELOG_LOCK_POLL_RATE=1 JAVA_OPTS=-XX:TieredStopAtLevel=1
liquibase() { bash node_modules/liquibase/dist/liquibase/liquibase "$@"; }
update() { liquibase update --changelog-file changelog.yaml; }
columns() { sql -c "SELECT table_name, column_name, data_type, is_nullable FROM information_schema.columns
    WHERE table_schema = 'public' ORDER BY 1, 2"; }

step "the first change" liquibase update-count 1 --changelog-file changelog.yaml
step "four deployments" together update
expect "changes applied" 3 "$(sql -c 'SELECT count(*) FROM databasechangelog')"
expect residents 'Ada Byron|London' "$(sql -c 'TABLE residents')"
step "roll back" liquibase rollback-count 1 --changelog-file changelog.yaml
before=$(columns)
step "generate a changelog" liquibase generate-changelog --changelog-file generated.yaml
step "drop all" liquibase drop-all
step "apply the generated changelog" liquibase update --changelog-file generated.yaml
expect columns "$before" "$(columns)"
