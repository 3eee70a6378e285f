"""What all flows share: their client, and the checks of a response."""

import re
import sys
from collections.abc import Callable

from tests.applications.client import Client, Response, UnexpectedResponse


def expect_text(response: Response, pattern: str) -> re.Match[str]:
    """Return the first match of a regular expression in the body. Raises `UnexpectedResponse` without one."""
    if (match := re.search(pattern, response.text())) is None:
        raise UnexpectedResponse(f"The response with the status {response.status} does not contain {pattern!r}.")
    return match


def expect_redirect(response: Response, pattern: str) -> None:
    """Raise `UnexpectedResponse` unless the response leads to an address that matches a regular expression."""
    if response.location is None or re.search(pattern, response.location) is None:
        raise UnexpectedResponse(f"Got {response.status} to {response.location}, expected a redirect to {pattern!r}.")


def run(flow: Callable[[Client], None]) -> None:
    """Run a flow against the port on the command line."""
    try:
        flow(Client(int(sys.argv[1])))
    except (UnexpectedResponse, OSError) as error:
        sys.exit(str(error))
