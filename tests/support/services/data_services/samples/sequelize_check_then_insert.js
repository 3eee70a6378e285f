// A name that Sequelize looks up before inserting it, without a constraint.
const { sequelize, serve } = require("./sequelize_shop");
const { AlreadyDoneError } = require("./serving");

// begin weak
const { DataTypes } = require("sequelize");

const Member = sequelize.define("member", { name: DataTypes.STRING });

async function addMember(name) {
  if (await Member.findOne({ where: { name } })) throw new AlreadyDoneError(); // calls: SELECT members
  await Member.create({ name }); // calls: INSERT members
}
// end weak

serve(addMember);
