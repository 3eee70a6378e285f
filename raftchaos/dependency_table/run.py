"""The part of `raftchaos run` that concerns the dependency table: what runs when, and what is skipped or resumed.

The experiments run one at a time. Outside of Kubernetes, the cluster counts every overlapping task as a confounder, so
even two experiments without a common dependency could turn each other's failures into inconclusive verdicts.

A run stamps its experiments with its start time and their digests, which the cluster keeps with their results. That is
all that `--resume` needs, so it also works on another machine.
"""

from __future__ import annotations

import contextlib
import hashlib
import json
import time
from collections.abc import Collection, Iterable, Sequence
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from msgspec.structs import replace

from raftchaos.common.errors import NotFound, Refused
from raftchaos.experiments.cell_definition import CellDefinition
from raftchaos.experiments.table_cells import CellFinding, CellOutcome, CellPosition, FaultKind, PastResult, TableCell
from raftchaos.experiments.validation.cell import DIGEST_ANNOTATION, REPAIRED_ANNOTATION, RUN_ANNOTATION, acceptance_in
from raftchaos.verdicts.results.report import TaskReport

if TYPE_CHECKING:
    from raftchaos.client.api_client import Client
    from raftchaos.client.messages.table import CellView
    from raftchaos.experiments.validation.loader import Document
    from raftchaos.verdicts.report.junit import MissingReport

_DIGEST_LENGTH: Final = 12
_NO_CELL_ERROR: Final = "the peer's report has no cell of the table"


def scenarios_of(orchestration: Document, documents: Sequence[Document]) -> list[dict[str, Any]]:
    """Return the scenarios and experiments in `documents` that are used as steps by the experiment `orchestration`."""
    from raftchaos.experiments.validation.document import referenced_documents

    return [dict(document.data) for document in referenced_documents(orchestration, documents)]


def cell_positions(documents: Iterable[Document]) -> dict[str, CellPosition]:
    """Return the position in the dependency table of each experiment that has one, by the experiment's name."""
    return {
        document.name: position
        for document in documents
        if (position := CellPosition.from_annotations(document.data["metadata"].get("annotations") or {}))
    }


class _CellIdentity(NamedTuple):
    """The fields by which the cluster tells its cells apart."""

    experiment: str
    position: CellPosition
    environment: str | None
    namespace: str | None


class _PlannedCell(NamedTuple):
    """The description of a cell in the file of its experiment."""

    identity: _CellIdentity
    acceptance: str | None
    digest: str


class TableRun:
    """The cells of one `raftchaos run`, and what the run has learned about them. Other experiments are passed over."""

    def __init__(self, experiments: Sequence[Document], documents: Sequence[Document]) -> None:
        self.positions = cell_positions(experiments)
        self.has_table = bool(self.positions) and len(experiments) > 1
        """Whether the results are shown as a table. A single experiment is shown in full instead."""
        self.started_ms = int(1000 * time.time())
        self._planned = {
            experiment.name: _plan_cell(experiment, self.positions[experiment.name], documents)
            for experiment in experiments
            if experiment.name in self.positions
        }
        self._stored: dict[str, CellView] = {}
        self._blockers: dict[str, str] = {}  # For each experiment that must not run, the service that is broken.

    def ordered(self, experiments: Sequence[Document]) -> list[Document]:
        """Return the experiments in the order in which they run. Those of one service keep the order of their files.

        Callers come before the services that they call, so a service that stays broken blocks few experiments. Restarts
        come last, because they reach all clients of a dependency.
        """
        services = {position.service for position in self.positions.values()}
        if len(services) < 2:
            return list(experiments)
        caller_counts = {service: len(affected_services(service, self.positions.values())) for service in services}

        def rank(experiment: Document) -> tuple[bool, int]:
            position = self.positions.get(experiment.name)
            if position is None:
                return False, 0
            return position.fault is FaultKind.RESTART, caller_counts[position.service]

        return sorted(experiments, key=rank)

    def stamped(self, experiment: Document) -> Document:
        """Return an experiment with the annotations by which `--resume` recognizes its result."""
        if experiment.name not in self._planned:
            return experiment
        annotations = {DIGEST_ANNOTATION: self._planned[experiment.name].digest}
        if self.has_table:
            annotations[RUN_ANNOTATION] = str(self.started_ms)
        return _annotated(experiment, annotations)

    async def refresh(self, client: Client, experiments: Iterable[str]) -> list[str]:
        """Fetch the cluster's results. Return the running tasks that share a service or dependency with experiments."""
        identities = [self._planned[name].identity for name in experiments if name in self._planned]
        if not identities:
            return []
        table = await client.table()
        for view in table.cells:
            identity = _CellIdentity(view.experiment, view.position, view.environment, view.namespace)
            if view.experiment in self._planned and self._planned[view.experiment].identity == identity:
                self._stored[view.experiment] = view
        return [
            running.task
            for running in table.running
            if any(
                identity.environment == running.environment
                and _definition(identity.position).overlaps(_definition(running.position))
                for identity in identities
            )
        ]

    async def resume(self, client: Client, repaired: Collection[str], *, anomalies: bool) -> list[TaskReport] | None:
        """Adopt the latest run of these cells, and return the reports that still count. Without a run, return None.

        Call `refresh` first. `repaired` names the broken services that the user has repaired since.
        """
        start_times_ms = [view.run_started_ms for view in self._stored.values() if view.run_started_ms is not None]
        if not start_times_ms:
            return None
        self.started_ms = max(start_times_ms)
        reports = {}
        for name, view in self._stored.items():
            if view.run_started_ms == self.started_ms:
                with contextlib.suppress(NotFound):  # The task is no longer in the history.
                    reports[name] = await client.report(view.task, anomalies=anomalies, moved_metrics=False)
        edited = [name for name in reports if self._stored[name].source_digest != self._planned[name].digest]
        return self.adopt(reports.values(), edited, repaired)

    def adopt(
        self, reports: Collection[TaskReport], edited: Collection[str], repaired: Collection[str]
    ) -> list[TaskReport]:
        """Block what was blocked when a run stopped, and return those of its reports that still count.

        A report counts if its file is not among the `edited`, and its cell has passed, failed or is blocked.
        """
        cells = [_cell_in(report) for report in reports]
        # If a later experiment has run on the same service, the user had repaired it by then.
        in_order = sorted(reports, key=lambda report: report.task.ended_ms)
        latest_reports = {self.positions[report.task.name].service: report for report in in_order}
        for report, cell in zip(reports, cells, strict=True):
            # An experiment that found its service broken is repeated, and would notice that again.
            needs_repair = cell.broken_service not in repaired and cell.finding is not CellFinding.UNHEALTHY_BEFORE
            if needs_repair and report is latest_reports[cell.position.service]:
                self.note_report(report)
        return [
            report
            for report, cell in zip(reports, cells, strict=True)
            if cell.experiment not in edited and (cell.is_conclusive or self.is_blocked(cell.experiment))
        ]

    def note_report(self, report: TaskReport | MissingReport) -> None:
        """If an experiment has left a service broken, block the experiments of that service and of its callers.

        Raises:
            Refused: The report has no cell, so the run cannot know whether it is safe to go on.
        """
        if not isinstance(report, TaskReport) or report.task.name not in self.positions:
            return
        if broken_service := _cell_in(report).broken_service:
            affected = affected_services(broken_service, self.positions.values())
            for name, other in self.positions.items():
                if other.service in affected:
                    self._blockers.setdefault(name, broken_service)

    def is_blocked(self, experiment: str) -> bool:
        """Return whether an experiment must not run, because it needs a service that is broken."""
        return experiment in self._blockers

    def cells(self, reports: Iterable[TaskReport | MissingReport]) -> list[TableCell]:
        """Return all cells with their acceptances, their earlier results, and the reasons why some did not run."""
        judged_cells = {}
        errors = {}
        for report in reports:
            if not isinstance(report, TaskReport):
                if report.error is not None:
                    errors[report.experiment] = report.error.message
            elif report.cell is None:
                errors[report.task.name] = _NO_CELL_ERROR
            else:
                judged_cells[report.task.name] = replace(report.cell, ended_ms=report.task.ended_ms)
        cells = []
        for name, position in self.positions.items():
            cell = judged_cells.get(name) or TableCell(
                position=position,
                experiment=name,
                outcome=CellOutcome.NOT_TESTED,
                blocked_by=self._blockers.get(name),
                error=errors.get(name),
            )
            earlier = self._result_before(name, cell.ended_ms)
            cells.append(replace(cell, acceptance=self._planned[name].acceptance, earlier=earlier))
        return cells

    def _result_before(self, experiment: str, ended_ms: int | None) -> PastResult | None:
        """Return the latest conclusive result of an experiment, or with `ended_ms` the latest one before that time."""
        view = self._stored.get(experiment)
        for result in () if view is None else (view.conclusive, view.previous):
            if result is not None and (ended_ms is None or result.ended_ms < ended_ms):
                return result
        return None


def _cell_in(report: TaskReport) -> TableCell:
    if report.cell is None:
        raise Refused(
            f"{report.task.name} has no result: {_NO_CELL_ERROR}",
            hint="run the same release of raftchaos here and on the peers",
        )
    return report.cell


def with_repaired(experiment: Document, services: Sequence[str]) -> Document:
    """Return an experiment whose submission makes the cluster forget the damage of these services."""
    return _annotated(experiment, {REPAIRED_ANNOTATION: "\n".join(services)}) if services else experiment


def _annotated(experiment: Document, new_annotations: dict[str, str]) -> Document:
    metadata = experiment.source_data["metadata"]
    annotations = {**(metadata.get("annotations") or {}), **new_annotations}
    source_data = {**experiment.source_data, "metadata": {**metadata, "annotations": annotations}}
    return replace(experiment, source_data=source_data)


def affected_services(broken_service: str, positions: Collection[CellPosition]) -> set[str]:
    """Return a service together with all that call it, directly or through others."""
    affected = {broken_service}
    while callers := {position.service for position in positions if position.dependency in affected} - affected:
        affected |= callers
    return affected


def _definition(position: CellPosition) -> CellDefinition:
    return CellDefinition(position.service, position.dependency, position.fault)


def _plan_cell(experiment: Document, position: CellPosition, documents: Sequence[Document]) -> _PlannedCell:
    metadata = experiment.data["metadata"]
    identity = _CellIdentity(
        experiment=experiment.name,
        position=position,
        environment=experiment.data["spec"].get("environment"),
        namespace=metadata.get("namespace"),
    )
    sources = json.dumps([experiment.source_data, scenarios_of(experiment, documents)], default=str)
    digest = hashlib.sha256(sources.encode()).hexdigest()[:_DIGEST_LENGTH]
    return _PlannedCell(identity, acceptance_in(metadata["annotations"]), digest)
