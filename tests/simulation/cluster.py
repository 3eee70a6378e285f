"""A simulated cluster: its machines, their network, the folder that holds their disks, and the checks."""

import contextlib
import os
import shutil
import tempfile
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any

from raftchaos.cluster.state.registry import Node
from raftchaos.common import limits
from raftchaos.common.errors import RevertFailed
from raftchaos.raft.entries import FIRST_ENTRY, OBSERVER_CHANGE, VOTER_CHANGE, MemberChange
from raftchaos.raft.storage import bootstrap
from raftchaos.raft.transport.tcp import TcpNetwork
from tests.simulation import seams
from tests.simulation.checks.every_check import Checks
from tests.simulation.disk import SimulatedDisk
from tests.simulation.machine import Machine
from tests.simulation.network import Network
from tests.simulation.peer import CLUSTER, PeerProcess
from tests.simulation.service import Service
from tests.simulation.world import World

CHECK_INTERVAL_SECONDS = 0.05  # Simulated seconds between two checks of the active faults.
RAM_DISK = Path("/dev/shm")


class MessageFaults:
    """Message faults that Raft tolerates but TCP never causes: loss, duplication and reordering."""

    def __init__(self, world: World, probability: float) -> None:
        self.probability = probability
        self._rng = world.rng("unruly")

    def install_message_faults(self, transport: TcpNetwork, peer: PeerProcess) -> None:
        """Intercept the frames that this peer receives."""
        deliver = transport.on_frame

        def deliver_unreliably(connection: Any, body: bytes) -> bool:
            draw = self._rng.random()
            if draw >= 3 * self.probability:
                return deliver(connection, body)
            if draw >= self.probability:
                peer.loop.call_later(self._rng.uniform(0.001, 0.3), deliver, connection, body)
            return draw < 2 * self.probability or deliver(connection, body)

        transport.on_frame = deliver_unreliably  # type: ignore[method-assign]


class Cluster:
    """A context manager for a simulated cluster. Machines are named n1, n2, …; the last are observers."""

    def __init__(
        self,
        world: World,
        voters: int,
        *,
        observers: int = 0,
        drift: bool = True,
        message_faults: float = 0.0,
        **raft: Any,
    ) -> None:
        self.world = world
        self.drift = drift
        self.wanted_voters = min(count for count in limits.VOTER_COUNTS if count >= voters)
        """The initial setting of the autopilot, with which it demotes none of the founders."""
        self.raft_options: dict[str, Any] = raft
        self.network = Network(world)
        self.message_faults = MessageFaults(world, message_faults)
        self.disk = SimulatedDisk()
        self.removed: set[str] = set()
        """The nodes whose removal was requested."""
        self.promoted: set[str] = set()
        """The nodes whose promotion was requested."""
        self.restart_after: tuple[float, float] | None = (0.2, 2.0)
        """The range of seconds after which an ended main process is restarted, as by a service manager."""
        self.service = Service(world)
        self.checks = Checks(self)
        self.folder = Path(
            tempfile.mkdtemp(prefix="raftchaos-sim-", dir=RAM_DISK if os.access(RAM_DISK, os.W_OK) else None)
        )
        names = [f"n{number}" for number in range(1, voters + observers + 1)]
        self.machines = {name: Machine(self, name, self.folder / name) for name in names}
        for name in names[voters:]:
            self.machines[name].observer = True
        self._rng = world.rng("cluster")
        self._stack = contextlib.ExitStack()

    def __enter__(self) -> Cluster:
        self._stack.callback(shutil.rmtree, self.folder, True)
        self._stack.callback(self.disk.close)
        self._stack.enter_context(
            seams.installed(self._proxy_answer, self._undo, self.disk.sync, self._file_identity, self._mount_identity)
        )
        entries = [FIRST_ENTRY]
        for name, machine in self.machines.items():
            change = MemberChange(OBSERVER_CHANGE if machine.observer else VOTER_CHANGE, "add", name, f"{name}:7481")
            entries.append((change.encode(), len(entries) + 1, 0))
        for name, machine in self.machines.items():
            machine.install(member_of=CLUSTER)
            bootstrap.create_files(machine.folder, cluster_id=CLUSTER, name=name, entries=entries)
            self.disk.sync_all(machine.folder)
            self.world.at(self._rng.uniform(0.0, 0.2), machine.start_main)
        self.world.at(CHECK_INTERVAL_SECONDS, self._check_periodically)
        return self

    def __exit__(self, *_: object) -> None:
        for machine in self.machines.values():
            if machine.main is not None:
                machine.main.kill()
            if machine.reaper is not None:
                machine.reaper.end()
        self._stack.close()

    def add_machine(self, node_name: str | None = None) -> Machine:
        """Add a machine with an empty data directory. Its peer asks to join, as `node_name` if given, once started."""
        name = f"n{len(self.machines) + 1}"
        machine = Machine(self, name, self.folder / name, node_name)
        self.machines[name] = machine
        machine.install()
        return machine

    def clone_machine(self, original: Machine) -> Machine:
        """Add a machine with a new address, whose disk is a copy of another's down to the inodes. It is not started."""
        name = f"n{len(self.machines) + 1}"
        clone = Machine(self, name, self.folder / name, original.node_name)
        self.machines[name] = clone
        clone.original = original
        clone.disks = original.disks
        shutil.copytree(original.folder, clone.folder, dirs_exist_ok=True)
        self.disk.sync_all(clone.folder)
        return clone

    def twins_of(self, machine: Machine) -> list[Machine]:
        """Return the other machines that have a copy of this one's data directory."""
        others = (other for other in self.machines.values() if other is not machine)
        return [other for other in others if other.directory_id == machine.directory_id]

    def _check_periodically(self) -> None:
        self.checks.check_now()
        self.checks.members.observe()
        self.world.at(CHECK_INTERVAL_SECONDS, self._check_periodically)

    # ---- callbacks for peers

    def install_message_faults(self, peer: PeerProcess) -> None:
        """Apply the cluster's message faults, if any, to this peer."""
        if self.message_faults.probability:
            self.message_faults.install_message_faults(peer.replica.network, peer)

    def main_gone(self, machine: Machine) -> None:
        """Schedule the restart of a main process that has ended."""
        if self.restart_after is not None:
            min_delay, max_delay = self.restart_after
            slowdown = 4.0 if self._rng.random() < 0.15 else 1.0
            self.world.at(self._rng.uniform(min_delay, max_delay) * slowdown, machine.start_main)

    def _proxy_answer(self, path: str, request: dict[str, Any]) -> dict[str, Any] | None:
        machine = next(candidate for candidate in self.machines.values() if candidate.proxy_socket == path)
        proxy = machine.proxy
        if proxy is not None and not proxy.dead and not proxy.runs:
            raise TimeoutError("the proxy process does not answer")
        is_gone = proxy is None or proxy.dead
        effects = {run: {} if proxy is None or is_gone else proxy.drop(run) for run in request["argument"]}
        for run in request["argument"]:
            machine.ended(run, "the reaper")
        return None if is_gone else {"result": effects}

    def _file_identity(self, descriptor: int) -> str:
        path = Path(os.readlink(f"/proc/self/fd/{descriptor}"))
        return f"disk {self.machines[path.relative_to(self.folder).parts[0]].disks}"

    def _mount_identity(self, folder: Path) -> str:
        return self.machines[folder.name].mount

    def _undo(self, step: Mapping[str, Any]) -> dict[str, int]:
        machine = self.machines[str(step["machine"])]
        if machine.undo_fails:
            raise RevertFailed("the simulated machine cannot take it back")
        return machine.revert(str(step["key"]), "the reaper")

    # ---- views

    def peers(self) -> Iterator[PeerProcess]:
        """Yield every main process that has started and is running."""
        for machine in self.machines.values():
            if machine.main is not None and machine.main.started and machine.main_runs:
                yield machine.main

    def present_machines(self) -> list[Machine]:
        """Return the machines that are not away, sorted by name."""
        return [machine for _, machine in sorted(self.machines.items()) if not machine.is_away]

    def machine_of(self, node: Node) -> Machine | None:
        """Return the machine that has the data directory of a node, or None if that directory was erased."""
        owners = (machine for machine in self.machines.values() if machine.directory_id == node.data_directory_id)
        return max(owners, key=lambda machine: node.raft_address == f"{machine.name}:7481", default=None)

    def leader(self) -> PeerProcess | None:
        """Return the ready leader with the highest term, if there is one."""
        leading = [peer for peer in self.peers() if peer.replica.status().leader_ready]
        return max(leading, key=lambda peer: peer.replica.node.state.term, default=None)
