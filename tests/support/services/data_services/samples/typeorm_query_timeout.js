// TypeORM with only a query timeout.
const { DATABASE_URL, TIMEOUT_MS, TRANSFER, serve } = require("./serving");

// begin weak
const { DataSource } = require("typeorm");
const source = new DataSource({ type: "postgres", url: DATABASE_URL, extra: { query_timeout: TIMEOUT_MS } });

async function transaction(work) {
  return await source.transaction(work); // calls: BEGIN, START, COMMIT
}
// end weak

async function transfer(tx) {
  for (const statement of TRANSFER) {
    await tx.query(statement); // calls: INSERT entries
  }
}

source.initialize().then(() => serve({ write: () => transaction(transfer) }));
