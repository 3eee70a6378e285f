// ioredis with its defaults.
const { REDIS_URL, TIMEOUT_MS, serve } = require("./serving");

// begin weak
const Redis = require("ioredis");
const redis = new Redis(REDIS_URL);
// end weak

async function deposit() {
  await redis.incr("balance"); // calls: INCR
}

redis.on("error", console.error).once("ready", () => serve({ write: deposit }));
