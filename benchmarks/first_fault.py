"""Measure the seconds from `raftchaos run` to the first fault, without and then with a running peer.

    python benchmarks/first_fault.py [--rounds 9]

Each pair of runs has its own project and data directory. The experiment waits until its service is healthy, like the
one that `raftchaos init` writes.
"""

from __future__ import annotations

import argparse
import compileall
import json
import os
import re
import signal
import subprocess
import sys
import tempfile
import time
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parent.parent))

from benchmarks.report import cell, machine, show, spread, table
from raftchaos.subprocesses.local_peer import free_port
from tests.support.processes.cluster_driver import wait_until
from tests.support.processes.http_traffic import Upstream

PEER = """
name: laptop
listen: 127.0.0.1:{api}
raft-listen: 127.0.0.1:{raft}
proxies: [{{name: web, listen: "127.0.0.1:{proxy}", upstream: "127.0.0.1:{service}"}}]
"""
EXPERIMENT = """
apiVersion: raftchaos.io/v1
kind: ChaosOrchestration
metadata: {{name: first}}
spec:
  steadyState: [{{name: service, type: http, parameters: {{url: "http://127.0.0.1:{proxy}/"}}}}]
  steps: [{{name: slow, scenario: latency, durationSeconds: 3, parameters: {{proxy: web, latencyMs: 1}}}}]
"""


def first_fault(folder: Path) -> tuple[float, str]:
    """Run the experiment, and return the seconds until its fault was active and the command's stderr."""
    home = {name: str(folder / name) for name in ("XDG_STATE_HOME", "XDG_CONFIG_HOME")}
    environment = {name: value for name, value in os.environ.items() if not name.startswith("RAFTCHAOS_")} | home
    started_at = time.time()
    process = subprocess.run(
        [sys.executable, "-m", "raftchaos.cli.main", "run", str(folder / "chaos"), "--wait", "-o", "json"],
        env=environment,
        capture_output=True,
        text=True,
        timeout=120,
        check=False,
    )
    if process.returncode != 0:
        raise SystemExit(process.stderr)
    (task,) = json.loads(process.stdout)["tasks"]
    return round(task["steps"][0]["runs"][0]["activeMs"] / 1000 - started_at, 2), process.stderr


def pair(upstream: Upstream) -> dict[str, float]:
    """Measure one run that has to start a peer, and one that reuses it."""
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        (folder / "chaos").mkdir()
        ports = {name: free_port() for name in ("api", "raft", "proxy")}
        (folder / "chaos" / "peer.yaml").write_text(PEER.format(**ports, service=upstream.port))
        (folder / "chaos" / "experiment.yaml").write_text(EXPERIMENT.format(**ports))
        without_peer, stderr = first_fault(folder)
        peer = int(re.findall(r"kill (\d+)", stderr)[0])
        try:
            with_peer, _ = first_fault(folder)
        finally:
            os.kill(peer, signal.SIGTERM)
            wait_until(lambda: not Path(f"/proc/{peer}").exists(), 30, "the peer has ended")
    return {"no peer runs": without_peer, "a peer runs": with_peer, "difference": round(without_peer - with_peer, 2)}


def main() -> None:
    """Measure in pairs and print it."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--rounds", type=int, default=9)
    options = parser.parse_args()
    # An installation has bytecode, even if Python is set not to write any.
    for folder in ("raftchaos", "cli"):
        compileall.compile_dir(Path(sys.path[0], folder), quiet=1)
    upstream = Upstream()
    try:
        rounds = [pair(upstream) for _ in range(options.rounds)]
    finally:
        upstream.close()
    rows = spread(rounds)
    text = table(("seconds to the first fault", ""), [(name, cell(values)) for name, values in rows.items()])
    show({"machine": machine(), "seconds": rows}, text)


if __name__ == "__main__":
    main()
