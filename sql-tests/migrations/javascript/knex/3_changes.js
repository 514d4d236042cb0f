exports.up = async (knex) => {
  await knex.schema.alterTable("bottles", (t) => {
    t.renameColumn("mark", "code");
    t.integer("year");
    t.string("note", 100).defaultTo("none");
  });
  await knex.schema.alterTable("bottles", (t) => {
    t.string("note", 200).notNullable().defaultTo("").alter();
    t.dropForeign("cellar_id");
    t.foreign("cellar_id", "bottles_in").references("cellars.id").deferrable("deferred");
    t.unique(["cellar_id", "code"], { indexName: "bottle_once" });
    t.index(["year", "price"], "bottles_by_year");
    t.check("price >= 0", undefined, "price_positive");
  });
  await knex("bottles").update({ year: knex.raw("1990 + id % 30") });
  await knex.schema.createView("dear", (v) => {
    v.columns(["id", "price"]);
    v.as(knex("bottles").select("id", "price").where("price", ">", 20));
  });
  await knex.schema.renameTable("cellars", "vaults");
};
exports.down = async (knex) => {
  await knex.schema.renameTable("vaults", "cellars");
  await knex.schema.dropView("dear");
  await knex.schema.alterTable("bottles", (t) => {
    t.dropChecks("price_positive");
    t.dropIndex(["year", "price"], "bottles_by_year");
    t.dropUnique(["cellar_id", "code"], "bottle_once");
    t.dropForeign("cellar_id", "bottles_in");
    t.dropColumns("note", "year");
    t.renameColumn("code", "mark");
  });
};
