"""Find the processes of a container by the container ID in their cgroup paths.

A container name is first resolved to an ID through the API of a container *engine*, Docker or Podman.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterable, Sequence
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


def container_pids(name: str, candidates: Iterable[ProcessStatus]) -> frozenset[int]:
    """Return the PIDs of the candidates that run in a container. Raises `NotFound` or `Refused`.

    `name` is the container's name or a prefix of its ID.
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
        container_id = _running_containers().get(name)
        pids = {
            pid
            for pid, cgroup_text in cgroup_text_by_pid.items()
            if container_id is not None and belongs_to_container(cgroup_text, container_id)
        }
    if not pids:
        raise NotFound(f"the container {name} has no process on this node")
    return frozenset(pids)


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


def _running_containers() -> dict[str, str]:
    """Map the name of each running container to its ID, for all engines. Raises `Refused` if no engine answers."""
    ids_by_name: dict[str, str] = {}
    errors: list[str] = []
    engine_count = 0
    for socket_path in ENGINE_SOCKETS:
        if Path(socket_path).is_socket():
            engine_count += 1
            try:
                ids_by_name |= list_engine_containers(socket_path)
            except (OSError, ValueError) as error:
                errors.append(f"{socket_path}: {error}")
    if engine_count == len(errors):
        reason = "; ".join(errors) or "neither Docker nor Podman was found"
        raise Refused(
            f"the containers of this node cannot be listed: {reason}",
            hint="start the peer as root, or give at least 12 characters of the container's id",
        )
    return ids_by_name


def list_engine_containers(socket_path: str) -> dict[str, str]:
    """Map the name of each running container of one engine to its ID. Raises `OSError` or `ValueError`."""
    endpoint = HttpEndpoint("localhost", unix_socket=Path(socket_path))
    response = fetch(
        endpoint, "GET", "/containers/json", timeout=_ENGINE_TIMEOUT_SECONDS, max_bytes=_MAX_RESPONSE_BYTES
    )
    if response.status != 200:
        raise ValueError(f"the container engine returned {response.status} with {len(response.body)} bytes")
    return parse_container_list(json.loads(response.body))


def parse_container_list(entries: Sequence[Any]) -> dict[str, str]:
    """Map each name in Docker's container list to the container's ID. Raises `ValueError` for a malformed list."""
    try:
        return {str(name).lstrip("/"): str(entry["Id"]) for entry in entries for name in entry["Names"]}
    except (KeyError, TypeError, AttributeError) as error:
        raise ValueError(f"the response is not a list of containers: {error!r}") from None
