"""The reaper's control protocol, and the synchronous server for it.

The reaper is the server, and the main process is the client.

Messages are framed by `raftchaos.common.records.wire`. There are four requests:

- `hello` returns the reaper's `pid`, the PID and start time of the main process that it watches (`main_pid` and
  `main_start`), and the current `lease_end`.
- `lease` extends the lease to `end` and returns `lease_end`. If the old lease has expired, the reaper first reverts the
  faults that were injected under it.
- `stop` asks the reaper to exit because the main process is shutting down. It is refused until all faults are reverted.
- `retire` asks the reaper to exit because a new main process is taking over. It is refused while the old main process
  is alive.
"""

import contextlib
import selectors
import socket
from collections.abc import Callable
from pathlib import Path
from typing import Any, Final

from raftchaos.common.records.wire import FrameDecoder, decode, encode
from raftchaos.common.system.portability import short_socket_path

SOCKET_NAME: Final = "reaper.sock"
_MAX_CLIENTS: Final = 16

ReaperMessage = dict[str, Any]


class ControlSocket:
    """The reaper's Unix socket in the data directory. After `open`, it passes each request to a handler."""

    def __init__(self, directory: Path) -> None:
        """Create the listening socket. This call blocks if the disk hangs, and raises `OSError` on failure."""
        self._path = directory / SOCKET_NAME
        self._clients: dict[socket.socket, FrameDecoder] = {}
        self._listener = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
        # Only one reaper runs at a time, so an existing socket file is stale.
        self._path.unlink(missing_ok=True)
        with short_socket_path(self._path) as name:
            self._listener.bind(name)
        self._path.chmod(0o600)
        self._listener.listen(_MAX_CLIENTS)
        self._listener.setblocking(False)

    def open(self, selector: selectors.BaseSelector, handle: Callable[[ReaperMessage], ReaperMessage]) -> None:
        """Handle messages from now on, whenever `selector` is polled."""
        self._selector = selector
        self._handle = handle
        selector.register(self._listener, selectors.EVENT_READ, self._accept)

    def close(self) -> None:
        """Close all connections and remove the socket."""
        for client in list(self._clients):
            self._disconnect(client)
        with contextlib.suppress(OSError):
            self._path.unlink()
        self._selector.unregister(self._listener)
        self._listener.close()

    def _accept(self) -> None:
        with contextlib.suppress(OSError):
            client, _ = self._listener.accept()
            if len(self._clients) >= _MAX_CLIENTS:
                client.close()
                return
            client.settimeout(0.1)
            self._clients[client] = FrameDecoder()
            self._selector.register(client, selectors.EVENT_READ, lambda: self._read(client))

    def _read(self, client: socket.socket) -> None:
        try:
            data = client.recv(65536)
            decoder = self._clients[client]
            if not data:
                self._disconnect(client)
                return
            decoder.feed(data)
            while (body := decoder.next_frame()) is not None:
                message = decode(body)
                client.sendall(encode({"id": message.get("id"), **self._handle(message)}))
        except OSError, ValueError:
            self._disconnect(client)

    def _disconnect(self, client: socket.socket) -> None:
        if self._clients.pop(client, None) is not None:
            self._selector.unregister(client)
            client.close()
