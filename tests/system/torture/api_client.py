"""An API client that sends requests from the network namespace of the calling thread."""

import http.client
import json
import ssl
from dataclasses import dataclass
from typing import Any

from tests.system.torture.history import FAIL, OK, UNKNOWN

API_PORT = 7480
PREFIX = "/api/v1"


@dataclass(frozen=True, slots=True)
class Login:
    """A caller's token, and the TLS context that verifies the peers' certificates, including their dates."""

    token: str
    context: ssl.SSLContext


@dataclass(frozen=True, slots=True)
class Answer:
    """The result of a request."""

    outcome: str
    """OK, FAIL or UNKNOWN."""
    status: int
    """The HTTP status, 0 if there was none."""
    body: dict[str, Any]
    problem: str = ""

    @property
    def code(self) -> str:
        """The error code, or "" if the response is not an error."""
        return str(self.body.get("code", ""))


def ask(login: Login, address: str, method: str, path: str, body: Any = None, *, timeout: float = 4.0) -> Answer:
    """Send a request to a peer's API. Failures of the network or the peer are returned, not raised."""
    connection = http.client.HTTPSConnection(address, API_PORT, timeout=timeout, context=login.context)
    try:
        try:
            connection.connect()
        except OSError as error:
            return Answer(FAIL, 0, {}, f"not connected: {error!r}")
        try:
            headers = {"Authorization": f"Bearer {login.token}", "Content-Type": "application/json"}
            connection.request(method, PREFIX + path, None if body is None else json.dumps(body), headers)
            response = connection.getresponse()
            payload = json.loads(response.read())
        except (OSError, http.client.HTTPException, ValueError) as error:
            return Answer(UNKNOWN, 0, {}, repr(error))
    finally:
        connection.close()
    if response.status < 400:
        return Answer(OK, response.status, payload)
    outcome = FAIL if payload.get("hadNoEffect") else UNKNOWN
    return Answer(outcome, response.status, payload, f"{payload.get('code')}: {payload.get('detail')}")
