"""The error messages of toxiproxy's API, and the parsing of JSON bodies by toxiproxy's rules.

The messages copy toxiproxy's wording, because toxiproxy's client libraries check for these exact strings.

toxiproxy accepts any name for a proxy, but raftchaos does not. `internal_proxy_name` converts a name to a valid one.
"""

import hashlib
import json
import re
from collections.abc import Mapping
from typing import Any, NoReturn

from raftchaos.common import limits
from raftchaos.common.errors import Conflict, HostEnvironmentError, NotFound, UsageError
from raftchaos.common.schema.names import is_proxy_name

Json = dict[str, Any]
MAX_JSON_DEPTH = 16  # This is generous: a list of proxies needs only three levels.
_NAME_HASH_DIGITS = 12


class BadBodyError(UsageError):
    """The body of a request is invalid. `reason` is the message without toxiproxy's prefix."""

    def __init__(self, reason: str) -> None:
        super().__init__(f"bad request body: {reason}")
        self.reason = reason


def internal_proxy_name(client_name: str) -> str:
    """Return the name that raftchaos uses for the proxy that a client calls `client_name`.

    A valid name is returned unchanged. An invalid name is sanitized, and a hash of the original is appended.
    """
    if is_proxy_name(client_name):
        return client_name
    digest = hashlib.sha256(client_name.encode()).hexdigest()[:_NAME_HASH_DIGITS]
    prefix = re.sub(r"[^A-Za-z0-9_]+", "-", client_name).strip("-")[: limits.MAX_PROXY_NAME_LENGTH - 1 - len(digest)]
    return f"{prefix}-{digest}" if prefix else digest


def listen_error_message(error: HostEnvironmentError) -> str:
    """Return toxiproxy's message for a proxy that cannot listen."""
    address = error.details.get("address")
    reason = str(error.details.get("reason"))
    return f"listen tcp {address}: bind: {reason[:1].lower()}{reason[1:]}" if address else error.message


def bad_body(problem: str) -> UsageError:
    """Return the 400 error for an invalid body."""
    return BadBodyError(problem)


def missing_field(field: str) -> UsageError:
    """Return the 400 error for a missing field."""
    return UsageError(f"missing required field: {field}")


def invalid_stream() -> UsageError:
    """Return the 400 error for an unknown stream."""
    return UsageError("stream was invalid, can be either upstream or downstream")


def invalid_type() -> UsageError:
    """Return the 400 error for an unknown type of toxic."""
    return UsageError("invalid toxic type")


def proxy_not_found() -> NotFound:
    """Return the 404 error for an unknown proxy."""
    return NotFound("proxy not found")


def toxic_not_found() -> NotFound:
    """Return the 404 error for an unknown toxic."""
    return NotFound("toxic not found")


def proxy_exists() -> Conflict:
    """Return the 409 error for a duplicate proxy."""
    return Conflict("proxy already exists")


def toxic_exists() -> Conflict:
    """Return the 409 error for a duplicate toxic."""
    return Conflict("toxic already exists")


def parse_json(data: bytes) -> Any:
    """Decode a JSON body. Raise UsageError if it is empty, invalid or too deeply nested."""
    if not data.strip():
        raise bad_body("found nothing, expected JSON")
    try:
        value = json.loads(data, parse_constant=_reject_constant)
    except RecursionError:
        raise bad_body(f"the JSON is nested deeper than {MAX_JSON_DEPTH} levels") from None
    except ValueError as error:
        raise bad_body(f"invalid JSON: {str(error)[:150]}") from None
    if _is_deeper_than(value, MAX_JSON_DEPTH):
        raise bad_body(f"the JSON is nested deeper than {MAX_JSON_DEPTH} levels")
    return value


def object_fields(value: Any, subject: str = "the body") -> Json:
    """Return the fields of a JSON object as toxiproxy reads them: with lowercase names, and without null values.

    Unknown fields are not an error. Raise UsageError if the value is not an object.
    """
    if not isinstance(value, dict):
        raise bad_body(f"{subject} is not an object, expected {{...}}")
    return {key.lower(): item for key, item in value.items() if item is not None}


def string_field(fields: Mapping[str, Any], name: str, default: str = "") -> str:
    """Return a string field. Raise UsageError if it has another type or is too long."""
    value = fields.get(name, default)
    if not isinstance(value, str) or len(value) > limits.MAX_REASON_LENGTH:
        raise bad_body(
            f"{name} is {format_value(value)}, expected a string of at most {limits.MAX_REASON_LENGTH} characters"
        )
    return value


def bool_field(fields: Mapping[str, Any], name: str, default: bool) -> bool:
    """Return a boolean field. Raise UsageError if it has another type."""
    value = fields.get(name, default)
    if not isinstance(value, bool):
        raise bad_body(f"{name} is {format_value(value)}, expected true or false")
    return value


def format_value(value: Any) -> str:
    """Return the beginning of a value's JSON form, for an error message."""
    return json.dumps(value)[:80]


def _reject_constant(constant: str) -> NoReturn:
    raise ValueError(f"{constant} is not a JSON number")


def _is_deeper_than(value: Any, depth: int) -> bool:
    if depth < 0:
        return True
    if isinstance(value, dict):
        return any(_is_deeper_than(child, depth - 1) for child in value.values())
    return isinstance(value, list) and any(_is_deeper_than(child, depth - 1) for child in value)
