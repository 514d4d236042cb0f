// TypeORM: `node typeorm.js sync|alter|drop` brings the database to what the entities say.
const { DataSource, EntitySchema } = require("typeorm");

function entities(later) {
  const Kitchen = new EntitySchema({
    name: "Kitchen",
    columns: {
      id: { type: "int", primary: true, generated: "increment" },
      name: { type: "varchar", length: 50, unique: true },
      kind: { type: "enum", enum: later ? ["hot", "cold", "mixed"] : ["hot", "cold"], default: "hot" },
      open: { type: "boolean", default: true },
      since: { type: "timestamp with time zone", createDate: true },
      tags: { type: "text", array: true, default: [] },
    },
    relations: { dishes: { type: "one-to-many", target: "Dish", inverseSide: "kitchen" } },
  });
  const Dish = new EntitySchema({
    name: "Dish",
    columns: {
      id: { type: "uuid", primary: true, generated: "uuid" },
      title: { type: "varchar", length: 80 },
      origin: { type: "varchar", length: later ? 200 : 40, nullable: true },
      price: { type: "numeric", precision: 8, scale: 2, default: 0 },
      hours: { type: "time", precision: 0, nullable: true },
      ...(later ? { spicy: { type: "smallint", nullable: true, comment: "0 to 5" } } : {}),
    },
    indices: [{ name: "dish_title", columns: ["title"] }],
    checks: [{ name: "dish_price", expression: '"price" >= 0' }],
    relations: {
      kitchen: { type: "many-to-one", target: "Kitchen", inverseSide: "dishes", onDelete: "CASCADE" },
      parts: { type: "many-to-many", target: "Dish", joinTable: true },
    },
  });
  const Cheap = new EntitySchema({
    name: "Cheap",
    type: "view",
    expression: 'SELECT "id", "title" FROM "dish" WHERE "price" < 5',
    columns: { id: { type: "uuid" }, title: { type: "varchar" } },
  });
  return [Kitchen, Dish, Cheap];
}

async function main(command) {
  const db = new DataSource({
    type: "postgres",
    url: process.env.DATABASE_URL,
    entities: entities(command !== "sync"),
    synchronize: false,
  });
  await db.initialize();
  try {
    if (command === "drop") {
      await db.dropDatabase();
      return;
    }
    await db.synchronize();
    // What is left to do: nothing.
    const left = await db.driver.createSchemaBuilder().log();
    console.log(left.upQueries.map((q) => q.query).join("\n") || "no differences");
    if (command === "sync") {
      const kitchen = await db.getRepository("Kitchen").save({ name: "north", tags: ["a", "b"] });
      const soup = await db.getRepository("Dish").save({ title: "Soup", price: 4.5, kitchen, hours: "11:30" });
      await db.getRepository("Dish").save({ title: "Menu", price: 14, kitchen, parts: [soup] });
    }
    const found = await db.getRepository("Kitchen").find({ relations: { dishes: { parts: true } } });
    const dishes = found.flatMap((k) => k.dishes.map((d) => [d.title, d.price, d.hours, d.parts.length]));
    console.log(JSON.stringify(dishes.sort()), await db.getRepository("Cheap").count());
  } finally {
    await db.destroy();
  }
}

main(process.argv[2]);
