// Transactions through the pool of node-postgres.
const { Pool } = require("pg");
const { setTimeout: sleep } = require("timers/promises");

const [host, port] = process.argv.slice(2);
const pool = new Pool({ host, port, user: "shop", database: "postgres", max: 3, idleTimeoutMillis: 0, query_timeout: 5000 });
pool.on("error", (error) => console.log(`error ${error}`));

async function work() {
  for (;;) {
    const startedAt = Date.now();
    let client;
    try {
      client = await pool.connect();
      await client.query("BEGIN");
      const { rows } = await client.query("SELECT pg_backend_pid() AS backend");
      await client.query("COMMIT");
      console.log(`ok ${Date.now() - startedAt} ${rows[0].backend}`);
    } catch (error) {
      console.log(`error ${error}`);
    } finally {
      client?.release();
    }
    await sleep(50);
  }
}

for (let worker = 0; worker < 3; worker++) work();
