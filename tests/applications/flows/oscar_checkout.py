"""Buy a product from django-oscar as a guest."""

from __future__ import annotations

import uuid

from tests.applications.client import Client, Response
from tests.applications.flows.steps import expect_redirect, expect_text, run


def check_out(client: Client) -> None:
    def submit(path: str, **fields: str) -> Response:
        return client.send("POST", path, form={"csrfmiddlewaretoken": client.cookies["csrftoken"], **fields})

    expect_text(client.send("GET", "/catalogue/tea_1/"), "add_to_basket_form")
    expect_redirect(submit("/basket/add/1/", quantity="1"), "^/basket/$")
    email = f"{uuid.uuid4().hex}@example.com"
    expect_redirect(submit("/checkout/", username=email, options="anonymous"), "/shipping-address/$")
    address = {"first_name": "Alice", "last_name": "Smith", "line1": "1 Mill Lane", "line4": "London"}
    expect_redirect(submit("/checkout/shipping-address/", **address, postcode="N1 9GU"), "/shipping-method/$")
    expect_redirect(client.send("GET", "/checkout/shipping-method/"), "/payment-method/$")
    expect_redirect(submit("/checkout/preview/", action="place_order"), "/thank-you/$")


if __name__ == "__main__":
    run(check_out)
