"""A simulated cluster for scenarios that a test drives step by step."""

from collections.abc import Callable

from raftchaos.cluster.state.cluster_state import ClusterState
from raftchaos.cluster.state.registry import NodeStatus
from raftchaos.cluster.state_machine.commands import Command
from tests.simulation.cluster import Cluster
from tests.simulation.machine import Machine
from tests.simulation.peer import PeerProcess
from tests.simulation.script_actions import Actions

TIMEOUT_SECONDS = 60.0


class Hosts:
    """A simulated cluster that starts with the voters n1, n2 and n3, and is led by n1."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.actions = Actions(cluster)
        self.until(self.actions.ready)
        self.actions.hand_over("n1")
        self.until(lambda: self.actions.leads("n1"))

    def __getitem__(self, name: str) -> Machine:
        return self.cluster.machines[name]

    @property
    def state(self) -> ClusterState:
        return self.cluster.checks.state.state

    @property
    def voters(self) -> list[str]:
        leader = self.cluster.leader()
        return [] if leader is None else sorted(leader.replica.members)

    def peer(self, name: str) -> PeerProcess:
        main = self[name].main
        assert main is not None
        return main

    def is_active(self, machine: Machine) -> bool:
        node = self.state.nodes.get(machine.node_name)
        return node is not None and (node.data_directory_id, node.status) == (machine.directory_id, NodeStatus.ACTIVE)

    def until(self, condition: Callable[[], bool]) -> None:
        world = self.cluster.world
        assert world.run(world.now + TIMEOUT_SECONDS, condition), "\n".join(world.trace[-40:])

    def advance(self, seconds: float) -> None:
        world = self.cluster.world
        world.run(world.now + seconds)
        assert not world.violations, "\n".join(world.trace[-40:])

    def start(self, node_name: str | None = None, *, observer: bool = False) -> Machine:
        machine = self.cluster.add_machine(node_name)
        machine.observer = observer
        machine.start_main()
        return machine

    def join(self, *, observer: bool = False) -> Machine:
        machine = self.start(observer=observer)
        self.until(lambda: self.is_active(machine))
        return machine

    def execute(self, command: Command) -> None:
        leader = self.peer("n1")
        self.until(leader.run(leader.services.execute(command)).done)

    def inject(self, machine: Machine) -> None:
        self.actions.do("submit", f"t1 parallel burn:40 on={machine.name}")
        self.until(lambda: bool(machine.active()))
