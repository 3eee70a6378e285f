"""Tests that evaluating tasks and computing verdicts hold up neither the leader's event loop nor other tasks.

The leader, its planner, its threads and the state machine are real. The test plays the node that runs the tasks.
"""

import asyncio
import contextlib
import gc
import threading
from collections.abc import AsyncIterator
from functools import partial
from typing import Any

import pytest
from msgspec.structs import replace

from raftchaos.cluster.state.dependency_calls import DependencyUse
from raftchaos.cluster.state.task_summary import FinishedTask, decode_summary
from raftchaos.cluster.state_machine import commands
from raftchaos.common.node_selection import TargetRule
from raftchaos.common.runs import RunStatus
from raftchaos.experiments.reasons.execution import EvaluationFailed
from raftchaos.experiments.statuses import TaskStatus
from raftchaos.leader import term_planner
from raftchaos.leader.planning.planner import plan
from raftchaos.measurements.call_log import CallLog, CallSlot, RequestPeriod
from raftchaos.probes.spec.resolved import ProbePhase, SourcePolicy
from raftchaos.verdicts.evaluation.samples import (
    CallTimings,
    CallTimingSource,
    ProbeSample,
    ProbeSource,
    SampleAck,
    SampleBatch,
    TaskSample,
)
from raftchaos.verdicts.evaluation.task_monitor import TaskMonitor
from tests.support.agent.lease_cluster import LeaseCluster, LeasePeer
from tests.support.callback_time import measure_cpu_time
from tests.support.core.state_machine_driver import PROBE_FAILED, PROBE_PASSED, orchestration, probe, step
from tests.support.probe_results import STATUS_503
from tests.support.waiting import until

pytestmark = pytest.mark.usefixtures("virtual_clock")

START_MS = 1_700_000_000_000
"""A time before every task, because the virtual wall clock begins here."""


def timings(task: str, seconds: int, calls_per_request: int) -> tuple[TaskSample, ...]:
    """Return the timing data of a baseline with one request a second, each of which calls the proxy "web"."""
    samples = []
    for start_ms in range(START_MS - 1000 * seconds, START_MS, 1000):
        slots = [CallSlot(101 + call, 1, 0) for call in range(calls_per_request)]
        request = RequestPeriod(start_ms + 100, start_ms + 110 + calls_per_request)
        call_timings = CallTimings(CallLog(start_ms, start_ms + 1000, {"web": slots}), {0: [request]})
        samples.append(TaskSample(task, CallTimingSource(), ProbeSample(start_ms, (), call_timings=call_timings)))
    return tuple(samples)


class Harness:
    """The leader `a`, and the node `b`, which reports its probes and runs twice a second."""

    def __init__(self) -> None:
        self.cluster = LeaseCluster("a", "b")
        self.leader = LeasePeer(self.cluster, "a", plan)
        self.node = LeasePeer(self.cluster, "b", plan)
        self.probe_counts = PROBE_PASSED
        self.acknowledged: list[int] = []
        self.node.mailbox.register(SampleAck, lambda _, ack: self.acknowledged.append(ack.last_sequence_number))
        self._next_number = 1

    def send(self, batch: SampleBatch) -> None:
        """Send samples to the leader, with the next sequence numbers."""
        self.node.mailbox.send(self.cluster.leader or "", replace(batch, first_sequence_number=self._next_number))
        self._next_number += batch.sample_count

    async def submit(self, task: str, seconds: float = 3.0) -> None:
        """Submit a task with one probe and one fault."""
        experiment = orchestration(
            "parallel",
            step("slow", seconds),
            steady_state=(probe(during=(ProbePhase.BEFORE, ProbePhase.CHAOS), source_nodes=SourcePolicy.TARGETS),),
            targets=TargetRule(names=("b",)),
        )
        await self.node.this.write(commands.SubmitTask(task, experiment))

    async def result(self, task: str) -> FinishedTask:
        """Wait for the end of a task, and return its summary."""
        await until(lambda: task in self.node.state().finished_tasks)
        return decode_summary(self.node.state().finished_tasks[task])

    async def play_node(self) -> None:
        """Probe, and start and end the runs, until cancelled."""
        propose = self.node.this.propose
        while True:
            await asyncio.sleep(0.5)
            now_ms = int(1000 * self.node.clock.wall())
            failure = STATUS_503 if self.probe_counts == PROBE_FAILED else None
            sample = ProbeSample(now_ms, (self.probe_counts,), failure)
            state = self.node.state()
            self.send(SampleBatch.of(1, 0, tuple(TaskSample(task, ProbeSource(0), sample) for task in state.tasks)))
            for run in state.runs.values():
                if run.status is RunStatus.PLANNED:
                    await propose(commands.StartRun(str(run.id), "b", 1, "dir-b", ["proxy:web"]))
                    await propose(commands.RunActive(str(run.id), "b", 1))
                elif run.status is RunStatus.ACTIVE and now_ms - run.active_ms >= 1000 * run.duration_seconds:
                    await propose(commands.RunFinished(str(run.id), "b", 1, "succeeded", "", [{"affected": 5}]))


@contextlib.asynccontextmanager
async def running_harness() -> AsyncIterator[Harness]:
    harness = Harness()
    async with asyncio.TaskGroup() as group:
        tasks = [*harness.leader.start(group), *harness.node.start(group)]
        harness.cluster.elect("a")
        await until(lambda: harness.node.registration.registered and harness.leader.leader.acting)
        tasks.append(group.create_task(harness.play_node()))
        yield harness
        for task in tasks:
            task.cancel()


async def run_task(batch: SampleBatch) -> None:
    async with running_harness() as harness:
        await harness.submit("t")
        harness.send(batch)
        result = await harness.result("t")
    assert result.verdict == "passed"
    assert [calls.use for calls in result.evaluation.dependency_calls] == [DependencyUse.USED]


@pytest.mark.simulation
async def test_a_large_task_occupies_the_loop_no_longer_than_a_small_one() -> None:
    small = await measure_cpu_time(partial(run_task, SampleBatch.of(1, 0, timings("t", 20, 1))))
    large = await measure_cpu_time(partial(run_task, SampleBatch.of(1, 0, timings("t", 300, 100))))
    assert large.longest_callback < 3 * small.longest_callback


async def test_samples_are_evaluated_outside_the_thread_of_the_event_loop(monkeypatch: pytest.MonkeyPatch) -> None:
    threads = set()
    update = term_planner.SteadyStateEvaluator.update

    def update_and_note_thread(*arguments: object) -> None:
        threads.add(threading.current_thread())
        update(*arguments)

    monkeypatch.setattr(term_planner.SteadyStateEvaluator, "update", update_and_note_thread)

    await run_task(SampleBatch.of(1, 0, timings("t", 20, 1)))

    assert threads
    assert threading.current_thread() not in threads


def test_the_garbage_collector_does_not_visit_each_call() -> None:
    """A collection stops the event loop, whichever thread starts it."""

    def tracked_objects(calls_per_request: int) -> int:
        batch = SampleBatch.of(1, 0, timings("t", 100, calls_per_request))
        gc.collect()
        before = len(gc.get_objects())
        samples = batch.decode_samples()
        gc.collect()
        assert len(samples) == 100
        return len(gc.get_objects()) - before

    assert tracked_objects(100) < 2 * tracked_objects(1)


@pytest.fixture
def release_verdicts(monkeypatch: pytest.MonkeyPatch) -> asyncio.Event:
    """Keep the verdict thread busy until the event is set, while virtual time goes on."""
    release = asyncio.Event()
    run = term_planner._VERDICT_THREAD.run

    async def run_late(*arguments: Any) -> Any:
        await release.wait()
        return await run(*arguments)

    monkeypatch.setattr(term_planner._VERDICT_THREAD, "run", run_late)
    return release


async def await_verdict(harness: Harness, task: str) -> None:
    """Run a task until only its verdict is missing."""
    await harness.submit(task)
    await until(lambda: any(run.ended for run in harness.node.state().runs_of(task)))
    await asyncio.sleep(10)
    assert task in harness.node.state().tasks


async def test_a_breach_and_a_halt_do_not_wait_for_a_verdict(release_verdicts: asyncio.Event) -> None:
    async with running_harness() as harness:
        await await_verdict(harness, "first")
        await harness.submit("second", seconds=100)
        await until(lambda: any(run.active_ms for run in harness.node.state().runs_of("second")))
        harness.probe_counts = PROBE_FAILED
        await until(lambda: harness.node.state().runs_of("second")[0].status is RunStatus.REVERTING)
        await harness.node.this.write(commands.Halt("h", "a test", "b"))
        assert harness.leader.state().halted
        assert harness.node.keeper.has_lease()
        assert "first" in harness.node.state().tasks
        release_verdicts.set()
        await harness.result("first")


async def test_a_task_that_is_cancelled_during_its_verdict_ends_as_cancelled(release_verdicts: asyncio.Event) -> None:
    async with running_harness() as harness:
        await await_verdict(harness, "t")
        await harness.node.this.write(commands.CancelTask("t"))
        release_verdicts.set()
        assert (await harness.result("t")).status is TaskStatus.CANCELLED


async def test_the_verdict_of_a_deposed_leader_is_discarded(release_verdicts: asyncio.Event) -> None:
    async with running_harness() as harness:
        await await_verdict(harness, "t")
        harness.cluster.elect("b")
        release_verdicts.set()
        await harness.result("t")
        assert [command.term for command in harness.cluster.commands(commands.FinishTask)] == [2]


@pytest.mark.parametrize("method", ["on_sample", "update"])
async def test_a_bug_that_loses_samples_ends_the_task_but_not_the_leader(
    method: str, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    async with running_harness() as harness:
        await harness.submit("first")
        await until(lambda: any(run.active_ms for run in harness.node.state().runs_of("first")))
        with monkeypatch.context() as patch:
            patch.setattr(TaskMonitor, method, lambda *_: 1 / 0)
            await until(lambda: harness.node.state().runs_of("first")[0].status is RunStatus.REVERTING)
        await harness.node.this.write(commands.RunFinished("first/1/0/b/1", "b", 1, "interrupted"))
        result = await harness.result("first")
        assert (result.verdict, result.explanation.reasons) == ("inconclusive", (EvaluationFailed(),))
        await harness.submit("second")
        assert (await harness.result("second")).verdict == "passed"
    assert caplog.text.count("ZeroDivisionError") == 1


async def test_samples_that_find_the_queue_full_are_not_acknowledged(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(term_planner, "MAX_QUEUED_SAMPLE_BYTES", 1)
    async with running_harness() as harness:
        for _ in range(2):
            harness.send(SampleBatch.of(1, 0, timings("t", 5, 1)))
        await asyncio.sleep(0.1)
        assert harness.acknowledged == [5]


async def test_invalid_samples_are_logged_and_stop_nothing(caplog: pytest.LogCaptureFixture) -> None:
    async with running_harness() as harness:
        await harness.submit("t")
        harness.send(SampleBatch(1, 0, 1, b"\x91\x01"))
        assert (await harness.result("t")).status is TaskStatus.COMPLETED
    assert "ignored invalid samples from b" in caplog.text
