// ioredis, which drops a WATCH when it reconnects.
const { REDIS_URL, TIMEOUT_MS, redisClient, serve } = require("./serving");

// begin weak
const Redis = require("ioredis");
const connectForTransaction = () => redisClient({});
// end weak

async function deposit() {
  const redis = connectForTransaction().on("error", console.error);
  try {
    await redis.watch("balance"); // calls: WATCH
    const balance = Number(await redis.get("balance")); // calls: GET
    const replies = await redis.multi().set("balance", balance + 1).exec(); // calls: MULTI, SET, EXEC
    if (!replies) throw new Error("the balance has changed");
  } finally {
    redis.disconnect();
  }
}

serve({ write: deposit });
