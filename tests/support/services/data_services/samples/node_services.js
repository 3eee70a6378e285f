// The service that the first argument names. It damages data after a fault, unless REPAIRED is 1.
"use strict";

const { randomUUID } = require("node:crypto");
const { once } = require("node:events");
const { setTimeout: sleep } = require("node:timers/promises");
const { BACKOFF_MS, TRANSFER, log, pool, post, readName, redisClient, rename, serve, withClient } = require("./serving");

const REPAIRED = process.env.REPAIRED === "1";
const POLL_MS = 200;

function transaction(work) {
  return withClient(async (client) => {
    await client.query("BEGIN");
    await work(client);
    await client.query("COMMIT");
  });
}

async function transfer(query) {
  for (const statement of TRANSFER) await query(statement);
}

const insertOrder = (client, id) => client.query("INSERT INTO purchases VALUES ($1, 'pending')", [id]);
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

const SERVICES = {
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

  "iovalkey-watch": () => watchedIncrement("iovalkey"),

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

  "failed-lookup": () => ({
    async write() {
      const id = randomUUID();
      const customer = await (REPAIRED ? readName() : readName().catch(() => null));
      await insertOrder(pool, id);
      if (!customer) await pool.query("DELETE FROM purchases WHERE id = $1", [id]);
    },
  }),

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

  "ignored-outage": () => ({
    async write() {
      const client = await (REPAIRED ? pool.connect() : pool.connect().catch(log));
      await client?.query("INSERT INTO purchases VALUES ($1, 'paid')", [randomUUID()]).finally(() => client.release(true));
    },
  }),

  "job-starts-over": () => ({
    write() {
      const id = randomUUID();
      async function job() {
        await sleep(BACKOFF_MS);
        await post("/charges", REPAIRED ? id : randomUUID());
        await pool.query("INSERT INTO purchases VALUES ($1, 'paid') ON CONFLICT DO NOTHING", [id]);
      }
      job().catch(job).catch(log);
    },
  }),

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

Promise.resolve(SERVICES[process.argv[2]]()).then(serve);
