"""Validates what callers send."""

from __future__ import annotations

from typing import Any, Final, TypeVar

import msgspec
from aiohttp import web

from raftchaos import limits
from raftchaos.core.admission import bad_task_id
from raftchaos.core.callers import CALLER
from raftchaos.errors import UsageError
from raftchaos.http_server.bodies import data_of
from raftchaos.model.api.parts import Body
from raftchaos.model.problems import shown, spelling_hint

B = TypeVar("B", bound=Body)

JSON: Final = "application/json"


async def body_of(request: web.Request, kind: type[B]) -> B:
    """The JSON object in the body, as an instance of `kind`; no body counts as {}.

    Raises UsageError for anything else, and what `data_of` raises.
    """
    data = await data_of(request, limits.HTTP_BODY_STRANGER if CALLER.get() is None else limits.HTTP_BODY)
    if data and request.headers.get("Content-Type") != JSON and request.content_type != JSON:  # the second takes long
        raise UsageError(
            f"found a body of type {request.content_type!r}, expected {JSON}",
            hint=f"send the header Content-Type: {JSON}",
        )
    try:
        return msgspec.json.decode(data or b"{}", type=kind)
    except msgspec.ValidationError as error:
        raise _wrong(data or b"{}", kind, error) from None
    except (msgspec.DecodeError, RecursionError) as error:
        raise _no_json(error) from None


def task_id(text: str) -> str:
    """The id of a task that a caller chose. Raises UsageError if it is invalid."""
    wrong = bad_task_id(text)
    if wrong:
        raise UsageError(wrong)
    return text


def number_parameter(request: web.Request, key: str, default: int, *, least: int, most: int) -> int:
    """A whole number in the query. Raises UsageError for anything else, or out of bounds."""
    text = request.query.get(key)
    if text is None:
        return default
    if text.isascii() and text.isdigit() and len(text) < 20 and least <= int(text) <= most:
        return int(text)
    raise UsageError(f"found {key}={text[:60]!r} in the query, expected a whole number from {least} to {most}")


def wants_strong(request: web.Request) -> bool:
    """Whether the caller asks for a linearizable read. Raises UsageError for an unknown consistency."""
    text = request.query.get("consistency", "local")
    if text not in ("local", "strong"):
        raise UsageError(f"found consistency={text[:60]!r}, expected local or strong")
    return text == "strong"


def _no_json(error: Exception) -> UsageError:
    return UsageError(
        f"found a body that is no JSON: {error}"[:200],
        hint="send UTF-8, whole characters (no half of a surrogate pair) and numbers that a computer can hold",
    )


def _wrong(data: bytes, kind: type[Body], told: msgspec.ValidationError) -> UsageError:
    """Why this JSON is not valid for `kind`: the first problem."""
    try:
        body = msgspec.json.decode(data)
    except (msgspec.DecodeError, RecursionError) as error:
        return _no_json(error)
    if not isinstance(body, dict):
        return UsageError("found JSON that is no object in the body, expected an object")
    fields = {field.encode_name: field for field in msgspec.structs.fields(kind)}
    for key in body:
        if key not in fields:
            return UsageError(f"found the unknown field {key[:60]!r} in the body", hint=spelling_hint(key, fields))
    for key, field in fields.items():
        if key not in body:
            if field.required:
                return UsageError(f"found no field {key!r} in the body, it is required")
            continue
        try:
            msgspec.convert(body[key], field.type)
        except msgspec.ValidationError:
            return UsageError(f"found {shown(body[key])} in the field {key!r}, expected {_meaning(field.type)}")
    return UsageError(f"found a body that says a field twice: {told}")


def _meaning(kind: Any) -> str:
    """The description of a type in a body, for messages."""
    return next(str(meta.description) for meta in kind.__metadata__ if meta.description)
