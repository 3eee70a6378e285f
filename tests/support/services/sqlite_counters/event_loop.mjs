// One process of Node.js whose requests await something between their statements: node event_loop.mjs PORT

import { stat } from "node:fs/promises";
import { createServer } from "node:http";
import { DatabaseSync } from "node:sqlite";
import { text } from "node:stream/consumers";

const database = new DatabaseSync("counters.db");
const pause = () => stat(".");
const run = (statement, ...values) => database.prepare(statement).run(...values).changes;
const total = (table) => database.prepare(`SELECT total FROM ${table}`).get().total;
const isOrdered = (item) => database.prepare("SELECT 1 FROM orders WHERE item = ?").get(item) !== undefined;
const order = (item) => run("INSERT INTO orders (item) VALUES (?)", item);

const handlers = {
  async "/weak/count"() {
    const old = total("unguarded");
    await pause();
    run("UPDATE unguarded SET total = ?", old + 1);
  },
  async "/weak/order"(item) {
    if (isOrdered(item)) return 409;
    await pause();
    order(item);
  },
  async "/weak/sell"(item) {
    const old = total("deferred");
    await pause();
    database.exec("BEGIN");
    order(item);
    run("UPDATE deferred SET total = ?", old - 1);
    database.exec("COMMIT");
  },
  async "/sound/count"() {
    await pause();
    run("UPDATE immediate SET total = ?", total("immediate") + 1);
  },
  async "/sound/order"(item) {
    await pause();
    if (isOrdered(item)) return 409;
    order(item);
  },
  async "/sound/ignore"(item) {
    await pause();
    if (run("INSERT INTO orders (item) SELECT ?1 WHERE ?1 NOT IN (SELECT item FROM orders)", item)) {
      await pause();
      run("UPDATE atomic SET total = total + 1");
    }
  },
  async "/sound/retry"() {
    let old;
    do {
      old = total("mutex");
      await pause();
    } while (!run("UPDATE mutex SET total = ? WHERE total = ?", old + 1, old));
  },
  async "/sound/refuse"() {
    const old = total("hidden");
    await pause();
    if (!run("UPDATE hidden SET total = ? WHERE total = ?", old + 1, old)) return 409;
  },
};

createServer(async (request, response) => {
  const handler = handlers[request.url] ?? (() => 404);
  try {
    response.statusCode = (await handler(await text(request))) ?? 200;
  } catch (error) {
    console.error(`Error: ${error.message}`);
    if (database.isTransaction) database.exec("ROLLBACK");
    response.statusCode = 500;
  }
  response.end();
}).listen(Number(process.argv[2]), "127.0.0.1");
