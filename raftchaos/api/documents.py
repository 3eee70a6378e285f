"""The handler that validates the text of an experiment while a user edits it."""

from __future__ import annotations

from aiohttp import web

from raftchaos.api.context import Context, answer
from raftchaos.api.requests import body_of
from raftchaos.core.callers import caller_key
from raftchaos.model.api.tasks import CheckBody


async def check(context: Context, request: web.Request) -> web.StreamResponse:
    """Validate the YAML of an experiment, and return its problems by line or the `documents` for `POST /tasks`."""
    body = await body_of(request, CheckBody)
    return answer(await context.reader.text(caller_key(), body.text))
