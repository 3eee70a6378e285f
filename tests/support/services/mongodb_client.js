// Reads one operation per line, runs it with a new client of the Node.js driver, and prints its outcome.
const { MongoClient } = require("mongodb");
const readline = require("node:readline");
const { setTimeout } = require("node:timers/promises");

const LABELS = ["RetryableWriteError", "TransientTransactionError"];

async function run({ url, operation }) {
  const client = new MongoClient(url);
  const orders = client.db("shop").collection("orders");
  try {
    if (!url.includes("directConnection")) {
      // The driver opens its monitoring stream only half a second after it has connected.
      await client.connect();
      await setTimeout(700);
    }
    if (operation === "insert") await orders.insertOne({});
    if (operation === "find") await orders.findOne({});
    if (operation === "slow") await orders.findOne({ $where: "sleep(300) || true" }, { maxTimeMS: 20 });
    if (operation === "transaction") {
      const session = client.startSession();
      session.startTransaction();
      await orders.insertOne({}, { session });
    }
    return [];
  } catch (error) {
    return [error.name, error.code, LABELS.filter((label) => error.hasErrorLabel(label))];
  } finally {
    await client.close();
  }
}

(async () => {
  for await (const line of readline.createInterface({ input: process.stdin })) {
    console.log(JSON.stringify(await run(JSON.parse(line))));
  }
})();
