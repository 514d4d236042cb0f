#!/bin/bash
# Drizzle Kit (JavaScript) pulls a schema, and pushes one of its own twice; the second push changes nothing.
. "$(dirname "$0")/../common.sh"
from_npm drizzle-kit@0.31.11 drizzle-orm@0.45.4 pg@8.23.1
new_harbour
watch_errors
step pull drizzle-kit pull --dialect postgresql --url "$DATABASE_URL" --out pulled
expect_text pulled/schema.ts 'pgTable("visit"' 'pgPolicy("public_quays"' 'pgMaterializedView("traffic"' 'generatedAlwaysAsIdentity'
new_database
cat >schema.ts <<'END'
import { index, integer, jsonb, pgEnum, pgTable, serial, text, timestamp } from "drizzle-orm/pg-core";
export const rank = pgEnum("rank", ["mate", "master"]);
export const crew = pgTable("crew", { id: serial().primaryKey(), name: text().notNull().unique(), rank: rank().default("mate") });
export const watch = pgTable(
    "watch",
    { crew: integer().references(() => crew.id), at: timestamp({ precision: 3 }).defaultNow(), log: jsonb() },
    (table) => [index("watch_by_time").on(table.at.desc())],
);
END
push() { drizzle-kit push --dialect postgresql --url "$DATABASE_URL" --schema schema.ts >"$1"; }
step push push first.log
expect_text first.log 'Changes applied'
step "push again" push second.log
expect_text second.log 'No changes detected'
