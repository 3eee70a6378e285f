"""Tests of the capability check, which asks the targets of a task whether they can run it."""

import asyncio
from types import SimpleNamespace
from typing import Any

import pytest
from msgspec.structs import replace

from raftchaos.client.transport import ATTEMPT_TIMEOUT_SECONDS
from raftchaos.cluster.state.registry import Node, NodeStatus
from raftchaos.cluster.state_machine.machine import ReplicatedState
from raftchaos.common import limits
from raftchaos.common.errors import NodeTooSlow, NotFound, Refused
from raftchaos.common.node_selection import TargetRule
from raftchaos.common.system.clock import SystemClock
from raftchaos.experiments.resolved import ResolvedOrchestration, SafetyLimits
from raftchaos.experiments.statuses import CoordinationMode
from raftchaos.faults.runtime.interface import DryRunDetails
from raftchaos.faults.spec.resolved import Pod, ResolvedFault, ResolvedStep
from raftchaos.node.agent.capability_check import (
    CAPABILITY_POLL_INTERVAL,
    CAPABILITY_TIMEOUT,
    NODE_RECOVERY_TIMEOUT,
    CapabilityChecker,
    CapabilityRequest,
    CapabilityResponse,
    StepCapability,
)
from raftchaos.node.context import PeerContext
from raftchaos.node.log_clock import LogClock
from raftchaos.probes.spec.resolved import ResolvedProbe
from tests.support.fakes.fake_replica import InMemoryNetwork, InMemoryReplica

pytestmark = pytest.mark.usefixtures("virtual_clock")

CAPABLE_WITH_ACTION = StepCapability(actions="fills 1 GiB")


class FakeExecutor:
    """A fake executor whose dry run fails with the given problem for each step name."""

    def __init__(self, problems_by_step: dict[str, str]) -> None:
        self.problems_by_step = problems_by_step
        self.dry_run_count = 0

    async def dry_run(self, step: ResolvedStep) -> tuple[str, ...]:
        self.dry_run_count += 1
        if step.name == "hangs":
            await asyncio.Event().wait()
        if step.name in self.problems_by_step:
            raise NotFound(
                self.problems_by_step[step.name], hint="add it" if "eth9" in self.problems_by_step[step.name] else None
            )
        return ("fills 1 GiB",) if step.name == "t" else ()

    async def check_service_probe(self):
        if problem := self.problems_by_step.get("service probe"):
            raise Refused(problem)


class Peers:
    def __init__(self, problems_by_node: dict[str, dict[str, str]]) -> None:
        self.network = InMemoryNetwork()
        self.nodes = {name: Node(name, 1, "", "", "") for name in problems_by_node}
        self.checkers: dict[str, CapabilityChecker] = {}
        for name, problems in problems_by_node.items():
            machine: Any = SimpleNamespace(state=self)  # Only the state's nodes are read.
            replica = InMemoryReplica(name, ReplicatedState(), self.network)
            peer = PeerContext(
                name, 1, f"dir-{name}", log=replica, machine=machine, clock=LogClock(SystemClock(), machine)
            )
            executor: Any = FakeExecutor(problems)
            self.checkers[name] = CapabilityChecker(peer, executor)

    async def __aenter__(self) -> Peers:
        self.running = [asyncio.create_task(checker.run()) for checker in self.checkers.values()]
        return self

    async def __aexit__(self, *_: object) -> None:
        for task in self.running:
            task.cancel()
        await asyncio.gather(*self.running, return_exceptions=True)

    async def check(self, document: ResolvedOrchestration, at: str = "a") -> DryRunDetails:
        return await self.checkers[at].check(document, sorted(self.checkers))


def document(mode: CoordinationMode = CoordinationMode.PARALLEL, body: str = "") -> ResolvedOrchestration:
    steps = tuple(
        ResolvedStep(name, "http_error", (ResolvedFault("http_error", {"body": body}),), 1.0) for name in ("s", "t")
    )
    return ResolvedOrchestration("x", mode, TargetRule(), steps, SafetyLimits(), 60.0, 1)


async def test_the_check_passes_if_every_target_is_capable() -> None:
    async with Peers({"a": {}, "b": {}}) as peers:
        details = await peers.check(document(body="long" * 3000))
        assert details == ({}, dict.fromkeys(("a", "b"), "fills 1 GiB")), "actions that the step does not spell out"


@pytest.mark.parametrize("at", ["a", "b", "c"])
async def test_one_incapable_target_refuses_the_whole_task(at: str) -> None:
    async with Peers({"a": {}, "b": {"t": "no interface eth9"}, "c": {}}) as peers:
        with pytest.raises(Refused, match=r"not every target can run the step 't': b: no interface eth9$") as refused:
            await peers.check(document(), at)
        assert refused.value.hint == "select the nodes that can, as in `targetNodes: {names: [a]}`; otherwise, add it"


@pytest.mark.parametrize("at", ["a", "b"])
async def test_a_target_must_be_able_to_run_a_service_probe_only_if_there_is_one(at):
    watched = replace(document(), steady_state=(ResolvedProbe("shop", "service", {"service": "shop"}, {}),))
    async with Peers({"a": {}, "b": {"service probe": "no nft_log"}}) as peers:
        await peers.check(document(), at)
        with pytest.raises(Refused, match=r"b: no nft_log$"):
            await peers.check(watched, at)


async def test_other_targets_are_not_suggested_if_none_is_capable() -> None:
    async with Peers({"a": {"t": "no interface eth9"}, "b": {"t": "no interface eth9"}}) as peers:
        with pytest.raises(Refused) as refused:
            await peers.check(document())
        assert refused.value.hint == "add it"


async def test_a_step_is_checked_only_on_the_nodes_that_have_its_pods() -> None:
    orchestration = document()
    steps = (
        replace(step, pods=(Pod("shop", f"web-{node}", node, "web", node),))
        for step, node in zip(orchestration.steps, "ab", strict=True)
    )
    orchestration = replace(orchestration, steps=tuple(steps))
    async with Peers({"a": {"t": "no pod"}, "b": {"s": "no pod"}}) as peers:
        assert await peers.check(orchestration) == ({}, {"b": "fills 1 GiB"})
    async with Peers({"a": {"t": "no pod"}, "b": {"s": "no pod", "t": "no tc"}}) as peers:
        with pytest.raises(Refused, match=r"the step 't': b: no tc$"):
            await peers.check(orchestration)


async def test_one_capable_target_is_enough_if_the_cluster_chooses_the_node() -> None:
    async with Peers({"a": {"s": "no"}, "b": {"t": "no"}}) as peers:
        await peers.check(document(CoordinationMode.LEADER_ASSIGNED))
    async with Peers({"a": {"s": "no"}, "b": {"s": "never"}}) as peers:
        with pytest.raises(Refused, match="no target can run the step 's': a: no, b: never"):
            await peers.check(document(CoordinationMode.PEER_TO_PEER))


@pytest.mark.parametrize("at", ["a", "c"])
async def test_an_active_target_that_does_not_respond_refuses_the_whole_task(at: str) -> None:
    async with Peers({"a": {}, "b": {}, "c": {}}) as peers:
        peers.network.partition(["a", "c"], ["b"])
        with pytest.raises(NodeTooSlow, match="'s': b: the node is listed as active, but did not respond within"):
            await peers.check(document(), at)
        await peers.check(document(CoordinationMode.PEER_TO_PEER), at)


async def test_a_request_that_was_lost_on_its_way_is_repeated() -> None:
    async with Peers({"a": {}, "b": {}, "c": {}}) as peers:
        peers.network.partition(["a", "c"], ["b"])
        checking = asyncio.create_task(peers.check(document(), "c"))  # The leader cannot relay the request.
        await asyncio.sleep(CAPABILITY_POLL_INTERVAL)
        peers.network.heal()
        assert "b" in (await checking)[1]


async def test_a_repeated_request_does_not_add_to_the_work_of_a_slow_target() -> None:
    async with Peers({"a": {}, "b": {}}) as peers:
        await peers.checkers["a"].query([replace(document().steps[0], name="hangs")], ["b"])
        executor: Any = peers.checkers["b"]._executor
        assert executor.dry_run_count == 1


async def test_a_target_that_is_known_to_be_down_is_not_waited_for() -> None:
    async with Peers({"a": {}, "b": {}, "c": {}}) as peers:
        peers.network.partition(["a", "c"], ["b"])
        checking = asyncio.create_task(peers.check(document()))
        await asyncio.sleep(CAPABILITY_POLL_INTERVAL)
        peers.nodes["b"] = replace(peers.nodes["b"], status=NodeStatus.FAILED)
        async with asyncio.timeout(CAPABILITY_TIMEOUT * 0.8):
            await checking


async def test_a_target_that_is_degraded_for_a_moment_is_waited_for() -> None:
    async with Peers({"a": {}, "b": {}}) as peers:
        peers.nodes["b"] = replace(peers.nodes["b"], status=NodeStatus.DEGRADED)
        waiting = asyncio.create_task(peers.checkers["a"].wait_until_healthy(["a", "b", "nobody"]))
        await asyncio.sleep(2 * CAPABILITY_POLL_INTERVAL)
        assert not waiting.done()
        peers.nodes["b"] = replace(peers.nodes["b"], status=NodeStatus.ACTIVE)
        async with asyncio.timeout(NODE_RECOVERY_TIMEOUT * 0.8):
            await waiting


async def test_a_target_that_stays_degraded_is_waited_for_no_longer_than_a_client_waits() -> None:
    async with Peers({"a": {}, "b": {}}) as peers:
        peers.nodes["b"] = replace(peers.nodes["b"], status=NodeStatus.DEGRADED)
        await peers.checkers["a"].wait_until_healthy(["b"])
    assert NODE_RECOVERY_TIMEOUT + limits.WRITE_TIMEOUT < ATTEMPT_TIMEOUT_SECONDS


async def test_a_briefly_unreachable_target_is_asked_again() -> None:
    async with Peers({"a": {}, "b": {"s": "no"}, "c": {}}) as peers:
        peers.network.partition(["a", "c"], ["b"])
        checking = asyncio.create_task(peers.check(document()))
        await asyncio.sleep(CAPABILITY_POLL_INTERVAL)
        peers.network.heal()
        with pytest.raises(Refused, match="b: no"):
            await checking


async def test_without_a_quorum_the_check_does_not_wait_for_other_nodes() -> None:
    async with Peers({"a": {}, "b": {"s": "no"}}) as peers:
        peers.network.partition(["a"], ["b"])
        async with asyncio.timeout(limits.WRITE_TIMEOUT):
            await peers.check(document())
        assert await peers.checkers["a"].query(document().steps, ["a", "b"]) == {
            "a": (StepCapability(), CAPABLE_WITH_ACTION)
        }


async def test_a_hanging_request_does_not_block_other_requests() -> None:
    async with Peers({"a": {}, "b": {"s": "no"}}) as peers:
        hanging = asyncio.create_task(peers.checkers["a"].query([ResolvedStep("hangs", "x", (), 1.0)], ["b"]))
        await asyncio.sleep(0.1)
        assert await peers.checkers["a"].query(document().steps, ["b"]) == {
            "b": (StepCapability("no"), CAPABLE_WITH_ACTION)
        }
        assert "did not respond" in (await hanging)["b"][0].problem


async def test_malformed_requests_and_unsolicited_responses_are_ignored() -> None:
    async with Peers({"a": {}, "b": {"s": "no"}}) as peers:
        for steps in (b"{", b"\x91" * 100_000):
            peers.checkers["b"]._on_request("a", CapabilityRequest("1", "a", "b", steps))
        peers.checkers["a"]._on_response("b", CapabilityResponse("nobody asked", "a", ()))
        assert await peers.checkers["a"].query(document().steps, ["b"]) == {
            "b": (StepCapability("no"), CAPABLE_WITH_ACTION)
        }
