#!/bin/bash
# Meltano's tap-postgres (Python) discovers tables, and copies one whole and then by increments.
. "$(dirname "$0")/../common.sh"
from_pypi meltanolabs-tap-postgres==0.10.0
new_harbour
watch_errors
echo '{"host": "'$PGHOST'", "port": '$PGPORT', "user": "'$PGUSER'", "password": "none", "database": "'$PGDATABASE'",
    "filter_schemas": ["public"]}' >config.json
discover() { tap-postgres --config config.json --discover >found.json; }
step discover discover
python - <<'END'
import json
found = json.load(open("found.json"))
[visit] = [stream for stream in found["streams"] if stream["tap_stream_id"] == "public-visit"]
assert visit["key_properties"] == ["id"], visit
visit.update(replication_method="INCREMENTAL", replication_key="id")
for entry in visit["metadata"]:
    entry["metadata"]["selected"] = True
json.dump({"streams": [visit]}, open("catalog.json", "w"))
END
copy() { tap-postgres --config config.json --catalog catalog.json "${@:2}" >"$1"; }
step copy copy first.jsonl
expect rows 200 "$(grep -c '"RECORD"' first.jsonl)"
grep '"STATE"' first.jsonl | tail -1 | python -c 'import json, sys; print(json.dumps(json.load(sys.stdin)["value"]))' >state.json
sql -c "INSERT INTO visit (ship_id, quay, number) VALUES (1, 'A', 1), (2, 'A', 2)"
step "copy the increment" copy second.jsonl --state state.json
# The last row of the first copy comes again.
expect rows 3 "$(grep -c '"RECORD"' second.jsonl)"
