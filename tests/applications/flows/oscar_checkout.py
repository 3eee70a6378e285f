"""Buy a product from django-oscar as a guest."""

import uuid

from tests.applications.client import Client, Response
from tests.applications.flows.steps import expect_redirect, expect_text, run


def _submit(client: Client, path: str, **fields: str) -> Response:
    return client.send("POST", path, form={"csrfmiddlewaretoken": client.cookies["csrftoken"], **fields})


def add_to_basket(client: Client) -> None:
    expect_redirect(_submit(client, "/basket/add/1/", quantity="1"), "^/basket/$")


def place_order(client: Client) -> None:
    email = f"{uuid.uuid4().hex}@example.com"
    expect_redirect(_submit(client, "/checkout/", username=email, options="anonymous"), "/shipping-address/$")
    address = {"first_name": "Alice", "last_name": "Smith", "line1": "1 Mill Lane", "line4": "London"}
    expect_redirect(_submit(client, "/checkout/shipping-address/", **address, postcode="N1 9GU"), "/shipping-method/$")
    expect_redirect(client.send("GET", "/checkout/shipping-method/"), "/payment-method/$")
    expect_redirect(_submit(client, "/checkout/preview/", action="place_order"), "/thank-you/$")


def check_out(client: Client) -> None:
    expect_text(client.send("GET", "/catalogue/tea_1/"), "add_to_basket_form")
    add_to_basket(client)
    place_order(client)


if __name__ == "__main__":
    run(check_out)
