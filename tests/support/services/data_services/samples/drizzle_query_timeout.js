// Drizzle with only a query timeout.
const { DATABASE, TIMEOUT_MS, TRANSFER, serve } = require("./serving");

// begin weak
const { drizzle } = require("drizzle-orm/node-postgres");
const pg = require("pg");
const pool = new pg.Pool({ ...DATABASE, query_timeout: TIMEOUT_MS });
pool.on("error", console.error);
pool.on("connect", (client) => client.on("error", console.error));

async function transaction(work) {
  return await drizzle(pool).transaction(work); // calls: BEGIN, START, COMMIT
}
// end weak

async function transfer(tx) {
  for (const statement of TRANSFER) {
    await tx.execute(statement); // calls: INSERT entries
  }
}

serve({ write: () => transaction(transfer) });
