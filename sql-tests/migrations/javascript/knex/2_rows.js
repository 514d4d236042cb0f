exports.up = async (knex) => {
  const [cellar] = await knex("cellars").insert({ name: "north" }).returning("id");
  const rows = Array.from({ length: 200 }, (_, n) => ({
    cellar_id: cellar.id,
    price: n / 4,
    label: JSON.stringify({ year: 1990 + (n % 30) }),
    grapes: ["riesling", "silvaner"],
  }));
  await knex.batchInsert("bottles", rows, 50);
  await knex("cellars").insert({ name: "north", climate: "damp" }).onConflict("name").merge(["climate"]);
};
exports.down = async (knex) => {
  await knex("bottles").delete();
  await knex("cellars").delete();
};
