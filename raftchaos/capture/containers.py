"""Finds the container on this machine to which an address leads, by asking its engine."""

import ipaddress
import logging
import os
from pathlib import Path
from typing import Final

from raftchaos.capture.addresses import split_address
from raftchaos.capture.listeners import is_local_host, source_host
from raftchaos.capture.policy import ContainerPort, Program
from raftchaos.common.network.container_engine import ENGINE_SOCKETS, RunningContainer, list_engine_containers

_SESSION_LABELS: Final = ("org.testcontainers.session-id", "org.testcontainers.sessionId")
_ENGINE_TIMEOUT_SECONDS: Final = 3.0
"""A `connect()` waits this long at most. An engine is slow while it starts a container."""
_ALL_ADDRESSES: Final = ("", "0.0.0.0", "::")

log = logging.getLogger(__name__)


def find_container_port(address: str) -> ContainerPort | None:
    """Return the port behind a published port or a bridge address, or None. This takes some milliseconds."""
    host, port = split_address(address)
    is_local = is_local_host(host)
    for container in _running_containers():
        for bound_host in (host, *_ALL_ADDRESSES) if is_local else ():
            if (bound_host, port) in container.published_ports:
                return _describe(container, container.published_ports[bound_host, port])
        for interface in container.interfaces:
            # If the engine is in a virtual machine, the same address may be that of a server behind a VPN.
            source = source_host(host) if str(interface.ip) == host and not is_local else None
            if source and ipaddress.ip_address(source) in interface.network:
                return _describe(container, port)
    return None


def _running_containers() -> list[RunningContainer]:
    running = []
    for path in {os.environ.get("DOCKER_HOST", "").removeprefix("unix://"), *ENGINE_SOCKETS}:
        try:
            running += list_engine_containers(path, _ENGINE_TIMEOUT_SECONDS) if Path(path).is_socket() else []
        except (OSError, ValueError) as error:
            log.debug("cannot list the containers of %s: %s", path, error)
    return running


def _describe(container: RunningContainer, port: int) -> ContainerPort:
    image = container.image.partition("@")[0].rpartition("/")[2].partition(":")[0]
    words = container.command.split() or [""]
    session = "".join(container.labels.get(label, "") for label in _SESSION_LABELS)
    return ContainerPort(container.service or image, port, Program(words[0], tuple(words)), container.id, session)
