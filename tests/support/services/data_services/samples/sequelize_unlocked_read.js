// A checkout in Sequelize that reads its cart without a lock.
const { Cart, Order, sequelize, serve } = require("./sequelize_shop");
const { AlreadyDoneError } = require("./serving");

// begin weak
async function checkOut(cartId) {
  await sequelize.transaction(async (transaction) => { // calls: COMMIT
    const cart = await Cart.findByPk(cartId, { transaction }); // calls: SELECT carts
    if (cart.state !== "open") throw new AlreadyDoneError();
    await Order.create({ cartId }, { transaction }); // calls: INSERT orders
    await cart.update({ state: "ordered" }, { transaction }); // calls: UPDATE carts
  });
}
// end weak

serve(checkOut);
