// node-postgres without listeners for errors.
const pg = require("pg");
const { DATABASE, TIMEOUT_MS, serve } = require("./serving");

const pool = new pg.Pool({ ...DATABASE, query_timeout: TIMEOUT_MS, connectionTimeoutMillis: TIMEOUT_MS });
// begin weak
// end weak

async function order() {
  await pool.query("INSERT INTO entries VALUES (0)"); // calls: INSERT entries
}

serve({ write: order });
