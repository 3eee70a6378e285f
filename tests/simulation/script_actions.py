"""The commands of a transcript that act on the cluster."""

import asyncio
from collections.abc import Awaitable, Callable
from typing import Any, cast

from raftchaos.cluster.state_machine.commands import CancelTask, DrainNode, PauseTask, ResumeTask
from raftchaos.common.errors import RaftchaosError
from raftchaos.common.node_selection import TargetRule
from raftchaos.experiments.resolved import ResolvedOrchestration, ResolvedRollout, SafetyLimits
from raftchaos.experiments.statuses import CoordinationMode
from raftchaos.faults.spec.resolved import ResolvedFault, ResolvedStep
from tests.simulation.cluster import Cluster
from tests.simulation.effects import BURN, REDIRECTED_BURN, STRIKE
from tests.simulation.machine import Machine
from tests.simulation.nemesis import pairs_between
from tests.simulation.peer import PeerProcess
from tests.simulation.service import PROBE, Outcome
from tests.simulation.workload import remove, with_branches

MODES = {
    "parallel": CoordinationMode.PARALLEL,
    "sequential": CoordinationMode.SEQUENTIAL,
    "leader-assigned": CoordinationMode.LEADER_ASSIGNED,
    "peer-to-peer": CoordinationMode.PEER_TO_PEER,
}
PARAMETERS: dict[str, dict[str, Any]] = {
    BURN: {"part": "cpu"},
    STRIKE: {},
    "latency": {"proxy": ["api"], "latencyMs": 50.0},
    "http_error": {"proxy": ["db"], "statusCode": 503, "probability": 1.0},
}
DEADLINE = 120.0


class Actions:
    """The actions of a transcript. Each command has a private method of the same name."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster

    def do(self, word: str, rest: str) -> asyncio.Future[str] | None:
        """Perform a command, and return the future response if it is a request to a peer."""
        method: Callable[[str], asyncio.Future[str] | None] = getattr(self, f"_{word.replace('-', '_')}")
        return method(rest)

    def ready(self) -> bool:
        """Return whether every machine's peer is registered, and holds a lease or rests."""
        peers = list(self._cluster.peers())
        return len(peers) == len(self._cluster.machines) and all(
            peer.services.peer.node
            and (peer.lease_renewer.has_lease() or peer.activity.is_resting)
            and peer.registration.registered
            for peer in peers
        )

    def hand_over(self, name: str) -> None:
        """Transfer leadership to this peer, so that a transcript can name the leader."""
        leader = self._cluster.leader()
        if leader is not None and leader.name != name:
            leader.loop.call_soon(leader.replica.node.leader.begin_transfer, name)

    def leads(self, name: str) -> bool:
        """Return whether this peer is the acting leader."""
        leader = self._cluster.leader()
        return leader is not None and leader.name == name and leader.leader.acting

    # ---- choosing machines and peers

    def machine(self, name: str) -> Machine:
        """Return the machine with this name, which may also be `leader` or `follower`."""
        leader = self._cluster.leader()
        if name == "leader":
            assert leader is not None, "nobody leads"
            return leader.machine
        if name == "follower":
            return next(peer.machine for peer in self._cluster.peers() if peer is not leader)
        return self._cluster.machines[name]

    def _peer(self, words: list[str]) -> PeerProcess:
        """Return the peer for a request: the one in `at=NAME`, else the leader, else any."""
        for word in words:
            if word.startswith("at="):
                main = self.machine(word.removeprefix("at=")).main
                assert main is not None, f"{word} does not run"
                return main
        return self._cluster.leader() or next(self._cluster.peers())

    def _request(self, words: list[str], work: Callable[[PeerProcess], Awaitable[Any]]) -> asyncio.Future[str]:
        peer = self._peer(words)

        async def call() -> str:
            try:
                answer = await work(peer)
            except RaftchaosError as error:
                return f"{error.spec.code}: {error}"
            return f"ok{_format_response(answer)}"

        return peer.run(call())

    # ---- users

    def _submit(self, rest: str) -> asyncio.Future[str]:
        name, *words = rest.split()
        orchestration = parse(name, words)

        async def submit(peer: PeerProcess) -> Any:
            outcome = await peer.services.submit(name, orchestration)
            self._cluster.checks.history.submitted(name)
            return outcome

        return self._request(words, submit)

    def _cancel(self, rest: str) -> asyncio.Future[str]:
        task, *words = rest.split()
        return self._request(words, lambda peer: peer.services.execute(CancelTask(task, "a user")))

    def _pause(self, rest: str) -> asyncio.Future[str]:
        task, *words = rest.split()
        return self._request(words, lambda peer: peer.services.execute(PauseTask(task)))

    def _resume_task(self, rest: str) -> asyncio.Future[str]:
        task, *words = rest.split()
        return self._request(words, lambda peer: peer.services.execute(ResumeTask(task)))

    def _halt(self, rest: str) -> asyncio.Future[str]:
        halt, *words = rest.split()
        self._cluster.checks.halts.expect_prompt_revert(self._peer(words))
        return self._request(words, lambda peer: peer.services.halt("a user", halt))

    def _resume(self, rest: str) -> asyncio.Future[str]:
        return self._request(rest.split(), lambda peer: peer.services.resume(None))

    def _drain(self, rest: str) -> asyncio.Future[str]:
        return self._request(rest.split(), lambda peer: peer.services.execute(DrainNode(rest.split()[0], True)))

    def _uncordon(self, rest: str) -> asyncio.Future[str]:
        return self._request(rest.split(), lambda peer: peer.services.execute(DrainNode(rest.split()[0], False)))

    def _read(self, rest: str) -> asyncio.Future[str]:
        async def read(peer: PeerProcess) -> str:
            await peer.services.read_barrier()
            return ""

        return self._request([f"at={rest}"], read)

    def _remove(self, rest: str) -> None:
        name, *words = rest.split()
        peer = self._peer(words)
        peer.run(remove(self._cluster, peer, self.machine(name).name))

    def _promote(self, rest: str) -> asyncio.Future[str]:
        self._cluster.promoted.add(rest.split()[0])
        return self._request(rest.split(), lambda peer: peer.services.promote_node(rest.split()[0]))

    # ---- failures

    def _service(self, rest: str) -> None:
        self._cluster.service.set_health(cast(Outcome, rest))

    def _lead(self, rest: str) -> None:
        self.hand_over(rest)

    def _partition(self, rest: str) -> None:
        sides = [[self.machine(name).name for name in side.split()] for side in rest.split("|")]
        self._cluster.network.cut(pairs_between(*sides))

    def _one_way(self, rest: str) -> None:
        sources, destinations = ([self.machine(name).name for name in side.split()] for side in rest.split(">"))
        self._cluster.network.cut({(a, b) for a in sources for b in destinations})

    def _heal(self, rest: str) -> None:
        self._cluster.network.cut(set())

    def _kill(self, rest: str) -> None:
        name, *processes = rest.split()
        machine = self.machine(name)
        if "proxy" in processes or "all" in processes:
            machine.kill_proxy()
        if "reaper" in processes or "all" in processes:
            machine.kill_reaper()
        if not processes or "main" in processes or "all" in processes:
            machine.kill_main()

    def _restart(self, rest: str) -> None:
        self.machine(rest).start_main()

    def _stop(self, rest: str) -> None:
        main = self.machine(rest).main
        assert main is not None
        main.stop()

    def _freeze(self, rest: str) -> None:
        self.machine(rest).freeze_main()

    def _thaw(self, rest: str) -> None:
        self.machine(rest).thaw_main()

    def _freeze_proxy(self, rest: str) -> None:
        self.machine(rest).freeze_proxy()

    def _thaw_proxy(self, rest: str) -> None:
        self.machine(rest).thaw_proxy()

    def _power_cut(self, rest: str) -> None:
        self.machine(rest).power_cut()

    def _join(self, rest: str) -> None:
        self.machine(rest).reinstall()

    def _suspend(self, rest: str) -> None:
        self.machine(rest).freeze()

    def _wake(self, rest: str) -> None:
        self.machine(rest).thaw()

    def _fail_undo(self, rest: str) -> None:
        self.machine(rest).set_undo_fails(True)

    def _mend_undo(self, rest: str) -> None:
        self.machine(rest).set_undo_fails(False)

    def _fail_inject(self, rest: str) -> None:
        self.machine(rest).inject_fails = True

    def _hang_inject(self, rest: str) -> None:
        self.machine(rest).hanging_injections += 1

    def _mend_inject(self, rest: str) -> None:
        self.machine(rest).inject_fails = False

    def _trap(self, rest: str) -> None:
        name, moment, action = rest.split()
        assert moment == "inject"
        machine = self.machine(name)
        machine.trap = machine.kill_main if action == "kill" else machine.freeze_main


def parse(name: str, words: list[str]) -> ResolvedOrchestration:
    """Parse words such as `sequential burn:2 burn+latency:1.5 on=n1,n2 limit=1` into an experiment.

    `either=CONDITION` chooses between the last two steps.
    """
    options = dict(word.partition("=")[::2] for word in words if "=" in word)
    retries = int(options.get("retries", 1)), float(options["backoff"]) if "backoff" in options else None
    steps = tuple(
        _step(f"step-{number}", word, retries, "continue" in words)
        for number, word in enumerate((word for word in words if ":" in word), start=1)
    )
    if "either" in options:
        steps = with_branches(steps, options["either"])
    count = int(options["count"]) if "count" in options else None
    percent = int(options["percent"]) if "percent" in options else None
    names = tuple(options["on"].split(",")) if "on" in options else ()
    return ResolvedOrchestration(
        name,
        next(MODES[word] for word in words if word in MODES),
        TargetRule(names=names, count=count, percent=percent),
        steps,
        SafetyLimits(max_nodes=int(options["limit"]) if "limit" in options else None),
        DEADLINE,
        1,
        steady_state=(PROBE,) if "watched" in words else (),
        iterations=int(options.get("iterations", 1)),
        steps_in_parallel="together" in words,
        rollout=_rollout(options.get("rollout", ""), float(options.get("hold", 0))),
    )


def _rollout(counts: str, hold: float) -> ResolvedRollout | None:
    stages = tuple(TargetRule(count=int(count)) for count in counts.split(",") if count)
    return ResolvedRollout(stages, hold) if stages else None


def _step(name: str, word: str, retries: tuple[int, float | None], continue_on_failure: bool) -> ResolvedStep:
    kinds, _, times = word.partition(":")
    seconds, _, delay = times.partition("@")
    faults = tuple(
        REDIRECTED_BURN if kind == "redirected" else ResolvedFault(kind, PARAMETERS[kind], kind == STRIKE)
        for kind in kinds.split("+")
    )
    return ResolvedStep(name, kinds, faults, float(seconds), float(delay or 0), continue_on_failure, *retries)


def _format_response(answer: Any) -> str:
    result = getattr(answer, "result", None)
    if isinstance(result, dict):
        fields = {key: value for key, value in result.items() if key not in ("ok", "task", "maxNodes")}
        return "".join(f" {key}={value}" for key, value in fields.items())
    if hasattr(answer, "notified_peers"):
        return f" told={','.join(answer.notified_peers)} logged={answer.committed}"
    return f" {answer}" if answer else ""
