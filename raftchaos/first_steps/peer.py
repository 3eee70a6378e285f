"""The peer that runs somebody's first experiments: its name, its ports, and its proxies."""

from __future__ import annotations

import itertools
from collections.abc import Iterable, Mapping, Set
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from raftchaos.address import DEFAULT_API, format_address, parse_address
from raftchaos.config import DEFAULT_RAFT_LISTEN, default_data_dir, default_name, name_from, read_config
from raftchaos.errors import MachineUnusable
from raftchaos.files import absolute
from raftchaos.first_steps.dependencies import sockets
from raftchaos.first_steps.experiments import Proxy, proxies
from raftchaos.first_steps.machine import check_disk
from raftchaos.first_steps.service import Service, commands, container_behind, reached_from


@dataclass(frozen=True, slots=True)
class FirstPeer:
    """A peer that can start on this machine as it is now."""

    settings: dict[str, Any]
    """Its config file."""
    proxies: list[Proxy]
    """Those of the dependencies."""
    entry: Proxy | None = None
    """The one in front of the service itself."""

    @property
    def name(self) -> str:
        """Of its node."""
        return str(self.settings.get("name") or default_name())

    @property
    def listen(self) -> str:
        """Address of its API."""
        return str(self.settings.get("listen", DEFAULT_API))


def place_peer(
    service: Service,
    dependencies: Iterable[tuple[str, str]],
    config: Path,
    clusters: Set[str] = frozenset(),
    *,
    entry: bool = False,
) -> FirstPeer:
    """A peer with a proxy for each dependency (name, address), where the service can reach it. If its config file
    exists, what it says stays: the service may use its proxies already. `clusters` are those of the addresses at which
    servers announce others. With `entry` the service gets a proxy, too.

    Raises UsageError and InvalidDocument if that file is wrong.
    """
    before: Mapping[str, Any] = read_config(config) if config.exists() else {}
    there = before.get("proxies", [])
    kept = [Proxy(each["name"], each["listen"], each["upstream"], each.get("cluster", "")) for each in there]
    container = container_behind(service.port, commands()) if service.here else ""
    taken = {one.local[1] for one in sockets() if one.remote is None}
    made = proxies(dependencies, reached_from(container or service.host, service.port), taken, kept, clusters)
    # only the peer's own load uses it, so nobody else needs to reach it
    itself = [("service", format_address(service.host, service.port))] * entry
    front = proxies(itself, "127.0.0.1", taken, [*kept, *made])
    written = [*there, *(proxy.written() for proxy in (*made, *front) if proxy not in kept)]
    own = before or {**_free_name(config.parent), **_free_ports(taken)}
    return FirstPeer({**own, "proxies": written}, made, *front)


def _free_ports(taken: Set[int]) -> dict[str, str]:
    """Settings of the API and of Raft, if another program has the usual ports."""
    if not taken & {parse_address(usual)[1] for usual in (DEFAULT_API, DEFAULT_RAFT_LISTEN)}:
        return {}
    port = next(port for port in range(7482, 65_534, 2) if not taken & {port, port + 1})
    return {"listen": f"127.0.0.1:{port}", "raft-listen": f"127.0.0.1:{port + 1}"}


def _free_name(folder: Path) -> dict[str, str]:
    """That of the project, or with a number if there was ever a peer of that name: two projects share nothing. Where
    this user has no state directory, as in many containers, the peer's data is in the folder of its config file."""
    own = name_from(absolute(folder).parent.name) or default_name()
    name = own
    numbers = itertools.count(2)
    try:
        while default_data_dir(name).exists():
            name = f"{own[:58]}-{next(numbers)}"
        usable = check_disk(default_data_dir(name)).state == "ok"
    except (OSError, MachineUnusable):
        usable = False
    return {"name": name, **({} if usable else {"data-dir": str(absolute(folder) / "data")})}
