#!/bin/bash
# pg-structure (JavaScript) reads a whole schema into objects, with the relations between its tables.
. "$(dirname "$0")/../common.sh"
from_npm pg-structure@7.15.3
new_harbour
watch_errors
cat >read.js <<'END'
require("pg-structure").default(process.env.DATABASE_URL, { includeSchemas: ["public"] }).then((db) => {
    const [ship, visit] = ["ship", "visit"].map((name) => db.tables.get(name));
    const schema = db.schemas.get("public");
    const found = [visit.m2oRelations, ship.indexes, ship.triggers, schema.materializedViews, schema.functions];
    console.log(found.map((list) => list.length).join(" "), ship.columns.get("tons").comment);
});
END
expect structure '2 4 1 1 3 Gross tonnage' "$(node read.js)"
