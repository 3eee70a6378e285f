"""The advice for Node.js libraries."""

from typing import Final

from raftchaos.scan.advice.model import HTTP, MONGODB, MYSQL, POSTGRESQL, REDIS, SQL, Advice, Library
from raftchaos.scan.results.scan_result import Problem

PG: Final = Library("node-postgres", "pg", "8.23.1", POSTGRESQL, ("pg", "pg-pool"))
DRIZZLE: Final = Library("Drizzle", "drizzle-orm", "0.45.4", POSTGRESQL, ("drizzle-orm",), hides_driver=True)
KNEX: Final = Library("Knex", "knex", "3.3.0", POSTGRESQL, ("knex",), hides_driver=True)
TYPEORM: Final = Library("TypeORM", "typeorm", "1.1.4", POSTGRESQL, ("typeorm",), hides_driver=True)
PG_PROMISE: Final = Library("pg-promise", "pg-promise", "12.7.1", POSTGRESQL, ("pg-promise",), hides_driver=True)
SEQUELIZE: Final = Library("Sequelize", "sequelize", "6.37.8", SQL, ("sequelize",), hides_driver=True)
MIKRO_ORM: Final = Library(
    "MikroORM", "@mikro-orm/core", "7.2.16", POSTGRESQL, ("@mikro-orm/core", "@mikro-orm/sql"), hides_driver=True
)
PRISMA_PG: Final = Library("@prisma/adapter-pg", "@prisma/adapter-pg", "7.10.1", POSTGRESQL, ("@prisma/adapter-pg",))
PRISMA: Final = Library(
    "Prisma",
    "@prisma/client",
    "7.10.1",
    SQL,
    # A client that was generated into the project is in no package, so only its adapter shows it.
    ("@prisma/client", "@prisma/adapter-pg", "@prisma/adapter-mariadb"),
    hides_driver=True,
)
MONGOOSE: Final = Library("Mongoose", "mongoose", "9.14.1", MONGODB, ("mongoose",), r".*\bmongoose", hides_driver=True)
MYSQL2: Final = Library("mysql2", "mysql2", "3.27.0", MYSQL, ("mysql2",), "node-mysql-2")
IOREDIS: Final = Library("ioredis", "ioredis", "6.2.0", REDIS, ("ioredis",), "ioredis")
NODE_REDIS: Final = Library("node-redis", "redis", "6.4.0", REDIS, ("@redis/client",), "node-redis")
KEYV: Final = Library("Keyv", "keyv", "5.6.0", REDIS, ("keyv", "@keyv/redis"), hides_driver=True)
FETCH: Final = Library("Node.js", "", "20", HTTP, ("fetch",), "node$")
AXIOS: Final = Library("axios", "axios", "1.23.0", HTTP, ("axios",), "axios", hides_driver=True)

_CLOSING_ROLLS_BACK: Final = (
    "Closing rolls the transaction back. A ROLLBACK alone can time out too, and the next request then "
    "commits half of the failed transaction."
)
_PG_RELEASE: Final = "In node-postgres, call `client.release(true)` after an error."
_PG_TIMEOUTS: Final = "const timeouts = { query_timeout: TIMEOUT_MS, connectionTimeoutMillis: TIMEOUT_MS };"
_PG_POOL: Final = """
    const pool = new pg.Pool({ ...DATABASE, ...timeouts });
    pool.on("error", console.error);
    pool.on("connect", (client) => client.on("error", console.error));
"""


def _own_transaction(name: str, libraries: tuple[Library, ...], *blocks: str) -> Advice:
    """Return the advice for a library on top of node-postgres whose transactions can use a given connection."""
    closing = "check out the connection for a transaction yourself, and close it after an error"
    return Advice(
        name=name,
        libraries=libraries,
        problems=(Problem.TIMEOUT, Problem.LEAKED_TRANSACTION, Problem.FAILOVER),
        text=f"In {libraries[0].name}, set both timeouts of the driver, {closing}. {_CLOSING_ROLLS_BACK}",
        other_texts={
            Problem.LEAKED_TRANSACTION: f"In {libraries[0].name}, {closing}. {_CLOSING_ROLLS_BACK}",
            Problem.FAILOVER: f"In {libraries[0].name}, {closing}.",
        },
        snippet=blocks,
    )


ADVICE: Final = (
    Advice(
        name="pg",
        libraries=(PG,),
        problems=(Problem.TIMEOUT, Problem.LEAKED_TRANSACTION, Problem.FAILOVER),
        text="In node-postgres, set both timeouts, and call `client.release(true)` after an error. "
        f"{_CLOSING_ROLLS_BACK}",
        other_texts={
            Problem.LEAKED_TRANSACTION: f"{_PG_RELEASE} {_CLOSING_ROLLS_BACK}",
            Problem.FAILOVER: _PG_RELEASE,
        },
        snippet=(
            'const pg = require("pg");',
            _PG_TIMEOUTS,
            _PG_POOL,
            """
            async function transaction(work) {
              const client = await pool.connect();
              try {
                await client.query("BEGIN");
                const result = await work(client);
                const { command } = await client.query("COMMIT");
                if (command !== "COMMIT") throw new Error("An earlier error has aborted the transaction.");
                client.release();
                return result;
              } catch (error) {
                client.release(true);
                throw error;
              }
            }
            """,
        ),
    ),
    Advice(
        name="pg-listeners",
        libraries=(PG,),
        problems=(Problem.UNHANDLED_ERROR_EVENT,),
        text="In node-postgres, both the pool and each of its clients need an `error` listener.",
        snippet="""
            pool.on("error", console.error);
            pool.on("connect", (client) => client.on("error", console.error));
        """,
    ),
    _own_transaction(
        "drizzle",
        (DRIZZLE, PG),
        """
        const { drizzle } = require("drizzle-orm/node-postgres");
        const pg = require("pg");
        """,
        _PG_TIMEOUTS,
        _PG_POOL,
        """
        async function transaction(work) {
          const client = await pool.connect();
          try {
            const result = await drizzle(client).transaction(work);
            client.release();
            return result;
          } catch (error) {
            client.release(true);
            throw error;
          }
        }
        """,
    ),
    _own_transaction(
        "knex",
        (KNEX,),
        'const Knex = require("knex");',
        _PG_TIMEOUTS,
        """
        const knex = Knex({
          client: "pg",
          connection: { ...DATABASE, ...timeouts },
          acquireConnectionTimeout: 2 * TIMEOUT_MS,
        });

        async function transaction(work) {
          const connection = await knex.client.acquireConnection();
          try {
            return await knex.transaction(work, { connection });
          } catch (error) {
            await connection.end();
            throw error;
          } finally {
            await knex.client.releaseConnection(connection);
          }
        }
        """,
    ),
    Advice(
        name="knex-commit",
        libraries=(KNEX,),
        problems=(Problem.IGNORED_COMMIT_ERROR,),
        text="In Knex, `trx.commit()` resolves although COMMIT has failed. Pass `transaction` a callback instead.",
        snippet="""
            async function transaction(work, options) {
              return await knex.transaction((trx) => work(trx), options);
            }
        """,
    ),
    _own_transaction(
        "typeorm",
        (TYPEORM,),
        'const { DataSource } = require("typeorm");',
        _PG_TIMEOUTS,
        """
        const source = new DataSource({ type: "postgres", url: DATABASE_URL, extra: timeouts });

        async function transaction(work) {
          const runner = source.createQueryRunner();
          const client = await runner.connect();
          try {
            return await runner.manager.transaction(work);
          } catch (error) {
            client.end();
            throw error;
          } finally {
            await runner.release();
          }
        }
        """,
    ),
    _own_transaction(
        "pg-promise",
        (PG_PROMISE,),
        'const pgp = require("pg-promise")();',
        _PG_TIMEOUTS,
        """
        const database = pgp({ ...DATABASE, ...timeouts });

        async function transaction(work) {
          const connection = await database.connect();
          const result = await connection.tx(work).catch((error) => {
            connection.done(true);
            throw error;
          });
          connection.done();
          return result;
        }
        """,
    ),
    Advice(
        name="sequelize",
        libraries=(SEQUELIZE,),
        only_protocols=POSTGRESQL,
        problems=(Problem.TIMEOUT,),
        text="In Sequelize, pass both timeouts of the driver in `dialectOptions`, and set `pool.acquire`.",
        snippet=(
            'const { Sequelize } = require("sequelize");',
            _PG_TIMEOUTS,
            """
            const sequelize = new Sequelize(DATABASE_URL, {
              dialectOptions: timeouts,
              pool: { acquire: 2 * TIMEOUT_MS },
            });
            """,
        ),
    ),
    Advice(
        name="sequelize-after-commit",
        libraries=(SEQUELIZE,),
        only_protocols=POSTGRESQL,
        problems=(Problem.EFFECT_AFTER_FAILED_COMMIT,),
        text="Sequelize's `afterCommit` also runs when COMMIT has failed. Make the call after `transaction` has "
        "resolved.",
        snippet="""
            async function commitAndNotify(work, notify) {
              await sequelize.transaction(work);
              await notify();
            }
        """,
    ),
    Advice(
        name="mysql2",
        libraries=(MYSQL2,),
        problems=(Problem.TIMEOUT, Problem.FAILOVER),
        text="In mysql2, set `connectTimeout`, pass `timeout` with every statement including BEGIN and COMMIT, and "
        "destroy the connection after an error.",
        other_texts={Problem.FAILOVER: "In mysql2, call `destroy()` on the connection after an error."},
        snippet=(
            'const mysql = require("mysql2/promise");',
            """
            const pool = mysql.createPool({ ...MYSQL_SETTINGS, connectTimeout: TIMEOUT_MS });

            async function transaction(work) {
              const connection = await pool.getConnection();
              const query = (sql, values) => connection.query({ sql, timeout: TIMEOUT_MS }, values);
              try {
                await query("BEGIN");
                const result = await work({ query });
                await query("COMMIT");
                connection.release();
                return result;
              } catch (error) {
                connection.destroy();
                throw error;
              }
            }
            """,
        ),
    ),
    Advice(
        name="ioredis",
        libraries=(IOREDIS,),
        problems=(Problem.TIMEOUT, Problem.LATE_WRITE, Problem.FAILOVER),
        text="In ioredis, set both timeouts together with `maxRetriesPerRequest: 0` and `enableOfflineQueue: "
        "false`, or a command that has failed is sent after reconnecting. Commands then fail until the "
        "`ready` event.",
        other_texts={
            Problem.LATE_WRITE: "In ioredis, set `maxRetriesPerRequest: 0` and `enableOfflineQueue: false`, or a "
            "command that has failed is sent after reconnecting. Commands then fail until the `ready` event.",
            Problem.FAILOVER: "In ioredis, let `reconnectOnError` return true for an error that begins with READONLY.",
        },
        snippet=(
            'const Redis = require("ioredis");',
            """
            const redis = new Redis(REDIS_URL, {
              commandTimeout: TIMEOUT_MS,
              socketTimeout: TIMEOUT_MS,
              maxRetriesPerRequest: 0,
              enableOfflineQueue: false,
              reconnectOnError: (error) => error.message.startsWith("READONLY"),
            });
            // Await this once before you listen. In a handler, it would wait as long as Redis is down.
            const ready = new Promise((resolve) => redis.once("ready", resolve));
            """,
        ),
    ),
    Advice(
        name="ioredis-no-retry",
        libraries=(IOREDIS,),
        problems=(Problem.DUPLICATE_WRITE,),
        text="In ioredis, `maxRetriesPerRequest: 0` makes a command fail with its connection. Otherwise it is sent "
        "again after reconnecting.",
        snippet=(
            'const Redis = require("ioredis");',
            "const redis = new Redis(REDIS_URL, { maxRetriesPerRequest: 0 });",
        ),
        needs_direct_call=True,
    ),
    Advice(
        name="ioredis-watch",
        libraries=(IOREDIS,),
        problems=(Problem.LOST_GUARD,),
        text="In ioredis, `retryStrategy: () => null` keeps a client from reconnecting.",
        snippet=(
            'const Redis = require("ioredis");',
            """
            function connectForTransaction() {
              return new Redis(REDIS_URL, { commandTimeout: TIMEOUT_MS, retryStrategy: () => null });
            }
            """,
        ),
    ),
    Advice(
        name="node-redis",
        libraries=(NODE_REDIS,),
        problems=(Problem.TIMEOUT,),
        text="In node-redis, `commandOptions.timeout` covers only the wait to be sent. Give each command a "
        "deadline, and replace the connection when it expires.",
        snippet=(
            'const { createClient } = require("redis");',
            """
            function connect() {
              const client = createClient({ url: REDIS_URL });
              client.on("error", console.error).connect().catch(console.error);
              return client;
            }
            let current = connect();

            async function withRedis(work) {
              const client = current;
              const timer = setTimeout(() => {
                if (client !== current) return;
                current = connect();
                client.destroy(); // This rejects its commands.
              }, TIMEOUT_MS);
              try {
                return await work(client);
              } finally {
                clearTimeout(timer);
              }
            }
            """,
        ),
    ),
    Advice(
        name="node-redis-listener",
        libraries=(NODE_REDIS,),
        problems=(Problem.UNHANDLED_ERROR_EVENT,),
        text="In node-redis, every client needs an `error` listener.",
        snippet=(
            'const { createClient } = require("redis");',
            'const redis = createClient({ url: REDIS_URL }).on("error", console.error);',
        ),
    ),
    Advice(
        name="keyv",
        libraries=(KEYV,),
        problems=(Problem.IGNORED_WRITE_ERROR, Problem.STALE_CACHE),
        text="Keyv, also under cache-manager, hides failed writes unless both it and its adapter have `throwOnErrors`.",
        snippet=(
            """
            const KeyvRedis = require("@keyv/redis").default;
            const { Keyv } = require("keyv");
            """,
            """
            function createKeyv(connection) {
              const store = new KeyvRedis(connection, { throwOnErrors: true, connectionTimeout: TIMEOUT_MS });
              return new Keyv({ store, throwOnErrors: true });
            }
            """,
        ),
    ),
    Advice(
        name="fetch",
        libraries=(FETCH,),
        problems=(Problem.TIMEOUT,),
        text="Pass `fetch` a `signal` from `AbortSignal.timeout`.",
        snippet="""
            async function post(url, body) {
              return await fetch(url, { method: "POST", body, signal: AbortSignal.timeout(TIMEOUT_MS) });
            }
        """,
    ),
    Advice(
        name="axios",
        libraries=(AXIOS,),
        problems=(Problem.TIMEOUT,),
        text="In axios, set `timeout`: it has no default.",
        snippet=('const axios = require("axios");', "const client = axios.create({ timeout: TIMEOUT_MS });"),
    ),
    Advice(
        name="sequelize-row-lock",
        libraries=(SEQUELIZE,),
        problems=(Problem.ROW_LOCK,),
        text="In Sequelize, read the row with the options `transaction` and `lock`, and check it after that. Pass "
        "the transaction to every write.",
        snippet="""
            async function checkOut(cartId) {
              await sequelize.transaction(async (transaction) => {
                const cart = await Cart.findByPk(cartId, { transaction, lock: transaction.LOCK.UPDATE });
                if (cart.state !== "open") throw new AlreadyDoneError();
                await Order.create({ cartId }, { transaction });
                await cart.update({ state: "ordered" }, { transaction });
              });
            }
        """,
        is_example=True,
    ),
    Advice(
        name="sequelize-unique",
        libraries=(SEQUELIZE,),
        problems=(Problem.UNIQUE_CONSTRAINT,),
        text="In Sequelize, add `unique: true` with a migration, and catch `UniqueConstraintError`.",
        snippet="""
            const { DataTypes, UniqueConstraintError } = require("sequelize");

            const Member = sequelize.define("member", { name: { type: DataTypes.STRING, unique: true } });

            async function addMember(name) {
              try {
                await Member.create({ name });
              } catch (error) {
                throw error instanceof UniqueConstraintError ? new AlreadyDoneError() : error;
              }
            }
        """,
        is_example=True,
    ),
    Advice(
        name="sequelize-atomic-update",
        libraries=(SEQUELIZE,),
        problems=(Problem.ATOMIC_UPDATE,),
        text="In Sequelize, call `increment()` or `decrement()` instead of saving a value that you have calculated.",
        snippet="""
            async function addItem(cartId) {
              await Cart.increment({ quantity: 1 }, { where: { id: cartId } });
            }
        """,
        is_example=True,
    ),
    Advice(
        name="mongoose-atomic-update",
        libraries=(MONGOOSE,),
        problems=(Problem.ATOMIC_UPDATE,),
        text="In Mongoose, update with `$inc`. By default, the version key protects only arrays, so `save()` "
        "overwrites a number that has changed meanwhile.",
        snippet="""
            async function addItem(cartId) {
              await Cart.updateOne({ _id: cartId }, { $inc: { quantity: 1 } });
            }
        """,
        is_example=True,
    ),
    Advice(
        name="mongoose-transaction",
        libraries=(MONGOOSE,),
        problems=(Problem.TRANSACTION_RETRY,),
        text="In Mongoose, `transaction()` and `withTransaction()` themselves repeat their callback after a "
        "conflict. A change to a document that was loaded earlier is then saved twice or not at all, so load it "
        "inside the callback.",
        snippet="""
            async function addItem(cartId) {
              await mongoose.connection.transaction(async (session) => {
                const cart = await Cart.findById(cartId).session(session);
                cart.$inc("quantity", 1);
                await cart.save({ session });
                await Item.create([{ cartId }], { session });
              });
            }
        """,
        is_example=True,
    ),
    Advice(
        name="mikro-orm",
        libraries=(MIKRO_ORM,),
        problems=(Problem.IGNORED_WRITE_ERROR,),  # The scan sees a success without the write, and no second attempt.
        text="In MikroORM, a second `flush()` after a failed one can resolve without writing anything. Repeat the "
        "whole work on a new `em.fork()`.",
        snippet="""
            async function saveWithRetries(orm, work) {
              for (let attempt = 1; ; attempt++) {
                const em = orm.em.fork();
                try {
                  await work(em);
                  return await em.flush();
                } catch (error) {
                  const isConflict = ["40001", "40P01"].includes(error.code);
                  if (!isConflict || attempt === ATTEMPTS) throw error;
                }
              }
            }
        """,
    ),
    Advice(
        name="prisma",
        libraries=(PRISMA, PRISMA_PG),
        problems=(Problem.TIMEOUT, Problem.LEAKED_TRANSACTION, Problem.FAILOVER),
        text="In Prisma, pass `PrismaPg` both timeouts of the driver, and a `Client` class that closes its connection "
        f"after a timeout. {_CLOSING_ROLLS_BACK}",
        other_texts={
            Problem.LEAKED_TRANSACTION: "In Prisma, pass `PrismaPg` a `Client` class that closes its connection after "
            f"a timeout. {_CLOSING_ROLLS_BACK}",
            Problem.FAILOVER: "In Prisma, pass `PrismaPg` a `Client` class that closes its connection after a "
            "read-only error.",
        },
        snippet=(
            """
            const { PrismaPg } = require("@prisma/adapter-pg");
            const pg = require("pg");
            """,
            _PG_TIMEOUTS,
            """
            class Client extends pg.Client {
              query(...parameters) {
                const result = super.query(...parameters);
                // Outside of transactions there is no promise, and the pool itself closes the connection.
                result?.catch?.((error) => {
                  const isReadOnly = error.code === "25006";
                  if (isReadOnly || !(error instanceof pg.DatabaseError)) this.end();
                });
                return result;
              }
            }

            const prisma = new PrismaClient({ adapter: new PrismaPg({ ...DATABASE, ...timeouts, Client }) });
            """,
        ),
    ),
    Advice(
        name="prisma-row-lock",
        libraries=(PRISMA,),
        problems=(Problem.ROW_LOCK,),
        text="Prisma's `$transaction` locks no row that it reads, and `findUnique` has no option for that. Begin the "
        "transaction with `$queryRaw` and `FOR UPDATE`, and make every call on `tx`.",
        snippet="""
            async function checkOut(cartId) {
              await prisma.$transaction(async (tx) => {
                await tx.$queryRaw`SELECT id FROM carts WHERE id = ${cartId} FOR UPDATE`;
                const cart = await tx.cart.findUnique({ where: { id: cartId } });
                if (cart.state !== "open") throw new AlreadyDoneError();
                await tx.order.create({ data: { cartId } });
                await tx.cart.update({ where: { id: cartId }, data: { state: "ordered" } });
              });
            }
        """,
        is_example=True,
    ),
    Advice(
        name="prisma-unique",
        libraries=(PRISMA,),
        problems=(Problem.UNIQUE_CONSTRAINT,),
        text="In Prisma, add `@unique` to the field with a migration, and catch the error with the code `P2002`.",
        snippet="""
            async function addMember(name) {
              try {
                await prisma.member.create({ data: { name } }); // In the schema: name String @unique
              } catch (error) {
                throw error.code === "P2002" ? new AlreadyDoneError() : error;
              }
            }
        """,
        is_example=True,
    ),
    Advice(
        name="prisma-atomic-update",
        libraries=(PRISMA,),
        problems=(Problem.ATOMIC_UPDATE,),
        text="In Prisma, update with `increment` or `decrement` instead of a value that you have calculated.",
        snippet="""
            async function addItem(cartId) {
              await prisma.cart.update({ where: { id: cartId }, data: { quantity: { increment: 1 } } });
            }
        """,
        is_example=True,
    ),
    Advice(
        name="prisma-single-transaction",
        libraries=(PRISMA,),
        problems=(Problem.SINGLE_TRANSACTION,),
        text="Prisma commits each call by itself, unless it is made on the `tx` of a `$transaction`. Let errors leave "
        "the callback, so that it rolls back.",
        snippet="""
            async function checkOut(cartId) {
              await prisma.$transaction(async (tx) => {
                const where = { id: cartId, state: "open" };
                const { count } = await tx.cart.updateMany({ where, data: { state: "ordered" } });
                if (count === 0) throw new AlreadyDoneError();
                await tx.order.create({ data: { cartId } });
              });
            }
        """,
        is_example=True,
    ),
    Advice(
        name="prisma-redelivery",
        libraries=(PRISMA,),
        problems=(Problem.REDELIVERY,),
        text="In Prisma, make the ID the `@id` of a model, and insert it with `createMany` and `skipDuplicates` in "
        "the `$transaction` that does the work.",
        snippet="""
            async function handleOnce(eventId, work) {
              await prisma.$transaction(async (tx) => {
                const { count } = await tx.handledEvent.createMany({ data: [{ id: eventId }], skipDuplicates: true });
                if (count === 1) await work(tx);
              });
            }
        """,
        is_example=True,
    ),
    Advice(
        name="prisma-retry",
        libraries=(PRISMA, PRISMA_PG),
        problems=(Problem.TRANSACTION_RETRY,),
        text="In Prisma, call `$transaction` again, and make all reads in its callback. A conflict at COMMIT lacks "
        "the code `P2034`, so also test the error's `cause`.",
        snippet="""
            async function transactionWithRetries(work) {
              for (let attempt = 1; ; attempt++) {
                try {
                  return await prisma.$transaction(work);
                } catch (error) {
                  const isConflict = error.code === "P2034" || error.cause?.kind === "TransactionWriteConflict";
                  if (!isConflict || attempt === ATTEMPTS) throw error;
                }
              }
            }
        """,
    ),
)
