// The tables of drizzle.js: at first, and with DRIZZLE_LATER as they are after a change.
const { sql } = require("drizzle-orm");
const pg = require("drizzle-orm/pg-core");

const later = Boolean(process.env.DRIZZLE_LATER);

const taste = pg.pgEnum("drizzle_taste", later ? ["sweet", "sour", "bitter"] : ["sweet", "sour"]);

const shelves = pg.pgTable("drizzle_shelves", {
  id: pg.serial("id").primaryKey(),
  name: pg.varchar("name", { length: later ? 80 : 40 }).notNull().unique(),
});

const jars = pg.pgTable(
  "drizzle_jars",
  {
    id: pg.integer("id").primaryKey().generatedAlwaysAsIdentity(),
    shelf: pg.integer("shelf").notNull().references(() => shelves.id, { onDelete: "cascade" }),
    label: pg.text("label").notNull(),
    taste: taste("taste").default("sweet"),
    facts: pg.jsonb("facts"),
    ...(later ? { grams: pg.integer("grams").notNull().default(250) } : {}),
  },
  (jar) => [
    pg.index("drizzle_jars_label").on(jar.label),
    ...(later ? [pg.check("drizzle_jars_grams", sql`${jar.grams} > 0`)] : []),
  ]
);

const stock = pg
  .pgView("drizzle_stock", { shelf: pg.integer("shelf"), jars: pg.bigint("jars", { mode: "number" }) })
  .as(sql`SELECT shelf, count(*) AS jars FROM drizzle_jars GROUP BY shelf`);

module.exports = { taste, shelves, jars, stock };
