"""`raftchaos run --wait`: an experiment does not outlive the command that waits for it."""

from __future__ import annotations

import json
import signal
import subprocess
import sys
from pathlib import Path
from typing import Any

import psutil

from raftchaos.subprocesses.local_peer import free_port
from tests.support.processes.cluster_driver import Cluster, PeerProcess, Shop, orchestration, outage, wait_until

# Whatever runs in the background of a shell ignores Ctrl-C, and so would its children.
RAFTCHAOS = ["env", "--default-signal=INT,HUP", sys.executable, "-P", "-m", "raftchaos.cli.main"]


def run(folder: Path, port: int, *words: str) -> subprocess.Popen[str]:
    """Begin a long outage and wait for it."""
    file = folder / "outage.yaml"
    file.write_text(json.dumps(orchestration("parallel", [outage("long", 300)])))
    report = str(folder / "report.xml")
    command = [*RAFTCHAOS, "run", str(file), "--report", report, "--peer", f"127.0.0.1:{port}", *words]
    return subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True)


def active(peer: PeerProcess) -> list[dict[str, Any]]:
    """What is on at this peer."""
    return list(peer.get("/api/v1/faults/active")["faults"])


def test_faults_are_off_when_the_command_returns(cluster: Cluster, shop: Shop, tmp_path: Path) -> None:
    (peer,) = shop.start(1).ports  # one peer, with one proxy
    for number, code in ((signal.SIGINT, 130), (signal.SIGTERM, 143), (None, 4)):
        waiting = run(tmp_path, cluster[peer].api, *(["--timeout", "5"] if number is None else []))
        try:
            wait_until(lambda: active(cluster[peer]), 30, "the fault is on")
            if number is not None:
                waiting.send_signal(number)
            _, told = waiting.communicate(timeout=60)
        finally:
            waiting.kill()
            waiting.wait()
        assert not active(cluster[peer]), told
        assert waiting.returncode == code, told
        assert "all faults are reverted" in told
        assert "cancelled" in (tmp_path / "report.xml").read_text(), "CI shows what there is"
        (tmp_path / "report.xml").unlink()


def test_what_is_just_being_submitted_ends_too(cluster: Cluster, shop: Shop, tmp_path: Path) -> None:
    (peer,) = shop.start(1).ports
    cluster[peer].signal(signal.SIGSTOP)  # so that nobody answers
    waiting = run(tmp_path, cluster[peer].api)
    try:
        wait_until(lambda: psutil.Process(waiting.pid).net_connections("all"), 30, "it asks")
        waiting.send_signal(signal.SIGTERM)
        cluster[peer].signal(signal.SIGCONT)
        _, told = waiting.communicate(timeout=60)
    finally:
        cluster[peer].signal(signal.SIGCONT)
        waiting.kill()
        waiting.wait()
    assert waiting.returncode == 143, told
    assert {task["status"] for task in cluster[peer].get("/api/v1/tasks")["tasks"]} <= {"cancelled"}


def test_without_wait_ctrl_c_ends_what_the_command_has_not_named_yet(
    cluster: Cluster, shop: Shop, tmp_path: Path
) -> None:
    (peer,) = shop.start(1).ports
    file = tmp_path / "outage.yaml"
    file.write_text(json.dumps(orchestration("parallel", [outage("long", 300)])))
    command = [*RAFTCHAOS, "run", str(file), "--peer", f"127.0.0.1:{cluster[peer].api}"]
    cluster[peer].signal(signal.SIGSTOP)  # so that nobody answers
    with subprocess.Popen(command, stderr=subprocess.PIPE, text=True) as waiting:
        try:
            wait_until(lambda: psutil.Process(waiting.pid).net_connections("all"), 30, "it asks")
            waiting.send_signal(signal.SIGINT)
        finally:
            cluster[peer].signal(signal.SIGCONT)
        _, told = waiting.communicate(timeout=60)
    assert waiting.returncode == 130, told
    assert f"all faults are reverted; to run it again: `raftchaos run {file} --peer " in told
    assert [task["status"] for task in cluster[peer].get("/api/v1/tasks")["tasks"]] == ["cancelled"]


def test_the_task_of_a_dry_run_ends_with_it(cluster: Cluster, tmp_path: Path) -> None:
    """That of a search, which looks at the traffic for a minute if there is none."""
    proxies = [{"name": name, "listen": f"127.0.0.1:{free_port()}", "upstream": "127.0.0.1:9"} for name in "ab"]
    peer = cluster.start(1, lambda _: proxies)["node-1"]
    probe = {"name": "served", "type": "traffic", "parameters": {"proxy": "a"}, "expect": {"errorShareBelow": 0.01}}
    spec = {"steadyState": [probe], "explore": {"entry": "a", "proxies": ["b"]}}
    file = tmp_path / "search.yaml"
    file.write_text(json.dumps({**orchestration("parallel", []), "spec": spec}))
    command = [*RAFTCHAOS, "run", str(file), "--dry-run", "--peer", f"127.0.0.1:{peer.api}"]
    with subprocess.Popen(command, stderr=subprocess.PIPE, text=True) as waiting:
        try:
            wait_until(lambda: waiting.poll() is not None or peer.get("/api/v1/tasks")["tasks"], 60, "it looks")
            waiting.send_signal(signal.SIGTERM)
            _, told = waiting.communicate(timeout=60)
        finally:
            waiting.kill()
    assert [task["status"] for task in peer.get("/api/v1/tasks")["tasks"]] == ["cancelled"], told
    assert waiting.returncode == 143, told


def test_a_second_sigterm_does_not_keep_it_from_reverting(cluster: Cluster, shop: Shop, tmp_path: Path) -> None:
    """`timeout` sends one to the command and one to its group."""
    (peer,) = shop.start(1).ports
    waiting = run(tmp_path, cluster[peer].api)
    try:
        wait_until(lambda: active(cluster[peer]), 30, "the fault is on")
        cluster[peer].signal(signal.SIGSTOP)  # so the cancelled task does not end
        waiting.send_signal(signal.SIGTERM)
        assert waiting.stderr is not None
        while "cancelling" not in (line := waiting.stderr.readline()):
            assert line
        waiting.send_signal(signal.SIGTERM)
        cluster[peer].signal(signal.SIGCONT)
        told = waiting.stderr.read()
        assert waiting.wait(60) == 143, told
    finally:
        cluster[peer].signal(signal.SIGCONT)
        waiting.kill()
        waiting.communicate()
    assert "all faults are reverted" in told
    assert not active(cluster[peer]), told


def test_a_second_ctrl_c_leaves_soon_and_says_what_goes_on(cluster: Cluster, shop: Shop, tmp_path: Path) -> None:
    (peer,) = shop.start(1).ports
    waiting = run(tmp_path, cluster[peer].api)
    try:
        wait_until(lambda: active(cluster[peer]), 30, "the fault is on")
        cluster[peer].signal(signal.SIGSTOP)  # so the cancelled task does not end
        waiting.send_signal(signal.SIGINT)
        assert waiting.stderr is not None
        while "cancelling" not in (line := waiting.stderr.readline()):
            assert line
        waiting.send_signal(signal.SIGINT)
        told = waiting.stderr.read()
        assert waiting.wait(30) == 130
        assert "had not ended yet; it continues: `raftchaos task watch " in told
    finally:
        cluster[peer].signal(signal.SIGCONT)
        waiting.kill()
        waiting.communicate()


def test_who_loses_its_terminal_or_its_reader_leaves_nothing_behind(
    cluster: Cluster, shop: Shop, tmp_path: Path
) -> None:
    (peer,) = shop.start(1).ports
    with run(tmp_path, cluster[peer].api) as waiting:
        try:
            wait_until(lambda: active(cluster[peer]), 30, "the fault is on")
            waiting.send_signal(signal.SIGHUP)
            _, told = waiting.communicate(timeout=60)
            assert (waiting.returncode, active(cluster[peer])) == (129, []), told
        finally:
            waiting.kill()
    with run(tmp_path, cluster[peer].api) as waiting:
        try:
            assert waiting.stderr is not None
            waiting.stderr.close()  # as after `raftchaos run … 2>&1 | head -1`
            waiting.wait(60)
        finally:
            waiting.kill()
    assert not active(cluster[peer])
    assert {task["status"] for task in cluster[peer].get("/api/v1/tasks")["tasks"]} == {"cancelled"}


def test_whoever_wants_may_leave_it_running(cluster: Cluster, shop: Shop, tmp_path: Path) -> None:
    (peer,) = shop.start(1).ports
    waiting = run(tmp_path, cluster[peer].api, "--keep-running", "--timeout", "5")
    _, told = waiting.communicate(timeout=60)
    assert waiting.returncode == 4, told
    assert "it continues" in told
    assert not (tmp_path / "report.xml").exists()
    assert active(cluster[peer])
