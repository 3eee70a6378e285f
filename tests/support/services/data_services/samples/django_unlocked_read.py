"""A checkout in Django that reads its cart without a lock."""

from django.db import transaction
from django_shop import Cart, Order, serve
from serving import AlreadyDoneError


# begin weak
def check_out(cart_id):
    with transaction.atomic():  # calls: COMMIT
        cart = Cart.objects.get(pk=cart_id)  # calls: SELECT shop_cart
        if cart.state != "open":
            raise AlreadyDoneError
        Order.objects.create(cart_id=cart_id)  # calls: INSERT shop_order
        cart.state = "ordered"
        cart.save()  # calls: UPDATE shop_cart


# end weak

serve(check_out)
