"""Tests of job ledgers in experiments and in pytest, with a sample worker on a real Redis."""

from __future__ import annotations

import contextlib
import functools
import http.server
import subprocess
import sys
import threading
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from raftchaos.jobs.errors import JobLedgerError
from raftchaos.model.api.report import TaskReport
from raftchaos.model.state.probe_failures import CompletionsUnreadable
from raftchaos.records.record import from_plain
from raftchaos.report import html
from raftchaos.subprocesses.ports import free_port
from raftchaos.testing.chaos import Chaos
from raftchaos.testing.job_audit import JobsFailed
from tests.support.processes.cluster_driver import Cluster, command_line_of, orchestration, wait_until
from tests.support.services import job_queue, real_servers

RESET = {"name": "reset", "scenario": "reset_peer", "durationSeconds": 2}
PLUGINS = {
    "enqueue": f'exec {sys.executable} {job_queue.__file__} produce "$@"',
    "list": 'cat "$1"',
    # Does each job at once. As soon as the file `faulty` exists, it runs its argument instead.
    "until-faulty": 'while read id; do if [ -e faulty ]; then eval "$1"; else echo $id >>at-once; echo ok; fi; done',
    "chatty": "echo connected; cat",
}


@pytest.fixture(scope="module")
def peer_cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    """Provide one peer with the plug-ins."""
    root = tmp_path_factory.mktemp("peers")
    (root / "plugins").mkdir()
    for name, script in PLUGINS.items():
        (root / "plugins" / name).write_text(f"#!/bin/sh\n{script}\n")
        (root / "plugins" / name).chmod(0o755)
    cluster = Cluster(root, ("--plugins", str(root / "plugins")))
    try:
        yield cluster.start(1)
    finally:
        cluster.end()


@pytest.fixture
def redis_port(tmp_path: Path) -> Iterator[int]:
    with real_servers.redis(tmp_path) as port:
        yield port


@contextlib.contextmanager
def worker(port: int, done_file: Path, behavior: str) -> Iterator[None]:
    with subprocess.Popen([sys.executable, job_queue.__file__, "work", str(port), str(done_file), behavior]) as process:
        try:
            yield
        finally:
            process.kill()


@contextlib.contextmanager
def file_server(folder: Path) -> Iterator[str]:
    handler = functools.partial(http.server.SimpleHTTPRequestHandler, directory=str(folder))
    with http.server.HTTPServer(("127.0.0.1", 0), handler) as server:
        thread = threading.Thread(target=server.serve_forever)
        thread.start()
        try:
            yield f"http://127.0.0.1:{server.server_port}"
        finally:
            server.shutdown()
            thread.join()


def add_proxy(cluster: Cluster, upstream_port: int) -> tuple[str, int]:
    """Add a proxy, and return its name and port."""
    port = free_port()
    added = cluster.leader().cli("proxy", "add", f"redis-{port}", f"127.0.0.1:{port}", f"127.0.0.1:{upstream_port}")
    assert added.returncode == 0, added.stderr
    return f"redis-{port}", port


def job_load(name: str, command: list[str], read: Any, **ledger: Any) -> dict[str, Any]:
    return {"name": name, "command": command, "requestsPerSecond": 5, "audit": {"read": read, **ledger}}


def results_of(view: dict[str, Any]) -> list[tuple[bool | None, str, dict[str, Any]]]:
    assertions = view["service"]["assertions"]
    return [(result["passed"], result["reason"]["code"], result["reason"]["facts"]) for result in assertions]


@pytest.mark.servers
def test_a_sound_worker_passes_without_waiting_for_the_time_limit(peer_cluster: Cluster, redis_port: int) -> None:
    proxy, port = add_proxy(peer_cluster, redis_port)
    done_file = peer_cluster.root / "plugins" / "sound.log"
    load = job_load("mail", ["enqueue", str(redis_port)], {"file": done_file.name}, backlog=20)
    document = orchestration(
        "parallel",
        [RESET | {"parameters": {"proxy": proxy}}],
        load=[load],
        assertions=[{"load": "mail", "maxDrainSeconds": 100}],
        recoveryTimeoutSeconds=600,
    )
    with worker(port, done_file, "sound"):
        task = peer_cluster.submit(document)
        view = peer_cluster.wait_task(task, 120)

    assert view["verdict"] == "passed", view["reason"]
    assert "could not be measured" not in view["reason"]
    (_, drain_code, drain), (_, _, counted) = results_of(view)
    assert (drain_code, drain["afterSeconds"] > 0) == ("backlogDrained", True)
    done_numbers = {int(job_id.split("-")[2]) for job_id in done_file.read_text().split()}
    assert done_numbers >= set(range(1, counted["accepted"] + 1))
    report = from_plain(peer_cluster.leader().get(f"/api/v1/tasks/{task}/report"), TaskReport)
    assert max(jobs or 0 for jobs in report.backlogs[0].jobs) >= 10
    assert "Backlog of mail" in html.render(report)
    children = peer_cluster.leader().children
    wait_until(lambda: not any("produce" in command_line_of(child) for child in children()), 30, "the producer ends")


@pytest.mark.servers
def test_each_defect_of_a_worker_or_a_producer_is_named(peer_cluster: Cluster, redis_port: int, tmp_path: Path) -> None:
    plugins = peer_cluster.root / "plugins"
    with contextlib.ExitStack() as stack:
        queue_ports = {"stranding": redis_port, "repeating": stack.enter_context(real_servers.redis(tmp_path))}
        faults = []
        for behavior, queue_port in queue_ports.items():
            proxy, port = add_proxy(peer_cluster, queue_port)
            stack.enter_context(worker(port, tmp_path / behavior, behavior))
            faults.append({"type": "reset_peer", "parameters": {"proxy": proxy}})
        url = stack.enter_context(file_server(tmp_path))
        loads = [
            job_load("stranding", ["enqueue", str(redis_port)], {"command": ["list", str(tmp_path / "stranding")]}),
            job_load("repeating", ["enqueue", str(queue_ports["repeating"])], f"{url}/repeating"),
            job_load("refusing", ["until-faulty", "echo error closed"], {"file": "at-once"}),
            job_load("exiting", ["until-faulty", "exit 3"], {"file": "at-once"}),
            job_load("hanging", ["until-faulty", "sleep 600"], {"file": "at-once"}),
        ]
        step = {"name": "reset", "faults": faults, "durationSeconds": 3}
        task = peer_cluster.submit(orchestration("parallel", [step], load=loads, recoveryTimeoutSeconds=8))
        wait_until(lambda: peer_cluster.leader().injected_faults(), 60, "the fault is active")
        (plugins / "faulty").touch()
        view = peer_cluster.wait_task(task, 120)

    assert view["verdict"] == "failed", view["reason"]
    stranding, repeating, refusing, exiting, hanging = results_of(view)
    with job_queue.connect(redis_port) as client:
        stranded = client.lrange("stranded", 0, -1)
    assert (stranding[0], [stranding[2]["notDone"]["example"]]) == (False, stranded)
    assert (stranding[2]["notDone"]["count"], stranding[2]["waitedSeconds"] >= 8) == (1, True)
    assert (repeating[0], repeating[2]["doneTwice"]["count"]) == (False, 1)
    assert refusing[:2] == (False, "jobsStillRefused")
    assert (exiting[0], exiting[2]["failure"]["exitCode"]) == (None, 3)
    assert (hanging[0], hanging[2]["failure"]["code"]) == (None, "producerUnresponsive")


@pytest.mark.parametrize(("producer", "text"), [("chatty", 'printed "connected"'), ("sh", "cannot be started")])
@pytest.mark.servers
def test_no_fault_begins_without_a_working_producer(
    peer_cluster: Cluster, redis_port: int, producer: str, text: str
) -> None:
    proxy, _ = add_proxy(peer_cluster, redis_port)
    load = job_load("mail", [producer], {"file": "none"})
    task = peer_cluster.submit(orchestration("parallel", [RESET | {"parameters": {"proxy": proxy}}], load=[load]))
    view = peer_cluster.wait_task(task, 60)

    assert (view["verdict"], view["startedMs"]) == ("inconclusive", 0)
    assert text in view["reason"]


@pytest.mark.parametrize("behavior", ["sound", "stranding"])
@pytest.mark.servers
def test_the_fixture_counts_jobs(raftchaos: Chaos, redis_port: int, tmp_path: Path, behavior: str) -> None:
    done_file = tmp_path / "done"
    is_sound = behavior == "sound"
    with (
        job_queue.connect(redis_port) as client,
        raftchaos.proxy("redis", f"127.0.0.1:{redis_port}") as proxy,
        worker(int(proxy.address.rpartition(":")[2]), done_file, behavior),
        contextlib.nullcontext() if is_sound else pytest.raises(JobsFailed, match="not done after"),
        raftchaos.audit_jobs(
            write=functools.partial(client.rpush, "waiting"),
            read=done_file if is_sound else lambda: done_file.read_text().split(),
            backlog=10,
            recovery_timeout_seconds=60 if is_sound else 1,
        ) as jobs,
        proxy.reset_peer() as fault,
    ):
        # The client replaces an idle connection silently, so the worker may not notice the first reset.
        wait_until(lambda: fault.affected >= 3, 30, "the worker tries to reconnect")

    assert (jobs.summary.not_done.count == 0) is is_sound
    assert {job.id for job in jobs if job.delay_seconds is not None} <= set(done_file.read_text().split())
    assert jobs.summary.accepted >= 10


def test_the_fixture_does_not_pass_if_it_cannot_read(raftchaos: Chaos) -> None:
    lists: list[list[str]] = [[]]
    done = lists[0]
    with (
        pytest.raises(JobLedgerError) as raised,
        raftchaos.audit_jobs(write=done.append, read=lambda: lists[0], recovery_timeout_seconds=0),
    ):
        lists.clear()

    assert raised.value.failure == CompletionsUnreadable("IndexError: list index out of range")
