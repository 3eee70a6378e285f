"""Find the processes of a container by the container ID in their cgroup paths.

A container name is first resolved to an ID through the API of a container *engine*, Docker or Podman.
"""

import contextlib
import json
import os
import re
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import Final

from raftchaos.common.errors import NotFound, Refused
from raftchaos.common.network.blocking_http import HttpEndpoint, fetch
from raftchaos.common.network.container_engine import ENGINE_SOCKETS, RunningContainer, list_engine_containers
from raftchaos.faults.machine.procfs import ProcessStatus

_ID_PREFIX_PATTERN: Final = re.compile(r"[0-9a-f]{12,64}")
_FULL_ID_PATTERN: Final = re.compile(r"(?<![0-9a-f])[0-9a-f]{64}(?![0-9a-f])")
_MAX_LISTED_NAMES: Final = 10
_ENGINE_TIMEOUT_SECONDS: Final = 1.0
_MAX_RESPONSE_BYTES: Final = 4 * 1024 * 1024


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
        container_id = find_container(name, running_containers()).id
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


def engine_sockets() -> list[str]:
    """Return the sockets of the engines that this node has."""
    # `is_socket` alone would raise an error for a folder that only root may enter, such as that of Podman.
    return [path for path in ENGINE_SOCKETS if os.path.exists(path) and Path(path).is_socket()]


def read_image_ids() -> dict[str, str]:
    """Return the ID of each running container's image, by the container's ID. An engine that fails is left out."""
    image_ids = {}
    for socket_path in engine_sockets():
        endpoint = HttpEndpoint("localhost", unix_socket=Path(socket_path))
        with contextlib.suppress(OSError, ValueError, KeyError, TypeError):
            response = fetch(
                endpoint, "GET", "/containers/json", timeout=_ENGINE_TIMEOUT_SECONDS, max_bytes=_MAX_RESPONSE_BYTES
            )
            for entry in json.loads(response.body):
                image_ids[str(entry["Id"])] = str(entry["ImageID"]).removeprefix("sha256:")
    return image_ids


def running_containers() -> list[RunningContainer]:
    """Return the running containers of all engines. Raises `Refused` if no engine answers."""
    running: list[RunningContainer] = []
    errors: list[str] = []
    socket_paths = engine_sockets()
    for socket_path in socket_paths:
        try:
            running += list_engine_containers(socket_path)
        except (OSError, ValueError) as error:
            errors.append(f"{socket_path}: {error}")
    if len(socket_paths) == len(errors):
        reason = "; ".join(errors) or "neither Docker nor Podman was found"
        raise Refused(
            f"the containers of this node cannot be listed: {reason}",
            hint="start the peer as root, or give at least 12 characters of the container's id",
        )
    return list({container.id: container for container in running}.values())  # One socket may link to the other.
