"""Planning of the name and ports of the peer that runs a user's first scan and experiments."""

from collections.abc import Set
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from raftchaos.common.errors import HostEnvironmentError
from raftchaos.common.network.address import DEFAULT_API, parse_address
from raftchaos.common.schema.names import sanitize_name
from raftchaos.common.system.files import absolute_path
from raftchaos.node.config import DEFAULT_RAFT_LISTEN, default_data_dir, default_name, read_config
from raftchaos.peer.local.ports import listening_programs
from raftchaos.peer.local.preflight import check_disk


@dataclass(frozen=True, slots=True)
class PlannedPeer:
    """The configuration of a peer, chosen to avoid the ports and names that are already in use on this machine."""

    settings: dict[str, Any]
    """The contents of the peer's configuration file."""

    @property
    def name(self) -> str:
        """The peer's name."""
        return str(self.settings.get("name") or default_name())


def plan_peer(config: Path) -> PlannedPeer:
    """Plan the peer of the configuration file `config`. If that exists, its settings are kept.

    Raises:
        UsageError: The configuration file cannot be read.
        InvalidDocument: The contents of the configuration file are invalid.
    """
    if config.exists():
        return PlannedPeer(read_config(config))
    return PlannedPeer({**_name_settings(config), **_port_settings(set(listening_programs())), "proxies": []})


def _port_settings(busy_ports: Set[int]) -> dict[str, str]:
    """Return settings for free API and Raft ports, or no settings if the default ports are free."""
    if not busy_ports & {parse_address(address)[1] for address in (DEFAULT_API, DEFAULT_RAFT_LISTEN)}:
        return {}
    # The defaults are 7480 and 7481, so the search starts with the next pair of ports.
    port = next(port for port in range(7482, 65_534, 2) if not busy_ports & {port, port + 1})
    return {"listen": f"127.0.0.1:{port}", "raft-listen": f"127.0.0.1:{port + 1}"}


def _name_settings(config: Path) -> dict[str, str]:
    """Return settings with a peer name and, if necessary, a data directory.

    The peer is named after the user's project, which contains the folder of the configuration file `config`. If the
    default data directory is unusable, as in many containers, the data is stored beside that file.
    """
    folder = config.parent
    name = sanitize_name(absolute_path(folder).parent.name) or default_name()
    try:
        is_default_dir_usable = check_disk(default_data_dir(name, config)).state == "ok"
    except OSError, HostEnvironmentError:
        is_default_dir_usable = False
    if is_default_dir_usable:
        return {"name": name}
    return {"name": name, "data-dir": str(absolute_path(folder) / "data")}
