"""Find the processes of a container by the container ID in their cgroup paths.

A container name is first resolved to an ID through the API of a container *engine*, Docker or Podman.
"""

from __future__ import annotations

import ipaddress
import json
import re
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Final

from raftchaos.errors import NotFound, Refused
from raftchaos.faults.process.procfs import ProcessStatus
from raftchaos.network.blocking_http import HttpEndpoint, fetch

_ENGINE_TIMEOUT_SECONDS: Final = 1.0  # A container engine normally answers within milliseconds.
_MAX_RESPONSE_BYTES: Final = 4 * 1024 * 1024
ENGINE_SOCKETS: Final = ("/run/docker.sock", "/run/podman/podman.sock")
"""The sockets that may serve Docker's HTTP API."""
_ID_PREFIX_PATTERN: Final = re.compile(r"[0-9a-f]{12,64}")
_FULL_ID_PATTERN: Final = re.compile(r"(?<![0-9a-f])[0-9a-f]{64}(?![0-9a-f])")
COMPOSE_PROJECT_LABEL: Final = "com.docker.compose.project"
COMPOSE_SERVICE_LABEL: Final = "com.docker.compose.service"
REPLACED_PROJECT_LABEL: Final = "raftchaos.project"
"""The label of the containers that stand in for a Compose service. Its value is the name of the user's project."""
_MAX_LISTED_NAMES: Final = 10


@dataclass(frozen=True)
class RunningContainer:
    """An entry of an engine's list of containers."""

    id: str
    names: tuple[str, ...]
    image: str = ""
    command: str = ""
    labels: Mapping[str, str] = field(default_factory=dict)
    interfaces: tuple[ipaddress.IPv4Interface | ipaddress.IPv6Interface, ...] = ()
    published_ports: Mapping[tuple[str, int], int] = field(default_factory=dict)
    """Its TCP ports, by the address and the port of the host that lead to them."""

    @property
    def service(self) -> str:
        """The name of its Compose service. It is empty without one, and for a container of `docker compose run`."""
        is_one_off = self.labels.get("com.docker.compose.oneoff") == "True"
        return "" if is_one_off else self.labels.get(COMPOSE_SERVICE_LABEL, "")


def container_pids(name: str, candidates: Iterable[ProcessStatus]) -> frozenset[int]:
    """Return the PIDs of the candidates that run in a container. Raises `NotFound` or `Refused`.

    `name` is the container's name, a prefix of its ID, or the name of a Compose service that has only this container.
    """
    cgroup_text_by_pid = {
        proc.pid: cgroup_text
        for proc in candidates
        if not proc.is_kernel_thread and (cgroup_text := read_cgroup_file(proc.pid))
    }
    pids: set[int] = set()
    if _ID_PREFIX_PATTERN.fullmatch(name):
        pids = {
            pid
            for pid, cgroup_text in cgroup_text_by_pid.items()
            if any(container_id.startswith(name) for container_id in container_ids(cgroup_text))
        }
    if not pids:
        container_id = find_container(name, _running_containers()).id
        pids = {
            pid for pid, cgroup_text in cgroup_text_by_pid.items() if belongs_to_container(cgroup_text, container_id)
        }
    if not pids:
        raise NotFound(f"the container {name} has no process on this node")
    return frozenset(pids)


def find_container(name: str, running: Sequence[RunningContainer]) -> RunningContainer:
    """Return the container with a name, or else the only one of a service. Raises `NotFound` or `Refused`."""
    matches = [container for container in running if name in container.names]
    matches = matches or [container for container in running if container.service == name]
    if len(matches) == 1:
        return matches[0]
    names = sorted(known for container in matches or running for known in container.names)
    hint = f"use one of {', '.join(names[:_MAX_LISTED_NAMES])}" if names else "start it; no container is running"
    if matches:
        raise Refused(f"found {len(matches)} containers of a Compose service {name}, expected one", hint=hint)
    raise NotFound(f"the container {name} has no process on this node", hint=hint)


def read_cgroup_file(pid: int) -> str | None:
    """Return the contents of /proc/PID/cgroup, or None if the process is gone."""
    try:
        return Path(f"/proc/{pid}/cgroup").read_text(errors="replace")
    except OSError:
        return None


def container_ids(cgroup_text: str) -> set[str]:
    """Return the full container IDs that occur in the contents of /proc/PID/cgroup."""
    return set(_FULL_ID_PATTERN.findall(cgroup_text))


def belongs_to_container(cgroup_text: str, container: str) -> bool:
    """Return whether the contents of /proc/PID/cgroup place a process in the container with this ID.

    A path component must be the ID or end with it, as in `docker-ID.scope`, `cri-containerd-ID.scope` and
    `system.slice:docker:ID`.
    """
    for line in cgroup_text.splitlines():
        for component in line.split(":", 2)[-1].split("/"):
            name = component.removesuffix(".scope")
            if name == container or name.endswith((f"-{container}", f":{container}")):
                return True
    return False


def _running_containers() -> list[RunningContainer]:
    """Return the running containers of all engines. Raises `Refused` if no engine answers."""
    running: list[RunningContainer] = []
    errors: list[str] = []
    engine_count = 0
    for socket_path in ENGINE_SOCKETS:
        if Path(socket_path).is_socket():
            engine_count += 1
            try:
                running += list_engine_containers(socket_path)
            except (OSError, ValueError) as error:
                errors.append(f"{socket_path}: {error}")
    if engine_count == len(errors):
        reason = "; ".join(errors) or "neither Docker nor Podman was found"
        raise Refused(
            f"the containers of this node cannot be listed: {reason}",
            hint="start the peer as root, or give at least 12 characters of the container's id",
        )
    return list({container.id: container for container in running}.values())  # One socket may link to the other.


def list_engine_containers(socket_path: str, timeout: float = _ENGINE_TIMEOUT_SECONDS) -> list[RunningContainer]:
    """Return the running containers of one engine. Raises `OSError` or `ValueError`."""
    endpoint = HttpEndpoint("localhost", unix_socket=Path(socket_path))
    response = fetch(endpoint, "GET", "/containers/json", timeout=timeout, max_bytes=_MAX_RESPONSE_BYTES)
    if response.status != 200:
        raise ValueError(f"the container engine returned {response.status} with {len(response.body)} bytes")
    return parse_container_list(json.loads(response.body))


def parse_container_list(entries: Sequence[Any]) -> list[RunningContainer]:
    """Parse Docker's list of containers. Raises `ValueError` for a malformed list."""
    try:
        return list(map(_parse_container, entries))
    except (KeyError, TypeError, AttributeError) as error:
        raise ValueError(f"the response is not a list of containers: {error!r}") from None


def _parse_container(entry: Mapping[str, Any]) -> RunningContainer:
    networks = (entry.get("NetworkSettings") or {}).get("Networks") or {}
    return RunningContainer(
        id=str(entry["Id"]),
        names=tuple(name.lstrip("/") for name in entry["Names"]),
        image=entry.get("Image", ""),
        command=entry.get("Command", ""),
        labels=entry.get("Labels") or {},
        interfaces=tuple(
            ipaddress.ip_interface(f"{network[address]}/{network[prefix]}")
            for network in networks.values()
            for address, prefix in (("IPAddress", "IPPrefixLen"), ("GlobalIPv6Address", "GlobalIPv6PrefixLen"))
            if network.get(address)
        ),
        published_ports={
            (port.get("IP", ""), port["PublicPort"]): port["PrivatePort"]
            for port in entry.get("Ports") or ()
            if port["Type"] == "tcp" and "PublicPort" in port
        },
    )
