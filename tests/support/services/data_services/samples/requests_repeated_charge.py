"""A charge without an idempotency key, which a retry of the request repeats."""

import requests
from django_shop import Cart, serve
from serving import CHARGES_URL, AlreadyDoneError


# begin weak
def charge(cart_id, amount):
    body = {"cart": cart_id, "amount": amount}
    requests.post(CHARGES_URL, json=body, timeout=1).raise_for_status()  # calls: POST /charges


# end weak


def pay(cart_id):
    cart = Cart.objects.get(pk=cart_id)
    if cart.state == "paid":
        raise AlreadyDoneError
    charge(cart_id, 5)
    cart.state = "paid"
    cart.save()  # calls: UPDATE shop_cart


serve(pay)
