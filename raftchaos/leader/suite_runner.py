"""Carries out suite runs: it applies the rules of `raftchaos.suites.runs`, and proposes what they decide.

All that a run has done is in the replicated state, so a new leader continues it. The runner itself remembers only how
often it has found a node busy, and when it has last watched the system. A new leader merely begins to count again.

Each run has a loop of its own, so that one which waits for a node delays no other.
"""

import asyncio
import logging
from collections import defaultdict
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from typing import Final, NamedTuple

from msgspec.structs import replace

from raftchaos.client.slow_nodes import BUSY_PAUSES_SECONDS
from raftchaos.cluster.state.cluster_state import ClusterState
from raftchaos.cluster.state.secrets import concealer_of
from raftchaos.cluster.state.suite_runs import Attempt, Comparison, SuiteEntry, SuiteRun
from raftchaos.cluster.state_machine import commands
from raftchaos.common import limits
from raftchaos.common.errors import (
    ApiServerFailed,
    Busy,
    NodeTooSlow,
    NoQuorum,
    OutcomeUnknown,
    RaftchaosError,
    Refused,
    UsageError,
)
from raftchaos.common.text import shorten_message
from raftchaos.experiments.independence import Independence
from raftchaos.experiments.resolved import ResolvedOrchestration
from raftchaos.faults.results.service_map import DEFAULT_WATCH_SECONDS, ServiceMap
from raftchaos.leader.schedule_warnings import MAX_WAIT_SECONDS, ClusterWarnings, describe_obstacle, obstacle_for
from raftchaos.leader.target_lookup import TargetResolver, look_up_targets
from raftchaos.node.context import PeerContext
from raftchaos.node.wakeups import wait_for_event, watch_state
from raftchaos.suites.planning.discovery_memory import memory_commands
from raftchaos.suites.planning.suite_cells import SuiteCell, resolve_cell, without_consents
from raftchaos.suites.runs import start, turns
from raftchaos.suites.runs.comparison import compare_with_system, needs_service_map
from raftchaos.suites.runs.entries import cells_of_suite, with_all_entries
from raftchaos.suites.runs.next_step import Begin, Start, next_step

_POLL_SECONDS: Final = 1.0
"""The interval at which a run is checked for what only time changes: its window, its lease and its pauses."""
_WARNING_PAUSE_SECONDS: Final = 5
_WATCH_INTERVAL_MS: Final = 600_000
"""How often a run with planned cells watches the system again, between two cells, to see new releases and links."""
_SHARED_WATCH_MS: Final = 1000
"""For how long after its end a watch serves the other runs that were waiting for one."""

LOGGER = logging.getLogger(__name__)


@dataclass(frozen=True, slots=True, kw_only=True)
class SuiteSupport:
    """What the runner needs from the other nodes, and from the code that writes experiments."""

    watch_services: Callable[[], Awaitable[ServiceMap]]
    """Lets all nodes watch their connections, and returns the map."""
    restart_experiment: Callable[[ClusterState, SuiteRun, SuiteEntry, str], ResolvedOrchestration]
    """Returns the experiment that restarts a service which an entry may have left broken."""
    resolve_pods: TargetResolver
    check_targets: Callable[[str, ResolvedOrchestration], Awaitable[object]]
    """Raises `Refused` if the target nodes cannot run an experiment as the task with the given ID."""
    ask_for_warnings: Callable[[], Awaitable[ClusterWarnings]]


class _Pause(NamedTuple):
    """A delay of the task with this ID, and how often a node has been too busy for it."""

    task: str
    until_ms: int
    busy_count: int


class _Watch(NamedTuple):
    """A watch of the running system."""

    began_ms: int
    ended_ms: int
    service_map: ServiceMap


@dataclass(slots=True)
class _RunMemory:
    """What this leader remembers of a run."""

    pause: _Pause | None = None
    watched_ms: int = 0
    wake: asyncio.Event = field(default_factory=asyncio.Event)


class SuiteRunner:
    """Advances the unfinished suite runs while this peer leads."""

    def __init__(self, peer: PeerContext, support: SuiteSupport, *, acting: Callable[[], bool]) -> None:
        """Create the runner. `acting` returns whether this peer leads, and has applied all earlier entries."""
        self._peer = peer
        self._support = support
        self._acting = acting
        self._memories: dict[str, _RunMemory] = defaultdict(_RunMemory)
        self._watch_lock = asyncio.Lock()
        self._latest_watch: _Watch | None = None
        self._has_logged_bug = False
        self._wake = watch_state(
            peer,
            lambda state: state.suite_runs,
            lambda state: state.finished_tasks if state.suite_runs else None,
            lambda state: state.cells if state.suite_runs else None,
        )

    async def run(self) -> None:
        """Advance the runs until cancelled."""
        async with asyncio.TaskGroup() as group:
            while True:
                self._wake.clear()
                run_ids = list(self._peer.state.suite_runs) if self._acting() else []
                for run_id in run_ids:
                    if run_id not in self._memories:
                        group.create_task(self._follow(run_id, self._memories[run_id].wake))
                for memory in self._memories.values():
                    memory.wake.set()
                await wait_for_event(self._wake, _POLL_SECONDS if run_ids else None)

    async def _follow(self, run_id: str, wake: asyncio.Event) -> None:
        """Advance a run until it has finished, or this peer no longer leads."""
        while run_id in self._peer.state.suite_runs and self._acting():
            wake.clear()
            await self.advance(run_id)
            await wake.wait()
        del self._memories[run_id]

    async def advance(self, run_id: str) -> None:
        """Propose the next command of an unfinished run, unless it has to wait."""
        state = self._peer.state
        try:
            if command := await self._next_command(state, state.suite_runs[run_id]):
                await self._propose(command)
        except RaftchaosError as error:  # The next iteration or the next leader retries.
            LOGGER.warning("the suite run %s could not advance: %s", run_id, error.message)
        except Exception:  # One run's data must not stop one leader after another.
            if not self._has_logged_bug:
                LOGGER.exception("the suite run %s could not advance", run_id)
            self._has_logged_bug = True

    async def _propose(self, command: commands.LeaderCommand) -> None:
        """Propose a command, and record it if a task cannot start.

        Any other refusal means that the state has changed, and the next round looks again.
        """
        if not isinstance(command, commands.StartSuiteTask):
            await self._peer.propose(command)
            return
        try:
            result = (await self._peer.propose(command)).result
            reason = result["error"] if result.get("cannotStart") else None
        except Refused as refusal:  # The command is too large for the log.
            reason = refusal.message
        if reason is not None:
            reason = concealer_of(command.orchestration, ()).conceal(reason)
            await self._peer.propose(
                commands.RefuseSuiteTask(
                    command.term, command.id, command.attempt, reason, command.entry, command.revision
                )
            )

    def _now_ms(self) -> int:
        return int(1000 * self._peer.clock.wall())

    async def _next_command(self, state: ClusterState, run: SuiteRun) -> commands.LeaderCommand | None:
        """Return the command that advances a run, or None if the run has to wait."""
        match next_step(state, run, self._now_ms()):
            case Begin():
                return await self._begin(run)
            case Start(attempt) if self._should_watch_again(run, attempt):
                await self._watch(run)
                return None
            case Start(attempt, entry):
                return await self._start(state, run, attempt, entry)
            case command:
                return command

    def _should_watch_again(self, run: SuiteRun, attempt: Attempt) -> bool:
        has_planned_cells = run.suite is not None and bool(run.suite.plan.services)
        is_due = abs(self._now_ms() - self._memories[run.id].watched_ms) >= _WATCH_INTERVAL_MS
        return has_planned_cells and is_due and not attempt.is_restart

    async def _watch(self, run: SuiteRun) -> ServiceMap | None:
        """Return a new map of the running system, or None if that cannot be watched. Runs that ask at once share it."""
        async with self._watch_lock:
            watch = self._latest_watch
            began_ms = self._now_ms()
            is_new = watch is not None and run.waits_since_ms <= watch.began_ms <= began_ms
            if watch is None or not is_new or began_ms - watch.ended_ms > _SHARED_WATCH_MS:
                service_map = await self._watch_and_remember()
                watch = None if service_map is None else _Watch(began_ms, self._now_ms(), service_map)
                self._latest_watch = watch
        self._memories[run.id].watched_ms = self._now_ms()
        return None if watch is None else watch.service_map

    async def _watch_and_remember(self) -> ServiceMap | None:
        """Watch the running system, and store what is new, except what the faults of other runs may have caused."""
        under_test = turns.services_under_test(self._peer.state)
        try:
            service_map = await self._support.watch_services()
        except Exception:  # The cells are worth running without it, and the exit code says what is missing.
            LOGGER.exception("could not watch the running system for a suite")
            return None
        under_test |= turns.services_under_test(self._peer.state)
        state = self._peer.state
        nodes = state.nodes.values()
        try:
            for command in memory_commands(state.seen_services, service_map, self._now_ms(), under_test, nodes):
                await self._peer.write(command)
        except (Refused, UsageError) as error:  # Another watch would be refused too.
            LOGGER.warning("could not store what a suite has seen of the running system: %s", error.message)
            return None
        return service_map

    async def _compare(self, run: SuiteRun) -> Comparison | None:
        """Return how the running system differs from a run's suite, or None if that is not known."""
        assert run.suite is not None
        if not needs_service_map(run.suite):
            return Comparison()
        service_map = await self._watch(run)
        if service_map is None:
            return None
        return compare_with_system(self._peer.state, service_map, run.suite, self._now_ms())

    async def _begin(self, run: SuiteRun) -> commands.BeginSuiteRun:
        term = self._peer.state.term
        comparison = await self._compare(run)
        state = self._peer.state
        whole_run = with_all_entries(state, run)
        resumed = start.find_resumed_run(state, whole_run, self._now_ms()) if run.options.resume else None
        kept = () if resumed is None else start.kept_results(state, whole_run, resumed, self._now_ms())
        histories = {entry.experiment: entry.history for entry in whole_run.entries}
        return commands.BeginSuiteRun(
            term=term,
            id=run.id,
            histories=tuple(histories.get(entry.experiment, entry.history) for entry in run.entries),
            comparison=comparison,
            resumed_run=None if resumed is None else resumed.id,
            kept=kept,
            revision=run.revision,
            independent_runs=turns.independent_runs(state, run),
        )

    async def _start(
        self, state: ClusterState, run: SuiteRun, attempt: Attempt, entry: SuiteEntry
    ) -> commands.LeaderCommand | None:
        """Return the command that starts or refuses an attempt, or None if it has to wait."""
        assert run.suite is not None
        task_id = attempt.task_id(run.id)
        memory = self._memories[run.id]
        pause = memory.pause if memory.pause is not None and memory.pause.task == task_id else _Pause(task_id, 0, 0)
        if self._now_ms() < pause.until_ms:
            return None
        cell = cells_of_suite(state, run.suite)[attempt.experiment]
        try:
            if attempt.service is not None:
                restart = self._support.restart_experiment(state, run, entry, attempt.service)
                experiment = await self._look_up(state, task_id, restart)
            else:
                experiment = await self._plan(state, run, cell, task_id)
            # A restart is the cure for what may have caused a warning.
            if run.heeds_warnings and not attempt.is_restart and await self._waits_for_warning(run, experiment):
                memory.pause = pause._replace(until_ms=self._now_ms() + 1000 * _WARNING_PAUSE_SECONDS)
                return None
        except NoQuorum, OutcomeUnknown:
            raise  # That says nothing about the experiment.
        except RaftchaosError as error:
            if isinstance(error, NodeTooSlow | ApiServerFailed) and pause.busy_count < len(BUSY_PAUSES_SECONDS):
                until_ms = self._now_ms() + 1000 * BUSY_PAUSES_SECONDS[pause.busy_count]
                memory.pause = _Pause(task_id, until_ms, pause.busy_count + 1)
                return None
            reason = error.message_with_remedy
            if isinstance(cell.source, ResolvedOrchestration):  # Only a handwritten experiment can have secrets.
                reason = concealer_of(cell.source, ()).conceal(reason)
            return commands.RefuseSuiteTask(state.term, run.id, attempt, reason, entry, run.revision)
        except Exception as error:  # One cell must not hold up its run, and all the runs that wait for that.
            LOGGER.exception("could not prepare the task %s", task_id)
            reason = f"raftchaos has a bug ({type(error).__name__}); the log of {state.leader} has the details"
            return commands.RefuseSuiteTask(state.term, run.id, attempt, reason, entry, run.revision)
        independence = Independence.of(run.id, turns.independent_runs(self._peer.state, run))
        experiment = replace(experiment, independence=independence)
        return commands.StartSuiteTask(state.term, run.id, attempt, experiment, entry, run.revision)

    async def _plan(self, state: ClusterState, run: SuiteRun, cell: SuiteCell, task_id: str) -> ResolvedOrchestration:
        """Return the experiment of a cell. If the nodes refuse its steps that need a consent, the others stay."""
        try:
            return await self._look_up(state, task_id, _in_run(cell, run))
        except Refused as refusal:
            reduced = None if isinstance(refusal, NodeTooSlow | ApiServerFailed) else without_consents(cell)
            if reduced is None:
                raise
            experiment = _in_run(reduced, run)
            description = shorten_message(
                f"{experiment.description} A step was left out: {refusal.message}", limits.MAX_REASON_LENGTH
            )
            return await self._look_up(state, task_id, replace(experiment, description=description))

    async def _look_up(
        self, state: ClusterState, task_id: str, experiment: ResolvedOrchestration
    ) -> ResolvedOrchestration:
        """Return an experiment with its targets, once those have agreed to run it."""
        experiment = await look_up_targets(experiment, state, self._support.resolve_pods)
        await self._support.check_targets(task_id, experiment)
        return experiment

    async def _waits_for_warning(self, run: SuiteRun, experiment: ResolvedOrchestration) -> bool:
        """Return whether to wait for a warning that the run's previous task may have caused.

        Raises:
            Refused: The warning has outlasted that wait.
        """
        obstacle = obstacle_for(await self._support.ask_for_warnings(), self._peer.state, experiment)
        if obstacle is not None and self._now_ms() - run.idle_since_ms >= 1000 * MAX_WAIT_SECONDS:
            raise Refused(describe_obstacle(obstacle))
        return obstacle is not None


def _in_run(cell: SuiteCell, run: SuiteRun) -> ResolvedOrchestration:
    """Return a cell's experiment. It names its run, so that the nodes can reuse the baselines of the cell before."""
    assert run.suite is not None
    experiment = resolve_cell(run.suite, cell)
    if experiment.cell is None:
        return experiment
    return replace(experiment, cell=replace(experiment.cell, run_started_ms=run.submitted_ms))


async def watch_when_free(read_map: Callable[[int], Awaitable[ServiceMap]]) -> ServiceMap:
    """Let all nodes watch their connections, and return the map. Raises `Busy` if they never can."""
    for pause_seconds in BUSY_PAUSES_SECONDS:
        try:
            return await read_map(DEFAULT_WATCH_SECONDS)
        except Busy:  # Users are watching with `discover` or `init`.
            await asyncio.sleep(pause_seconds)
    return await read_map(DEFAULT_WATCH_SECONDS)
