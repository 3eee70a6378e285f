"""The running containers of this machine, from the HTTP API of Docker or Podman."""

import ipaddress
import json
import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Final, NamedTuple

from raftchaos.common.network.blocking_http import HttpEndpoint, fetch

_ENGINE_TIMEOUT_SECONDS: Final = 1.0  # A container engine normally answers within milliseconds.
_VERSION_TIMEOUT_SECONDS: Final = 3.0  # To answer, Docker starts several programs.
_MAX_RESPONSE_BYTES: Final = 4 * 1024 * 1024
ENGINE_SOCKETS: Final = ("/run/docker.sock", "/run/podman/podman.sock")
"""The sockets that may serve Docker's HTTP API."""
COMPOSE_PROJECT_LABEL: Final = "com.docker.compose.project"
COMPOSE_SERVICE_LABEL: Final = "com.docker.compose.service"
REPLACED_PROJECT_LABEL: Final = "raftchaos.project"
"""The label of the containers that stand in for a Compose service. Its value is the name of the user's project."""


class EngineVersion(NamedTuple):
    """The product that answers at an engine's socket."""

    is_docker: bool
    number: tuple[int, ...]
    """Such as (24, 0, 7)."""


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
    def service(self) -> str | None:
        """The name of its Compose service. It is None without one, and for a container of `docker compose run`."""
        is_one_off = self.labels.get("com.docker.compose.oneoff") == "True"
        return None if is_one_off else self.labels.get(COMPOSE_SERVICE_LABEL)


def list_engine_containers(socket_path: str, timeout: float = _ENGINE_TIMEOUT_SECONDS) -> list[RunningContainer]:
    """Return the running containers of one engine. Raises `OSError` or `ValueError`."""
    endpoint = HttpEndpoint("localhost", unix_socket=Path(socket_path))
    response = fetch(endpoint, "GET", "/containers/json", timeout=timeout, max_bytes=_MAX_RESPONSE_BYTES)
    if response.status != 200:
        raise ValueError(f"the container engine returned {response.status} with {len(response.body)} bytes")
    return parse_container_list(json.loads(response.body))


def is_removed_when_stopped(socket_path: str, container_id: str) -> bool:
    """Return whether a container was started with `--rm`. Raises `OSError`, or `ValueError` if it is unknown."""
    endpoint = HttpEndpoint("localhost", unix_socket=Path(socket_path))
    path = f"/containers/{container_id}/json"
    response = fetch(endpoint, "GET", path, timeout=_ENGINE_TIMEOUT_SECONDS, max_bytes=_MAX_RESPONSE_BYTES)
    match json.loads(response.body):
        case {"HostConfig": {"AutoRemove": bool(is_removed)}}:
            return is_removed
        case _:
            raise ValueError(f"the container engine returned {response.status}, and no description of the container")


def read_engine_version(socket_path: str) -> EngineVersion:
    """Return the product and the version of one engine. Raises `OSError` or `ValueError`."""
    endpoint = HttpEndpoint("localhost", unix_socket=Path(socket_path))
    response = fetch(endpoint, "GET", "/version", timeout=_VERSION_TIMEOUT_SECONDS, max_bytes=_MAX_RESPONSE_BYTES)
    return parse_engine_version(json.loads(response.body))


def parse_engine_version(description: Any) -> EngineVersion:
    """Parse the response to `GET /version`. Raises `ValueError` if it is malformed."""
    match description:
        case {"Components": [{"Name": str(name), "Version": str(version)}, *_]}:
            number = tuple(int(part) for part in re.findall(r"\d+", version)[:3])
            return EngineVersion(is_docker=name == "Engine", number=number)  # Podman's is "Podman Engine".
        case _:
            raise ValueError("the container engine did not name its version")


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
            if port["Type"] == "tcp" and port.get("PublicPort")
        },
    )
