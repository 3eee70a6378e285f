"""Cancel a paid order through the API of pretix. Then issue a gift card with an idempotency key, and spend it."""

import uuid

from tests.applications.client import Client
from tests.applications.flows.pretix_payment import create_order
from tests.applications.flows.steps import run

_GIFT_CARDS = "/api/v1/organizers/club/giftcards/"


def cancel(client: Client) -> None:
    order = create_order(client)
    client.send("POST", f"{order}/mark_paid/", {"send_email": False})
    client.send("POST", f"{order}/mark_canceled/", {"send_email": False})
    card = {"currency": "EUR", "value": "10.00", "secret": uuid.uuid4().hex}
    card_id = client.send("POST", _GIFT_CARDS, card, headers={"X-Idempotency-Key": uuid.uuid4().hex}).json()["id"]
    client.send("POST", f"{_GIFT_CARDS}{card_id}/transact/", {"value": "-10.00"})


if __name__ == "__main__":
    run(cancel)
