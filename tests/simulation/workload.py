"""Simulated users, who submit, cancel, pause, halt, drain and read at any peer, and who retry.

The responses go to `HistoryCheck`. This module checks nothing itself.
"""

from collections.abc import Awaitable, Callable, Coroutine
from typing import Any

from msgspec.structs import replace

from raftchaos.cluster.state_machine.commands import (
    CancelTask,
    DrainNode,
    PauseTask,
    ResumeTask,
    SaveSchedule,
    SubmitTask,
    encode,
)
from raftchaos.common.errors import Busy, NoQuorum, OutcomeUnknown, RaftchaosError, Refused
from raftchaos.common.node_selection import TargetRule
from raftchaos.experiments.resolved import ResolvedOrchestration, ResolvedRollout, SafetyLimits
from raftchaos.experiments.schedules import Schedule, ScheduleTiming
from raftchaos.experiments.statuses import ConcurrencyPolicy, CoordinationMode, TaskStatus
from raftchaos.faults.spec.resolved import Condition, ResolvedFault, ResolvedStep
from tests.simulation.checks.history_check import Session
from tests.simulation.cluster import Cluster
from tests.simulation.effects import BURN, REDIRECTED_BURN, STRIKE
from tests.simulation.peer import PeerProcess
from tests.simulation.service import PROBE

TRIES = 4
DEADLINE = 60.0
SESSIONS = 3
OPEN_TASKS = 5
SCHEDULES = 2
STEADY_STATE_SHARE = 0.3
"""The share of tasks that have a steady state."""
CONDITIONS = (
    "true",
    "false",
    "probes.answers.total < 3",
    "steps.s0.affected > 3",
    "steps.s0.status == 'failed'",
    "1 / 0 > 1",
)
"""Step conditions for the leader to evaluate. The last one cannot be evaluated."""
UNANSWERED = (NoQuorum, OutcomeUnknown, Busy)

ResponseHandler = Callable[[Any], None]


def with_branches(steps: tuple[ResolvedStep, ...], expression: str) -> tuple[ResolvedStep, ...]:
    """Make the last two steps the "then" and the "else" branch of a condition."""
    *before, then_step, else_step = steps
    when = Condition(len(before), expression)
    return (*before, replace(then_step, when=when), replace(else_step, when=replace(when, expected_value=False)))


class Workload:
    """A source of random user requests between `begin` and `end`."""

    def __init__(self, cluster: Cluster, *, every: float = 0.25, filler_weight: float = 0.1) -> None:
        """Act every `every` seconds on average. `filler_weight` weights the actions that only grow the log."""
        self._cluster = cluster
        self._world = cluster.world
        self._rng = cluster.world.rng("users")
        self._probe_rng = cluster.world.rng("probes")
        self._strike_rng = cluster.world.rng("strikes")
        self._redirect_rng = cluster.world.rng("redirects")
        self._flow_rng = cluster.world.rng("flows")
        self._condition_rng = cluster.world.rng("conditions")
        self._schedule_rng = cluster.world.rng("schedules")
        self._mean_interval = every
        self._filler_weight = filler_weight
        self._history = cluster.checks.history
        self._sessions = [Session(f"client {number}") for number in range(SESSIONS)]
        self._tasks = 0
        self._running = False
        self._count = 0

    def begin(self) -> None:
        """Start sending requests."""
        self._running = True
        self._world.at(0.5, self._act)

    def end(self) -> None:
        """Stop sending requests. Pending ones may still complete."""
        self._running = False

    def _act(self) -> None:
        if not self._running:
            return
        self._world.at(self._rng.expovariate(1 / self._mean_interval), self._act)
        peers = list(self._cluster.peers())
        if not peers:
            return
        self._count += 1
        peer = self._rng.choice(peers)
        actions = self._actions()
        weights = [weight for weight, _ in actions]
        self._rng.choices([action for _, action in actions], weights)[0](peer)

    def _actions(self) -> list[tuple[float, Callable[[PeerProcess], None]]]:
        """Return what a user may do now, each with its weight."""
        return [
            (0.34 if self._open_tasks() < OPEN_TASKS else 0.0, self._submit),
            (0.20, self._read),
            (0.10, self._read_strongly),
            (0.06, self._cancel),
            (0.05, self._pause),
            (0.10, self._resume_task),
            (0.02, self._halt),
            (0.12 if self._cluster.checks.state.state.halted else 0.01, self._resume),
            (0.02, self._drain),
            (0.08 if self._drained() else 0.0, self._uncordon),
            (0.04 if len(self._cluster.checks.state.state.schedules) < SCHEDULES else 0.0, self._schedule),
            (self._filler_weight, self._grow_log),
        ]

    # ---- sending requests

    def _request(
        self,
        peer: PeerProcess,
        description: str,
        work: Callable[[PeerProcess], Awaitable[Any]],
        on_response: ResponseHandler,
    ) -> None:
        """Send a request to a peer, retry at others if necessary, and pass the response to `on_response`."""
        self._world.note("user", f"{description} at {peer.name}")
        self._try(peer, description, work, on_response, TRIES)

    def _try(
        self,
        peer: PeerProcess,
        description: str,
        work: Callable[..., Awaitable[Any]],
        on_response: ResponseHandler,
        attempts_left: int,
    ) -> None:
        if peer.dead:
            self._retry(description, work, on_response, attempts_left - 1)
            return

        async def call() -> None:
            try:
                answer = await work(peer)
            except UNANSWERED as error:
                self._world.note("user", f"{description}: {type(error).__name__} from {peer.name}")
                self._retry(description, work, on_response, attempts_left - 1)
            except RaftchaosError as error:
                self._world.note("user", f"{description}: {error.spec.code} from {peer.name}: {error}"[:200])
            else:
                on_response(answer)

        peer.run(call())

    def _retry(
        self, description: str, work: Callable[..., Awaitable[Any]], on_response: ResponseHandler, attempts_left: int
    ) -> None:
        peers = list(self._cluster.peers())
        if attempts_left and peers and self._running:
            peer = self._rng.choice(peers)
            self._world.at(
                self._rng.uniform(0.01, 0.5), lambda: self._try(peer, description, work, on_response, attempts_left)
            )

    def _write(self, peer: PeerProcess, description: str, work: Callable[[PeerProcess], Awaitable[Any]]) -> None:
        index_at_request = self._history.begin_request()

        def on_response(outcome: Any) -> None:
            self._world.note("user", f"{description}: done")
            self._history.written(index_at_request, outcome.index, description)

        self._request(peer, description, work, on_response)

    # ---- the requests

    def _submit(self, peer: PeerProcess) -> None:
        self._tasks += 1
        task = f"t{self._tasks}"
        orchestration = self.orchestration(task)
        index_at_request = self._history.begin_request()

        def on_response(outcome: Any) -> None:
            self._world.note("user", f"submit {task}: accepted")
            self._history.submitted(task)
            if not outcome.result.get("repeated") and not outcome.result.get("existing"):
                self._history.written(index_at_request, outcome.index, f"submit {task}")

        self._request(
            peer,
            f"submit {task} {orchestration.mode}",
            lambda target: target.services.submit(task, orchestration),
            on_response,
        )

    def _schedule(self, peer: PeerProcess) -> None:
        """Save a schedule that is due about every two seconds, on clocks that drift and jump."""
        rng = self._schedule_rng
        name = f"every{self._count}"
        schedule = Schedule(
            name,
            self.orchestration(name),
            ScheduleTiming(mean_seconds=2.0),
            rng.choice(list(ConcurrencyPolicy)),
            starting_deadline_seconds=rng.choice((1.0, 60.0)),
            next_due_ms=int(peer.machine.wall() * 1000) + rng.randint(0, 2_000),
        )
        self._write(peer, f"save the schedule {name}", lambda target: target.services.execute(SaveSchedule(schedule)))

    def orchestration(self, name: str) -> ResolvedOrchestration:
        """Return a small random experiment."""
        rng = self._rng
        nodes = self._cluster.checks.state.state.nodes
        schedulable = [name for name in sorted(nodes) if nodes[name].schedulable]
        names = schedulable if schedulable and rng.random() < 0.9 else sorted(self._cluster.machines)
        if rng.random() < 0.5:
            names = sorted(rng.sample(names, rng.randint(1, len(names))))
        rule = TargetRule(names=tuple(names)) if rng.random() < 0.7 else TargetRule()
        mode = rng.choice(list(CoordinationMode))
        max_nodes = rng.choice((None, None, 1, 2, 3))
        if max_nodes is not None and mode is CoordinationMode.PARALLEL:
            max_nodes = max(max_nodes, len(names))
        steps = tuple(self._step(f"s{number}") for number in range(rng.choice((1, 1, 2, 3))))
        if len(steps) > 1 and self._condition_rng.random() < 0.3:
            steps = with_branches(steps, self._condition_rng.choice(CONDITIONS))
        has_rollout = mode is CoordinationMode.PARALLEL and self._flow_rng.random() < 0.3
        rollout = ResolvedRollout((TargetRule(count=1), TargetRule(percent=100)), 0.5) if has_rollout else None
        return ResolvedOrchestration(
            name,
            mode,
            rule,
            steps,
            SafetyLimits(max_nodes=max_nodes),
            DEADLINE,
            rng.randrange(1_000),
            steady_state=(PROBE,) if self._probe_rng.random() < STEADY_STATE_SHARE else (),
            iterations=1 if rollout else self._flow_rng.choice((1, 1, 1, 2, 3)),
            steps_in_parallel=self._flow_rng.random() < 0.3,
            rollout=rollout,
        )

    def _step(self, name: str) -> ResolvedStep:
        rng = self._rng
        faults = [ResolvedFault(BURN, {"part": rng.choice(("cpu", "disk"))})]
        if rng.random() < 0.6:
            faults.append(ResolvedFault("latency", {"proxy": [rng.choice(("api", "db"))], "latencyMs": 50.0}))
        if self._strike_rng.random() < 0.25:
            faults = [ResolvedFault(STRIKE, {}, True)]
        elif self._redirect_rng.random() < 0.15:
            faults[0] = REDIRECTED_BURN
        return ResolvedStep(
            name,
            "simulated",
            tuple(rng.sample(faults, rng.randint(1, len(faults)))),
            duration_seconds=rng.choice((0.2, 0.6, 1.5, 4.0, 8.0)),
            delay_before_seconds=rng.choice((0.0, 0.0, 0.3)),
            continue_on_failure=rng.random() < 0.5,
            retries=rng.choice((0, 1, 2)),
            backoff_seconds=self._flow_rng.choice((None, None, 0.3)),
        )

    def _open_tasks(self) -> int:
        return len(self._cluster.checks.state.state.tasks)

    def _drained(self) -> list[str]:
        nodes = self._cluster.checks.state.state.nodes
        return [name for name in sorted(nodes) if nodes[name].drained]

    def _some_task(self, status: TaskStatus | None = None) -> str:
        """Choose an unfinished task if there is one, else a random task ID."""
        tasks = self._cluster.checks.state.state.tasks
        candidates = [name for name in sorted(tasks) if status is None or tasks[name].status is status]
        return self._rng.choice(candidates) if candidates else f"t{self._rng.randint(1, self._tasks + 1)}"

    def _cancel(self, peer: PeerProcess) -> None:
        task = self._some_task()
        self._write(peer, f"cancel {task}", lambda target: target.services.execute(CancelTask(task, "a user")))

    def _pause(self, peer: PeerProcess) -> None:
        task = self._some_task()
        self._write(peer, f"pause {task}", lambda target: target.services.execute(PauseTask(task)))

    def _resume_task(self, peer: PeerProcess) -> None:
        task = self._some_task(TaskStatus.PAUSED)
        self._write(peer, f"resume {task}", lambda target: target.services.execute(ResumeTask(task)))

    def _drain(self, peer: PeerProcess) -> None:
        name = self._rng.choice(sorted(self._cluster.machines))
        self._write(peer, f"drain {name}", lambda target: target.services.execute(DrainNode(name, True)))

    def _uncordon(self, peer: PeerProcess) -> None:
        name = self._rng.choice(self._drained())
        self._write(peer, f"uncordon {name}", lambda target: target.services.execute(DrainNode(name, False)))

    def _halt(self, peer: PeerProcess) -> None:
        halt = f"h{self._count}"

        def on_response(answer: Any) -> None:
            self._world.note("user", f"halt {halt}: told {','.join(answer.notified_peers)}, logged {answer.committed}")

        async def halt_and_confirm(target: PeerProcess) -> Any:
            answer = await target.services.halt("a user", halt)
            target.run(self._cluster.checks.halts.check_confirmation(target))
            return answer

        self._cluster.checks.halts.expect_prompt_revert(peer)
        self._request(peer, f"halt {halt}", halt_and_confirm, on_response)

    def _resume(self, peer: PeerProcess) -> None:
        def on_response(lifted: Any) -> None:
            self._world.note("user", f"resume: lifted {list(lifted)}")

        self._request(peer, "resume", lambda target: target.services.resume(None), on_response)

    def _grow_log(self, peer: PeerProcess) -> None:
        """Propose an entry of 10 bytes to 300 kB that the state machine refuses."""
        size = self._rng.choice((10, 10, 1_000, 30_000, 300_000))
        request = f"burden-{self._count}"
        command = encode(SubmitTask(request, {"no orchestration": "x" * size}))
        self._write(peer, f"burden of {size} bytes", lambda target: target.replica.propose(request, command))

    def _read_strongly(self, peer: PeerProcess) -> None:
        index_at_request = self._history.begin_request()
        self._request(
            peer,
            "strong read",
            lambda target: target.services.read_barrier(),
            lambda index: self._history.read_strongly(index_at_request, index),
        )

    def _read(self, peer: PeerProcess) -> None:
        """Read as the API does for `?atLeast=`: only a peer that has applied the index responds."""
        session = self._rng.choice(self._sessions)
        if peer.services.applied_index >= session.highest_index:
            self._history.read(session, peer.services.applied_index)


def remove(cluster: Cluster, peer: PeerProcess, name: str) -> Coroutine[Any, Any, None]:
    """Ask a peer to remove a node, and note the outcome in the trace."""

    async def call() -> None:
        cluster.removed.add(name)
        try:
            await peer.services.remove_node(name)
        except Refused as error:
            cluster.removed.discard(name)
            cluster.world.note("user", f"remove {name}: refused: {error}")
        except RaftchaosError as error:
            cluster.world.note("user", f"remove {name}: {error}")
        else:
            cluster.world.note("user", f"remove {name}: done")

    return call()


def promote(cluster: Cluster, peer: PeerProcess, name: str) -> Coroutine[Any, Any, None]:
    """Ask a peer to promote an observer, and note the outcome in the trace."""
    machine = cluster.machines[name]
    installations = machine.installations
    cluster.promoted.add(name)

    async def call() -> None:
        try:
            await peer.services.promote_node(name)
        except RaftchaosError as error:
            cluster.world.note("user", f"promote {name}: {error}")
        else:
            if machine.installations == installations:  # The machine may have been reinstalled meanwhile.
                machine.observer = False
            cluster.world.note("user", f"promote {name}: done")

    return call()
