// Clients with timeouts. Usage: node timeout_clients.js LIBRARY PORT SAFEGUARD, where SAFEGUARD is 1 or 0.
// Each line of input names a step, whose outcome is printed as one line.
"use strict";

const { createInterface } = require("node:readline");
const { setTimeout: sleep } = require("node:timers/promises");
const { Redis } = require("ioredis");
const { Pool } = require("pg");

const TIMEOUT_MS = 2000;
const POLL_MS = 50;
const [library, port, safeguard] = process.argv.slice(2);
const hasSafeguard = safeguard === "1";

function postgresSteps() {
  const pool = new Pool({
    connectionString: `postgresql://shop@127.0.0.1:${port}/postgres`,
    query_timeout: TIMEOUT_MS,
    connectionTimeoutMillis: 10 * TIMEOUT_MS,
    idleTimeoutMillis: 0,
  });
  async function transaction(...statements) {
    const client = await pool.connect();
    try {
      for (const statement of ["BEGIN", ...statements, "COMMIT"]) await client.query(statement);
      client.release();
    } catch (error) {
      await client.query("ROLLBACK").catch(console.error);
      client.release(hasSafeguard);
      throw error;
    }
  }
  return {
    write: () => transaction("INSERT INTO entries VALUES (-5)", "INSERT INTO entries VALUES (5)"),
    read: () => transaction("SELECT 1"),
  };
}

function redisSteps() {
  const redis = new Redis(Number(port), "127.0.0.1", {
    commandTimeout: TIMEOUT_MS,
    socketTimeout: TIMEOUT_MS,
    ...(hasSafeguard && { maxRetriesPerRequest: 0 }),
  });
  redis.on("error", console.error);
  return {
    write: () => redis.incr("counter"),
    read: async () => {
      while (redis.status !== "ready") await sleep(POLL_MS);
      await redis.get("counter");
    },
  };
}

(async () => {
  const steps = library === "ioredis" ? redisSteps() : postgresSteps();
  for await (const name of createInterface({ input: process.stdin })) {
    console.log(await steps[name]().then(() => "ok", (error) => error.message));
  }
  process.exit(0);
})();
