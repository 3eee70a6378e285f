"""django-idempotency-key, which runs the view again for a retry that arrives during the first attempt.

No setting changes that. The repaired view relies on a primary key as well.
"""

from django.conf import settings
from django.db import transaction
from django_shop import Cart, Order, serve
from serving import REPAIRED

settings.MIDDLEWARE += ["idempotency_key.middleware.IdempotencyKeyMiddleware"]
settings.IDEMPOTENCY_KEY = {"CONFLICT_STATUS_CODE": None}  # A retry gets the status of the first response.


def place_order(cart_id):
    Order.objects.create(cart_id=cart_id)


@transaction.atomic
def place_order_once(cart_id):
    _, is_new = Cart.objects.get_or_create(pk=cart_id)
    if is_new:
        place_order(cart_id)


serve(place_order_once if REPAIRED else place_order)
