"""A fake proxy process that runs in a thread and speaks the real control protocol on a Unix socket."""

import contextlib
import socket
import struct
import threading
from pathlib import Path
from typing import Any

import msgpack


class FakeProxyProcess:
    """A server for `revert` requests. `on` holds the keys of its active faults.

    It never responds while `silent` is true, and responds with an error while `refusing` is true.
    """

    def __init__(self, path: Path) -> None:
        self.path = path
        self.on: set[str] = set()
        self.silent = False
        self.refusing = False
        self.asked: list[str] = []
        self._listener = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
        self._listener.bind(str(path))
        self._listener.listen()
        self._open: list[socket.socket] = []
        self._threads = [threading.Thread(target=self._accept)]
        self._threads[0].start()

    def close(self) -> None:
        """Stop the server and leave its socket file behind, as a killed process would."""
        self._listener.shutdown(socket.SHUT_RDWR)
        self._listener.close()
        for connection in self._open:
            with contextlib.suppress(OSError):
                connection.shutdown(socket.SHUT_RDWR)
        for thread in self._threads:
            thread.join()

    def _accept(self) -> None:
        with contextlib.suppress(OSError):
            while True:
                connection, _ = self._listener.accept()
                self._open.append(connection)
                self._threads.append(threading.Thread(target=self._serve, args=(connection,)))
                self._threads[-1].start()

    def _serve(self, connection: socket.socket) -> None:
        with connection, contextlib.suppress(OSError, struct.error):
            while True:
                (length,) = struct.unpack(">I", connection.recv(4, socket.MSG_WAITALL))
                answer = self._answer(msgpack.unpackb(connection.recv(length, socket.MSG_WAITALL)))
                if answer is not None:
                    payload = msgpack.packb(answer)
                    connection.sendall(struct.pack(">I", len(payload)) + payload)

    def _answer(self, request: dict[str, Any]) -> dict[str, Any] | None:
        self.asked += request["argument"]
        if self.silent:
            return None
        if self.refusing:
            return {"id": request["id"], "error": "cannot"}
        self.on.difference_update(request["argument"])
        return {
            "id": request["id"],
            "error": None,
            "result": {key: {"affected": 5, "bytes": 100} for key in request["argument"]},
        }
