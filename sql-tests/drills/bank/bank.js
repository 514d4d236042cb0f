// The client of drills/drivers for node-postgres. Arguments: the port and the number of rounds.

const assert = require("node:assert");
const { Client, DatabaseError } = require("pg");
const Cursor = require("pg-cursor");

const [port, rounds] = process.argv.slice(2).map(Number);
const db = new Client({ host: "127.0.0.1", port, user: "root", database: "defaultdb" });
const move = (...values) =>
  db.query("UPDATE account SET balance = balance + $1, moves = moves + 1 WHERE number = $2", values);

const kinds = {
  lone: (number) => db.query("UPDATE account SET balance = balance + 1 WHERE number = $1", [number]),
  async batch(number) {
    await db.query("BEGIN");
    await move(-5, number);
    await move(5, number + 1);
    await db.query("COMMIT");
  },
  // This driver's cursor has the connection to itself, so the write follows it.
  async cursor(number) {
    await db.query("BEGIN");
    const rows = db.query(new Cursor("SELECT id FROM account ORDER BY id"));
    assert.equal((await rows.read(3)).length + (await rows.read(20)).length, 10);
    await move(0, number);
    await db.query("COMMIT");
  },
};

async function main() {
  await db.connect();
  await db.query("CALL await_others()");
  for (let round = 0; round < rounds; round++) {
    for (const [kind, work] of Object.entries(kinds)) {
      try {
        await work(round % 3);
        console.log(kind, "ok");
      } catch (error) {
        if (!(error instanceof DatabaseError)) throw error;
        console.log(kind, error.code);
        await db.query("ROLLBACK");
      }
    }
  }
  await db.end();
}

main();
