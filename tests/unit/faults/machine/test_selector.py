"""Tests of selecting processes by pattern, port, container and PID file, and of the safety checks on a selection."""

import http.server
import json
import os
import signal
import socketserver
import subprocess
import sys
import threading
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from raftchaos.common import limits
from raftchaos.common.errors import InvalidDocument, NotFound, Refused
from raftchaos.common.network import container_engine
from raftchaos.common.schema.validator import parse_model_or_raise
from raftchaos.faults.catalog.process_kill import ProcessKillParameters
from raftchaos.faults.machine import containers, pods, selector
from raftchaos.faults.machine.containers import belongs_to_container, container_ids
from raftchaos.faults.machine.procfs import ProcessHandle, ProcessStatus, listening_inodes, read_process
from raftchaos.faults.machine.systemd import is_in_cgroup
from raftchaos.faults.process.undo import resume
from raftchaos.faults.spec.registry import FAULTS

NGINX = ProcessStatus(10, 1, "S", "nginx", ("nginx: master process", "/usr/sbin/nginx"))
JAVA = ProcessStatus(11, 2, "S", "java", ("/usr/bin/java", "-jar", "checkout.jar"))
LONG = ProcessStatus(12, 3, "S", "a-name-that-is-", ("/opt/a-name-that-is-long", "-x"))
KERNEL = ProcessStatus(2, 0, "S", "kthreadd", (), is_kernel_thread=True)
ALL_PROCESSES = [ProcessStatus(1, 0, "S", "init", ("/sbin/init",)), KERNEL, NGINX, JAVA, LONG]


@pytest.mark.parametrize(
    ("name", "command_line", "pids"),
    [
        ("nginx", None, [10]),
        ("java*", None, [11]),
        ("a-name-that-is-long", None, [12]),
        ("NGINX", None, []),
        (None, "*checkout.jar*", [11]),
        (None, "checkout.jar", []),
        ("java", "*nginx*", []),
        (None, None, [1, 2, 10, 11, 12]),
    ],
)
def test_processes_are_filtered_by_name_and_command_line(
    name: str | None, command_line: str | None, pids: list[int]
) -> None:
    assert [process.pid for process in selector.filter_by_patterns(ALL_PROCESSES, name, command_line)] == pids


def test_a_command_that_has_the_pattern_as_an_argument_is_not_selected() -> None:
    """Regression test: `raftchaos fault inject` killed itself and its parent shell."""
    inject = ("raftchaos", "fault", "inject", "process_kill", "--set", "commandLine=*checkout.jar*")
    shell = ("sh", "-c", " ".join(inject))
    processes = [*ALL_PROCESSES, ProcessStatus(20, 4, "S", "sh", shell), ProcessStatus(21, 5, "S", "raftchaos", inject)]
    assert list(selector.filter_by_patterns(processes, None, "*checkout.jar*")) == [JAVA]
    redis = ProcessStatus(22, 6, "S", "redis-server", ("/usr/bin/redis-server *:6379",))
    assert list(selector.filter_by_patterns([redis], None, "*:6379")) == [redis]


def test_empty_and_unsafe_selections_are_refused() -> None:
    assert selector.check_selection([KERNEL, NGINX], {11}, "x") == [NGINX]
    with pytest.raises(NotFound, match="only threads of the kernel"):
        selector.check_selection([KERNEL], (), "x")
    with pytest.raises(NotFound, match="found no process for x"):
        selector.check_selection([], (), "x")
    with pytest.raises(Refused, match=r"this peer itself: process 11 \(java\)"):
        selector.check_selection([NGINX, JAVA], {11}, "x")
    with pytest.raises(Refused, match="init"):
        selector.check_selection(ALL_PROCESSES, (), "x")
    with pytest.raises(Refused, match="the limit is 200"):
        selector.check_selection([ProcessStatus(pid, 1, "S", "a", ("a",)) for pid in range(300, 501)], (), "x")


def test_long_target_names_are_truncated_and_stay_distinct() -> None:
    assert selector.make_target_name("process", "12") == "process:12"
    long = [selector.make_target_name("processes", "x" * 300 + end) for end in "ab"]
    assert long[0] != long[1]
    assert all(len(name) == 2 * limits.MAX_NAME_LENGTH for name in long)


def test_a_handle_refers_to_one_process_only() -> None:
    process = read_process(os.getpid())
    assert process is not None
    with ProcessHandle(process.pid, process.start_ticks) as handle:
        assert handle.send_signal(0)
    with ProcessHandle(process.pid, process.start_ticks + 1) as handle:
        assert not handle.send_signal(0)
        assert handle.read_info() is None


# ---- ports

TABLE = """  sl  local_address rem_address   st tx_queue rx_queue tr tm->when retrnsmt   uid  timeout inode
   0: 0100007F:1F90 00000000:0000 0A 00000000:00000000 00:00000000 00000000     0        0 4711 1 0000 100 0 0 10 0
   1: 0100007F:1F90 0100007F:C350 01 00000000:00000000 00:00000000 00000000     0        0 4712 1 0000 20 4 30 10 -1
   2: 00000000:0050 00000000:0000 0A 00000000:00000000 00:00000000 00000000     0        0 4713 1 0000 100 0 0 10 0
"""


def test_listening_sockets_of_a_port() -> None:
    assert listening_inodes(TABLE, 8080) == {"4711"}
    assert listening_inodes(TABLE, 80) == {"4713"}
    assert listening_inodes(TABLE, 50_000) == set()
    assert listening_inodes("", 80) == set()


# ---- containers

CONTAINER_ID = "a3b4c5d6e7f8" + "0" * 52


@pytest.mark.parametrize(
    "groups",
    [
        f"0::/system.slice/docker-{CONTAINER_ID}.scope",
        f"12:pids:/docker/{CONTAINER_ID}\n0::/",
        f"0::/machine.slice/libpod-{CONTAINER_ID}.scope/container",
        f"0::/kubepods.slice/kubepods-pod1.slice/cri-containerd-{CONTAINER_ID}.scope",
        f"0::/system.slice/containerd.service/kubepods-pod1.slice:cri-containerd:{CONTAINER_ID}",
    ],
)
def test_control_groups_of_containers(groups: str) -> None:
    assert belongs_to_container(groups, CONTAINER_ID)
    assert container_ids(groups) == {CONTAINER_ID}
    assert not belongs_to_container(groups, "b" * 64)


def test_similar_cgroup_names_are_not_confused() -> None:
    assert belongs_to_container("4:memory:/default/web", "web")
    assert not belongs_to_container("0::/user.slice/web-2.scope", "web")
    assert not belongs_to_container("0::/system.slice/webserver.service", "web")
    assert container_ids("0::/user.slice/" + "f" * 65) == set()
    assert is_in_cgroup("0::/system.slice/a.service/sub", "/system.slice/a.service")
    assert not is_in_cgroup("0::/system.slice/a.service2", "/system.slice/a.service")


class FakeEngineHandler(http.server.BaseHTTPRequestHandler):
    """An HTTP handler that lists containers as Docker and Podman do."""

    answer: bytes = b""

    def do_GET(self) -> None:
        assert self.path == "/containers/json"
        self.send_response(200)
        self.send_header("Content-Length", str(len(self.answer)))
        self.end_headers()
        self.wfile.write(self.answer)

    def address_string(self) -> str:
        return "test"

    def log_message(self, *_: Any) -> None:
        return


@pytest.fixture
def engine(data_dir: Path) -> Iterator[str]:
    """The socket path of a container engine with one container."""
    container_list = [{"Id": CONTAINER_ID, "Names": ["/web"], "State": "running", "ImageID": "sha256:abc"}]
    handler = type("One", (FakeEngineHandler,), {"answer": json.dumps(container_list).encode()})
    socket_path = str(data_dir / "engine.sock")
    with socketserver.UnixStreamServer(socket_path, handler) as server:
        thread = threading.Thread(target=server.serve_forever, kwargs={"poll_interval": 0.02})
        thread.start()
        yield socket_path
        server.shutdown()
        thread.join()


def test_the_image_of_a_container_is_read_from_any_engine_that_answers(
    engine: str, data_dir: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    dead_socket = str(data_dir / "dead.sock")
    socketserver.UnixStreamServer(dead_socket, FakeEngineHandler).server_close()
    monkeypatch.setattr(containers, "ENGINE_SOCKETS", (dead_socket, engine))
    assert containers.read_image_ids() == {CONTAINER_ID: "abc"}


def test_a_container_name_is_resolved_through_the_engine(engine: str, monkeypatch: pytest.MonkeyPatch) -> None:
    assert container_engine.list_engine_containers(engine) == [
        container_engine.RunningContainer(CONTAINER_ID, ("web",))
    ]
    monkeypatch.setattr(containers, "ENGINE_SOCKETS", (engine,))
    groups = {10: f"0::/system.slice/docker-{CONTAINER_ID}.scope", 11: "0::/"}
    monkeypatch.setattr(containers, "read_cgroup_file", lambda pid: groups.get(pid))
    assert containers.container_pids("web", [NGINX, JAVA]) == {10}
    with pytest.raises(NotFound, match="the container db has no process"):
        containers.container_pids("db", [NGINX, JAVA])


def test_a_compose_service_selects_a_container_only_if_it_has_one() -> None:
    labels = {container_engine.COMPOSE_SERVICE_LABEL: "db"}
    running = [container_engine.RunningContainer(name, (name,), labels=labels) for name in ("shop-db-1", "blog-db-1")]
    assert containers.find_container("db", running[:1]).id == "shop-db-1"
    with pytest.raises(Refused) as refusal:
        containers.find_container("db", running)
    assert refusal.value.hint == "use one of blog-db-1, shop-db-1"


def test_an_id_needs_no_engine(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(containers, "ENGINE_SOCKETS", ())
    monkeypatch.setattr(
        containers, "read_cgroup_file", lambda pid: f"0::/docker/{CONTAINER_ID}" if pid == 11 else "0::/"
    )
    assert containers.container_pids(CONTAINER_ID[:12], [NGINX, JAVA]) == {11}
    with pytest.raises(Refused, match="neither Docker nor Podman"):
        containers.container_pids("web", [NGINX, JAVA])


def test_a_malformed_container_list_is_rejected() -> None:
    with pytest.raises(ValueError, match="not a list of containers"):
        container_engine.parse_container_list([{"Names": ["/web"]}])
    with pytest.raises(ValueError, match="not a list of containers"):
        container_engine.parse_container_list([1])


# ---- pods

UID = "1c8a7f0e-2d4b-4f6a-9b3c-5e7d9f1a2b3c"
SLICE = f"kubepods-burstable-pod{UID.replace('-', '_')}.slice"


@pytest.mark.parametrize(
    "groups",
    [
        f"11:memory:/kubepods/burstable/pod{UID}/{CONTAINER_ID}\n1:name=systemd:/kubepods/burstable/pod{UID}/{CONTAINER_ID}",
        f"4:cpu,cpuacct:/kubepods.slice/kubepods-burstable.slice/{SLICE}/cri-containerd-{CONTAINER_ID}.scope",
        f"0::/kubepods.slice/kubepods-pod{UID.replace('-', '_')}.slice/crio-{CONTAINER_ID}.scope",
        f"0::/../../{SLICE}/cri-containerd-{CONTAINER_ID}.scope",  # As seen from a peer's own cgroup namespace.
        f"0::/kubelet.slice/kubelet-kubepods.slice/kubelet-{SLICE}/cri-containerd-{CONTAINER_ID}.scope",
        f"0::/system.slice/containerd.service/{SLICE}:cri-containerd:{CONTAINER_ID}",
        f"9:pids:/docker/{'b' * 64}/kubepods/besteffort/pod{UID}/{CONTAINER_ID}",
    ],
)
def test_the_control_groups_of_a_pod(groups: str) -> None:
    assert pods.parse_pod_uid(groups) == UID


@pytest.mark.parametrize("groups", ["", "0::/", f"0::/docker-{CONTAINER_ID}.scope", f"0::/pod{UID}0/x", "0::/podman/x"])
def test_other_cgroups_belong_to_no_pod(groups: str) -> None:
    assert pods.parse_pod_uid(groups) is None


def test_the_kubelets_mounts_name_the_container() -> None:
    mount = f"9 8 254:1 /var/lib/kubelet/pods/{UID}/containers/web/4f2a /dev/termination-log rw - ext4 /dev/vda1 rw"
    volume = f"7 8 254:1 /var/lib/kubelet/pods/{UID}/volumes/kubernetes.io~empty-dir/a /a rw - ext4 /dev/vda1 rw"
    assert pods.parse_container_name(f"{volume}\n{mount}\n", UID) == "web"
    assert pods.parse_container_name(volume, UID) is None
    assert pods.parse_container_name(mount, CONTAINER_ID[:8]) is None


# ---- documents


def validation_problems(name: str, /, **parameters: object) -> str:
    """Return the validation problems of a fault's invalid parameters as one string."""
    with pytest.raises(InvalidDocument) as raised:
        parse_model_or_raise(FAULTS[name].parameters, parameters)
    return "; ".join(
        f"{problem['found']}, expected {problem['expected']}" for problem in raised.value.details["problems"]
    )


def test_invalid_parameters_are_explained() -> None:
    assert "to select the processes" in validation_problems("process_kill")
    assert "to select the processes" in validation_problems("process_pause")
    assert "to suspend and resume it, use the fault process_pause" in validation_problems(
        "process_kill", name="x", signal="STOP"
    )
    assert "name of a signal" in validation_problems("process_kill", name="x", signal="SIGNOTHING")
    assert "absolute path" in validation_problems("process_kill", pidFile="run/x.pid")
    assert "absolute path" in validation_problems("disk_fill", path="/var/../etc")
    assert "at most 100" in validation_problems("cpu_load", percent=150)
    assert "at most 100" in validation_problems("memory_pressure", percent=150)
    assert "either bytes or percent" in validation_problems("memory_pressure")
    assert "bytes or percent, not both" in validation_problems("disk_fill", path="/x", bytes=2**20, percent=1)
    assert "at least 1048576" in validation_problems("disk_fill", path="/x", bytes=512)
    assert "at least 1048576" in validation_problems("memory_pressure", bytes=512)
    assert "at least 16777216" in validation_problems("disk_fill", path="/x", leaveFreeBytes=0)
    assert "full without" in validation_problems("disk_fill", path="/x", full=True, percent=99)
    assert "at least one of readBytesPerSecond" in validation_problems("disk_throttle", name="x", path="/x")
    assert "either count or a process selector" in validation_problems("file_descriptors")
    assert "either count or a process selector" in validation_problems("file_descriptors", count=1, name="x")
    assert "either unit" in validation_problems("process_restart")
    assert "unit without a process selector" in validation_problems("process_restart", unit="a.service", name="x")
    assert "the command together with" in validation_problems("process_restart", command=["x"])
    assert "plug-in folder" in validation_problems("process_restart", command=["../x"], name="x")
    assert "at least one entry" in validation_problems("process_restart", command=[], name="x")
    assert "full name of a systemd unit" in validation_problems("process_restart", unit="--all")
    assert "unknown field" in validation_problems("cpu_load", cores=1)
    assert "a whole number" in validation_problems("cpu_load", workers="2")


def test_valid_parameters_are_normalized() -> None:
    kill = parse_model_or_raise(ProcessKillParameters, {"name": "x", "signal": "HUP", "port": 80})
    assert kill.signal == "SIGHUP"
    assert kill.label() == "name=x,port=80"
    for name, fault in FAULTS.items():
        if fault.parameters.__module__.endswith(f".{name}"):
            assert parse_model_or_raise(fault.parameters, fault.example).to_document() is not None


def test_a_pid_file_that_is_a_fifo_is_refused_at_once(tmp_path: Path) -> None:
    """Opening a FIFO blocks until there is a writer, and the blocked thread could no longer revert faults."""
    os.mkfifo(tmp_path / "pid")
    with pytest.raises(Refused, match="it is not a regular file"):
        selector.read_pid_file(str(tmp_path / "pid"))


@pytest.mark.root
def test_a_pid_file_of_a_user_names_only_what_that_user_may_signal(tmp_path: Path) -> None:
    (tmp_path / "run").mkdir()
    file = tmp_path / "run" / "pid"
    file.write_text(str(os.getpid()))
    assert selector.read_pid_file(str(file)) == os.getpid()
    os.chown(file, 65534, 65534)
    with pytest.raises(Refused, match="names a process of the user 0, but another user can modify the file"):
        selector.read_pid_file(str(file))
    with subprocess.Popen(["sleep", "60"], user=65534) as other:
        file.write_text(str(other.pid))
        assert selector.read_pid_file(str(file)) == other.pid
        os.chown(file, 0, 0)
        # The file was written before the service switched to another user.
        os.chown(file.parent, 65534, 65534)
        assert selector.read_pid_file(str(file)) == other.pid
        file.unlink()
        (tmp_path / "init").write_text("1")
        file.symlink_to(tmp_path / "init")
        os.lchown(file, 65534, 65534)
        with pytest.raises(Refused, match="names a process of the user 0"):
            selector.read_pid_file(str(file))
        other.kill()


# After clone(CLONE_VFORK | SIGCHLD) the parent blocks as if it waited for a disk, and a SIGSTOP stays pending.
VFORK_SCRIPT = """
import ctypes, os, time
if ctypes.CDLL(None).syscall(56, 0x4000 | 17, 0, 0, 0, 0) == 0:
    os.write(1, b"waits\\n")
    time.sleep(1)
    os._exit(0)
print("goes on", flush=True)
"""


@pytest.mark.skipif(os.uname().machine != "x86_64", reason="the number of a system call")
def test_a_process_with_a_pending_sigstop_is_resumed_too() -> None:
    with subprocess.Popen([sys.executable, "-c", VFORK_SCRIPT], stdout=subprocess.PIPE) as process:
        assert process.stdout is not None
        assert process.stdout.readline() == b"waits\n"
        status = read_process(process.pid)
        assert status is not None
        os.kill(process.pid, signal.SIGSTOP)
        resume({"pid": process.pid, "start": status.start_ticks})
        try:
            assert process.stdout.readline() == b"goes on\n"
        finally:
            process.kill()
