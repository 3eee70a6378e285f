"""A checkout in Django that closes the cart in one commit, and creates the order in another."""

from django_shop import Cart, Order, serve
from serving import AlreadyDoneError


# begin weak
def check_out(cart_id):
    open_cart = Cart.objects.filter(pk=cart_id, state="open")
    if not open_cart.update(state="ordered"):  # calls: UPDATE shop_cart
        raise AlreadyDoneError
    Order.objects.create(cart_id=cart_id)  # calls: INSERT shop_order


# end weak

serve(check_out)
