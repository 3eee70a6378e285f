"""Follows a suite run that the leader carries out: shows its progress, and fetches its tasks and their reports."""

import asyncio
import contextlib
from collections.abc import Sequence
from dataclasses import dataclass, field
from itertools import batched
from typing import Final

import msgspec

from raftchaos.cli.tasks.hints import warn_about_unused_proxies
from raftchaos.cli.views.output import print_note, sanitize
from raftchaos.cli.views.progress import task_display, to_stderr
from raftchaos.cli.views.suite import describe_progress, describe_resumption
from raftchaos.common import limits
from raftchaos.common.errors import Busy, NoQuorum, NotFound, RaftchaosError, Unreachable
from raftchaos.experiments.suites import SUITE_LEASE_SECONDS, SuiteRunStatus
lazy from raftchaos.client.api_client import Client
lazy from raftchaos.client.messages.suites import SuiteRunView
lazy from raftchaos.verdicts.results.report import TaskReport
lazy from raftchaos.verdicts.results.tasks import TaskView

OUTAGE_ERRORS: Final = (Unreachable, NoQuorum, Busy)
"""The errors of a read while a peer restarts or the cluster elects a leader."""
_POLL_SECONDS: Final = 0.3
"""The interval at which a run is read between two of its tasks. A task itself is followed through its events."""
_MAX_POLL_SECONDS: Final = 3.0
_POLL_PAUSE_FACTOR: Final = 3
"""The pause after a read lasts at least this many times as long as the read, which is slow for thousands of cells."""
_CONCURRENT_READS: Final = 8
"""The tasks that are read at once, so that a slow link does not cost a round trip for each."""


class OverdueError(Exception):
    """The task or the earlier run that a suite run is waiting for has outlasted the time limit."""


class _ReportFile(msgspec.Struct):
    """The part of a suite's report in JSON that the view of its run lacks."""

    reports: "list[TaskReport]"


@dataclass(slots=True)
class SuiteResults:
    """What a command has learned about a suite run. The caller owns it, so that it survives an interrupted wait."""

    needs_reports: bool
    asks_to_resume: bool = False
    needs_analytics: bool = True
    """Whether the reports get the anomalies and the moved metrics, which take seconds for each task."""
    view: "SuiteRunView | None" = None
    tasks: "dict[str, TaskView]" = field(default_factory=dict)
    """The finished tasks by their IDs, including restarts and attempts that were repeated."""
    reports: "dict[str, TaskReport]" = field(default_factory=dict)
    """The reports by the IDs of their tasks, without moved metrics."""

    @property
    def result_ids(self) -> list[str]:
        """The ID of the task that has the result of each experiment, in the order of the suite."""
        if self.view is None:
            return []
        task_ids = [cell.task for cell in self.view.cells] + [other.task for other in self.view.other_experiments]
        return [task_id for task_id in task_ids if task_id is not None]

    @property
    def own_ids(self) -> list[str]:
        """Those of `result_ids` that belong to the run, and are not carried over from the standing matrix."""
        carried_over = set() if self.view is None else {cell.task for cell in self.view.cells if cell.is_carried_over}
        return [task_id for task_id in self.result_ids if task_id not in carried_over]

    @property
    def result_tasks(self) -> list[TaskView]:
        """The tasks of `own_ids` that the cluster still had, in the order in which they ended."""
        tasks = [self.tasks[task_id] for task_id in self.own_ids if task_id in self.tasks]
        return sorted(tasks, key=lambda task: task.ended_ms)


class SuiteWatcher:
    """Reads one suite run into `SuiteResults`. It changes nothing in the cluster."""

    def __init__(self, client: Client, view: SuiteRunView, results: SuiteResults) -> None:
        self._client = client
        self._results = results
        self._report_fetches: dict[str, asyncio.Task[None]] = {}
        self._report_lock = asyncio.Lock()  # The anomalies of a report keep the peers' analysts busy.
        self._has_begun = False
        self._announcement: tuple[str | None, bool] | None = None
        self._poll_seconds = _POLL_SECONDS
        results.view = view

    @property
    def view(self) -> SuiteRunView:
        """The run as it was last read."""
        assert self._results.view is not None
        return self._results.view

    @property
    def awaited_id(self) -> str | None:
        """The ID of the run's own task, or of the other task or the earlier run for which it waits."""
        progress = self.view.progress
        return None if progress is None else progress.task or progress.waiting_for_task or progress.waiting_for_run

    async def refresh(self) -> SuiteRunView:
        """Read the run again, and return it."""
        loop = asyncio.get_running_loop()
        started_at = loop.time()
        self._results.view = await self._client.suite_run(self.view.id)
        self._poll_seconds = min(max(_POLL_SECONDS, _POLL_PAUSE_FACTOR * (loop.time() - started_at)), _MAX_POLL_SECONDS)
        return self.view

    async def follow(self, task_timeout: float | None = None) -> None:
        """Show the run's progress until it has finished.

        Raises:
            OverdueError: `awaited_id` has stayed the same for `task_timeout` seconds.
            Unreachable: No peer has answered for as long as a lease lasts. It may also be another of `OUTAGE_ERRORS`.
        """
        with contextlib.suppress(RaftchaosError):
            await self._client.learn_peers()
        while self._show_progress():
            awaited_id = self.awaited_id
            try:
                async with asyncio.timeout(None if awaited_id is None else task_timeout):
                    await self._wait_for_next_stage()
            except TimeoutError:
                if awaited_id not in self._results.tasks:  # Otherwise it has ended in time, and is being judged.
                    raise OverdueError from None
            self._start_report_fetches()

    async def wait_for_end(self, timeout: float) -> None:
        """Read the run silently until it has finished, the time is up, or a read fails."""
        with contextlib.suppress(RaftchaosError, TimeoutError):
            async with asyncio.timeout(timeout):
                await self.refresh()
                while self.view.progress is not None:
                    await asyncio.sleep(self._poll_seconds)
                    await self.refresh()

    async def fetch_stored_results(self, *, is_matrix: bool) -> None:
        """Fetch the results of a run or of a standing matrix for a reader who is waiting, so without analytics.

        One request gets all reports, each with its task. Those that the peer could not collect in time follow singly.
        """
        results = self._results
        results.needs_analytics = False
        if results.needs_reports:
            client = self._client
            # A peer may run an earlier release, and the size of a response is limited.
            with contextlib.suppress(RaftchaosError, msgspec.DecodeError):
                if is_matrix:
                    text = await client.suite_report(self.view.suite, "json")
                else:
                    text = await client.suite_run_report(self.view.id, "json")
                for report in msgspec.json.decode(text, type=_ReportFile).reports:
                    results.reports[report.task.id] = report
                    results.tasks[report.task.id] = report.task
        await self.fetch_results()

    async def fetch_results(self) -> None:
        """Fetch the finished tasks and the reports that are still missing. A failure is only noted."""
        results = self._results
        restart_ids = [restart.task for restart in self.view.restarts if restart.task is not None]
        # A node may have confirmed a revert since the task was read.
        unconfirmed_ids = [task.id for task in results.tasks.values() if task.unconfirmed_faults]
        missing_ids = [task_id for task_id in (*results.own_ids, *restart_ids) if task_id not in results.tasks]
        try:
            task_ids = (*unconfirmed_ids, *await self._still_kept(missing_ids))
            for batch in batched(task_ids, _CONCURRENT_READS, strict=False):
                await asyncio.gather(*map(self._fetch_task, batch))
            await asyncio.gather(*self._report_fetches.values())
            for task_id in await self._still_kept(self._lacking_reports(results.result_ids)):
                await self._fetch_report(task_id)
        except RaftchaosError as error:
            print_note(sanitize(f"note: the details of some tasks are missing: {error}"))

    async def _fetch_task(self, task_id: str) -> None:
        with contextlib.suppress(NotFound):  # The task is no longer in the history.
            self._results.tasks[task_id] = await self._client.task(task_id)

    async def _still_kept(self, task_ids: Sequence[str]) -> Sequence[str]:
        """Leave out the tasks that the history has dropped, if listing it takes fewer requests than asking for each."""
        if len(task_ids) <= limits.MAX_FINISHED_TASKS // limits.MAX_PAGE_SIZE:
            return task_ids
        page = await self._client.tasks(limit=limits.MAX_PAGE_SIZE)
        kept_ids = {task.id for task in page.tasks}
        while page.next:
            page = await self._client.tasks(limit=limits.MAX_PAGE_SIZE, after=page.next)
            kept_ids.update(task.id for task in page.tasks)
        return [task_id for task_id in task_ids if task_id in kept_ids]

    def _show_progress(self) -> bool:
        """Print what has changed since the last call, and return whether the run is unfinished."""
        view = self.view
        if not self._has_begun and view.status is not SuiteRunStatus.PENDING:
            self._has_begun = True
            if view.resumed_run is not None or (self._results.asks_to_resume and view.stop_reason is None):
                to_stderr(sanitize(describe_resumption(view)))
        if view.progress is None:
            return False
        if self._announcement != self._stage and (line := describe_progress(view)):
            to_stderr(sanitize(line))
        self._announcement = self._stage
        return True

    @property
    def _stage(self) -> tuple[str | None, bool]:
        return self.awaited_id, self.view.status is SuiteRunStatus.PENDING

    async def _wait_for_next_stage(self) -> None:
        """Return once the run has finished, or does something else than now. A short outage is waited out."""
        stage = self._stage
        loop = asyncio.get_running_loop()
        failing_since = None
        while self.view.progress is not None and self._stage == stage:
            task_id = self.view.progress.task
            try:
                if task_id is None or task_id in self._results.tasks or failing_since is not None:
                    await asyncio.sleep(self._poll_seconds)
                else:
                    await self._show_task(task_id)
                await self.refresh()
                failing_since = None
            except OUTAGE_ERRORS:
                failing_since = loop.time() if failing_since is None else failing_since
                if loop.time() - failing_since >= SUITE_LEASE_SECONDS:
                    raise

    async def _show_task(self, task_id: str) -> None:
        proxy_check = asyncio.create_task(warn_about_unused_proxies(self._client, [await self._client.task(task_id)]))
        try:
            with task_display() as display:
                self._results.tasks[task_id] = await self._client.wait(task_id, on_update=display.update)
        finally:
            proxy_check.cancel()

    def _lacking_reports(self, task_ids: Sequence[str]) -> list[str]:
        results = self._results
        return [task_id for task_id in task_ids if results.needs_reports and task_id not in results.reports]

    def _start_report_fetches(self) -> None:
        """Fetch reports while the run goes on, so that an interrupted command can write them at once."""

        async def fetch(task_id: str) -> None:
            with contextlib.suppress(RaftchaosError):  # `fetch_results` tries again.
                await self._fetch_report(task_id)

        for task_id in self._lacking_reports(self._results.own_ids):
            # Only the tasks that were followed are certain to be in the history.
            if task_id in self._results.tasks and task_id not in self._report_fetches:
                self._report_fetches[task_id] = asyncio.create_task(fetch(task_id))

    async def _fetch_report(self, task_id: str) -> None:
        async with self._report_lock:
            with contextlib.suppress(NotFound):
                self._results.reports[task_id] = await self._client.report(
                    task_id, anomalies=self._results.needs_analytics, moved_metrics=False
                )
