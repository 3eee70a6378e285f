// Sequelize with a hook that also runs when COMMIT has failed.
const { randomUUID } = require("node:crypto");
const { Sequelize } = require("sequelize");
const { DATABASE_URL, TIMEOUTS, TRANSFER, post, serve } = require("./serving");

// begin weak
async function commitAndNotify(work, notify) {
  await sequelize.transaction((transaction) => { // calls: COMMIT
    transaction.afterCommit(notify);
    return work(transaction);
  });
}
// end weak

// The pool would otherwise keep a connection to a server that has become read-only.
const sequelize = new Sequelize(DATABASE_URL, { logging: false, dialectOptions: TIMEOUTS, pool: { maxUses: 1 } });

async function transfer(transaction) {
  for (const statement of TRANSFER) {
    await sequelize.query(statement, { transaction }); // calls: INSERT entries
  }
}

serve({ write: () => commitAndNotify(transfer, () => post("/receipts", randomUUID())) });
