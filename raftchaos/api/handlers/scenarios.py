"""The handler that lists the built-in experiment templates."""

import asyncio
from functools import lru_cache

from aiohttp import web

from raftchaos.api.context import Context, json_response
from raftchaos.client.messages.scenarios import Template, Templates
from raftchaos.experiments import scenarios as builtin_scenarios


async def templates(context: Context, request: web.Request) -> web.StreamResponse:
    """List the built-in experiment templates."""
    return json_response(Templates(templates=await asyncio.to_thread(_load_templates), **context.envelope_after_write))


@lru_cache(1)
def _load_templates() -> tuple[Template, ...]:
    return tuple(
        Template(name, description, builtin_scenarios.read_yaml(name) or "")
        for name, description in builtin_scenarios.descriptions().items()
    )
