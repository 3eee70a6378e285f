"""Checks a suite before it is saved or run: whatever would make its cells fail to start for as long as it stays."""

from collections.abc import Sequence
from typing import Final
from urllib.parse import urlsplit

from msgspec.structs import replace

from raftchaos.cluster.state.suite_runs import WINDOW_MARGIN_MS
from raftchaos.common.errors import UsageError
from raftchaos.common.network.address import is_loopback
from raftchaos.common.schema.errors import Origin, Problems
from raftchaos.common.schema.violations import InvalidValue, Violation
from raftchaos.experiments.cells import FaultKind
from raftchaos.experiments.suite_plan import MAX_SUITE_CELLS, CheckSettings, ServiceSettings
from raftchaos.experiments.suites import ResolvedSuite
from raftchaos.experiments.validation.document import check_structure, resolve_documents
from raftchaos.faults.results.service_map import DEFAULT_WATCH_SECONDS
from raftchaos.suites.planning.suite_cells import PlannedSource, SuiteCell, cell_document, suite_cells

_SAMPLE_DEPENDENCY: Final = "dependency"


def check_settings(suite: ResolvedSuite, source: str) -> None:
    """Raise `InvalidDocument` if a check, or the requests or the objectives of a service, make no valid experiment.

    That also refuses a credential in a header, which everybody who reads the suite would see.
    """
    problems = Problems()
    for index, check in enumerate(suite.plan.checks):
        for found, violation in _sample_problems(suite, ServiceSettings("service"), (check,)):
            problems.add(Origin(source), ("spec", "checks", index), found, violation)
    problems.raise_if_any()
    services = suite.plan.services or ()
    with_requests = [each for each in services if each.application or each.audit or each.objectives]
    for settings in with_requests or services[:1]:
        for found, violation in _sample_problems(suite, settings, suite.plan.checks):
            problems.add(Origin(source), ("spec", "services", settings.name), found, violation)
    problems.raise_if_any()


def _sample_problems(
    suite: ResolvedSuite, settings: ServiceSettings, checks: tuple[CheckSettings, ...]
) -> list[tuple[str, Violation]]:
    """Return what is wrong with a long outage of the service, which is the event with the most probes."""
    sample = replace(settings, name="service", dependencies=(_SAMPLE_DEPENDENCY,), optional=())
    plan = replace(suite.plan, services=(sample,), checks=checks, never=(), skip=(), accepted=())
    try:
        cells = suite_cells(replace(suite, experiments=(), plan=plan), {}, {})
    except UsageError:
        return [("an audit that reads at an invalid address", InvalidValue("a URL or a path in `read`"))]
    outage = next(cell for cell in cells if cell.definition and cell.definition.fault == FaultKind.DOWN)
    problems = Problems()
    if (document := check_structure(cell_document(outage), Origin(outage.name), problems)) is not None:
        resolve_documents([document], problems)
    # A request has a hang probe too, with the same problems.
    return list({problem.found: (problem.found, problem.violation) for problem in problems.recorded}.values())


def check_cells(suite: ResolvedSuite, cells: Sequence[SuiteCell]) -> None:
    """Raise `UsageError` if a suite has too many cells, or if one of them could never run or pass its checks."""
    if len(cells) > MAX_SUITE_CELLS:
        raise UsageError(
            f"the suite {suite.name} has {len(cells):,} cells, expected at most {MAX_SUITE_CELLS:,}",
            hint="delete some services from it, and let `raftchaos init --all` add them to a suite in a further folder",
        )
    _check_loopback_checks(suite, cells)
    if suite.window_seconds is None or not cells:
        return
    overhead_seconds = WINDOW_MARGIN_MS / 1000 + (DEFAULT_WATCH_SECONDS if suite.covers_system else 0)
    too_long = [cell for cell in cells if cell.estimated_seconds + overhead_seconds > suite.window_seconds]
    if too_long:
        longest = max(too_long, key=lambda cell: cell.estimated_seconds)
        # A resource shows this message, and a cell's name may reveal a workload in another namespace.
        example = "" if suite.has_impersonation else f", such as {longest.name}"
        raise UsageError(
            f"a window of {suite.window_seconds:g} s has no room for {len(too_long)} of {len(cells)} experiments"
            f"{example}",
            hint=f"set windowSeconds to at least {longest.estimated_seconds + overhead_seconds:.0f}, or skip them",
        )


def _check_loopback_checks(suite: ResolvedSuite, cells: Sequence[SuiteCell]) -> None:
    """Raise `UsageError` for a check that would mean another server in each cell, as it runs beside the service."""
    placements = {cell.source.plan.service.nodes for cell in cells if isinstance(cell.source, PlannedSource)} - {()}
    for number, check in enumerate(suite.plan.checks, 1):
        host = urlsplit(check.url).hostname or ""
        if len(placements) > 1 and check.node is None and is_loopback(host):
            raise UsageError(
                f"check {number} of the suite {suite.name} requests {host}, but the services run on different nodes",
                hint="add `node: NAME` to the check, or use a host name that all nodes can reach",
            )
