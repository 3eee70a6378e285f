"""Finds the planned cells of a suite that the cluster would refuse, before a run meets them.

A dry run takes the nodes up to a second, and a suite may have thousands of cells. So one cell stands for all of its
kind: those that have the same event and the same service or, in a large suite, the same nodes. A restart depends only
on the restarted service.
"""

import asyncio
from collections import Counter, deque
from collections.abc import Awaitable, Callable, Hashable, Mapping, Sequence
from typing import Any, Final, NamedTuple

from raftchaos.client.api_client import Client
from raftchaos.client.messages.suite_plans import PlannedCell, SuitePlanView
from raftchaos.client.slow_nodes import repeat_while_too_slow
from raftchaos.common.errors import NodeTooSlow, RaftchaosError, Refused
from raftchaos.common.text import format_names
from raftchaos.experiments.suite_plan import CellEvent
from raftchaos.faults.results.service_map import ServiceMap
from raftchaos.onboarding.http_request import Json
from raftchaos.suites.report.refusal_text import advise_on_refusal
from raftchaos.verdicts.results.tasks import RefusalView

MAX_SECONDS: Final = 30
"""The longest time for all dry runs. A run checks each cell again, so the rest is only found later."""
_MAX_REFUSED_SAMPLES: Final = 6
"""More refusals would fill the screen, and each costs further dry runs. The rest shows once these are dealt with."""
_MAX_SERVICES: Final = 6
"""Up to this number of services, there is time to try each event on each of them."""

type DocumentSource = Callable[[str], Awaitable[Json | None]]
"""Returns the experiment of the planned cell with a name."""


class RefusedCells(NamedTuple):
    """Cells that the cluster would refuse for one reason."""

    refusal: RefusalView
    cells: list[PlannedCell]


class DryRuns(NamedTuple):
    """The results of the dry runs of a suite's planned cells."""

    refused: Sequence[RefusedCells] = ()
    interruption: str | None = None
    """Why some kinds of cells were not tried, or None if all were."""
    is_blocked: bool = False
    """Whether that is because no experiment may start now."""


def dry_run_data(dry_runs: DryRuns) -> dict[str, object]:
    """Return the fields that the dry runs add to the JSON output of a command."""
    refused = [
        {"refusal": refusal, "cells": [cell.experiment for cell in cells]} for refusal, cells in dry_runs.refused
    ]
    return {"refusedCells": refused, "dryRunsInterrupted": dry_runs.interruption}


def describe_dry_runs(dry_runs: DryRuns, plan: SuitePlanView) -> list[str]:
    """Return a line for each reason for which cells would be refused, and one if not all were tried."""
    positions = [cell.position for cell in plan.cells if cell.position is not None]
    lines = []
    for refusal, cells in dry_runs.refused:
        names = format_names([cell.experiment for cell in cells])
        cause = "; ".join(filter(None, (refusal.error, refusal.hint))).removesuffix(".")
        advice = advise_on_refusal([cell.position for cell in cells if cell.position is not None], positions)
        lines.append(f"A run would refuse {names}, and so be incomplete: {cause}. {advice}")
    if dry_runs.interruption is not None:
        lines.append(f"Could not ask the nodes about every kind of cell: {dry_runs.interruption}.")
    return lines


async def try_cells(client: Client, suite: str | Mapping[str, Any], plan: SuitePlanView) -> DryRuns:
    """Make a dry run of each kind of planned cell in the plan of a saved suite or of a document."""

    async def ask_peer(cell: str) -> Json | None:
        return (await client.plan_suite(suite, cell=cell)).cell_document

    return await try_documents(client, ask_peer, plan)


async def try_documents(client: Client, document_of: DocumentSource, plan: SuitePlanView) -> DryRuns:
    """Do the same with the caller's own experiments. A peer would plan the whole suite again for each of them."""
    cells = [cell for cell in plan.cells if _needs_dry_run(cell)]
    if not cells or plan.refusal is not None:
        return DryRuns()
    refused: dict[RefusalView, list[PlannedCell]] = {}
    interruption = None
    is_blocked = False
    try:
        async with asyncio.timeout(MAX_SECONDS):
            kinds = deque(_sort_into_kinds(cells, await client.discover(0)))
            refused_samples = 0
            while kinds and refused_samples < _MAX_REFUSED_SAMPLES:
                found, untried = await _try_kind(client, document_of, kinds.popleft())
                refused_samples += bool(found)
                kinds.extend([untried] if untried else [])
                for cell, refusal in found:
                    refused.setdefault(refusal, []).append(cell)
            if kinds:
                interruption = "they have refused too many"
    except TimeoutError:
        interruption = f"that took more than {MAX_SECONDS} s"
    except RaftchaosError as error:
        interruption = error.message
        is_blocked = isinstance(error, Refused) and not isinstance(error, NodeTooSlow)
    return DryRuns([RefusedCells(*item) for item in refused.items()], interruption, is_blocked)


def _needs_dry_run(cell: PlannedCell) -> bool:
    # A run drops the refused step of a failover that needs a consent, and the other is the fault of an outage.
    return not cell.is_handwritten and cell.event is not CellEvent.FAILOVER


def _sort_into_kinds(cells: Sequence[PlannedCell], service_map: ServiceMap) -> list[list[PlannedCell]]:
    """Return the cells of the running services by their kind. Each kind begins with a service that few others do."""
    kinds: dict[Hashable, list[PlannedCell]] = {}
    is_large = len(set(map(_service_of, cells))) > _MAX_SERVICES
    for cell in cells:
        assert cell.position is not None
        if running := service_map.services_named(cell.position.service):
            subjects: dict[CellEvent | None, Hashable] = {
                CellEvent.RESTART: cell.position.dependency,
                CellEvent.START_DURING_OUTAGE: cell.position.service,
                CellEvent.ONE_INSTANCE: cell.position.service,
                CellEvent.EVICTION: cell.position.service,
                CellEvent.ROLLOUT: cell.position.service,
            }
            subject = subjects.get(cell.event, running[0].nodes if is_large else cell.position.service)
            kinds.setdefault((cell.event, subject), []).append(cell)
    sample_counts: Counter[str] = Counter()
    for kind in kinds.values():
        kind.sort(key=lambda cell: sample_counts[_service_of(cell)])
        sample_counts[_service_of(kind[0])] += 1
    return list(kinds.values())


def _service_of(cell: PlannedCell) -> str:
    assert cell.position is not None
    return cell.position.service


async def _try_kind(
    client: Client, document_of: DocumentSource, cells: Sequence[PlannedCell]
) -> tuple[list[tuple[PlannedCell, RefusalView]], list[PlannedCell]]:
    """Return the refused cells of a kind, and those about which its first cell has said nothing.

    All are accepted if the first is. All are refused if those of two services are, for the same reason.
    """
    first = cells[0]
    refusal = await _dry_run(client, document_of, first)
    if refusal is None:
        return [], []
    foreign = [cell for cell in cells if _service_of(cell) != _service_of(first)]
    if foreign and await _dry_run(client, document_of, foreign[-1]) == refusal:
        return [(cell, refusal) for cell in cells], []
    siblings = [cell for cell in cells[1:] if _service_of(cell) == _service_of(first)]
    refused = [(cell, own) for cell in siblings if (own := await _dry_run(client, document_of, cell)) is not None]
    return [(first, refusal), *refused], foreign


async def _dry_run(client: Client, document_of: DocumentSource, cell: PlannedCell) -> RefusalView | None:
    """Return why a cell would be refused, if it would. Raises `Refused` if the reason says nothing about the cell."""
    document = await document_of(cell.experiment)
    assert document is not None

    async def preview() -> RefusalView | None:
        response = await client.preview(document)
        if response.accepted:
            return None
        refusal = response.refusals[0]
        if refusal.code == NodeTooSlow.spec.code:
            raise NodeTooSlow(refusal.error)
        if not response.targets:  # A halt or a freeze refuses an experiment before it gets any.
            raise Refused(refusal.error)
        return refusal

    return await repeat_while_too_slow(preview, lambda *_: None)
