// A shop on node:http, pg, ioredis and fetch, with one weakness for each check unless REPAIRED is 1.
"use strict";

const { randomUUID } = require("node:crypto");
const http = require("node:http");
const { setTimeout: sleep } = require("node:timers/promises");
const { Redis } = require("ioredis");
const { Pool } = require("pg");

const REPAIRED = process.env.REPAIRED === "1";
const host = (name) => process.env[`${name}_HOST`] ?? "127.0.0.1";
const PAYMENTS_URL = `http://${host("PAYMENTS")}:${process.env.PAYMENTS_PORT}`;
const TIMEOUT_MS = 1000;
const BACKOFF_MS = [100, 200];
const POLL_MS = 300;
const WISHLIST_KEYS = Array.from({ length: 40 }, (_, index) => `wish:${index}`);

const database = new Pool({
  connectionString: `postgresql://shop@${host("POSTGRES")}:${process.env.POSTGRES_PORT}/postgres`,
  max: 5,
  connectionTimeoutMillis: TIMEOUT_MS,
  // `database.query` discards its connection after an error. A transaction would need `client.release(true)`.
  query_timeout: TIMEOUT_MS,
  idleTimeoutMillis: TIMEOUT_MS,
});
database.on("error", (error) => console.error(`An idle database connection failed: ${error.message}`));

// All requests share this one connection.
const redis = new Redis(Number(process.env.REDIS_PORT), host("REDIS"), {
  commandTimeout: TIMEOUT_MS,
  socketTimeout: TIMEOUT_MS,
  maxRetriesPerRequest: 0,
  reconnectOnError: (error) => error.message.startsWith("READONLY"),
  retryStrategy: () => BACKOFF_MS[0],
});
redis.on("error", (error) => console.error(`The Redis connection failed: ${error.message}`));

function callPayments(path, options = {}) {
  return fetch(PAYMENTS_URL + path, { signal: AbortSignal.timeout(TIMEOUT_MS), ...options });
}

async function readJson(response) {
  const body = await response.text();
  if (!response.ok) {
    const retryAfterMs = 1000 * Number(response.headers.get("retry-after"));
    throw Object.assign(new Error(`payments answered ${response.status}`), { retryAfterMs });
  }
  return JSON.parse(body);
}

// Try an operation up to three times, with growing pauses. Give up if a pause would end after the deadline.
async function withBackoff(operation, minimumPauseMs = () => 0) {
  const deadline = performance.now() + TIMEOUT_MS;
  for (const backoffMs of BACKOFF_MS) {
    try {
      return await operation();
    } catch (error) {
      const pauseMs = Math.max(backoffMs, minimumPauseMs(error));
      if (performance.now() + pauseMs > deadline) throw error;
      await sleep(pauseMs);
    }
  }
  return operation();
}

let lastLockHolder = Promise.resolve();
function withSettingsLock(operation) {
  const result = lastLockHolder.then(operation);
  lastLockHolder = result.catch(() => {});
  return result;
}
const settings = { currency: "EUR" };

const routes = {
  "GET /health": async () => [200, "ok"],

  // Timeout: fetch is called without one.
  "GET /rates": async () => [200, await readJson(await callPayments("/rates", REPAIRED ? {} : { signal: null }))],

  // Recovery: nothing handles a failure of the best-effort cache write, and an unhandled rejection ends the process.
  "GET /product": async () => {
    const { rows } = await database.query("SELECT name FROM products WHERE id = $1", [1]);
    const cacheWrite = redis.set("last-viewed", rows[0].name, "EX", 600);
    if (REPAIRED) cacheWrite.catch((error) => console.error(`The cache was not updated: ${error.message}`));
    return [200, rows[0]];
  },

  // Duplicate write: LPUSH is retried. Adding the same job to a sorted set again changes nothing.
  "POST /jobs": async () => {
    const job = randomUUID();
    const now = Date.now();
    await withBackoff(() => (REPAIRED ? redis.zadd("scheduled-jobs", now, job) : redis.lpush("jobs", job)));
    return [202, job];
  },

  // Swallowed error: fetch does not throw for an error status, and nothing checks the status.
  "POST /refunds": async () => {
    const response = await callPayments("/refunds", { method: "POST", body: JSON.stringify({ amount: 5 }) });
    await (REPAIRED ? readJson(response) : response.text());
    return [201, "refunded"];
  },

  // Wrong status: a failed query looks like an empty result.
  "GET /invoice": async () => {
    const query = database.query("SELECT total FROM invoices WHERE id = $1", [1]);
    const { rows } = await (REPAIRED ? query : query.catch(() => ({ rows: [] })));
    return rows.length > 0 ? [200, rows[0]] : [404, "no such invoice"];
  },

  // Retry storm: the pauses ignore Retry-After.
  "GET /balance": async () => {
    const readBalance = async () => readJson(await callPayments("/balance"));
    return [200, await withBackoff(readBalance, (error) => (REPAIRED && error.retryAfterMs) || 0)];
  },

  // Isolation: the report holds the global lock during its query, so GET /settings has to wait for the database.
  "GET /report": async () => {
    const sumPrices = async () => (await database.query("SELECT sum(amount) FROM prices")).rows[0].sum;
    if (REPAIRED) return [200, [await sumPrices(), await withSettingsLock(() => settings.currency)]];
    return [200, await withSettingsLock(async () => [await sumPrices(), settings.currency])];
  },
  "GET /settings": async () => [200, await withSettingsLock(() => settings)],

  // Latency amplification: 40 commands in sequence. The repair sends as many, but all at once.
  "GET /wishlist": async () => {
    if (REPAIRED) return [200, await Promise.all(WISHLIST_KEYS.map((key) => redis.get(key)))];
    const wishes = [];
    for (const key of WISHLIST_KEYS) wishes.push(await redis.get(key));
    return [200, wishes];
  },
};

async function pollFeatureFlags() {
  for (;;) {
    await database.query("SELECT name FROM flags").catch((error) => console.error(`No flags: ${error.message}`));
    await sleep(POLL_MS);
  }
}

const server = http.createServer(async (request, response) => {
  const route = routes[`${request.method} ${request.url}`] ?? (async () => [404, "no such route"]);
  const [status, body] = await route().catch((error) => [503, error.message]);
  response.writeHead(status, { "Content-Type": "application/json" }).end(JSON.stringify(body));
});
redis.once("ready", () => server.listen(Number(process.env.PORT), host("SHOP")));
process.on("SIGTERM", () => server.close(() => process.exit()));
pollFeatureFlags();
