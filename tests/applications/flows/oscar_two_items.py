"""Put a product into a basket of django-oscar twice, which changes a quantity, and buy it as a guest."""

from tests.applications.client import Client
from tests.applications.flows.oscar_checkout import add_to_basket, place_order
from tests.applications.flows.steps import run

_CSRF_TOKEN = "t" * 32
"""Django compares the form with the client's own cookie, so the flow need not load the slow product page first."""


def buy_two(client: Client) -> None:
    client.cookies["csrftoken"] = _CSRF_TOKEN
    add_to_basket(client)
    add_to_basket(client)
    place_order(client)


if __name__ == "__main__":
    run(buy_two)
