"""Deliver the signed webhooks with which Stripe reports that a product was created, updated and deleted."""

import hmac
import json
import time
import uuid

from tests.applications.client import PASSWORD, Client
from tests.applications.flows.steps import run

ENDPOINT_ID = "00000000-0000-4000-8000-000000000001"


def deliver_events(client: Client) -> None:
    product = {"id": f"prod_{uuid.uuid4().hex}", "object": "product"}
    for action in ("created", "updated", "deleted"):
        now = int(time.time())
        event = {
            "id": f"evt_{uuid.uuid4().hex}",
            "object": "event",
            "type": f"product.{action}",
            "api_version": "2020-08-27",
            "created": now,
            "livemode": False,
            "request": {"id": None, "idempotency_key": None},
            "data": {"object": product},
        }
        body = json.dumps(event)
        signature = hmac.new(PASSWORD.encode(), f"{now}.{body}".encode(), "sha256").hexdigest()
        headers = {"Content-Type": "application/json", "Stripe-Signature": f"t={now},v1={signature}"}
        client.send("POST", f"/stripe/webhook/{ENDPOINT_ID}/", body.encode(), headers=headers)


if __name__ == "__main__":
    run(deliver_events)
