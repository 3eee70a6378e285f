"""The handlers of scenarios: those that the cluster keeps, and those that come with raftchaos."""

from __future__ import annotations

import asyncio
from functools import lru_cache
from typing import Any

import msgspec
from aiohttp import web
from msgspec.structs import replace

from raftchaos import scenarios as shipped
from raftchaos.api.context import Context, answer, look, written
from raftchaos.api.requests import body_of
from raftchaos.api.writes import SOURCE, resolved
from raftchaos.core.callers import caller_key
from raftchaos.core.commands import DropScenario, SaveScenario
from raftchaos.errors import NotFound, TooLarge
from raftchaos.limits import SCENARIO
from raftchaos.model.api.cluster import Removed
from raftchaos.model.api.scenarios import ScenarioDocuments, Scenarios, ScenarioView, Template, Templates, VersionView
from raftchaos.model.api.tasks import PreviewBody
from raftchaos.model.library import Scenario


async def scenarios(context: Context, request: web.Request) -> web.StreamResponse:
    """List the saved scenarios with their versions."""
    seen = await look(context, request)
    found = tuple(_view(one) for _, one in sorted(seen.state.scenarios.items()))
    return answer(Scenarios(scenarios=found, **seen.envelope))


async def scenario(context: Context, request: web.Request) -> web.StreamResponse:
    """Return the document of a scenario."""
    seen, name, wanted = await look(context, request), request.match_info["name"], request.query.get("version")
    if name not in seen.state.scenarios:
        raise NotFound(f"there is no scenario {name[:100]!r}", hint="`raftchaos scenario list` shows all")
    versions = seen.state.scenarios[name].versions
    version = next((one for one in versions if str(one.number) == wanted), None) if wanted else versions[-1]
    if version is None:
        known = ", ".join(str(one.number) for one in versions)
        raise NotFound(f"the scenario {name} has no version {str(wanted)[:20]}", hint=f"there are {known}")
    return answer(
        ScenarioDocuments(name=name, version=version.number, documents=_documents(version.documents), **seen.envelope)
    )


async def save(context: Context, request: web.Request) -> web.StreamResponse:
    """Save a scenario; a change is a new version."""
    body = await body_of(request, PreviewBody)
    if isinstance(body.document, dict) and body.document.get("kind") == "ChaosScenario":
        await context.reader.scenario(caller_key(), SOURCE, body.document)
        name = body.document["metadata"]["name"]
    else:
        name = (await resolved(context, body))[0].name
    text = msgspec.json.encode([body.document, *body.scenarios]).decode()
    if len(text) > SCENARIO:
        raise TooLarge(f"the scenario has {len(text):,} characters as JSON, expected at most {SCENARIO:,}")
    await written(context, context.services.decide(SaveScenario(name, text)))
    return answer(replace(_view(context.services.state.scenarios[name]), **context.index), status=201)


async def drop(context: Context, request: web.Request) -> web.StreamResponse:
    """Delete a scenario with all its versions."""
    name = request.match_info["name"]
    await written(context, context.services.decide(DropScenario(name)))
    return answer(Removed(name, **context.index))


async def templates(context: Context, request: web.Request) -> web.StreamResponse:
    """List the experiments that come with raftchaos."""
    return answer(Templates(templates=await asyncio.to_thread(_templates), **context.index))


@lru_cache(1)
def _templates() -> tuple[Template, ...]:
    return tuple(Template(name, question, shipped.text(name) or "") for name, question in shipped.questions().items())


def _documents(text: str) -> tuple[dict[str, Any], ...]:
    return msgspec.json.decode(text, type=tuple[dict[str, Any], ...])


def _view(one: Scenario) -> ScenarioView:
    newest = _documents(one.versions[-1].documents)[0]
    return ScenarioView(
        name=one.name,
        kind=newest["kind"],
        description=newest["spec"].get("description", ""),
        versions=tuple(VersionView(version.number, version.at_ms, version.by) for version in one.versions),
    )
