// Knex with only a query timeout.
const { DATABASE, TIMEOUT_MS, TRANSFER, serve } = require("./serving");

// begin weak
const Knex = require("knex");
const knex = Knex({ client: "pg", connection: { ...DATABASE, query_timeout: TIMEOUT_MS } });

async function transaction(work) {
  return await knex.transaction(work); // calls: BEGIN, START, COMMIT
}
// end weak

async function transfer(tx) {
  for (const statement of TRANSFER) {
    await tx.raw(statement); // calls: INSERT entries
  }
}

serve({ write: () => transaction(transfer) });
