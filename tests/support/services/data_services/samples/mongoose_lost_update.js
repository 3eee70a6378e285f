// A quantity that Mongoose reads, increases and saves.
const { Cart, serve } = require("./mongoose_shop");

// begin weak
async function addItem(cartId) {
  const cart = await Cart.findById(cartId); // calls: find carts
  cart.quantity += 1;
  await cart.save(); // calls: update carts
}
// end weak

serve(addItem);
