"""The load generator for all HTTP write benchmarks: `h2load`, a separate process written in C.

It uses HTTP/1.1 with one request at a time per connection, or gRPC with many requests on one HTTP/2 connection, as
etcd's official clients do. It needs a few percent of the server's CPU time per request, and every result reports its
share of a core.
"""

from __future__ import annotations

import contextlib
import resource
import shutil
import subprocess
import tempfile
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

import psutil

from benchmarks.report import quantiles

WARM_UP = 1  # seconds, not counted
GRPC = ["-H", "content-type: application/grpc", "-H", "te: trailers"]
PLAIN = ["--h1", "-H", "content-type: application/json"]


@dataclass(frozen=True)
class Target:
    """The URL and the body of a write request."""

    url: str
    body: bytes
    grpc: bool = False


def cpu(processes: Sequence[psutil.Process]) -> float:
    """Return the CPU seconds that these processes have used."""
    return sum(sum(process.cpu_times()[:2]) for process in processes)


def set_niceness(pid: int, niceness: int) -> None:
    """Set a process's priority, if permitted. Raising it needs privileges.

    Some Linux kernels schedule by session (autogroup), and each peer is a session, so that is set too.
    """
    with contextlib.suppress(OSError, psutil.AccessDenied):
        psutil.Process(pid).nice(niceness)
        Path(f"/proc/{pid}/autogroup").write_text(str(niceness))


def _children_cpu() -> float:
    return sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2])


def load(target: Target, flight: int, seconds: int, servers: Sequence[psutil.Process]) -> dict[str, float]:
    """Measure writes with `flight` requests in flight. Raises SystemExit if one fails."""
    if shutil.which("h2load") is None:
        raise SystemExit("found no h2load: install Debian's nghttp2-client")
    with tempfile.TemporaryDirectory() as folder:
        body = Path(folder) / "body"
        log = Path(folder) / "log"
        body.write_bytes(target.body)
        concurrency = ["-c1", f"-m{flight}"] if target.grpc else [f"-c{flight}", "-m1"]
        command = ["h2load", "-D", str(seconds), "--warm-up-time", str(WARM_UP), *concurrency, "--log-file", str(log)]
        command += [*(GRPC if target.grpc else PLAIN), "-d", str(body), target.url]
        before = cpu(servers)
        client_before = _children_cpu()
        subprocess.run(command, check=True, stdout=subprocess.DEVNULL)
        server_cpu = cpu(servers) - before
        client_cpu = _children_cpu() - client_before
        answers = [line.split() for line in log.read_text().splitlines()]
    error_statuses = {status for _, status, _ in answers if status != "200"}
    if error_statuses or not answers:
        raise SystemExit(
            f"found {len(answers)} answers of {target.url}, among them some of status {sorted(error_statuses)}"
        )
    elapsed = seconds + WARM_UP
    return {
        "per_second": round(len(answers) / seconds),
        **quantiles([int(micros) / 1e6 for _, _, micros in answers]),
        # CPU time per write, over all members.
        "server_us": round(server_cpu / elapsed * seconds / len(answers) * 1e6),
        "client_cores": round(client_cpu / elapsed, 2),
    }
