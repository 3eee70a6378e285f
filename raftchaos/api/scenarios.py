"""The handler that lists the built-in experiment templates."""

from __future__ import annotations

import asyncio
from functools import lru_cache

from aiohttp import web

from raftchaos import scenarios as builtin_scenarios
from raftchaos.api.context import Context, answer
from raftchaos.model.api.scenarios import Template, Templates


async def templates(context: Context, request: web.Request) -> web.StreamResponse:
    """List the built-in experiment templates."""
    return answer(Templates(templates=await asyncio.to_thread(_templates), **context.index))


@lru_cache(1)
def _templates() -> tuple[Template, ...]:
    return tuple(
        Template(name, question, builtin_scenarios.text(name) or "")
        for name, question in builtin_scenarios.questions().items()
    )
