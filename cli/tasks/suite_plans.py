"""Gets the plan of a suite for a command, and finds the cell that the user's words name."""

import time
from collections.abc import Mapping, Sequence
from typing import Any

from msgspec.structs import replace

from raftchaos.client.api_client import Client
from raftchaos.client.messages.suite_plans import PlannedCell, SuitePlanView
from raftchaos.common.errors import NotFound, UsageError
from raftchaos.common.hints import DidYouMean
from raftchaos.common.schema.errors import closest_match
from raftchaos.common.text import format_names
from raftchaos.experiments.suite_plan import CellEvent, find_event
from raftchaos.experiments.validation.loader import parse_suite
from raftchaos.suites.report.plan_view import plan_view

_LIST_HINT = "without those words, this command lists the cells, and says why others are left out"


async def current_plan(client: Client, suite: str | Mapping[str, Any]) -> SuitePlanView:
    """Return the plan of a saved suite, or the one that a document would have if it were saved or run now.

    Like those, this lets the nodes watch first if the document names a service that they have never seen.
    """
    plan = await client.plan_suite(suite)
    if isinstance(suite, str) or not any(unknown.field in ("services", "never") for unknown in plan.unknown_names):
        return plan
    await client.watch_services()
    return await client.plan_suite(suite)


async def preview_plan(client: Client, document: Mapping[str, Any]) -> SuitePlanView:
    """Return the plan of a suite for a dry run, which a viewer may do if all cells are written out in the document."""
    spec = document["spec"]
    if spec.get("services") is not None or any(map(spec.get, ("never", "skip", "accepted", "savedExperiments"))):
        return await current_plan(client, document)
    return plan_view(parse_suite(document, "the suite").suite, {}, {}, int(time.time() * 1000))


def narrow_plan(plan: SuitePlanView, words: Sequence[str]) -> SuitePlanView | None:
    """Return the part of a plan that is named as SERVICE or as SERVICE DEPENDENCY, or None if the words name none."""
    if not 1 <= len(words) <= 2 or (len(words) == 1 and any(cell.experiment == words[0] for cell in plan.cells)):
        return None

    def is_named(service: str, dependency: str | None) -> bool:
        return [service, dependency][: len(words)] == list(words)

    cells = [cell for cell in plan.cells if cell.position and is_named(cell.position.service, cell.position.dependency)]
    services = [each for each in plan.left_out_services if is_named(each.service, None)]
    events = [each for each in plan.left_out_events if is_named(each.service, each.dependency)]
    if not (cells or services or events):
        return None
    return replace(
        plan,
        cells=tuple(cells),
        estimated_seconds=sum(cell.estimated_seconds for cell in cells),
        left_out_services=tuple(services),
        left_out_events=tuple(events),
        excluded_experiments=(),
    )


def find_cell(plan: SuitePlanView, words: Sequence[str]) -> PlannedCell:
    """Return the cell that is named as CELL, as SERVICE EVENT, or as SERVICE DEPENDENCY EVENT.

    An event may consist of several words.

    Raises:
        NotFound: The plan has no such cell.
        UsageError: The event is unknown, or several cells match.
    """
    if len(words) == 1:
        return _cell_by_name(plan, words[0])
    service, *other_words = words
    dependency = None
    event = find_event(" ".join(other_words))
    if event is None:
        dependency, *other_words = other_words
        event = find_event(" ".join(other_words))
    if event is None:
        hint = f"the events are: {', '.join(CellEvent)}"
        raise UsageError(f"found {' '.join(words)!r}, expected a service, a dependency and an event", hint=hint)
    matches = [
        cell
        for cell in plan.cells
        if cell.position is not None
        and (cell.position.service, cell.event) == (service, event)
        and dependency in (None, cell.position.dependency)
    ]
    if not matches:
        raise NotFound(f"the suite {plan.name} has no cell for {' '.join(words)!r}", hint=_LIST_HINT)
    if len(matches) > 1:
        names = format_names([cell.experiment for cell in matches])
        raise UsageError(f"{' '.join(words)!r} matches several cells: {names}", hint="name one of them")
    return matches[0]


def _cell_by_name(plan: SuitePlanView, name: str) -> PlannedCell:
    cells = {cell.experiment: cell for cell in plan.cells}
    if name not in cells:
        suggestion = closest_match(name, cells)
        hint = _LIST_HINT if suggestion is None else DidYouMean(name, (suggestion,))
        raise NotFound(f"the suite {plan.name} has no cell {name!r}", hint=hint)
    return cells[name]
