"""A service that leaks a socket whenever its dependency fails, and exports its metrics to Prometheus.

Usage: leaking_service.py PORT DEPENDENCY_PORT
"""

from __future__ import annotations

import socket
import sys
import time

from prometheus_client import Counter, Gauge, Histogram, start_http_server

CALL_INTERVAL_SECONDS = 0.05


def main(port: int, dependency_port: int) -> None:
    """Call the dependency until the process is ended."""
    calls = Counter("dependency_calls", "Calls by their status.", ["status"])
    queued = Gauge("jobs_queued", "Jobs that wait for the dependency.")
    duration = Histogram("call_duration_seconds", "Duration of a call.")
    start_http_server(port, "127.0.0.1")
    leaked_sockets = []
    while True:
        time.sleep(CALL_INTERVAL_SECONDS)
        try:
            with duration.time():
                connection = socket.create_connection(("127.0.0.1", dependency_port), timeout=10)
                connection.sendall(b"GET / HTTP/1.1\r\nHost: dependency\r\nConnection: close\r\n\r\n")
                _, status, *_ = connection.recv(4096).decode().split()
        except (OSError, ValueError):
            continue  # The proxy has not started yet.
        calls.labels(status).inc()
        if status == "200":
            connection.close()
            queued.set(0)
        else:
            leaked_sockets.append(connection)
            queued.inc()


if __name__ == "__main__":
    main(*map(int, sys.argv[1:]))
