"""An echo server and its client, which tests install under the names of services. It needs only the standard library.

`serve HOST PORT` echoes. `call HOST PORT` prints the start time and the duration of each exchange, or `inf` if it
failed. It keeps its connection open until an exchange fails. `idle HOST PORT` makes one exchange, and then only waits
for the end of its connection, which it prints as a failure. `pin HOST PORT` is like `call`, but looks the name up
again only after a timeout.
"""

import contextlib
import os
import socket
import sys
import threading
import time

_TIMEOUT_SECONDS = 1.0
_PAUSE_SECONDS = 0.1


def _echo(connection: socket.socket) -> None:
    with connection, contextlib.suppress(OSError):
        while data := connection.recv(1):
            connection.sendall(data)


def _serve(host: str, port: int) -> None:
    family = socket.AF_INET6 if ":" in host else socket.AF_INET
    with socket.create_server((host, port), family=family, dualstack_ipv6=host == "::") as listener:
        while True:
            threading.Thread(target=_echo, args=[listener.accept()[0]]).start()


def _call(host: str, port: int) -> None:
    while True:
        started_at = time.time()
        with contextlib.suppress(OSError), socket.create_connection((host, port), _TIMEOUT_SECONDS) as connection:
            while connection.send(b"x") and connection.recv(1):
                print(started_at, time.time() - started_at, flush=True)
                time.sleep(_PAUSE_SECONDS)
                started_at = time.time()
        print(started_at, "inf", flush=True)
        time.sleep(_PAUSE_SECONDS)


def _pin(host: str, port: int) -> None:
    address = socket.gethostbyname(host)
    while True:
        started_at = time.time()
        try:
            with socket.create_connection((address, port), _TIMEOUT_SECONDS) as connection:
                connection.sendall(b"x")
                print(started_at, time.time() - started_at if connection.recv(1) else "inf", flush=True)
        except OSError as error:
            print(started_at, "inf", flush=True)
            if isinstance(error, TimeoutError):
                address = socket.gethostbyname(host)
        time.sleep(float(os.environ.get("PAUSE_SECONDS", _PAUSE_SECONDS)))


def _idle(host: str, port: int) -> None:
    with contextlib.suppress(OSError), socket.create_connection((host, port)) as connection:
        connection.send(b"x")
        while connection.recv(1):
            print(time.time(), 0, flush=True)
    print(time.time(), "inf", flush=True)
    threading.Event().wait()


if __name__ == "__main__":
    {"serve": _serve, "call": _call, "pin": _pin, "idle": _idle}[sys.argv[1]](sys.argv[2], int(sys.argv[3]))
