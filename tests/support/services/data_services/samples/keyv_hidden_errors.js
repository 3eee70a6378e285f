// Keyv, alone or under cache-manager, which reports a refused write as done.
const { randomUUID } = require("node:crypto");
const { createCache } = require("cache-manager");
const { BACKOFF_MS, REDIS_URL, TIMEOUT_MS, log, readName, rename, serve } = require("./serving");

// begin weak
const KeyvRedis = require("@keyv/redis").default;
const { Keyv } = require("keyv");
function createKeyv(connection) {
  return new Keyv({ store: new KeyvRedis(connection, { connectionTimeout: TIMEOUT_MS }) });
}
// end weak

// The adapter has no timeout for replies, so each request gets a connection that it can close.
async function withKeyv(work) {
  const socket = { socketTimeout: TIMEOUT_MS, reconnectStrategy: BACKOFF_MS };
  const keyv = createKeyv({ url: REDIS_URL, socket, disableOfflineQueue: true }).on("error", log);
  try {
    return await new Promise((resolve, reject) => {
      setTimeout(reject, 3 * TIMEOUT_MS, new Error("timeout"));
      work(keyv).then(resolve, reject);
    });
  } finally {
    await keyv.store.disconnect(true).catch(log);
  }
}

async function storeName(keyv) {
  const isStored = await keyv.set("name", randomUUID()); // calls: SET
  if (!isStored) throw new Error("the name was not stored");
}

async function readProduct(keyv) {
  return await createCache({ stores: [keyv] }).wrap("product", readName); // calls: GET
}

async function invalidateProduct(keyv) {
  await createCache({ stores: [keyv] }).del("product"); // calls: UNLINK
}

async function renameProduct() {
  await rename(randomUUID());
  await withKeyv(invalidateProduct);
}

if (process.argv[2] === "cache-manager") serve({ read: () => withKeyv(readProduct).catch(readName), write: renameProduct });
else serve({ write: () => withKeyv(storeName) });
