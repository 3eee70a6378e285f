"""Tests of selecting processes by PID file, port, name and container, and of processes that are never selected."""

import os
import socket
import subprocess
import sys
from pathlib import Path

import psutil
import pytest

from raftchaos.common.errors import NotFound, Refused
from tests.support.host.fault_driver import FaultDriver
from tests.support.host.target_processes import TargetProcesses, process_state, target_name
from tests.support.requirements import require
from tests.support.services.containerd import Containerd, container
from tests.support.waiting import until

__all__ = ["container"]  # a fixture

# ---- selectors


async def test_by_pid_file(stage: TargetProcesses, tmp_path: Path) -> None:
    child = stage.start()
    file = tmp_path / "daemon.pid"
    with pytest.raises(NotFound, match="found no PID file"):
        FaultDriver("process_kill", {"pidFile": str(file)}, tmp_path).resolve()
    file.write_text("none\n")
    with pytest.raises(Refused, match="does not begin with a number"):
        FaultDriver("process_kill", {"pidFile": str(file)}, tmp_path).resolve()
    file.write_text(f"{child.pid}\n")
    assert FaultDriver("process_kill", {"pidFile": str(file)}, tmp_path).resolve() == (target_name(child),)
    file.write_text("1\n")
    with pytest.raises(Refused, match="init"):
        FaultDriver("process_kill", {"pidFile": str(file)}, tmp_path).resolve()


def test_a_dry_run_names_the_processes(stage: TargetProcesses, tmp_path: Path) -> None:
    """A pattern such as python3* may match more processes than intended."""
    children = [stage.start(), stage.start()]
    labels = [f"{child.pid} ({Path(f'/proc/{child.pid}/comm').read_text().strip()})" for child in children]
    selector = {"commandLine": stage.pattern}
    for name, parameters, expected in (
        ("process_kill", {}, [f"sends SIGKILL to {label}" for label in labels]),
        ("process_kill", {"signal": "HUP", "count": 1}, [f"sends SIGHUP to 1 of {', '.join(labels)}"]),
        ("process_kill", {"every": {"seconds": 1}}, [f"sends SIGKILL to {', '.join(labels)}"]),
        ("process_pause", {}, [f"stops {label}" for label in labels]),
        ("file_descriptors", {}, [f"limits {label}" for label in labels]),
    ):
        assert sorted(FaultDriver(name, {**selector, **parameters}, tmp_path).foretell()) == sorted(expected)


LISTENER_SCRIPT = """
import os, socket, time
s = socket.socket(); s.bind(("127.0.0.1", 0)); s.listen()
open(os.environ["PORT"], "w").write(str(s.getsockname()[1]))
print("up", flush=True); time.sleep(600)
"""


async def test_by_listening_port(stage: TargetProcesses, tmp_path: Path) -> None:
    port_file = tmp_path / "port"
    child = stage.start(code=LISTENER_SCRIPT, env={**os.environ, "PORT": str(port_file)})
    port = int(port_file.read_text())
    with socket.create_connection(("127.0.0.1", port)):  # A client of the port is not selected.
        assert FaultDriver("process_kill", {"port": port}, tmp_path).resolve() == (target_name(child),)
    with pytest.raises(NotFound, match="found no process for port=1"):
        FaultDriver("process_kill", {"port": 1}, tmp_path).resolve()


async def test_by_name(stage: TargetProcesses, tmp_path: Path) -> None:
    child = stage.start()
    name = psutil.Process(child.pid).name()
    selector = {"name": f"{name[:4]}*", "commandLine": stage.pattern}
    assert FaultDriver("process_kill", selector, tmp_path).resolve() == (target_name(child),)
    with pytest.raises(NotFound):
        FaultDriver("process_kill", {**selector, "name": "nginx"}, tmp_path).resolve()


@pytest.mark.parametrize("name", ["process_kill", "process_pause", "file_descriptors"])
def test_a_pattern_that_matches_the_peer_is_refused(name: str, stage: TargetProcesses, tmp_path: Path) -> None:
    child = stage.start()
    with pytest.raises(Refused, match="matches this peer itself"):
        FaultDriver(name, {"name": "*"}, tmp_path).resolve()
    with pytest.raises(Refused, match="matches this peer itself"):
        FaultDriver(name, {"commandLine": stage.pattern}, tmp_path, own=frozenset({child.pid})).resolve()
    assert process_state(child) in "RS"


def test_kernel_threads_are_never_selected(tmp_path: Path) -> None:
    require(psutil.pid_exists(2) and psutil.Process(2).name() == "kthreadd", "a host's own processes (no container)")
    with pytest.raises(NotFound, match="only threads of the kernel"):
        FaultDriver("process_kill", {"name": "kthreadd"}, tmp_path).resolve()


UNPRIVILEGED_SCRIPT = """
import os, sys
from pathlib import Path
from raftchaos.common.errors import Refused
from tests.support.host.fault_driver import FaultDriver
fault = FaultDriver(sys.argv[1], {"commandLine": sys.stdin.read()}, Path("/tmp"))
os.setgid(65534); os.setuid(65534)
try:
    fault.resolve()
except Refused as error:
    print(error, "|", error.hint)
"""


PID_WRAPAROUND_SCRIPT = """
import subprocess, time
from pathlib import Path
from raftchaos.faults.machine.procfs import oldest_pid

started = []
for last in "500", "100":
    Path("/proc/sys/kernel/ns_last_pid").write_text(last)
    started.append(subprocess.Popen(["sleep", "60"]).pid)
    time.sleep(0.02)  # the kernel counts starts by hundredths of a second
assert started == [501, 101], started
print(oldest_pid(reversed(started)))
"""


@pytest.mark.root
def test_the_first_process_of_a_container_may_have_a_higher_pid() -> None:
    """PIDs wrap around after the highest one."""
    command = [
        "unshare",
        "--pid",
        "--fork",
        "--kill-child",
        "--mount-proc",
        sys.executable,
        "-c",
        PID_WRAPAROUND_SCRIPT,
    ]
    assert subprocess.run(command, capture_output=True, text=True, timeout=60, check=True).stdout == "501\n"


@pytest.mark.parametrize(
    ("name", "capability"), [("process_kill", "CAP_KILL"), ("file_descriptors", "CAP_SYS_RESOURCE")]
)
@pytest.mark.root
def test_a_missing_capability_is_named(name: str, capability: str, stage: TargetProcesses, tmp_path: Path) -> None:
    child = stage.start()
    process = subprocess.run(
        [sys.executable, "-c", UNPRIVILEGED_SCRIPT, name],
        input=stage.pattern,
        capture_output=True,
        text=True,
        check=False,
    )
    assert capability in process.stdout, process
    assert child.poll() is None


# ---- containers


@pytest.mark.root
@pytest.mark.servers
async def test_the_processes_of_a_container(container: Containerd, tmp_path: Path) -> None:
    selector = {"container": container.name[:12]}
    first = f"process:{container.pid}"
    assert FaultDriver("process_pause", selector, tmp_path).resolve() == (first,)
    assert FaultDriver("process_pause", {**selector, "port": 8080}, tmp_path).resolve() == (first,)
    with pytest.raises(NotFound):
        FaultDriver("process_pause", {**selector, "name": "nginx"}, tmp_path).resolve()
    pause = FaultDriver("process_pause", selector, tmp_path)
    await pause.inject()
    assert psutil.Process(container.pid).status() == psutil.STATUS_STOPPED
    await pause.revert()
    kill = FaultDriver("process_kill", selector, tmp_path)
    await kill.inject()
    await until(lambda: not container.running())
    assert (await kill.revert())["affected"] == 1
