// ioredis with timeouts, after which it still sends the command.
const { randomUUID } = require("node:crypto");
const { REDIS_URL, TIMEOUT_MS, redisClient, serve } = require("./serving");

// begin weak
const Redis = require("ioredis");
const redis = redisClient({});
// end weak

async function rename() {
  await redis.set("name", randomUUID()); // calls: SET
}

redis.on("error", console.error).once("ready", () => serve({ write: rename }));
