"""A program that connects where its input says, for the tests of capture.

Each line of input is a JSON list: the name of a function below and its arguments. Each line of output is the result.
"""

import errno
import json
import os
import select
import signal
import socket
import subprocess
import sys
import threading

_servers: list[socket.socket] = []
_signals: list[int] = []


def connect(host: str, port: int = 0, is_blocking: bool = True) -> str:
    """Return "direct" or "proxied" if the server greets the client, or else the name of the error."""
    family = socket.AF_UNIX if not port else socket.AF_INET6 if ":" in host else socket.AF_INET
    with socket.socket(family) as connection:
        connection.setblocking(is_blocking)
        error_number = connection.connect_ex((host, port) if port else host)
        assert os.get_blocking(connection.fileno()) == is_blocking
        if error_number == errno.EINPROGRESS and not is_blocking:
            select.select([], [connection], [])
            error_number = connection.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR)
        if error_number:
            return errno.errorcode[error_number]
        connection.settimeout(20)
        try:
            remote = connection.getpeername()
            assert connection.recv(16)
        except TimeoutError:
            return "ETIMEDOUT"
        except OSError:
            return "ECONNRESET"
        is_direct = remote[1] == port if port else os.fsdecode(remote).endswith(host)
        return "direct" if is_direct else "proxied"


def connect_in_background(host: str, port: int) -> None:
    threading.Thread(target=connect, args=(host, port), daemon=True).start()


def connect_datagram(port: int) -> int:
    """Return the port to which a UDP socket is really connected."""
    with socket.socket(type=socket.SOCK_DGRAM) as connection:
        connection.connect(("127.0.0.1", port))
        return connection.getpeername()[1]


def listen() -> int:
    """Greet clients on a new port, and return it."""
    server = socket.create_server(("127.0.0.1", 0))
    _servers.append(server)
    threading.Thread(target=greet_clients, args=(server,), daemon=True).start()
    return server.getsockname()[1]


def greet_clients(server: socket.socket) -> None:
    while True:
        with server.accept()[0] as connection:
            connection.sendall(b"hello")


def start_server_named(name: str) -> int:
    """Start a child that greets clients under another program's name, and return its port."""
    # Python would otherwise look for its library beside the real program of that name.
    environment = {**os.environ, "PYTHONHOME": f"{sys.base_prefix}:{sys.base_exec_prefix}"}
    with socket.create_server(("127.0.0.1", 0)) as server:
        subprocess.Popen([name, __file__, "serve"], executable=sys.executable, stdin=server, env=environment)
        return server.getsockname()[1]


def start_daemon() -> int:
    """Start a detached process that ignores SIGTERM, and return its process ID."""
    script = "trap '' TERM; sleep 600 >/dev/null & echo $!"
    return int(subprocess.check_output(["sh", "-c", script], start_new_session=True))


def record_signals() -> None:
    for number in (signal.SIGINT, signal.SIGUSR1):
        signal.signal(number, lambda received, _: _signals.append(received))


def recorded_signals() -> list[int]:
    return _signals


def process_ids() -> list[int]:
    return [os.getpid(), os.getppid()]


def exit_with(code: int) -> None:
    os._exit(code)


if __name__ == "__main__":
    if sys.argv[1:] == ["serve"]:
        greet_clients(socket.socket(fileno=0))
    for line in sys.stdin:
        function, *arguments = json.loads(line)
        print(json.dumps(globals()[function](*arguments)), flush=True)
