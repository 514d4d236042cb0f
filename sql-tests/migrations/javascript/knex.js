// Knex: `node knex.js up|down|status`, by the folder knex/.
const knex = require("knex");

const db = knex({
  client: "pg",
  connection: process.env.DATABASE_URL,
  migrations: { directory: `${__dirname}/knex`, tableName: "knex_migrations" },
});

async function main(command) {
  if (command === "up") {
    await db.migrate.latest();
  } else if (command === "down") {
    await db.migrate.rollback(undefined, true);
  }
  const [done, open] = await db.migrate.list();
  console.log(`${done.length} done, ${open.length} open`);
  const tables = await db("information_schema.tables").where({ table_schema: "public" }).orderBy("table_name");
  for (const { table_name: name } of tables) {
    console.log(name, JSON.stringify(await db(name).columnInfo()));
  }
}

main(process.argv[2]).finally(() => db.destroy());
