"""Small HTTP services that depend on their host's disk, processor, memory, clock or network.

    python host_services.py PORT KIND [weak|sound] [ADDRESS]

Most kinds have a weak version, which the matching template must fail, and a sound one, which it must pass. A service
tells systemd when it listens. This file uses only the standard library.
"""

from __future__ import annotations

import contextlib
import http.server
import json
import os
import queue
import socket
import socketserver
import struct
import sys
import threading
import time
import urllib.request
from collections.abc import Callable
from http import HTTPStatus
from pathlib import Path
from typing import Final

Response = tuple[HTTPStatus, str]
OK: Final[Response] = (HTTPStatus.OK, "ok")
MEBIBYTE: Final = 1024**2


class Service:
    """A service that answers every request. Subclasses may raise `OSError`, which becomes the status 500."""

    def __init__(self, is_weak: bool, address: str) -> None:
        self.is_weak = is_weak
        self.address = address

    def start(self) -> None:
        """Begin any work in the background."""

    def get(self, path: str) -> Response:
        return OK

    def post(self, body: str) -> Response:
        return OK


def repeat_in_background(action: Callable[[], object], pause_seconds: float) -> None:
    """Call a function again and again in a thread, also after an `OSError`."""

    def repeat() -> None:
        while True:
            with contextlib.suppress(OSError):
                action()
            time.sleep(pause_seconds)

    threading.Thread(target=repeat, daemon=True).start()


class AccessLog(Service):
    """Logs each request to /srv. The weak version fails a request whose log entry cannot be written."""

    def get(self, path: str) -> Response:
        try:
            with open("/srv/access.log", "ab") as log:
                log.write(bytes(4096))
        except OSError:
            if self.is_weak:
                raise
        return OK


class Uploads(Service):
    """Stores each request's body on /srv before it answers."""

    def post(self, body: str) -> Response:
        with open("/srv/upload", "w") as file:
            file.write(body)
            file.flush()
            os.fsync(file.fileno())
        return OK


class BatchJobs(Service):
    """Runs jobs in the background.

    In the weak version, they need half a processor, and requests wait in the same queue. In the sound one, they need a
    fifth, and requests do not wait for them.
    """

    JOB_INTERVAL_SECONDS: Final = 0.1
    MAX_WAITING_JOBS: Final = 25

    def start(self) -> None:
        self._queue: queue.Queue[Callable[[], None]] = queue.Queue(self.MAX_WAITING_JOBS)
        repeat_in_background(lambda: self._queue.put(self._run_job), self.JOB_INTERVAL_SECONDS)
        repeat_in_background(lambda: self._queue.get()(), 0)

    def _run_job(self) -> None:
        processor_share = 0.5 if self.is_weak else 0.2
        end = time.thread_time() + processor_share * self.JOB_INTERVAL_SECONDS
        while time.thread_time() < end:
            pass

    def get(self, path: str) -> Response:
        if self.is_weak:
            done = threading.Event()
            self._queue.put(done.set)
            done.wait(60)
        return OK


class Reports(Service):
    """Builds reports in memory if there is room. Otherwise the weak version refuses, and the sound one streams them."""

    REQUIRED_BYTES: Final = 512 * MEBIBYTE

    def get(self, path: str) -> Response:
        if self.is_weak and self._available_bytes() < self.REQUIRED_BYTES:
            return HTTPStatus.SERVICE_UNAVAILABLE, "not enough memory"
        return OK

    def _available_bytes(self) -> int:
        """Return what the host's cgroup has left, apart from the page cache."""
        cgroup = Path("/run/memory")
        statistics = dict(line.split() for line in (cgroup / "memory.stat").read_text().splitlines())
        if (cgroup / "memory.max").exists():
            return int((cgroup / "memory.max").read_text()) - int(statistics["anon"])
        return int((cgroup / "memory.limit_in_bytes").read_text()) - int(statistics["total_rss"])


class SignedRequests(Service):
    """Checks the time in a request's path. The weak version tolerates a minute of difference, the sound one 15."""

    def get(self, path: str) -> Response:
        signed_at = path.removeprefix("/")
        tolerance_seconds = 60 if self.is_weak else 900
        if signed_at and abs(int(signed_at) - time.time()) > tolerance_seconds:
            return HTTPStatus.UNAUTHORIZED, "the signature is not valid at this time"
        return OK


class Payments(Service):
    """Calls a provider by name. The weak version looks it up for each request; the sound one keeps the last address."""

    def start(self) -> None:
        if not self.is_weak:
            self._look_up()
            repeat_in_background(self._look_up, 1)

    def _look_up(self) -> None:
        self._provider_address = socket.gethostbyname(self.address)

    def get(self, path: str) -> Response:
        if self.is_weak:
            self._look_up()
        urllib.request.urlopen(f"http://{self._provider_address}:8000/", timeout=1).close()
        return OK


class NameServer(Service):
    """Also answers DNS queries (RFC 1035), with `address` for every name."""

    HEADER: Final = struct.Struct("!2sHHHHH")
    RESPONSE_FLAGS: Final = 0x8180
    QUESTION_NAME_POINTER: Final = 0xC00C
    TYPE_AND_CLASS_BYTES: Final = 4

    def start(self) -> None:
        self._socket = socket.socket(type=socket.SOCK_DGRAM)
        self._socket.bind((self.address, 53))
        repeat_in_background(self._answer, 0)

    def _answer(self) -> None:
        query, client = self._socket.recvfrom(512)
        question_end = query.index(0, self.HEADER.size) + 1 + self.TYPE_AND_CLASS_BYTES
        header = self.HEADER.pack(query[:2], self.RESPONSE_FLAGS, 1, 1, 0, 0)
        record = struct.pack("!HHHIH4s", self.QUESTION_NAME_POINTER, 1, 1, 0, 4, socket.inet_aton(self.address))
        self._socket.sendto(header + query[self.HEADER.size : question_end] + record, client)


class Majority(Service):
    """Stands for the other members of a replicated store, whose records are the ones that count."""

    def start(self) -> None:
        self._records: list[str] = []

    def post(self, body: str) -> Response:
        self._records.append(body)
        return HTTPStatus.OK, json.dumps(self._records)


class Member(Service):
    """A member that replicates writes to the majority at `address`, and then adopts the majority's records.

    While it is cut off, the weak version keeps confirming writes, and the sound one refuses them.
    """

    def start(self) -> None:
        self._replicated_records: list[str] = []
        self._local_records: list[str] = []

    def get(self, path: str) -> Response:
        return HTTPStatus.OK, json.dumps([*self._replicated_records, *self._local_records])

    def post(self, body: str) -> Response:
        try:
            with urllib.request.urlopen(f"http://{self.address}:8000/", body.encode(), timeout=0.5) as response:
                # Concurrent responses may arrive out of order.
                self._replicated_records = max(self._replicated_records, json.load(response), key=len)
            self._local_records = []
        except OSError:
            if not self.is_weak:
                return HTTPStatus.SERVICE_UNAVAILABLE, "no quorum"
            self._local_records.append(body)
        return OK


KINDS: Final = {
    kind.__name__: kind
    for kind in (
        Service,
        AccessLog,
        Uploads,
        BatchJobs,
        Reports,
        SignedRequests,
        Payments,
        NameServer,
        Majority,
        Member,
    )
}


def serve(port: int, service: Service) -> None:
    """Answer requests forever."""

    class Handler(http.server.BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            self._respond(lambda: service.get(self.path))

        def do_POST(self) -> None:
            body = self.rfile.read(int(self.headers["Content-Length"])).decode()
            self._respond(lambda: service.post(body))

        def _respond(self, handle: Callable[[], Response]) -> None:
            try:
                status, text = handle()
            except OSError as error:
                status = HTTPStatus.INTERNAL_SERVER_ERROR
                text = str(error)
            self.send_response(status)
            self.send_header("Content-Length", str(len(text.encode())))
            self.end_headers()
            self.wfile.write(text.encode())

    service.start()
    # `HTTPServer` would look up the host's name, for which there may be no name server yet.
    socketserver.ThreadingTCPServer.allow_reuse_address = True
    with socketserver.ThreadingTCPServer(("", port), Handler) as server:
        server.daemon_threads = True
        with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as systemd:
            systemd.sendto(b"READY=1", os.environ["NOTIFY_SOCKET"])
        server.serve_forever()


def main(port: str, kind: str, version: str = "sound", address: str = "") -> None:
    serve(int(port), KINDS[kind](version == "weak", address))


if __name__ == "__main__":
    main(*sys.argv[1:])
