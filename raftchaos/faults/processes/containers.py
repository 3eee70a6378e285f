"""Which processes belong to a container: their control group names its id. For a name, Docker or Podman is asked for
the id."""

from __future__ import annotations

import json
import re
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import Any, Final

from raftchaos.blocking_http import HttpEndpoint, fetch
from raftchaos.errors import NotFound, Refused
from raftchaos.faults.processes.proc import Process

_RUNTIME_ANSWER: Final = 1.0  # a container runtime answers within milliseconds
_RUNTIME_LIST: Final = 4 * 1024 * 1024  # bytes of its answer
ENGINES: Final = ("/run/docker.sock", "/run/podman/podman.sock")
"""Sockets that speak Docker's HTTP API."""
_ID: Final = re.compile(r"[0-9a-f]{12,64}")
_FULL_ID: Final = re.compile(r"(?<![0-9a-f])[0-9a-f]{64}(?![0-9a-f])")


def processes_in(name: str, among: Iterable[Process]) -> frozenset[int]:
    """The processes of a container. Raises `NotFound` and `Refused`."""
    groups = {each.pid: paths for each in among if not each.kernel and (paths := groups_of(each.pid))}
    found: set[int] = set()
    if _ID.fullmatch(name):
        found = {pid for pid, paths in groups.items() if any(id_.startswith(name) for id_ in ids_in(paths))}
    if not found:
        id_ = _running().get(name)
        found = {pid for pid, paths in groups.items() if id_ is not None and belongs(paths, id_)}
    if not found:
        raise NotFound(f"found no process of a container {name} on this node")
    return frozenset(found)


def groups_of(pid: int) -> str | None:
    """The control groups of a process, as the text in /proc; None if it is gone."""
    try:
        return Path(f"/proc/{pid}/cgroup").read_text(errors="replace")
    except OSError:
        return None


def ids_in(groups: str) -> set[str]:
    """The full container ids that control groups name."""
    return set(_FULL_ID.findall(groups))


def belongs(groups: str, container: str) -> bool:
    """Whether these are control groups of a container: a part of a path is its id, or ends with it (`docker-ID.scope`,
    `cri-containerd-ID.scope`, `system.slice:docker:ID`)."""
    for line in groups.splitlines():
        for part in line.split(":", 2)[-1].split("/"):
            name = part.removesuffix(".scope")
            if name == container or name.endswith((f"-{container}", f":{container}")):
                return True
    return False


def _running() -> dict[str, str]:
    """The ids of the running containers of every engine of this host, by name. Raises `Refused` if none
    answers."""
    found: dict[str, str] = {}
    troubles: list[str] = []
    asked = 0
    for place in ENGINES:
        if Path(place).is_socket():
            asked += 1
            try:
                found |= engine_list(place)
            except (OSError, ValueError) as error:
                troubles.append(f"{place}: {error}")
    if asked == len(troubles):
        what = "; ".join(troubles) or "it has no Docker or Podman"
        raise Refused(
            f"the containers of this node cannot be listed: {what}",
            hint="start the peer as root, or name at least 12 characters of the container's id",
        )
    return found


def engine_list(socket_path: str) -> dict[str, str]:
    """Return the ids of a Docker or Podman engine's running containers, by name. Raise OSError or ValueError."""
    endpoint = HttpEndpoint("localhost", unix_socket=Path(socket_path))
    response = fetch(endpoint, "GET", "/containers/json", timeout=_RUNTIME_ANSWER, max_bytes=_RUNTIME_LIST)
    if response.status != 200:
        raise ValueError(f"it answered {response.status} with {len(response.body)} bytes")
    return of_engine(json.loads(response.body))


def of_engine(listed: Sequence[Any]) -> dict[str, str]:
    """The ids by name in an answer of Docker's API. Raises ValueError for any other answer."""
    try:
        return {str(name).lstrip("/"): str(each["Id"]) for each in listed for name in each["Names"]}
    except (KeyError, TypeError, AttributeError) as error:
        raise ValueError(f"it answered something that is no list of containers: {error!r}") from None
