"""What a peer does to others: its proxies, its faults, and the reaper that reverts them without it."""

from __future__ import annotations

import json
from collections.abc import Callable, Coroutine
from typing import Any

from raftchaos.agent.agent import Agent
from raftchaos.agent.data_directory import Identity
from raftchaos.agent.proxies import NodeProxies
from raftchaos.api.toxiproxy.server import ToxiproxyServer
from raftchaos.clock import Clock
from raftchaos.config import PeerSettings
from raftchaos.core.measures.meter import Meter
from raftchaos.faults.base import Host
from raftchaos.faults.caller_faults import OwnFaults
from raftchaos.faults.executor import FaultExecutor
from raftchaos.faults.reaper_process import ReaperProcess, reaper_command, reaper_lock_path
from raftchaos.kubernetes import NODE_LABEL
from raftchaos.peer.caller_proxies import PeerCallerProxies
from raftchaos.proxy.process import ProxyProcess


class DataPlane:
    """The agent is made after it, and so is asked for when it is needed."""

    def __init__(
        self,
        settings: PeerSettings,
        identity: Identity,
        clock: Clock,
        meter: Meter,
        *,
        agent: Callable[[], Agent],
        own_pids: Callable[[], frozenset[int]],
        cluster_addresses: Callable[[], tuple[str, ...]],
        refuse_in_halt: Callable[[], None],
        proxies_changed: Callable[[], None],
    ) -> None:
        """Raises DataCorrupt if the undo journal is damaged."""
        data = settings.data_dir
        reaper = "--reaper-command", json.dumps(reaper_command(data)), "--reaper-lock", str(reaper_lock_path(data))
        self.proxy = ProxyProcess(data / "proxy", clock, arguments=reaper, on_ready=lambda ready: agent().wake())
        self.reaper = ReaperProcess(data, clock, on_change=lambda: agent().wake())
        host = Host(
            proxy=self.proxy,
            data_dir=data,
            plugins=settings.plugins,
            own_pids=own_pids,
            cluster_addresses=cluster_addresses,
            stand_ins=lambda: self.proxies.stand_ins(),
            clusters=lambda: self.proxies.clusters(),
            meter=meter,
            kubernetes_node=settings.label.get(NODE_LABEL, ""),
        )
        self.executor = FaultExecutor(
            host, node=settings.name, clock=clock, reaper=self.reaper, proxies=lambda: self.proxies.names()
        )
        self.own_faults = OwnFaults(
            self.executor, self.proxy, clock, incarnation=identity.incarnation, check=refuse_in_halt
        )
        self.proxies = NodeProxies(
            data,
            control=self.proxy,
            in_use=lambda target: agent().uses_target(target) or self.own_faults.uses_target(target),
            on_change=proxies_changed,
            closed=settings.own_ports,
        )
        caller_proxies = PeerCallerProxies(
            self.proxies, self.own_faults, of_tasks=lambda target: agent().uses_target(target)
        )
        self.toxiproxy = ToxiproxyServer(caller_proxies, self.own_faults)

    def parts(self) -> tuple[Coroutine[Any, Any, None], ...]:
        """What runs as long as the peer."""
        return self.reaper.run(), self.executor.run(), self.own_faults.run()
