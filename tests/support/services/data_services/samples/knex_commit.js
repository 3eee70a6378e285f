// Knex with an explicit commit, which hides its error.
const knex = require("knex")({ client: "pg" });
const { TRANSFER, withClient, serve } = require("./serving");

// begin weak
async function transaction(work, options) {
  const trx = await knex.transaction(options); // calls: BEGIN
  await work(trx);
  await trx.commit(); // calls: COMMIT
}
// end weak

async function transfer(tx) {
  for (const statement of TRANSFER) {
    await tx.raw(statement); // calls: INSERT entries
  }
}

serve({ write: () => withClient((connection) => transaction(transfer, { connection })) });
