"""A batch job that charges a subscription. It has two weaknesses, unless its second argument is `repaired`.

The first argument is the port of the payments API. It imports no client library, because a scan runs it many times.
"""

from __future__ import annotations

import contextlib
import http.client
import sys
import uuid

_TIMEOUT_SECONDS = 0.3


def post_charge(port: int, headers: dict[str, str], timeout: float | None) -> int:
    payments = http.client.HTTPConnection("127.0.0.1", port, timeout=timeout)
    with contextlib.closing(payments):
        payments.request("POST", "/charges", '{"amount": 5}', headers)
        return payments.getresponse().status


def charge(port: int, *, is_repaired: bool) -> int:
    """Return the status of the charge. The weak job has no timeout, and retries without an idempotency key."""
    headers = {"Idempotency-Key": str(uuid.uuid4())} if is_repaired else {}
    timeout = _TIMEOUT_SECONDS if is_repaired else None
    try:
        return post_charge(port, headers, timeout)
    except ConnectionError:
        return post_charge(port, headers, timeout)


if __name__ == "__main__":
    sys.exit(0 if charge(int(sys.argv[1]), is_repaired=sys.argv[2:] == ["repaired"]) == 201 else 1)
