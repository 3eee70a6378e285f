// node-redis with its defaults.
const { REDIS_URL, TIMEOUT_MS, serve } = require("./serving");

// begin weak
const { createClient } = require("redis");
const client = createClient({ url: REDIS_URL }).on("error", console.error);
client.connect();
const withRedis = (work) => work(client);
// end weak

async function deposit(redis) {
  await redis.incr("balance"); // calls: INCR
}

serve({ write: () => withRedis(deposit) });
