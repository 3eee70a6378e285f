"""The handler that lists the experiments that come with raftchaos."""

from __future__ import annotations

import asyncio
from functools import lru_cache

from aiohttp import web

from raftchaos import scenarios as shipped
from raftchaos.api.context import Context, answer
from raftchaos.model.api.scenarios import Template, Templates


async def templates(context: Context, request: web.Request) -> web.StreamResponse:
    """List the experiments that come with raftchaos."""
    return answer(Templates(templates=await asyncio.to_thread(_templates), **context.index))


@lru_cache(1)
def _templates() -> tuple[Template, ...]:
    return tuple(Template(name, question, shipped.text(name) or "") for name, question in shipped.questions().items())
