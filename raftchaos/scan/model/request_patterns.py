"""The patterns by which a user names requests, such as `POST /api/*`."""

import re
from fnmatch import fnmatchcase
from typing import Final

from raftchaos.scan.model.profiles import route_of_step

_REMOTE_CALL: Final = re.compile(r" \([A-Za-z_$][^ ()]*\)")
"""The operation of GraphQL or the method of JSON-RPC in a name such as `POST /api (Pay)`."""


def matches_request(pattern: str, name: str) -> bool:
    """Return whether a pattern names a request. One without an operation names all operations at its path."""
    return fnmatchcase(name, pattern) or fnmatchcase(_REMOTE_CALL.sub("", name), pattern)


def matches_step(pattern: str, name: str) -> bool:
    """Return whether a pattern names a step. One without a number, such as "(2)", names the steps with any number."""
    return matches_request(pattern, name) or matches_request(pattern, route_of_step(name))
