"""A job that Django enqueues before COMMIT, so that the worker may not find its order."""

import logging
import threading

from django.db import close_old_connections, transaction
from django_shop import Order, serve
from redis import Redis
from serving import REDIS_SETTINGS

queue = Redis(**REDIS_SETTINGS, socket_timeout=None)


# begin weak
def place_order(cart_id):
    with transaction.atomic():  # calls: COMMIT
        order = Order.objects.create(cart_id=cart_id)  # calls: INSERT shop_order
        enqueue_confirmation(order.pk)


# end weak


def enqueue_confirmation(order_id):
    queue.lpush("confirmations", order_id)  # calls: LPUSH


def confirm_orders():
    jobs = Redis(**REDIS_SETTINGS, socket_timeout=None)
    while True:
        try:
            _, order_id = jobs.brpop("confirmations")
            order = Order.objects.get(pk=int(order_id))
            order.state = "confirmed"
            order.save()
        except Exception:  # A worker outlives its jobs.
            logging.exception("The job failed.")
            close_old_connections()


threading.Thread(target=confirm_orders, daemon=True).start()
serve(place_order)
