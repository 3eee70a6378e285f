"""Parsing and validation of request bodies and query parameters."""

from typing import Any, Final

import msgspec
from aiohttp import web

from raftchaos.api.scope import CLUSTER_USER, SCOPE
from raftchaos.api.scoped_bodies import body_within
from raftchaos.client.messages.suites import SaveSuiteBody
from raftchaos.cluster.admission.admission import task_id_problem
from raftchaos.common import limits
from raftchaos.common.errors import Forbidden, UsageError
from raftchaos.common.http_server.bodies import read_body
from raftchaos.common.identity.callers import CALLER, KUBERNETES
from raftchaos.common.schema.api_body import ApiRequestBody
from raftchaos.common.schema.errors import format_value, spelling_hint
from raftchaos.verdicts.results.tasks import ScheduleBody

MAX_ANONYMOUS_BODY_BYTES: Final = 16 * 1024
"""The maximum size of the body of an unauthenticated request, which is a sign-in or a join."""

JSON_MEDIA_TYPE: Final = "application/json"
_MAX_DIGITS: Final = 19  # Enough for any 64-bit index. Longer text is rejected without being parsed.


async def parse_body[B: ApiRequestBody](
    request: web.Request, body_type: type[B], max_bytes: int = limits.MAX_HTTP_BODY_BYTES
) -> B:
    """Return the JSON body of a request as an instance of `body_type`. An empty body counts as `{}`.

    If the request is limited to a namespace, so is the document in its body. What a Kubernetes user saves for later
    runs on that user's behalf, so that it ends with the user's rights.

    Raises:
        UsageError: The body is not valid JSON for that type.
        Forbidden: A Kubernetes user claims to act for somebody.
        RaftchaosError: The body could not be read, for example because it is too large.
    """
    body = decode_body(await read_json_body(request, max_bytes), body_type)
    caller = CALLER.get()
    if caller is not None and caller.auth_method == KUBERNETES and getattr(body, "impersonation", None) is not None:
        raise Forbidden(f"{caller.name} may not act on behalf of another user", hint="leave out `impersonation`")
    if CLUSTER_USER in request and isinstance(body, SaveSuiteBody | ScheduleBody):
        body = msgspec.structs.replace(body, impersonation=request[CLUSTER_USER])
    scope = SCOPE.get()
    return body if scope is None else body_within(body, scope)


async def read_json_body(request: web.Request, max_bytes: int = limits.MAX_HTTP_BODY_BYTES) -> bytes:
    """Return the bytes of a body that is declared as JSON, or `{}` if it is empty. Raises as `parse_body`."""
    data = await read_body(request, MAX_ANONYMOUS_BODY_BYTES if CALLER.get() is None else max_bytes)
    # `request.content_type` parses the header, which is slow, so try an exact match of the raw header first.
    if data and request.headers.get("Content-Type") != JSON_MEDIA_TYPE and request.content_type != JSON_MEDIA_TYPE:
        raise UsageError(
            f"found a body of type {request.content_type!r}, expected {JSON_MEDIA_TYPE}",
            hint=f"send the header Content-Type: {JSON_MEDIA_TYPE}",
        )
    return data or b"{}"


def decode_body[B: ApiRequestBody](data: bytes, body_type: type[B]) -> B:
    """Decode the result of `read_json_body`. Raises UsageError if it is not valid JSON for `body_type`."""
    try:
        return msgspec.json.decode(data, type=body_type)
    except msgspec.ValidationError as error:
        raise _invalid_body_error(data, body_type, error) from None
    except (msgspec.DecodeError, RecursionError) as error:
        raise _invalid_json_error(error) from None


def validate_task_id(text: str) -> str:
    """Return a task id that a caller has supplied. Raise UsageError if it is invalid."""
    problem = task_id_problem(text)
    if problem:
        raise UsageError(problem)
    return text


def int_parameter(request: web.Request, key: str, default: int, *, minimum: int, maximum: int) -> int:
    """Return an integer query parameter. Raise UsageError if it is malformed or out of range."""
    text = request.query.get(key)
    if text is None:
        return default
    if text.isascii() and text.isdigit() and len(text) <= _MAX_DIGITS and minimum <= int(text) <= maximum:
        return int(text)
    raise UsageError(f"found {key}={text[:60]!r} in the query, expected a whole number from {minimum} to {maximum}")


def wants_linearizable_read(request: web.Request) -> bool:
    """Return whether the query has `consistency=strong`. Raise UsageError unless the value is `strong` or `local`."""
    text = request.query.get("consistency", "local")
    if text not in ("local", "strong"):
        raise UsageError(f"found consistency={text[:60]!r}, expected local or strong")
    return text == "strong"


def _invalid_json_error(error: Exception) -> UsageError:
    return UsageError(
        f"the body is not JSON: {error}"[:200],
        hint="send valid UTF-8, without unpaired surrogates or out-of-range numbers",
    )


def _invalid_body_error(
    data: bytes, body_type: type[ApiRequestBody], validation_error: msgspec.ValidationError
) -> UsageError:
    """Return an error that describes the first reason why the JSON does not match `body_type`."""
    try:
        body = msgspec.json.decode(data)
    except (msgspec.DecodeError, RecursionError) as error:
        return _invalid_json_error(error)
    if not isinstance(body, dict):
        return UsageError("the body is not a JSON object")
    fields = {field.encode_name: field for field in msgspec.structs.fields(body_type)}
    for key in body:
        if key not in fields and body_type.__struct_config__.forbid_unknown_fields:
            return UsageError(f"the body has the unknown field {key[:60]!r}", hint=spelling_hint(key, fields))
    for key, field in fields.items():
        if key not in body:
            if field.required:
                return UsageError(f"the body lacks the required field {key!r}")
            continue
        try:
            msgspec.convert(body[key], field.type)
        except msgspec.ValidationError:
            return UsageError(
                f"found {format_value(body[key])} in the field {key!r}, expected {_type_description(field.type)}",
                details={"field": key},
            )
    # Every field is valid here, so the error must come from a duplicate field, which decoding into a dict has hidden.
    return UsageError(f"the body has a duplicate field: {validation_error}")


def _type_description(field_type: Any) -> str:
    """Return the description in the `Annotated` metadata of a field's type."""
    return next(str(meta.description) for meta in field_type.__metadata__ if meta.description)
