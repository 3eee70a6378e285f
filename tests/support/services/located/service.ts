// An Express service that runs from compiled JavaScript. The type makes its line numbers differ from those here.
type Handler = (
  request: any,
  response: any,
) => Promise<void>;

if (!process.env.CUSTOMIZED) throw new Error("the user's own NODE_OPTIONS were lost");

const app = require("express")();
const axios = require("axios");
const knex = require("knex")({ client: "pg", connection: process.env.DATABASE_URL });
const cache = new (require("ioredis"))({ port: process.env.REDIS_PORT, maxRetriesPerRequest: 0 });
const pause = (milliseconds: number) => new Promise((resolve) => setTimeout(resolve, milliseconds));
cache.on("error", () => {});

function route(path: string, work: () => Promise<unknown>) {
  const handler: Handler = async (request, response) => {
    try {
      await work();
      response.send("ok");
    } catch {
      response.sendStatus(Number(request.query.status));
    }
  };
  app.get(path, handler);
}

async function loadCart() {
  await pause(1);
  return await cache.get("cart"); // GET /helper
}

route("/helper", async () => {
  await loadCart();
});
route("/builder", async () => {
  await knex("invoices").select("total"); // GET /builder
});
route("/axios", async () => {
  await axios.get(`${process.env.PAYMENTS_URL}/rates`); // GET /axios
});
route("/chain", () => {
  return cache.get("cart") // GET /chain
    .then((cart: string) => [cart])
    .finally(() => {});
});
route("/race", async () => {
  await Promise.race([fetch(`${process.env.PAYMENTS_URL}/rates`), pause(5000)]); // GET /race
});

setInterval(async () => await pause(300), 20);
app.listen(Number(process.env.PORT), "127.0.0.1");
