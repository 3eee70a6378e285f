// Sequelize with its defaults.
const { DATABASE_URL, TIMEOUT_MS, TRANSFER, serve } = require("./serving");

// begin weak
const { Sequelize } = require("sequelize");
const sequelize = new Sequelize(DATABASE_URL);
// end weak

async function transfer(transaction) {
  for (const statement of TRANSFER) {
    await sequelize.query(statement, { transaction }); // calls: INSERT entries
  }
}

async function write() {
  await sequelize.transaction(transfer); // calls: BEGIN, START, COMMIT
}

serve({ write });
