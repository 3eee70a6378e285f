"""Tests that the leader keeps its office while it computes verdicts on a processor that is heavily overloaded."""

import contextlib
import os
import subprocess
from collections.abc import Iterator

import psutil
import pytest

from raftchaos.common.subprocesses.ports import free_port
from tests.support.processes.cluster_driver import Cluster, orchestration
from tests.support.processes.http_traffic import Sampler, Upstream

pytestmark = [pytest.mark.release, pytest.mark.timing, pytest.mark.timeout(600)]

BUSY_PROCESSES = 16
VERDICTS = 10
DEPENDENCIES = 8
"""A verdict analyzes the calls to each dependency, which makes it expensive."""


@contextlib.contextmanager
def overloaded_processor(cluster: Cluster) -> Iterator[None]:
    """Move the peers' main processes to one processor, and keep it busy with other processes."""
    processor = {min(os.sched_getaffinity(0))}
    for peer in cluster.running():
        for thread in psutil.Process(peer.pid).threads():
            with contextlib.suppress(ProcessLookupError):
                os.sched_setaffinity(thread.id, processor)
    with contextlib.ExitStack() as stack:
        for _ in range(BUSY_PROCESSES):
            # Linux may share a processor by session, and each peer has its own. The loop ends if pytest is killed.
            command = ["sh", "-c", f"while kill -0 {os.getpid()}; do :; done"]
            process = stack.enter_context(subprocess.Popen(command, start_new_session=True))
            stack.callback(process.kill)
            os.sched_setaffinity(process.pid, processor)
        yield


def test_ten_verdicts_beside_sixteen_busy_processes_cause_no_election(cluster: Cluster, upstream: Upstream) -> None:
    ports = [free_port() for _ in range(DEPENDENCIES)]
    proxies = [
        {"name": f"dependency{number}", "listen": f"127.0.0.1:{port}", "upstream": f"127.0.0.1:{upstream.port}"}
        for number, port in enumerate(ports)
    ]
    cluster.start(3, lambda name: proxies if name == "node-1" else [])
    leader = cluster.leader()
    probe = {
        "name": "answers",
        "type": "http",
        "parameters": {"url": f"http://127.0.0.1:{ports[0]}/"},
        "intervalSeconds": 0.2,
        "timeoutSeconds": 5,
        "during": ["before", "chaos"],
        "from": "targets",
    }
    step = {
        "name": "slow",
        "scenario": "latency",
        "durationSeconds": 3,
        "parameters": {"proxy": "dependency0", "latencyMs": 20},
    }
    document = orchestration("parallel", [step], {"names": ["node-1"]}, steadyState=[probe])

    def run_task() -> None:
        task = cluster.wait_task(cluster.submit(document), 120)
        assert task["status"] == "completed", task["reason"]
        assert len(task["service"]["dependencyCalls"]) == DEPENDENCIES, "the verdict has analyzed all calls"

    with contextlib.ExitStack() as stack:
        for port in ports:
            stack.callback(Sampler(port, interval=0.2).close)
        run_task()  # This starts the child processes, which would take minutes on the overloaded processor.
        term = leader.status()["term"]
        with overloaded_processor(cluster):
            for _ in range(VERDICTS):
                run_task()
        assert [peer.status()["term"] for peer in cluster.running()] == [term] * 3
