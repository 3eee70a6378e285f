// A document that is loaded before its transaction. When Mongoose repeats that, it saves the change twice.
const mongoose = require("mongoose");
const { Cart, Item, serve } = require("./mongoose_shop");

// begin weak
async function addItem(cartId) {
  const cart = await Cart.findById(cartId); // calls: find carts
  await mongoose.connection.transaction(async (session) => { // calls: commitTransaction
    cart.$inc("quantity", 1);
    await cart.save({ session }); // calls: update carts
    await Item.create([{ cartId }], { session }); // calls: insert items
  });
}
// end weak

serve(addItem);
