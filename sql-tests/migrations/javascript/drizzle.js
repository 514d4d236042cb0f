// Drizzle: `node drizzle.js push|alter|drop` brings the database to what drizzle/schema.js says, by drizzle-kit.
const { execFileSync } = require("child_process");
const { eq, sql } = require("drizzle-orm");
const { drizzle } = require("drizzle-orm/node-postgres");

const command = process.argv[2];
process.env.DRIZZLE_LATER = command === "push" ? "" : "yes";
const { shelves, jars, stock } = require("./drizzle/schema");

// drizzle-kit ends with status 0 whatever the server has refused, so its words are looked at.
function push(expected) {
  const kit = `${process.env.NODE_PATH}/drizzle-kit/bin.cjs`;
  const options = ["--dialect=postgresql", "--schema=drizzle/schema.js", `--url=${process.env.DATABASE_URL}`];
  const only = "--tablesFilter=drizzle_*";
  const said = execFileSync("node", [kit, "push", ...options, only], { cwd: __dirname, encoding: "utf8" });
  if (!said.includes(expected)) throw new Error(said);
}

async function main(db) {
  if (command === "drop") {
    await db.execute(sql`DROP TABLE drizzle_jars, drizzle_shelves CASCADE; DROP TYPE drizzle_taste`);
    return;
  }
  push("Changes applied");
  push("No changes detected");
  if (command === "push") {
    const [shelf] = await db.insert(shelves).values({ name: "top" }).returning();
    await db.insert(jars).values(["plum", "quince"].map((label) => ({ label, shelf: shelf.id, facts: { year: 2020 } })));
  }
  console.log(JSON.stringify(await db.select().from(jars).innerJoin(shelves, eq(jars.shelf, shelves.id)).orderBy(jars.id)));
  console.log(JSON.stringify(await db.select().from(stock)));
}

const db = drizzle(process.env.DATABASE_URL);
main(db).finally(() => db.$client.end());
