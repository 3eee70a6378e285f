// A `flush()` of MikroORM that is repeated after a conflict, and then writes nothing.
const { EntitySchema, MikroORM } = require("@mikro-orm/postgresql");
const { DATABASE_URL, serve } = require("./serving");

const ATTEMPTS = 3;
const Order = new EntitySchema({
  name: "Order",
  tableName: "orders",
  properties: { id: { type: "integer", primary: true }, product: { type: "integer" } },
});

// begin weak
async function saveWithRetries(orm, work) {
  const em = orm.em.fork();
  await work(em);
  for (let attempt = 1; ; attempt++) {
    try {
      return await em.flush(); // calls: BEGIN, INSERT orders, COMMIT
    } catch (error) {
      const isConflict = ["40001", "40P01"].includes(error.code);
      if (!isConflict || attempt === ATTEMPTS) throw error;
    }
  }
}
// end weak

MikroORM.init({ clientUrl: DATABASE_URL, entities: [Order] }).then((orm) =>
  serve({ write: () => saveWithRetries(orm, (em) => em.create(Order, { product: 1 })) }),
);
