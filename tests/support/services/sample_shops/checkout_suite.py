"""An integration test that the scan runs as a test command, and the code under test, which has two weaknesses.

It imports no client library, because a scan runs it about fifteen times.
"""

from __future__ import annotations

import contextlib
import http.client
import os


def post_charge() -> int:
    """Timeout: the connection has none."""
    payments = http.client.HTTPConnection("127.0.0.1", int(os.environ["PAYMENTS_PORT"]))
    with contextlib.closing(payments):
        payments.request("POST", "/charges", '{"amount": 5}')
        return payments.getresponse().status


def check_out() -> int:
    """Duplicate write: the charge is retried without an idempotency key."""
    try:
        return post_charge()
    except ConnectionError:
        return post_charge()


def test_checkout_charges_the_customer() -> None:
    assert check_out() == 201
