"""A program that measures a network from inside a namespace, independently of raftchaos.

It reads `[command, arguments]` as JSON lines from standard input, and writes each result as a JSON line. A command is
the name of a function in `COMMANDS`.

`serve` echoes TCP and UDP on a port, sends as fast as possible on the next port, and discards its input on the port
after that. On port 53 it answers every DNS query with 192.0.2.53. All other commands are clients.
"""

import contextlib
import json
import socket
import statistics
import struct
import sys
import threading
import time
from typing import Any

_SO_RCVBUFFORCE = 33
"""The constant from asm-generic/socket.h, which Python does not define."""


def address_family(host: str) -> socket.AddressFamily:
    """Return the address family of an IP address."""
    return socket.AF_INET6 if ":" in host else socket.AF_INET


# ---- the server


def serve(hosts: list[str], port: int) -> None:
    """Serve forever, and print "ready" once all ports are listening."""
    for host in hosts:
        for listen_port, handler in ((port, _echo), (port + 1, _send_forever), (port + 2, _discard)):
            listener = socket.create_server((host, listen_port), family=address_family(host), backlog=64)
            _start_thread(_accept, listener, handler)
        for listen_port, respond in ((port, lambda data: data), (53, dns_answer)):
            sock = socket.socket(address_family(host), socket.SOCK_DGRAM)
            sock.bind((host, listen_port))
            _start_thread(_serve_datagrams, sock, respond)
        _start_thread(_accept, socket.create_server((host, 53), family=address_family(host)), _serve_dns_over_tcp)
    print("ready", flush=True)
    threading.Event().wait()


def dns_answer(question: bytes) -> bytes:
    """Return a response with the A record 192.0.2.53, whatever the query is (RFC 1035)."""
    record = b"\xc0\x0c" + struct.pack(">HHIH", 1, 1, 60, 4) + bytes([192, 0, 2, 53])
    return question[:2] + b"\x81\x80" + question[4:6] + b"\x00\x01\x00\x00\x00\x00" + question[12:] + record


def _start_thread(target: Any, *arguments: Any) -> None:
    threading.Thread(target=target, args=arguments, daemon=True).start()


def _accept(listener: socket.socket, handle: Any) -> None:
    while True:
        connection, _ = listener.accept()
        _start_thread(handle, connection)


def _echo(connection: socket.socket) -> None:
    with contextlib.suppress(OSError), connection:
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        while data := connection.recv(65_536):
            connection.sendall(data)


def _send_forever(connection: socket.socket) -> None:
    with contextlib.suppress(OSError), connection:
        while True:
            connection.sendall(bytes(65_536))


def _discard(connection: socket.socket) -> None:
    """Discard the input, and report the total number of bytes received after each read."""
    with contextlib.suppress(OSError), connection:
        total = 0
        while data := connection.recv(1 << 20):
            total += len(data)
            connection.send(struct.pack(">Q", total))


def _serve_dns_over_tcp(connection: socket.socket) -> None:
    with contextlib.suppress(OSError, struct.error), connection:
        while True:
            (size,) = struct.unpack(">H", connection.recv(2, socket.MSG_WAITALL))
            answer = dns_answer(connection.recv(size, socket.MSG_WAITALL))
            connection.sendall(struct.pack(">H", len(answer)) + answer)


def _serve_datagrams(sock: socket.socket, answer: Any) -> None:
    while True:
        data, sender = sock.recvfrom(4096)
        sock.sendto(answer(data), sender)


# ---- the client


def connect(host: str, port: int, timeout: float = 0.5) -> dict[str, Any]:
    """Open a TCP connection, and return the echo or the name of the error, with the duration."""
    started_at = time.monotonic()
    try:
        with socket.create_connection((host, port), timeout) as connection:
            connection.sendall(b"hello")
            outcome = connection.recv(16).decode()
    except OSError as error:
        outcome = type(error).__name__
    return {"outcome": outcome, "seconds": time.monotonic() - started_at}


def datagrams(host: str, port: int, count: int, timeout: float = 0.5) -> dict[str, Any]:
    """Send `count` datagrams, and return how many were echoed and which errors sending raised."""
    with socket.socket(address_family(host), socket.SOCK_DGRAM) as sock:
        sock.connect((host, port))
        sock.setblocking(False)
        errors = []
        received = 0
        sent = 0
        deadline = time.monotonic() + 30
        last_activity = time.monotonic()
        while (
            (sent < count or time.monotonic() - last_activity < timeout)
            and received < count
            and time.monotonic() < deadline
        ):
            if sent < count:
                try:
                    sock.send(b"%d" % sent)
                except OSError as error:
                    errors.append(type(error).__name__)
                sent += 1
                last_activity = time.monotonic()
            for _ in range(2):
                with contextlib.suppress(BlockingIOError, ConnectionRefusedError):
                    sock.recv(64)
                    received += 1
                    last_activity = time.monotonic()
            time.sleep(0.0005)
    return {"sent": sent, "back": received, "errors": sorted(set(errors))}


def copies(host: str, port: int, count: int, timeout: float = 0.7) -> dict[str, int]:
    """Send numbered datagrams, and count the echoes (including duplicates) and those that were overtaken."""
    with socket.socket(address_family(host), socket.SOCK_DGRAM) as sock:
        sock.setsockopt(socket.SOL_SOCKET, _SO_RCVBUFFORCE, 1 << 22)
        sock.connect((host, port))
        sock.settimeout(timeout)
        for number in range(count):
            sock.send(b"%d" % number)
            time.sleep(0.002)
        received = overtaken = highest_number = 0
        with contextlib.suppress(TimeoutError):
            while True:  # The echoes wait in the receive buffer in order of arrival.
                number = int(sock.recv(64))
                received += 1
                overtaken += number < highest_number
                highest_number = max(highest_number, number)
    return {"back": received, "overtaken": overtaken}


def round_trips(host: str, port: int, count: int, size: int = 1) -> list[float]:
    """Return the durations in seconds of `count` echoes of `size` bytes on one TCP connection.

    With packet loss, an echo can take several seconds.
    """
    durations = []
    with socket.create_connection((host, port), 60) as connection, connection.makefile("rb") as echo:
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        for _ in range(count):
            started_at = time.monotonic()
            connection.sendall(bytes(size))
            echo.read(size)
            durations.append(time.monotonic() - started_at)
    return durations


def pull(host: str, port: int, seconds: float) -> float:
    """Return the download rate in bytes per second."""
    # The server starts to send at once, so the time must include connecting.
    started_at = time.monotonic()
    with socket.create_connection((host, port + 1), 5) as connection:
        total_bytes = 0
        ends_at = time.monotonic() + seconds
        while time.monotonic() < ends_at:
            total_bytes += len(connection.recv(1 << 20))
        return total_bytes / (time.monotonic() - started_at)


def push(host: str, port: int, seconds: float) -> float:
    """Return the upload rate in bytes per second, based on the totals that the server reports."""
    with socket.create_connection((host, port + 2), 5) as connection:
        connection.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 65_536)
        connection.settimeout(0.05)
        started_at = time.monotonic()
        reports: list[tuple[float, int]] = []
        buffer = b""
        # On a busy machine the server may be silent for a while.
        while time.monotonic() < started_at + seconds or not reports or reports[-1][0] - reports[0][0] < seconds / 4:
            with contextlib.suppress(TimeoutError):
                connection.send(bytes(16_384))
            connection.setblocking(False)
            with contextlib.suppress(BlockingIOError):
                buffer += connection.recv(65_536)
            connection.settimeout(0.05)
            while len(buffer) >= 8:
                if (now := time.monotonic()) > started_at + seconds / 4:
                    reports.append((now, struct.unpack(">Q", buffer[:8])[0]))
                buffer = buffer[8:]
        # Take the median over many spans, because a busy machine reads some reports late.
        sampled_reports = reports[:: 1 + len(reports) // 50]
        spans = [(start, end) for start in sampled_reports for end in sampled_reports]
        long_spans = [(start, end) for start, end in spans if end[0] - start[0] >= seconds / 5]
        long_spans = long_spans or [(reports[0], reports[-1])]
        return statistics.median((end[1] - start[1]) / (end[0] - start[0]) for start, end in long_spans)


def ask_dns(server: str, name: str, timeout: float = 0.5, tcp: bool = False) -> dict[str, Any]:
    """Send one DNS query, and return the response code and the addresses, or the name of the error."""
    encoded_name = b"".join(bytes([len(label)]) + label.encode() for label in name.split("."))
    question = b"\x12\x34\x01\x00\x00\x01" + bytes(6) + encoded_name + b"\0" + struct.pack(">HH", 1, 1)
    try:
        if tcp:
            with socket.create_connection((server, 53), timeout) as connection:
                connection.sendall(struct.pack(">H", len(question)) + question)
                answer = connection.recv(4096)[2:]
        else:
            with socket.socket(address_family(server), socket.SOCK_DGRAM) as sock:
                sock.settimeout(timeout)
                sock.connect((server, 53))
                sock.send(question)
                answer = sock.recv(4096)
    except OSError as error:
        return {"error": type(error).__name__}
    count = struct.unpack(">H", answer[6:8])[0]
    offset = len(question)
    addresses = []
    for _ in range(count):
        _, _, _, size = struct.unpack(">HHIH", answer[offset + 2 : offset + 12])
        data = answer[offset + 12 : offset + 12 + size]
        addresses.append(socket.inet_ntop(socket.AF_INET, data))
        offset += 12 + size
    return {"code": answer[3] & 15, "addresses": addresses}


COMMANDS = {
    command.__name__: command for command in (serve, connect, datagrams, copies, round_trips, pull, push, ask_dns)
}

if __name__ == "__main__":
    for line in sys.stdin:
        name, arguments = json.loads(line)
        print(json.dumps(COMMANDS[name](**arguments)), flush=True)  # type: ignore[operator]
