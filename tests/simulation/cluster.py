"""A simulated cluster: machines, their network, the folder that stands for their disks, and the checks."""

from __future__ import annotations

import contextlib
import os
import shutil
import tempfile
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any

from raftchaos.consensus.entries import FIRST_ENTRY, OBSERVER_CHANGE, VOTER_CHANGE, MemberChange
from raftchaos.consensus.storage import bootstrap
from raftchaos.consensus.transport.tcp import TcpNetwork
from raftchaos.errors import RevertFailed
from tests.simulation import seams
from tests.simulation.checks.every_check import Checks
from tests.simulation.machine import Machine
from tests.simulation.network import Network
from tests.simulation.peer import CLUSTER, PeerProcess
from tests.simulation.platter import Platter
from tests.simulation.service import Service
from tests.simulation.world import World

CHECK_EVERY = 0.05  # true seconds between two looks at what is on
MEMORY = Path("/dev/shm")


class Unruly:
    """What Raft allows and TCP does not: single messages are lost, come twice, or overtake one another."""

    def __init__(self, world: World, part: float) -> None:
        self.part = part
        self._chance = world.chance("unruly")

    def spoil(self, transport: TcpNetwork, peer: PeerProcess) -> None:
        """Stand between the connections of this peer and what it does with their messages."""
        deliver = transport.on_frame

        def unruly(connection: Any, body: bytes) -> bool:
            fate = self._chance.random()
            if fate >= 3 * self.part:
                return deliver(connection, body)
            if fate >= self.part:
                peer.loop.call_later(self._chance.uniform(0.001, 0.3), deliver, connection, body)
            return fate < 2 * self.part or deliver(connection, body)

        transport.on_frame = unruly  # type: ignore[method-assign]


class Cluster:
    """`with cluster:` while it is simulated. Machines are called n1, n2, …; the last ones observe."""

    def __init__(
        self, world: World, voters: int, *, observers: int = 0, drift: bool = True, unruly: float = 0.0, **raft: Any
    ) -> None:
        self.world = world
        self.drift = drift
        self.raft_options: dict[str, Any] = raft
        self.network = Network(world)
        self.unruly = Unruly(world, unruly)
        self.platter = Platter()
        self.removed: set[str] = set()
        """Nodes that somebody has asked to remove."""
        self.restart_after: tuple[float, float] | None = (0.2, 2.0)
        """A main that has ended is started again so much later, as a service manager does."""
        self.service = Service(world)
        self.checks = Checks(self)
        self.folder = Path(
            tempfile.mkdtemp(prefix="raftchaos-sim-", dir=MEMORY if os.access(MEMORY, os.W_OK) else None)
        )
        names = [f"n{number}" for number in range(1, voters + observers + 1)]
        self.machines = {name: Machine(self, name, self.folder / name) for name in names}
        for name in names[voters:]:
            self.machines[name].observer = True
        self._chance = world.chance("cluster")
        self._stack = contextlib.ExitStack()

    def __enter__(self) -> Cluster:
        self._stack.callback(shutil.rmtree, self.folder, True)
        self._stack.callback(self.platter.close)
        self._stack.enter_context(
            seams.installed(self._proxy_answer, self._undo, self.platter.sync, self._file_identity)
        )
        entries = [FIRST_ENTRY]
        for name, machine in self.machines.items():
            change = MemberChange(OBSERVER_CHANGE if machine.observer else VOTER_CHANGE, "add", name, f"{name}:7481")
            entries.append((change.encode(), len(entries) + 1, 0))
        for name, machine in self.machines.items():
            machine.install(member_of=CLUSTER)
            bootstrap.create_files(machine.folder, cluster_id=CLUSTER, name=name, entries=entries)
            self.platter.sync_all(machine.folder)
            self.world.at(self._chance.uniform(0.0, 0.2), machine.start_main)
        self.world.at(CHECK_EVERY, self._look)
        return self

    def __exit__(self, *_: object) -> None:
        for machine in self.machines.values():
            if machine.main is not None:
                machine.main.kill()
            if machine.reaper is not None:
                machine.reaper.end()
        self._stack.close()

    def _look(self) -> None:
        self.checks.look()
        self.world.at(CHECK_EVERY, self._look)

    # ---- what peers ask

    def spoil(self, peer: PeerProcess) -> None:
        """Its messages are lost, repeated and reordered from now on, if this cluster's are."""
        if self.unruly.part:
            self.unruly.spoil(peer.replica.network, peer)

    def main_gone(self, machine: Machine) -> None:
        """Somebody starts it again."""
        if self.restart_after is not None:
            least, most = self.restart_after
            slowly = 4.0 if self._chance.random() < 0.15 else 1.0
            self.world.at(self._chance.uniform(least, most) * slowly, machine.start_main)

    def _proxy_answer(self, path: str, request: dict[str, Any]) -> dict[str, Any] | None:
        machine = next(each for each in self.machines.values() if each.proxy_socket == path)
        proxy = machine.proxy
        if proxy is not None and not proxy.dead and not proxy.runs:
            raise TimeoutError("the proxy process does not answer")
        gone = proxy is None or proxy.dead
        effects = {run: {} if proxy is None or gone else proxy.drop(run) for run in request["argument"]}
        for run in request["argument"]:
            machine.ended(run, "the reaper")
        return None if gone else {"result": effects}

    def _file_identity(self, descriptor: int) -> str:
        path = Path(os.readlink(f"/proc/self/fd/{descriptor}"))
        return f"disk {self.machines[path.relative_to(self.folder).parts[0]].disks}"

    def _undo(self, step: Mapping[str, Any]) -> dict[str, int]:
        machine = self.machines[str(step["machine"])]
        if machine.undo_fails:
            raise RevertFailed("the simulated machine cannot take it back")
        return machine.take_off(str(step["key"]), "the reaper")

    # ---- views

    def peers(self) -> Iterator[PeerProcess]:
        """Every main that has started and runs."""
        for machine in self.machines.values():
            if machine.main is not None and machine.main.started and machine.main_runs:
                yield machine.main

    def leader(self) -> PeerProcess | None:
        """Who leads in the highest term, if it is ready to."""
        leading = [peer for peer in self.peers() if peer.replica.status().leader_ready]
        return max(leading, key=lambda peer: peer.replica.node.state.term, default=None)
