"""Tests of the polling function that the system tests share."""

import contextlib
import urllib.error
import urllib.request

from tests.support.processes.cluster_driver import wait_until
from tests.support.processes.http_traffic import Upstream


def test_the_error_response_of_a_starting_server_is_closed() -> None:
    """An open response causes a `ResourceWarning` in whichever test runs when the garbage collector finds it."""
    errors: list[urllib.error.HTTPError] = []

    def is_ready(upstream: Upstream) -> bool:
        upstream.status = 200 if errors else 503
        try:
            with urllib.request.urlopen(f"http://127.0.0.1:{upstream.port}/", timeout=30):
                return True
        except urllib.error.HTTPError as error:
            errors.append(error)
            raise

    with contextlib.closing(Upstream()) as upstream:
        wait_until(lambda: is_ready(upstream), 30, "the server is ready")
    assert [error.closed for error in errors] == [True]
