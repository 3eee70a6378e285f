"""Create an order through the API of pretix, and mark it as paid, which makes the worker send a mail."""

import uuid

from tests.applications.client import PASSWORD, Client
from tests.applications.flows.steps import expect_text, run

ORDERS = "/api/v1/organizers/club/events/concert/orders/"


def create_order(client: Client) -> str:
    """Give the client its token, create an order with an open payment, and return the path of the order."""
    client.headers["Authorization"] = f"Token {PASSWORD}"
    order = {"email": f"{uuid.uuid4().hex}@example.com", "payment_provider": "manual", "positions": [{"item": 1}]}
    return ORDERS + expect_text(client.send("POST", ORDERS, order), r'"code":\s*"(\w+)"')[1]


def pay(client: Client) -> None:
    order = create_order(client)
    expect_text(client.send("POST", f"{order}/mark_paid/", {"send_email": True}), r'"status":\s*"p"')


if __name__ == "__main__":
    run(pay)
