"""A host made of namespaces, on which real systemd runs a peer with the shipped unit, unchanged.

The host has one processor, 2 GiB of memory, and a small ext4 volume at /srv, so faults cannot exhaust this machine. A
second network namespace stands for the other machines. systemd sees only the units that a test installs.
"""

import contextlib
import os
import shlex
import subprocess
import sys
import uuid
from collections.abc import Iterator
from pathlib import Path
from typing import Final

import psutil

from raftchaos.faults.machine import cgroups
from tests.support.paths import REPOSITORY_ROOT
from tests.support.processes.cluster_driver import wait_until
from tests.support.processes.shell import Shell
from tests.support.requirements import require, require_programs

NODE: Final = "host"
REMOTE_ADDRESS: Final = "10.79.0.2"
"""The address of the other machines, whose services run in the network namespace `remote`."""
PLUGINS: Final = "/etc/raftchaos/plugins"
_SYSTEMD: Final = "/lib/systemd/systemd"
_SAMPLE_SERVICES: Final = REPOSITORY_ROOT / "tests/support/services/host_services.py"
_VOLUME_BYTES: Final = 400 * 1024**2
_MEMORY_BYTES: Final = 2 * 1024**3
_CPU_PRIORITY_FACTOR: Final = 100
"""The host's CPU weight relative to the default, so that other tests leave it nearly all of its processor."""
_NAMESPACES: Final = ("--ipc", "--mount", "--net", "--pid", "--uts")
_ENVIRONMENT: Final = {"HOME": "/run", "PATH": "/usr/local/bin:/usr/sbin:/usr/bin", "LANG": "C.UTF-8"}
_TARGETS: Final = ("basic", "sysinit", "shutdown", "network-online")


class SystemdHost(Shell):
    """Root's shell on the host. With `systemd_host`, the output of each unit is in `UNIT.log` in the shell's folder."""

    def __init__(self, process: subprocess.Popen[bytes], folder: Path, systemd: psutil.Process) -> None:
        super().__init__(process, folder)
        self.systemd = systemd

    def power_off(self) -> None:
        """Kill systemd, upon which the kernel kills all other processes of the host."""
        with contextlib.suppress(psutil.NoSuchProcess):
            self.systemd.kill()

    def write(self, path: str, text: str, mode: int = 0o644) -> None:
        """Create a file on the host."""
        self.run(f"printf %s {shlex.quote(text)} > {path} && chmod {mode:o} {path}")

    def start_service(self, name: str, *arguments: str, port: int = 8000, settings: str = "") -> None:
        """Run a service of `host_services.py` as a unit, and wait until it listens. `settings` go into `[Service]`."""
        command = shlex.join([sys.executable, str(_SAMPLE_SERVICES), str(port), *arguments])
        self.start_unit(name, command, f"Type=notify\n{settings}")

    def start_unit(self, name: str, command: str, settings: str = "") -> None:
        """Run a command as a unit. `settings` go into `[Service]`."""
        unit = f"[Service]\nExecStart={command}\nRestart=always\n{settings}\n"
        self.write(f"/etc/systemd/system/{name}.service", unit)
        self.run("systemctl daemon-reload", f"systemctl restart {name}")

    def start_remote_service(self, name: str, *arguments: str, port: int = 8000) -> None:
        """Run a service of `host_services.py` at `REMOTE_ADDRESS`."""
        self.start_service(name, *arguments, port=port, settings="NetworkNamespacePath=/run/netns/remote")


@contextlib.contextmanager
def systemd_host(folder: Path) -> Iterator[SystemdHost]:
    """Boot a host and wait until its peer is ready. Afterwards, end all of its processes."""
    with booted_host(folder, owns_processor=True) as host:
        host.write("/etc/systemd/system/service.d/log.conf", f"[Service]\nStandardOutput=append:{folder}/%N.log\n")
        _connect_remote_network(host)
        _start_peer(host)
        yield host


@contextlib.contextmanager
def booted_host(folder: Path, *, owns_processor: bool) -> Iterator[SystemdHost]:
    """Boot a host without raftchaos and without a network. Afterwards, end all of its processes.

    Args:
        owns_processor: Whether the host runs on one processor, on which it takes precedence over other programs.
    """
    require(os.geteuid() == 0, "the rights of root, to run systemd in namespaces")
    require(Path(_SYSTEMD).exists(), "the program systemd (install the package systemd)")
    require_programs("mkfs.ext4", "ip", "nft", "curl", "setpriv", "stress-ng")
    _prepare_files(folder)
    processors = {max(os.sched_getaffinity(0))} if owns_processor else os.sched_getaffinity(0)
    with (
        _limited_cgroups(_CPU_PRIORITY_FACTOR if owns_processor else 1) as cgroup_by_controller,
        _boot(folder, cgroup_by_controller, processors) as systemd_pid,
    ):
        enter = ["nsenter", "--cgroup", *_NAMESPACES, f"--target={systemd_pid}", "bash"]
        with subprocess.Popen(enter, env=_ENVIRONMENT, stdin=subprocess.PIPE, bufsize=0) as shell:
            host = SystemdHost(shell, folder, psutil.Process(systemd_pid))
            try:
                host.run(f"cd {folder}")
                yield host
            finally:
                host.power_off()
    (folder / "volume").unlink()


def _prepare_files(folder: Path) -> None:
    with (folder / "volume").open("wb") as image:
        os.posix_fallocate(image.fileno(), 0, _VOLUME_BYTES)
    subprocess.run(["mkfs.ext4", "-q", "-E", "nodiscard", folder / "volume"], check=True, timeout=60)
    units = folder / "units"
    (units / "service.d").mkdir(parents=True)
    for target in _TARGETS:
        (units / f"{target}.target").write_text("[Unit]\nDefaultDependencies=no\n")


@contextlib.contextmanager
def _limited_cgroups(cpu_priority: int) -> Iterator[dict[str, Path]]:
    """Create the host's cgroups, and return them by controller. The host's systemd manages the unified one."""
    name = f"raftchaos-host-{uuid.uuid4().hex[:8]}"
    unified_root = cgroups.unified_mount_point()
    require(unified_root is not None, "a mount of cgroup v2, which may be beside those of v1")
    assert unified_root is not None
    unified = unified_root / name
    if "memory" in (unified_root / "cgroup.controllers").read_text().split():
        (unified_root / "cgroup.subtree_control").write_text("+cpu +io +memory")
        cpu = unified
        memory = unified
        settings = {cpu / "cpu.weight": 100 * cpu_priority, memory / "memory.max": _MEMORY_BYTES}
    else:
        cpu = cgroups.cgroup_ancestry("cpu")[0] / name
        memory = cgroups.cgroup_ancestry("memory")[0] / name
        settings = {cpu / "cpu.shares": 1024 * cpu_priority, memory / "memory.limit_in_bytes": _MEMORY_BYTES}
    with contextlib.ExitStack() as cleanup:
        for cgroup in {unified, cpu, memory}:
            cgroup.mkdir()
            cleanup.callback(_remove_cgroup_tree, cgroup)
        for file, value in settings.items():
            file.write_text(str(value))
        yield {cgroups.UNIFIED: unified, "cpu": cpu, "memory": memory}


def _remove_cgroup_tree(top: Path) -> None:
    def is_removed() -> bool:
        with contextlib.suppress(OSError):  # A cgroup is busy until its killed processes have exited.
            for folder, _, _ in os.walk(top, topdown=False):
                os.rmdir(folder)
        return not top.exists()

    wait_until(is_removed, 60, f"{top} is removed")


@contextlib.contextmanager
def _boot(folder: Path, cgroup_by_controller: dict[str, Path], processors: set[int]) -> Iterator[int]:
    """Start systemd in new namespaces, and return its PID on this machine once it accepts commands."""
    cpu_list = ",".join(map(str, processors))
    unshare = ["unshare", *_NAMESPACES, "--mount-proc", "--kill-child"]
    script = Path(__file__).with_name("boot_systemd.sh")
    boot = shlex.join(["unshare", "--cgroup", "bash", str(script), str(folder), str(cgroup_by_controller["memory"])])
    # Only PID 1 joins the cgroups, because systemd cannot enable controllers beside a process that it does not see.
    join_cgroups = [f"echo $$ > {cgroup}/cgroup.procs" for cgroup in cgroup_by_controller.values()]
    first_process = ["sh", "-c", " && ".join([*join_cgroups, f"exec {boot}"])]
    command = ["setpriv", "--pdeathsig", "KILL", "taskset", "--cpu-list", cpu_list, *unshare, *first_process]
    with subprocess.Popen(command, env=_ENVIRONMENT, stdin=subprocess.DEVNULL) as process:

        def ready_systemd_pid() -> int | None:
            if process.poll() is not None:
                raise RuntimeError(f"the host did not boot: exit code {process.returncode}")
            for child in psutil.Process(process.pid).children():
                if child.name() == "systemd" and Path(f"/proc/{child.pid}/root/run/systemd/private").exists():
                    return child.pid
            return None

        try:
            yield wait_until(ready_systemd_pid, 120, "systemd has started")
        finally:
            process.kill()


def _connect_remote_network(host: SystemdHost) -> None:
    host.run(
        "ip netns add remote",
        "ip link add wire type veth peer name wire netns remote",
        "ip address add 10.79.0.1/24 dev wire && ip link set wire up",
        f"ip -n remote address add {REMOTE_ADDRESS}/24 dev wire && ip -n remote link set wire up",
        f"echo nameserver {REMOTE_ADDRESS} > /etc/resolv.conf",
    )


def _start_peer(host: SystemdHost) -> None:
    """Put the program under test and its settings where the unit expects them, and start the unit."""
    host.run(f"mkdir -p {PLUGINS}", f"cp {REPOSITORY_ROOT}/deploy/systemd/raftchaos.service /etc/systemd/system")
    program = f'#!/bin/sh\nPYTHONPATH={REPOSITORY_ROOT} exec {sys.executable} -m raftchaos.cli.main "$@"\n'
    host.write("/usr/bin/raftchaos", program, 0o755)
    host.write("/etc/raftchaos/peer.yaml", f"name: {NODE}\nplugins: {PLUGINS}\n")
    host.run("systemctl daemon-reload", "systemctl start raftchaos")
    wait_until(lambda: host.attempt("raftchaos status --wait").exit_code == 0, 180, "the peer is ready", 1)
