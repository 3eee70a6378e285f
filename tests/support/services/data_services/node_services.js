// The service that the first argument names. It damages data after a fault, unless REPAIRED is 1.
"use strict";

const { randomUUID } = require("node:crypto");
const { once } = require("node:events");
const http = require("node:http");
const { setTimeout: sleep } = require("node:timers/promises");
const pg = require("pg");

const REPAIRED = process.env.REPAIRED === "1";
const TIMEOUT_MS = 500;
const BACKOFF_MS = 100;
const POLL_MS = 200;
const TIMEOUTS = { query_timeout: TIMEOUT_MS, connectionTimeoutMillis: TIMEOUT_MS };
const DATABASE = { host: "127.0.0.1", port: Number(process.env.POSTGRES_PORT), user: "shop", database: "postgres" };
const DATABASE_URL = `postgresql://shop@127.0.0.1:${DATABASE.port}/postgres`;
const REDIS_URL = `redis://127.0.0.1:${process.env.REDIS_PORT}`;
const DEBIT = "INSERT INTO entries VALUES (-1)";
const CREDIT = "INSERT INTO entries VALUES (1)";

const log = (error) => console.error(error.message);
const pool = new pg.Pool({ ...DATABASE, ...TIMEOUTS }).on("error", log).on("connect", (client) => client.on("error", log));

// Lends a connection, and closes it after any error.
async function withClient(work) {
  const client = await pool.connect();
  try {
    const result = await work(client);
    client.release();
    return result;
  } catch (error) {
    client.release(true);
    throw error;
  }
}

function transaction(work) {
  return withClient(async (client) => {
    await client.query("BEGIN");
    await work(client);
    await client.query("COMMIT");
  });
}

async function transfer(query) {
  await query(DEBIT);
  await query(CREDIT);
}

async function post(path, key) {
  const options = { method: "POST", headers: { "Idempotency-Key": key }, body: key, signal: AbortSignal.timeout(TIMEOUT_MS) };
  const response = await fetch(`http://127.0.0.1:${process.env.PAYMENTS_PORT}${path}`, options);
  await response.json();
  if (!response.ok) throw new Error(`${path} got ${response.status}`);
}

const insertOrder = (client, id) => client.query("INSERT INTO purchases VALUES ($1, 'pending')", [id]);
const readName = async () => (await pool.query("SELECT name FROM products WHERE id = 1")).rows[0].name;
const rename = (name) => pool.query("UPDATE products SET name = $1 WHERE id = 1", [name]);

function redisClient(options, library = "ioredis") {
  const Redis = require(library);
  const timeouts = { commandTimeout: TIMEOUT_MS, socketTimeout: TIMEOUT_MS, retryStrategy: () => BACKOFF_MS };
  const reconnectOnError = (error) => error.message.startsWith("READONLY");
  return new Redis(REDIS_URL, { ...timeouts, reconnectOnError, ...options }).on("error", log);
}

const FAIL_FAST = { maxRetriesPerRequest: 0, enableOfflineQueue: false };

function watchedIncrement(library) {
  async function increment(redis) {
    await redis.watch("balance");
    const balance = Number(await redis.get("balance"));
    if (!(await redis.multi().set("balance", balance + 1).exec())) throw new Error("the balance has changed");
  }
  return {
    async write() {
      const redis = redisClient(REPAIRED ? { retryStrategy: () => null } : {}, library);
      await increment(redis).finally(() => redis.disconnect());
    },
  };
}

function keyvStore() {
  const { Keyv } = require("keyv");
  const KeyvRedis = require("@keyv/redis").default;
  const socket = { socketTimeout: TIMEOUT_MS, reconnectStrategy: BACKOFF_MS };
  const options = { url: REDIS_URL, socket, disableOfflineQueue: true };
  const store = new KeyvRedis(options, { throwOnErrors: REPAIRED, connectionTimeout: TIMEOUT_MS });
  return new Keyv({ store, throwOnErrors: REPAIRED }).on("error", log);
}

// The adapter has no timeout for replies, so each request gets a connection that it can close.
async function withKeyv(work) {
  const keyv = keyvStore();
  try {
    return await Promise.race([work(keyv), sleep(3 * TIMEOUT_MS).then(() => Promise.reject(new Error("timeout")))]);
  } finally {
    await keyv.store.disconnect(true).catch(log);
  }
}

const SERVICES = {
  pg: () => ({
    async write() {
      const client = await pool.connect();
      try {
        await client.query("BEGIN");
        await transfer((sql) => client.query(sql));
        await client.query("COMMIT");
        client.release();
      } catch (error) {
        await client.query("ROLLBACK").catch(log);
        client.release(REPAIRED);
        throw error;
      }
    },
  }),

  drizzle() {
    const { drizzle } = require("drizzle-orm/node-postgres");
    const run = (client) => drizzle(client).transaction((tx) => transfer((sql) => tx.execute(sql)));
    return { write: () => (REPAIRED ? withClient(run) : run(pool)) };
  },

  "knex-timeout"() {
    const knex = require("knex")({ client: "pg", connection: { ...DATABASE, ...TIMEOUTS } });
    const run = (connection) => knex.transaction((trx) => transfer((sql) => trx.raw(sql)), { connection });
    return { write: () => (REPAIRED ? withClient(run) : run()) };
  },

  async typeorm() {
    const { DataSource } = require("typeorm");
    const source = await new DataSource({ type: "postgres", url: DATABASE_URL, extra: TIMEOUTS }).initialize();
    const run = (manager) => manager.transaction((tx) => transfer((sql) => tx.query(sql)));
    async function runOnOwnClient() {
      const runner = source.createQueryRunner();
      const client = await runner.connect();
      try {
        await run(runner.manager);
      } catch (error) {
        client.end();
        throw error;
      } finally {
        await runner.release();
      }
    }
    return { write: () => (REPAIRED ? runOnOwnClient() : run(source)) };
  },

  "pg-promise"() {
    const database = require("pg-promise")()({ ...DATABASE, ...TIMEOUTS });
    const run = (connection) => connection.tx((tx) => transfer((sql) => tx.none(sql)));
    async function runOnOwnClient() {
      const connection = await database.connect();
      await run(connection).catch((error) => {
        connection.done(true);
        throw error;
      });
      connection.done();
    }
    return { write: () => (REPAIRED ? runOnOwnClient() : run(database)) };
  },

  "knex-commit"() {
    const knex = require("knex")({ client: "pg" });
    async function run(connection) {
      if (REPAIRED) return knex.transaction((trx) => transfer((sql) => trx.raw(sql)), { connection });
      const trx = await knex.transaction({ connection });
      await transfer((sql) => trx.raw(sql));
      await trx.commit();
    }
    return { write: () => withClient(run) };
  },

  sequelize() {
    const { Sequelize } = require("sequelize");
    // The pool would otherwise keep a connection to a server that has become read-only.
    const sequelize = new Sequelize(DATABASE_URL, { logging: false, dialectOptions: TIMEOUTS, pool: { maxUses: 1 } });
    const sendReceipt = () => post("/receipts", randomUUID());
    return {
      async write() {
        await sequelize.transaction(async (tx) => {
          if (!REPAIRED) tx.afterCommit(sendReceipt);
          await transfer((sql) => sequelize.query(sql, { transaction: tx }));
        });
        if (REPAIRED) await sendReceipt();
      },
    };
  },

  "caught-error": () => ({
    write: () =>
      transaction(async (client) => {
        await insertOrder(client, randomUUID());
        if (REPAIRED) await client.query("SAVEPOINT optional");
        await client.query("INSERT INTO flags VALUES ('new')").catch(async (error) => {
          log(error);
          if (REPAIRED) await client.query("ROLLBACK TO optional");
        });
      }),
  }),

  "ioredis-timeout"() {
    const redis = redisClient(REPAIRED ? FAIL_FAST : {});
    return { write: () => redis.set("name", randomUUID()) };
  },

  "ioredis-watch": () => watchedIncrement("ioredis"),
  "iovalkey-watch": () => watchedIncrement("iovalkey"),

  keyv: () => ({
    async write() {
      if (!(await withKeyv((keyv) => keyv.set("name", randomUUID())))) throw new Error("the name was not stored");
    },
  }),

  "cache-manager"() {
    const { createCache } = require("cache-manager");
    const withCache = (work) => withKeyv((keyv) => work(createCache({ stores: [keyv] })));
    return {
      read: () => withCache((cache) => cache.wrap("product", readName)).catch(readName),
      async write() {
        await rename(randomUUID());
        await withCache((cache) => cache.del("product"));
      },
    };
  },

  async "ignored-invalidation"() {
    const redis = redisClient(FAIL_FAST);
    await once(redis, "ready").catch(log);
    return {
      async read() {
        const cached = await redis.get("title").catch(log);
        if (cached) return cached;
        const name = await readName();
        await redis.set("title", name, "EX", REPAIRED ? 2 : 3600).catch(log);
        return name;
      },
      async write() {
        await rename(randomUUID());
        await redis.del("title").catch(log);
      },
    };
  },

  async "cached-failure"() {
    const redis = redisClient(FAIL_FAST);
    await once(redis, "ready").catch(log);
    return {
      async read() {
        const cached = await redis.get("label").catch(log);
        if (cached) return cached;
        const name = await (REPAIRED ? readName() : readName().catch(() => "unknown"));
        await redis.set("label", name).catch(log);
        return name;
      },
    };
  },

  "memoized-failure"() {
    let names;
    const readNames = async () => [await readName()];
    return { read: async () => (names ??= await (REPAIRED ? readNames() : readNames().catch(() => []))) };
  },

  "separate-commits": () => ({
    write: () => (REPAIRED ? transaction((client) => transfer((sql) => client.query(sql))) : transfer((sql) => pool.query(sql))),
    async read() {
      const { rows } = await pool.query("SELECT coalesce(sum(amount), 0) AS total FROM entries");
      if (Number(rows[0].total) !== 0) throw new Error("the entries do not add up");
    },
  }),

  "pending-record"() {
    async function order(client) {
      const id = randomUUID();
      await insertOrder(client, id);
      await post("/charges", id);
      await client.query("UPDATE purchases SET state = 'paid' WHERE id = $1", [id]);
    }
    return { write: () => (REPAIRED ? order(pool) : transaction(order)) };
  },

  outbox() {
    async function relay() {
      for (const { id } of (await pool.query("SELECT id FROM outbox")).rows) {
        await post("/charges", id);
        await pool.query("DELETE FROM outbox WHERE id = $1", [id]);
      }
    }
    const keepRelaying = () => relay().catch(log).then(() => setTimeout(keepRelaying, POLL_MS));
    keepRelaying();
    return {
      write: () =>
        transaction(async (client) => {
          const id = randomUUID();
          await insertOrder(client, id);
          await client.query("INSERT INTO outbox VALUES ($1)", [id]);
        }),
    };
  },

  compensation: () => ({
    async write() {
      const id = randomUUID();
      await post("/charges", id);
      await transaction((client) => insertOrder(client, id)).catch((error) => {
        sleep(BACKOFF_MS).then(() => post("/refunds", id)).catch(log);
        throw error;
      });
    },
  }),

  "whole-retry"() {
    const counters = redisClient(FAIL_FAST);
    return {
      async write() {
        const id = randomUUID();
        async function attempt(client) {
          const { rowCount } = await client.query("INSERT INTO purchases VALUES ($1) ON CONFLICT DO NOTHING", [id]);
          if (rowCount) await transfer((sql) => client.query(sql));
        }
        await counters.incr("attempts").catch(log);
        await transaction(attempt).catch(() => sleep(BACKOFF_MS).then(() => transaction(attempt)));
      },
    };
  },
};

async function main() {
  const service = await SERVICES[process.argv[2]]();
  const server = http.createServer(async (request, response) => {
    response.setHeader("Content-Type", "application/json");
    try {
      if (request.method === "GET") return response.end(JSON.stringify({ value: await service.read() }));
      await service.write();
      response.writeHead(201).end("{}");
    } catch (error) {
      log(error);
      response.writeHead(503).end("{}");
    }
  });
  await once(server.listen(Number(process.env.PORT), "127.0.0.1"), "listening");
  process.on("SIGTERM", () => server.close(() => process.exit()));
}

main();
