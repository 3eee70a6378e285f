// A document that is changed before `withTransaction`. When that repeats its callback, Mongoose has nothing to save.
const mongoose = require("mongoose");
const { Cart, Item, serve } = require("./mongoose_shop");

// begin weak
async function addItem(cartId) {
  const cart = await Cart.findById(cartId); // calls: find carts
  cart.quantity += 1;
  const session = await mongoose.startSession();
  try {
    await session.withTransaction(async () => { // calls: commitTransaction
      await cart.save({ session }); // calls: update carts
      await Item.create([{ cartId }], { session }); // calls: insert items
    });
  } finally {
    await session.endSession();
  }
}
// end weak

serve(addItem);
