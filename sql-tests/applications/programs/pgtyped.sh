#!/bin/bash
# PgTyped (JavaScript) describes statements, and follows their columns into the catalog for nullability.
. "$(dirname "$0")/../common.sh"
from_npm @pgtyped/cli@2.4.3 typescript@5
new_harbour
watch_errors
mkdir src
cat >src/visits.sql <<'END'
/* @name Arrivals */
SELECT s.name, s.tons, s.carries, v.arrives, v.leaves FROM visit v JOIN ship s ON s.id = v.ship_id WHERE v.quay = :quay;
/* @name Register */
INSERT INTO ship (name, flags) VALUES (:name, :flags) RETURNING id, is_large;
END
echo '{"srcDir": "src", "failOnError": true, "transforms": [{"mode": "sql", "include": "*.sql"}]}' >config.json
step generate pgtyped --config config.json --uri "$DATABASE_URL"
expect_text src/visits.ts 'name: string;' 'tons: number | null;' 'arrives: Date;' 'carries: cargo;' 'id: number;' \
    'flags?: stringArray' 'Gross tonnage'
