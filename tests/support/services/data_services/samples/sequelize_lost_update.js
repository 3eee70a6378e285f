// A quantity that Sequelize reads, increases and saves.
const { Cart, serve } = require("./sequelize_shop");

// begin weak
async function addItem(cartId) {
  const cart = await Cart.findByPk(cartId); // calls: SELECT carts
  cart.quantity += 1;
  await cart.save(); // calls: UPDATE carts
}
// end weak

serve(addItem);
