exports.up = async (knex) => {
  await knex.schema.createTable("cellars", (t) => {
    t.increments("id");
    t.string("name", 80).notNullable().unique();
    t.enu("climate", ["dry", "damp"], { useNative: true, enumName: "climate" }).defaultTo("dry");
    t.timestamps(true, true);
  });
  await knex.schema.createTable("bottles", (t) => {
    t.bigIncrements("id");
    t.integer("cellar_id").unsigned().references("id").inTable("cellars").onDelete("CASCADE");
    t.uuid("mark").defaultTo(knex.fn.uuid());
    t.decimal("price", 8, 2).index();
    t.json("label");
    t.specificType("grapes", "text[]");
    t.enu("size", ["half", "full", "magnum"]).notNullable().defaultTo("full");
    t.comment("What is drunk.");
  });
};
exports.down = async (knex) => {
  await knex.schema.dropTable("bottles");
  await knex.schema.dropTable("cellars");
  await knex.raw("DROP TYPE climate");
};
