#!/bin/bash
# Zapatos (JavaScript) writes TypeScript's types from information_schema.
. "$(dirname "$0")/../common.sh"
from_npm zapatos@6.6.1 pg@8.23.1 typescript@5
new_harbour
watch_errors
echo '{"db": {"connectionString": "{{DATABASE_URL}}"}, "outDir": "."}' >zapatosconfig.json
step generate zapatos
expect_text zapatos/schema.d.ts 'export namespace traffic' "'ship_by_name'" 'Gross tonnage' 'PgCall_sign' 'Generated column'
