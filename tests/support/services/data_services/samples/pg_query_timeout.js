// node-postgres with only a query timeout, which also drops the ROLLBACK.
const { DATABASE, TIMEOUT_MS, TRANSFER, serve } = require("./serving");

// begin weak
const pg = require("pg");
const pool = new pg.Pool({ ...DATABASE, query_timeout: TIMEOUT_MS });
pool.on("error", console.error);
pool.on("connect", (client) => client.on("error", console.error));

async function transaction(work) {
  const client = await pool.connect();
  try {
    await client.query("BEGIN"); // calls: BEGIN
    await work(client);
    await client.query("COMMIT"); // calls: COMMIT
  } catch (error) {
    await client.query("ROLLBACK").catch(console.error);
    throw error;
  } finally {
    client.release();
  }
}
// end weak

async function transfer(tx) {
  for (const statement of TRANSFER) {
    await tx.query(statement); // calls: INSERT entries
  }
}

serve({ write: () => transaction(transfer) });
