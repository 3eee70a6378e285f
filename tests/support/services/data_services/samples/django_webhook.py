"""A webhook in Django that does its work for every delivery."""

from django_shop import Order, serve


# begin weak
def handle_once(event_id, work):
    work()


# end weak


def receive(event_id):
    handle_once(event_id, lambda: Order.objects.create(cart_id=event_id))  # calls: INSERT shop_order


serve(receive)
