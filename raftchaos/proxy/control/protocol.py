"""The control protocol, through which other processes manage the proxy process over a Unix socket.

Each frame (`raftchaos.common.records.wire`) holds a `ControlRequest` or its `ControlResponse`, and may carry file
descriptors (SCM_RIGHTS). `call_all` is a blocking client for callers that have no event loop. The operations are
the methods `_do_NAME` of `server.ControlServer`.

The socket is a stream socket with mode 0600, for the same user and root, and a frame has up to 1 MiB. A request
`{"id", "operation", "argument"}` gets the response `{"id", "result"}` or `{"id", "error"}`. The reaper builds and reads
these as plain dictionaries, and the process may be of an earlier release, so the names must not change.
"""

import array
import socket
import time
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

from raftchaos.common import limits
from raftchaos.common.errors import ProxyUnavailable, Refused
from raftchaos.common.records.wire import FrameError, send_request
from raftchaos.common.system.portability import short_socket_path

ANCILLARY_BUFFER_BYTES = socket.CMSG_SPACE(limits.MAX_CONTROL_FDS * array.array("i").itemsize)


def call_all(
    path: Path, requests: Sequence[Mapping[str, Any]], *, timeout: float = limits.CONTROL_CALL_TIMEOUT
) -> list[Any]:
    """Send requests over one connection, and return their results in order. Blocks for at most `timeout` seconds.

    Raises:
        ProxyUnavailable: The proxy process does not respond. `details["gone"]` is true if no process listens at `path`.
        Refused: The proxy process rejects a request.
    """
    deadline = time.monotonic() + timeout
    results = []
    try:
        with socket.socket(socket.AF_UNIX, socket.SOCK_STREAM) as sock:
            sock.settimeout(timeout)
            with short_socket_path(path) as name:
                sock.connect(name)
            for request_id, request in enumerate(requests):
                response = send_request(sock, {**request, "id": request_id}, deadline)
                if response.get("error") is not None:
                    raise Refused(str(response["error"]))
                results.append(response["result"])
    except (OSError, FrameError) as error:
        is_process_gone = isinstance(error, (FileNotFoundError, ConnectionRefusedError))
        message = f"cannot query the proxy process at {path}: {error}"
        raise ProxyUnavailable(message, details={"gone": is_process_gone}) from None
    return results
