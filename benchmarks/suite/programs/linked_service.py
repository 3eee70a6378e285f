"""One HTTP service of a large system. It is small, so that hundreds can run.

    python -S linked_service.py PORT DEPENDENCY_PORT...

It keeps a connection to each dependency, and sends a request on it every four seconds. Its user ID is its port, because
faults can tell a service from other programs only if it has its own user. It prints a line once it is connected.
"""

import encodings.idna  # noqa: F401 - Python would load it later, when this user may no longer read it.
import os
import select
import socket
import sys
import time

REQUEST = b"GET /items HTTP/1.1\r\nHost: shop\r\n\r\n"
RESPONSE = b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok"
REQUEST_SECONDS = 4.0
"""Each link is used during a watch of five seconds."""


def connect(port: int) -> socket.socket:
    while True:
        try:
            return socket.create_connection(("127.0.0.1", port))
        except ConnectionRefusedError:
            time.sleep(1)


port, *dependency_ports = map(int, sys.argv[1:])
os.setuid(port)
listener = socket.create_server(("127.0.0.1", port))
dependencies = list(map(connect, dependency_ports))
print("connected", flush=True)
callers: list[socket.socket] = []
while True:
    for dependency in dependencies:
        dependency.sendall(REQUEST)
    next_request_at = time.monotonic() + REQUEST_SECONDS
    while (seconds := next_request_at - time.monotonic()) > 0:
        for ready in select.select([listener, *callers, *dependencies], [], [], seconds)[0]:
            if ready is listener:
                callers.append(listener.accept()[0])
            elif not ready.recv(4096):
                sys.exit()
            elif ready in callers:
                ready.sendall(RESPONSE)
