"""Runs the evaluator and the planner of one leader's term in threads, so that they cannot delay its heartbeats.

The evaluator is mutable, and only the planning thread uses it. The event loop hands that thread the samples that have
arrived and the immutable replicated state, and gets back encoded commands. By then the state may have changed. That is
safe, because the state machine checks every command against the state and the term at its place in the log.

The slowest part of a verdict, the `ReachAnalysis`, has a second thread. The planner meanwhile keeps watching the other
tasks, so a breach never has to wait for another task's verdict before its faults are reverted.

An exception in the evaluation is logged, and ends the tasks that it concerns (see `planning.after_error`).

The result of an analysis is used only if the task and its runs are unchanged.

Processes would avoid Python's global lock. But each new leader would have to start one and copy the state to it, and on
a busy host that takes longer than the verdict.
"""

import logging
from collections.abc import Callable
from typing import Final, NamedTuple

from raftchaos.cluster.secrets import conceal_command
from raftchaos.cluster.state.cluster_state import ClusterState
from raftchaos.cluster.state_machine.commands import Command, encode
from raftchaos.common.system.threads import ComputeThread
from raftchaos.leader.planning.planner import ErrorHandler
from raftchaos.verdicts.evaluation.evaluator import Evaluator, SteadyStateEvaluator
from raftchaos.verdicts.evaluation.reach import ReachAnalysis
from raftchaos.verdicts.evaluation.samples import SampleBatch

LOGGER = logging.getLogger(__name__)

MAX_QUEUED_SAMPLE_BYTES: Final = 32 * 1024 * 1024
"""No more samples are accepted while this many bytes wait for the planning thread. A full node sends about 2 MiB."""
_PLANNING_THREAD: Final = ComputeThread("planning")
_VERDICT_THREAD: Final = ComputeThread("verdicts")

Planner = Callable[[ClusterState, int, Evaluator, ErrorHandler], list[Command]]
"""A function like `raftchaos.leader.planning.planner.plan`, which returns the commands that are due."""


class ReceivedSamples(NamedTuple):
    """A batch of samples, with the time and the state at its arrival."""

    node: str
    batch: SampleBatch
    duplicate_count: int
    """The number of samples at the start of the batch that were received before."""
    at_ms: int
    state: ClusterState


class TermPlanner:
    """The planner and the evaluator of one term. Use it on the event loop. Calls of `plan` must not overlap."""

    def __init__(self, plan: Planner) -> None:
        self._plan = plan
        self._queued_samples: list[ReceivedSamples] = []
        self._queued_bytes = 0
        self._queued_analyses: dict[str, ReachAnalysis] = {}  # By task.
        # These belong to the planning thread.
        self._new_analyses: list[ReachAnalysis] = []
        self._evaluator = SteadyStateEvaluator(start_analysis=self._new_analyses.append)
        self._logged_errors: set[tuple[str, type[Exception]]] = set()

    @property
    def has_queued_analyses(self) -> bool:
        """Whether `analyze_next` has work to do."""
        return bool(self._queued_analyses)

    def add_samples(self, samples: ReceivedSamples) -> bool:
        """Queue samples for the next call of `plan`, or return False if the queue is full."""
        if self._queued_bytes >= MAX_QUEUED_SAMPLE_BYTES:
            return False
        self._queued_samples.append(samples)
        self._queued_bytes += len(samples.batch.encoded_samples)
        return True

    async def plan(self, state: ClusterState, now_ms: int) -> list[bytes]:
        """Evaluate the queued samples, and return the encoded commands that are due in this state at this time."""
        samples = self._queued_samples
        self._queued_samples = []
        self._queued_bytes = 0
        commands, analyses = await _PLANNING_THREAD.run(self._evaluate_and_plan, samples, state, now_ms)
        self._queued_analyses.update((analysis.task.id, analysis) for analysis in analyses)
        return commands

    async def analyze_next(self) -> None:
        """Run the analysis that has waited longest. The next call of `plan` can then finish its task."""
        task_id = next(iter(self._queued_analyses))
        await _VERDICT_THREAD.run(self._queued_analyses.pop(task_id).run)

    def _evaluate_and_plan(
        self, queued_samples: list[ReceivedSamples], state: ClusterState, now_ms: int
    ) -> tuple[list[bytes], list[ReachAnalysis]]:
        """Return the encoded commands that are due, and the analyses that other commands wait for."""
        try:
            self._update_evaluator(queued_samples, state, now_ms)
        except Exception as error:  # noqa: BLE001 - a bug in the evaluation must not stop one leader after another
            self._log_error("the samples", error)
            # It is unknown which samples the evaluator has missed, and any of them could have shown a failure.
            self._evaluator = SteadyStateEvaluator(self._new_analyses.append, frozenset(state.tasks))
        due_commands = self._plan(state, now_ms, self._evaluator, self._log_error)
        commands = [encode(conceal_command(state, command)) for command in due_commands]
        analyses = self._new_analyses.copy()
        self._new_analyses.clear()
        return commands, analyses

    def _update_evaluator(self, queued_samples: list[ReceivedSamples], state: ClusterState, now_ms: int) -> None:
        for received in queued_samples:
            try:
                samples = received.batch.decode_samples()[received.duplicate_count :]
            except ValueError as error:
                LOGGER.warning("ignored invalid samples from %s: %.200s", received.node, error)
            else:
                self._evaluator.on_samples(received.at_ms, received.state, received.node, samples)
        self._evaluator.update(now_ms, state)

    def _log_error(self, subject: str, error: Exception) -> None:
        """Log an exception, unless an earlier round has logged one of its type for the same subject."""
        if (subject, type(error)) not in self._logged_errors:
            self._logged_errors.add((subject, type(error)))
            LOGGER.error("a bug in raftchaos: could not evaluate %s", subject, exc_info=error)
