"""An observer with the real replica, which sends all messages of a resting peer but has no API or child process."""

import asyncio
from collections.abc import Callable, Sequence
from pathlib import Path

from raftchaos._version import VERSION
from raftchaos.analytics.results.views import Insight, NodeWarnings
from raftchaos.cluster.state_machine.commands import RegisterNode
from raftchaos.cluster.state_machine.machine import ReplicatedState
from raftchaos.common.system.clock import SystemClock
from raftchaos.node.agent.lease_renewer import LeaseRenewer
from raftchaos.node.agent.registration import Registration
from raftchaos.node.agent.state_comparison import StateComparison
from raftchaos.node.config import PeerSettings
from raftchaos.node.context import PeerContext
from raftchaos.node.data_directory import DataDirectory
from raftchaos.node.health.reports import HealthReports
from raftchaos.node.joining import join
from raftchaos.node.log_clock import LogClock
from raftchaos.node.security.identity import PeerIdentity


async def add_observer(
    group: asyncio.TaskGroup,
    number: int,
    *,
    seed: str,
    token_file: Path,
    folder: Path,
    warnings: tuple[Insight, ...] = (),
    add_components: Callable[[PeerContext, LeaseRenewer, Path], Sequence[str]] = lambda *_: (),
) -> None:
    """Start an observer at a loopback address of its own, and return once it has registered.

    Args:
        add_components: Starts further components with the data directory, and returns the fault types that they offer.
    """
    name = f"stand-in-{number}"
    host = f"127.0.{1 + number // 200}.{1 + number % 200}"
    port = int(seed.rpartition(":")[2])
    settings = PeerSettings(
        name=name,
        data_dir=folder / name,
        listen=f"{host}:{port}",
        raft_listen=f"{host}:{port + 1}",
        join=(seed,),
        observer=True,
        token_file=token_file,
    )
    clock = SystemClock()
    directory = DataDirectory(settings.data_dir)
    identity = directory.begin_incarnation(name, clock)
    tls_identity = PeerIdentity(settings, directory.path, identity.directory_id, clock, "")
    machine = ReplicatedState()
    log_clock = LogClock(clock, machine)
    replica = await join.open_replica(settings, directory, machine, tls_identity, log_clock)
    replica.nodes = lambda: machine.state.nodes
    peer = PeerContext(name, identity.incarnation, identity.directory_id, log=replica, machine=machine, clock=log_clock)
    lease_renewer = LeaseRenewer(peer, health=tuple)
    faults = list(add_components(peer, lease_renewer, settings.data_dir))
    command = RegisterNode(
        name, peer.incarnation, peer.directory, settings.raft_listen, settings.listen, {}, faults, version=VERSION
    )
    registration = Registration(peer, describe=lambda: command, clean=lambda: True)
    group.create_task(lease_renewer.run())
    report = NodeWarnings(
        node=name,
        now_ms=0,
        warnings=warnings,
        is_analyst_down=False,
        health_score=100.0,
        fault_free_health_score=100.0,
    )
    group.create_task(StateComparison(peer).run())
    group.create_task(HealthReports(peer, lambda: report).run())
    await replica.start()
    await join.wait_for_membership(settings, directory, replica, tls_identity)
    group.create_task(registration.run())
    await registration.wait()
