"""The child process that restarts containers through the API of Docker.

Each restart is one request, so the engine starts what it has stopped, even if this process is killed.
`dependency_restart` refuses the engines for which that is not known.

Usage: python -m raftchaos.faults.process.container_restart SOCKET CONTAINER_ID...
"""

import sys
from collections.abc import Sequence
from http import HTTPStatus
from pathlib import Path
from typing import Final

from raftchaos.common.network.blocking_http import HttpEndpoint, fetch

_TIMEOUT_SECONDS: Final = 3600.0
"""Longer than any container is given to stop, so that a slow container does not count as a failure."""
_MAX_RESPONSE_BYTES: Final = 64 * 1024


def restart_containers(socket_path: str, container_ids: Sequence[str]) -> bool:
    """Restart the containers one after another. Stop at the first that fails, and return whether none did."""
    endpoint = HttpEndpoint("localhost", unix_socket=Path(socket_path))
    for container_id in container_ids:
        path = f"/containers/{container_id}/restart"
        response = fetch(endpoint, "POST", path, timeout=_TIMEOUT_SECONDS, max_bytes=_MAX_RESPONSE_BYTES, body=b"")
        if response.status != HTTPStatus.NO_CONTENT:
            return False
    return True


if __name__ == "__main__":
    sys.exit(0 if restart_containers(sys.argv[1], sys.argv[2:]) else 1)
