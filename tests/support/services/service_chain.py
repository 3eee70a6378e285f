"""A chain of HTTP services, each of which calls the next. As a script, this module is one of them."""

from __future__ import annotations

import codecs
import contextlib
import http.client
import http.server
import os
import subprocess
import sys
import threading
from collections.abc import Iterator, Sequence
from pathlib import Path

_CALL_TIMEOUT_SECONDS = 1
_REQUEST_INTERVAL_SECONDS = 0.1
_FIRST_USER_ID = 47_300


@contextlib.contextmanager
def service_chain(folder: Path, names: Sequence[str]) -> Iterator[list[int]]:
    """Run a service for each name, and yield their ports. They stay idle, with one open connection to the next.

    For root, each has its own user, so that a fault can tell them apart. One whose name begins with `fragile` stays
    broken after its first failed call.
    """
    ports: list[int] = []
    with contextlib.ExitStack() as cleanup:
        for user, name in enumerate(reversed(names), _FIRST_USER_ID):
            script = folder / f"{name}.py"  # Discovery names a service after its script.
            script.write_text(Path(__file__).read_text())
            command = [sys.executable, "-I", str(script), str(user), *map(str, ports[:1])]
            process = cleanup.enter_context(subprocess.Popen(command, stdout=subprocess.PIPE))
            cleanup.callback(process.kill)
            assert process.stdout is not None
            ports.insert(0, int(process.stdout.readline()))
        yield ports


@contextlib.contextmanager
def steady_requests(port: int) -> Iterator[None]:
    """Send requests to a service for the duration of the context."""
    has_ended = threading.Event()

    def send() -> None:
        while not has_ended.wait(_REQUEST_INTERVAL_SECONDS):
            _call(port, 10 * _CALL_TIMEOUT_SECONDS)

    thread = threading.Thread(target=send)
    thread.start()
    try:
        yield
    finally:
        has_ended.set()
        thread.join()


def _call(port: int, timeout: float) -> bool:
    with contextlib.closing(http.client.HTTPConnection("127.0.0.1", port, timeout=timeout)) as connection:
        try:
            connection.request("GET", "/")
            return connection.getresponse().status == 200
        except (OSError, http.client.HTTPException):
            return False


def _serve(next_port: int | None) -> None:
    is_fragile = Path(sys.argv[0]).name.startswith("fragile")
    is_broken = threading.Event()

    class Handler(http.server.BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            works = next_port is None or (not is_broken.is_set() and _call(next_port, _CALL_TIMEOUT_SECONDS))
            if is_fragile and not works:
                is_broken.set()
            self.send_response(200 if works else 503)
            self.send_header("Content-Length", "0")
            self.end_headers()

        def log_message(self, format: str, *arguments: object) -> None:
            pass

    server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Handler)
    if next_port is not None:
        idle_connection = http.client.HTTPConnection("127.0.0.1", next_port)
        idle_connection.connect()
    print(server.server_port, flush=True)
    server.serve_forever()


if __name__ == "__main__":
    if os.geteuid() == 0:
        codecs.lookup("idna")  # Sockets load it later, when the user may not be able to read this Python.
        os.setuid(int(sys.argv[1]))
    _serve(int(sys.argv[2]) if sys.argv[2:] else None)
