"""A shop that needs its provider at its start and for each request, and customers for it. It uses no libraries.

Usage: starting_shop.py shop PORT HABIT
       starting_shop.py customers PORT
"""

from __future__ import annotations

import contextlib
import http.client
import http.server
import socket
import sys
import time
from enum import StrEnum
from http import HTTPStatus
from typing import Final

PROVIDER: Final = ("provider.test", 8000)
_TIMEOUT_SECONDS: Final = 2


class Habit(StrEnum):
    """What the shop does about a failure."""

    RETRIES = "retries"
    """It tries until the provider answers at its start, and looks up the name for each request."""
    EXITS = "exits"
    """It exits if the provider does not answer at its start."""
    GOES_ON = "goes-on"
    """It starts without its prices if the provider does not answer, and then cannot serve any request."""
    KEEPS_FAILED_LOOKUP = "keeps-failed-lookup"


def get(host: str, port: int) -> None:
    """Send a request on a new connection. Raises `OSError`."""
    with contextlib.closing(http.client.HTTPConnection(host, port, timeout=_TIMEOUT_SECONDS)) as connection:
        connection.request("GET", "/cart")
        connection.getresponse().read()


def load_prices(habit: Habit) -> bool:
    """Return whether the shop has got its prices at its start."""
    while True:
        try:
            get(*PROVIDER)
        except OSError:
            if habit is Habit.EXITS:
                raise
            if habit is Habit.GOES_ON:
                return False
            time.sleep(1)
        else:
            return True


def serve(port: int, habit: Habit) -> None:
    """Run the shop."""
    is_usable = load_prices(habit)

    class Handler(http.server.BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            nonlocal is_usable
            status = HTTPStatus.SERVICE_UNAVAILABLE
            try:
                if is_usable:
                    get(*PROVIDER)
                    status = HTTPStatus.OK
            except socket.gaierror:
                is_usable = habit is not Habit.KEEPS_FAILED_LOOKUP
            except OSError:
                pass
            self.send_response(status)
            self.send_header("Content-Length", "0")
            self.end_headers()

    http.server.ThreadingHTTPServer(("127.0.0.1", port), Handler).serve_forever()


def visit(port: int) -> None:
    """Send the shop about ten requests a second."""
    while True:
        with contextlib.suppress(OSError):
            get("127.0.0.1", port)
        time.sleep(0.1)


if __name__ == "__main__":
    if sys.argv[1] == "shop":
        serve(int(sys.argv[2]), Habit(sys.argv[3]))
    else:
        visit(int(sys.argv[2]))
