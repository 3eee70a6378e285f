// pg-promise with only a query timeout.
const { DATABASE, TIMEOUT_MS, TRANSFER, serve } = require("./serving");

// begin weak
const pgp = require("pg-promise")();
const database = pgp({ ...DATABASE, query_timeout: TIMEOUT_MS });

async function transaction(work) {
  return await database.tx(work); // calls: BEGIN, START, COMMIT
}
// end weak

async function transfer(tx) {
  for (const statement of TRANSFER) {
    await tx.none(statement); // calls: INSERT entries
  }
}

serve({ write: () => transaction(transfer) });
