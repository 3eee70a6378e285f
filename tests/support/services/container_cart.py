"""A sample service for containers and pods, which needs only the standard library.

Each request uses Redis over a pooled connection, and the response names the instance. The service also makes a short
call to each URL in its arguments, once a second.
"""

from __future__ import annotations

import contextlib
import os
import queue
import signal
import socket
import sys
import threading
import time
import urllib.request
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

TIMEOUT_SECONDS = 4
"""It lies between the delay in the experiments of `init`, and the time after which they call a request hanging."""
INSTANCE = f"{socket.gethostname()} {time.time_ns()}".encode()
"""It differs after a restart."""
pool = queue.LifoQueue[socket.socket]()


def count_visit() -> bool:
    """Return whether Redis has accepted a write. Raises OSError, and never retries."""
    try:
        connection = pool.get_nowait()
    except queue.Empty:
        host, _, port = os.environ["REDIS"].rpartition(":")
        connection = socket.create_connection((host, int(port)), TIMEOUT_SECONDS)
    connection.sendall(b"*2\r\n$4\r\nINCR\r\n$6\r\nvisits\r\n")
    reply = connection.recv(1000)
    if reply:
        pool.put(connection)
    return reply.startswith(b":")


class Cart(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        try:
            is_served = self.path == "/ready" or count_visit()
        except OSError:
            is_served = False
        self.send_response(200 if is_served else 503)
        self.send_header("Content-Length", str(len(INSTANCE)))
        self.end_headers()
        self.wfile.write(INSTANCE)


def main() -> None:
    signal.signal(signal.SIGTERM, lambda *_: sys.exit())
    threading.Thread(target=ThreadingHTTPServer(("", 8080), Cart).serve_forever, daemon=True).start()
    while True:
        for url in sys.argv[1:]:
            with contextlib.suppress(OSError):
                urllib.request.urlopen(url, timeout=TIMEOUT_SECONDS).close()
        time.sleep(1)


if __name__ == "__main__":
    main()
