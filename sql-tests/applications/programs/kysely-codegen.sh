#!/bin/bash
# kysely-codegen (JavaScript) writes the types of all tables and views.
. "$(dirname "$0")/../common.sh"
from_conda nodejs 22
from_npm kysely-codegen@0.20.0 kysely@0.28 pg@8.23.1 typescript@5
new_harbour
watch_errors
step generate kysely-codegen --dialect postgres --url "$DATABASE_URL" --out-file harbour.d.ts
expect_text harbour.d.ts 'export interface InPort' '"box" | "bulk" | "liquid"' 'Gross tonnage' 'id: Generated<Int8>'
! grep -q Tide2030 harbour.d.ts || fail "a partition was taken for a table"
