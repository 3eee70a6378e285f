// node-redis without a listener for errors.
const { REDIS_URL, serve } = require("./serving");

// begin weak
const { createClient } = require("redis");
const redis = createClient({ url: REDIS_URL });
// end weak

async function deposit() {
  await redis.incr("balance"); // calls: INCR
}

redis.connect().then(() => serve({ write: deposit }));
