"""The handler that validates the text of an experiment while a user edits it."""

from aiohttp import web

from raftchaos.api.context import Context, json_response
from raftchaos.api.requests import parse_body
from raftchaos.common.identity.callers import caller_key
from raftchaos.verdicts.results.tasks import CheckBody


async def check(context: Context, request: web.Request) -> web.StreamResponse:
    """Validate the YAML of an experiment, and return its problems by line or the `documents` for `POST /tasks`.

    The response's field `problems` lists the errors with their line numbers. If there are none, its field `documents`
    holds one request body for each experiment in the text, ready to be submitted.
    """
    body = await parse_body(request, CheckBody)
    return json_response(await context.validator_pool.validate_text(caller_key(), body.text))
