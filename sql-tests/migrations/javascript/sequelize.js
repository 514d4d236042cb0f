// Sequelize: `node sequelize.js sync|alter|drop` brings the database to what the models say.
const { DataTypes, Sequelize } = require("sequelize");

const db = new Sequelize(process.env.DATABASE_URL, { dialect: "postgres", logging: false });

function models(later) {
  const Team = db.define("Team", {
    name: { type: DataTypes.STRING(60), allowNull: false, unique: true },
    league: { type: DataTypes.ENUM("first", "second"), defaultValue: "second" },
    founded: DataTypes.DATEONLY,
    colours: DataTypes.ARRAY(DataTypes.STRING),
  });
  const Player = db.define(
    "Player",
    {
      id: { type: DataTypes.UUID, defaultValue: DataTypes.UUIDV4, primaryKey: true },
      name: { type: DataTypes.STRING, allowNull: false, comment: "As on the shirt." },
      number: later ? DataTypes.INTEGER : DataTypes.SMALLINT,
      ...(later ? { weight: { type: DataTypes.DECIMAL(5, 2), defaultValue: 70 } } : {}),
    },
    { indexes: [{ fields: ["TeamId", "number"], unique: true, name: "player_number" }], paranoid: true }
  );
  Team.hasMany(Player, { onDelete: "CASCADE" });
  Player.belongsTo(Team);
  const Match = db.define("Match", { at: DataTypes.DATE, score: DataTypes.STRING(5) });
  Team.belongsToMany(Match, { through: "Played" });
  Match.belongsToMany(Team, { through: "Played" });
  return { Team, Player, Match };
}

async function main(command) {
  const { Team, Player, Match } = models(command !== "sync");
  if (command === "drop") {
    await db.drop({});
    await db.query('DROP TYPE IF EXISTS "enum_Teams_league"');
    return;
  }
  await db.sync({ alter: command === "alter" });
  if (command === "sync") {
    const team = await Team.create({ name: "Blue", colours: ["blue", "white"], founded: "1901-02-03" });
    await Player.bulkCreate([1, 2, 3].map((number) => ({ name: `Player ${number}`, number, TeamId: team.id })));
    await team.addMatch(await Match.create({ at: new Date(0), score: "1:0" }));
    await Player.destroy({ where: { number: 3 } });
  }
  const teams = await Team.findAll({ include: [Player, Match], order: [[Player, "number"]] });
  console.log(JSON.stringify(teams.map((t) => [t.id, t.league, t.Players.map((p) => p.number), t.Matches.length])));
  console.log(JSON.stringify(await db.getQueryInterface().describeTable("Players")));
}

main(process.argv[2]).finally(() => db.close());
