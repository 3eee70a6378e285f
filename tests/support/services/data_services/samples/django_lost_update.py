"""A quantity that Django reads, increases and saves."""

from django_shop import Cart, serve


# begin weak
def add_item(cart_id):
    cart = Cart.objects.get(pk=cart_id)  # calls: SELECT shop_cart
    cart.quantity += 1
    cart.save()  # calls: UPDATE shop_cart


# end weak

serve(add_item)
