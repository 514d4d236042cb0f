// usage: client.mjs COLUMN STATEMENT...
// Serves one query and watches it as a client. Ends once the client's rows are the table's after each statement.
import { execFileSync } from "node:child_process";
import { createServer } from "node:http";
import { json } from "node:stream/consumers";
import { setTimeout as sleep } from "node:timers/promises";
import * as zero from "@rocicorp/zero";
import { handleQueryRequest } from "@rocicorp/zero/server";

const [column, ...statements] = process.argv.slice(2);
const ship = zero.table("ship").columns({ id: zero.number(), [column]: zero.string().optional() }).primaryKey("id");
const schema = zero.createSchema({ tables: [ship] });
const queries = zero.defineQueries({ ships: zero.defineQuery(() => zero.createBuilder(schema).ship.orderBy("id", "asc")) });

createServer(async (request, response) => {
  const handler = (name, args) => zero.mustGetQuery(queries, name).fn({ args });
  const answer = await handleQueryRequest(handler, schema, await json(request));
  response.setHeader("content-type", "application/json").end(JSON.stringify(answer));
}).listen(new URL(process.env.ZERO_QUERY_URL).port, "127.0.0.1");

const sql = (text) => execFileSync("psql", ["-XAtq", "-v", "ON_ERROR_STOP=1", "-c", text], { encoding: "utf8" });
const cacheURL = `http://127.0.0.1:${process.env.ZERO_PORT}`;

// A client that names a column before the cache knows of it is refused, and starts again.
let view;
function connect() {
  const onUpdateNeeded = () => client.close().then(() => setTimeout(connect, 500));
  const client = new zero.Zero({ cacheURL, schema, kvStore: "mem", onUpdateNeeded });
  view = client.materialize(queries.ships());
}
connect();

for (const statement of ["SELECT 1", ...statements]) {
  sql(statement);
  const wanted = sql(`SELECT id, ${column} FROM ship ORDER BY id`);
  while (view.data.map((row) => `${row.id}|${row[column] ?? ""}\n`).join("") !== wanted) await sleep(100);
}
process.exit(0);
