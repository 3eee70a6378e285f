"""Measure `status` and a fault that names a dependency in a cluster of about 200 nodes.

    python benchmarks/large_cluster.py [--stand-ins 197] [--faulted 30]

Three voters and one observer are real peers with TLS. The other nodes are stand-ins, which share a few processes (see
`large_cluster_parts/stand_ins.py`). During the fault, its dependency moves to another host. The script fails if
it does not run or follow on all of its nodes, or if there is an election. It takes about five minutes.
"""

import argparse
import contextlib
import json
import statistics
import sys
import tempfile
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

sys.path.insert(0, str(Path(__file__).resolve().parent.parent))

from benchmarks.large_cluster_parts.peers import OBSERVER, VOTERS, RealPeers
from benchmarks.processes import cpu
from benchmarks.report import machine, show, table

STATUS_CALLS = 10
LEADER_SECONDS = 20.0
FAULT_SECONDS = 45
WAIT_SECONDS = 120.0


def wait_until(condition: Callable[[], object], description: str) -> None:
    """Wait for a condition, or end the benchmark."""
    deadline = time.monotonic() + WAIT_SECONDS
    while not condition():
        if time.monotonic() > deadline:
            sys.exit(f"waited {WAIT_SECONDS:g} s in vain until {description}")
        time.sleep(1.0)


def read_status(cluster: RealPeers, peer: str = VOTERS[0]) -> dict[str, Any]:
    """Return the output of `raftchaos status -o json`."""
    status: dict[str, Any] = json.loads(cluster.ask(peer, "status", "-o", "json"))
    return status


def measure_status(cluster: RealPeers) -> dict[str, float]:
    """Return the duration of the whole command at each kind of peer, including the start of Python, and its cost."""
    leader = read_status(cluster)["leader"]
    follower = next(name for name in VOTERS if name != leader)
    figures = {}
    for role, peer in (("leader", leader), ("follower", follower), ("observer", OBSERVER)):
        durations = []
        initial_cpu = cpu([cluster.peers[peer]])
        for _ in range(STATUS_CALLS):
            started_at = time.monotonic()
            cluster.ask(peer, "status")
            durations.append(time.monotonic() - started_at)
        figures[f"status_at_{role}_peer_cpu_ms"] = 1000 * (cpu([cluster.peers[peer]]) - initial_cpu) / STATUS_CALLS
        figures[f"status_at_{role}_median_s"] = statistics.median(durations)
        figures[f"status_at_{role}_max_s"] = max(durations)
        figures[f"status_at_{role}_reports"] = len(read_status(cluster, peer)["reportAges"])
    return figures


def measure_fault(cluster: RealPeers, folder: Path, faulted: int, new_store: int) -> dict[str, float]:
    """Run the fault on the first stand-ins, and move its dependency to the one with the number `new_store`."""
    step = {
        "name": "down",
        "scenario": "packet_reject",
        "durationSeconds": FAULT_SECONDS,
        "parameters": {"service": "shop", "dependency": "store"},
    }
    targets = {"names": [f"stand-in-{number}" for number in range(1, faulted + 1)]}
    spec = {"coordinationMode": "parallel", "targetNodes": targets, "safety": {"maxNodes": faulted}, "steps": [step]}
    document = {"apiVersion": "raftchaos.io/v1", "kind": "ChaosOrchestration", "metadata": {"name": "down"}}
    (folder / "down.yaml").write_text(json.dumps(document | {"spec": spec}))

    def times_with(addresses: int) -> list[float]:
        lines = [json.loads(line) for line in (folder / "faulted.log").read_text().splitlines() if line.endswith("}")]
        return list({line["node"]: line["at"] for line in lines if line["addresses"] == addresses}.values())

    submitted_at = time.time()
    task = json.loads(cluster.ask(VOTERS[0], "run", "down.yaml", "-o", "json"))["tasks"][0]["id"]
    wait_until(lambda: len(times_with(addresses=1)) == faulted, "the fault is active on all of its nodes")
    figures = {
        "fault_active_after_s": max(times_with(addresses=1)) - submitted_at,
        "leader_cpu_percent_during_fault": cluster.leader().cpu_percent(LEADER_SECONDS),
    }
    moved_at = time.time()
    (folder / "store").write_text(str(new_store))
    wait_until(lambda: len(times_with(addresses=2)) == faulted, "all nodes have followed the dependency")
    figures["move_followed_after_s"] = max(times_with(addresses=2)) - moved_at
    wait_until(lambda: not read_status(cluster)["tasksUnfinished"], "the task has ended")
    ended = json.loads(cluster.ask(VOTERS[0], "task", "show", task, "-o", "json"))
    if ended["status"] != "completed":
        sys.exit(f"the task is {ended['status']}, expected completed: {ended}")
    return figures


def measure(folder: Path, stand_ins: int, faulted: int, first_port: int) -> dict[str, float]:
    """Start the cluster, and return all figures."""
    with contextlib.ExitStack() as stack:
        cluster = RealPeers(Path(sys.prefix), folder, first_port, stack)
        store_file = folder / "store"
        store_file.write_text(str(stand_ins))
        first_term = read_status(cluster)["term"]
        # Each stand-in applies the whole log. The faulted ones have their own process, so that their leases last.
        cluster.add_stand_ins(faulted, "1", str(store_file), name="faulted")
        cluster.add_stand_ins(stand_ins - faulted, str(faulted + 1), str(store_file), name="others")
        wait_until(lambda: "uncheckedNodes" not in read_status(cluster), "all nodes have reported")
        term = read_status(cluster)["term"]
        figures = {"nodes": read_status(cluster)["nodes"]["total"], "elections_during_joins": term - first_term}
        figures["leader_cpu_percent_at_rest"] = cluster.leader().cpu_percent(LEADER_SECONDS)
        figures |= measure_status(cluster)
        print(json.dumps(figures), file=sys.stderr, flush=True)
        figures |= measure_fault(cluster, folder, faulted, new_store=stand_ins - 1)
        figures["leader_mib"] = cluster.leader().memory_full_info().uss / 2**20
        figures["elections"] = read_status(cluster)["term"] - term
        return figures


def main() -> None:
    """Measure and print."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--stand-ins", type=int, default=197)
    parser.add_argument("--faulted", type=int, default=30, help="the number of stand-ins that run the fault")
    parser.add_argument("--first-port", type=int, default=17700, help="the peers use eight ports from this one on")
    parser.add_argument("--folder", type=Path, help="a new folder for the data and the logs, which are then kept")
    options = parser.parse_args()
    with tempfile.TemporaryDirectory() as root:
        folder = (options.folder or Path(root) / "cluster").absolute()
        figures = measure(folder, options.stand_ins, options.faulted, options.first_port)
    rows = [[name, f"{value:.3g}"] for name, value in figures.items()]
    show({"machine": machine(), **figures}, table(["figure", "value"], rows))
    if figures["elections"]:
        sys.exit("there was an election")


if __name__ == "__main__":
    main()
