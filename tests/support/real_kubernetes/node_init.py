"""The init process of a node of the test cluster. `local_node.py` starts it in new Linux namespaces.

It gives the node its own files, cgroup mounts and network. Then it reads lines from standard input, each a command as a
JSON array, and keeps these commands running as a service manager would. It exits at the end of its input, which makes
the kernel kill every process of the node. The node therefore cannot outlive the tests, even if they are killed.

Usage: python node_init.py NAME ADDRESS/PREFIX..., in the folder for the node's files.
"""

import contextlib
import json
import os
import select
import socket
import subprocess
import sys
from collections.abc import Sequence
from pathlib import Path
from typing import Final

_POLL_SECONDS: Final = 0.25
"""How often exited processes are collected, and so the shortest time between two starts of a component."""
_KUBELET_SYSCTLS: Final = {
    "kernel/keys/root_maxbytes": 25_000_000,
    "kernel/keys/root_maxkeys": 1_000_000,
    "kernel/panic": 10,
    "kernel/panic_on_oops": 1,
    "vm/overcommit_memory": 1,
    "vm/panic_on_oom": 0,
}
"""The kernel settings that the kubelet changes for the whole machine, unless it finds these values."""


def _run(*command: str | Path) -> None:
    subprocess.run(command, check=True, timeout=60)


def _isolate_files() -> None:
    """Hide the machine's state folders, and keep the kubelet from changing the machine's kernel settings."""
    _run("mount", "-t", "tmpfs", "tmpfs", "/run")
    for path in ("/var/lib", "/var/log"):
        replacement = Path(f".{path}")
        replacement.mkdir(parents=True)
        _run("mount", "--bind", replacement, path)
    for name, value in _KUBELET_SYSCTLS.items():
        replacement = Path("/run") / name.replace("/", ".")
        replacement.write_text(f"{value}\n")
        _run("mount", "--bind", replacement, f"/proc/sys/{name}")


def _mount_cgroups() -> None:
    """Mount each cgroup hierarchy again, so that its root is the root of this cgroup namespace."""
    root = Path("/sys/fs/cgroup")
    is_v2 = (root / "cgroup.controllers").exists()
    _run("umount", "--recursive", root)
    if is_v2:
        _run("mount", "-t", "cgroup2", "cgroup2", root)
        return
    _run("mount", "-t", "tmpfs", "tmpfs", root)
    for line in Path("/proc/self/cgroup").read_text().splitlines():
        controllers = line.split(":")[1]
        if not controllers:  # This is the cgroup v2 hierarchy.
            continue
        mount_point = root / controllers.removeprefix("name=")
        mount_point.mkdir()
        options = f"none,{controllers}" if controllers.startswith("name=") else controllers
        _run("mount", "-t", "cgroup", "-o", options, "cgroup", mount_point)
        if "," in controllers:
            for controller in controllers.split(","):
                (root / controller).symlink_to(mount_point)


def _create_network(interfaces: Sequence[str]) -> None:
    """Give the node its addresses, on a bridge that leads at most to other nodes."""
    settings = {"ipv4/ip_forward": 1, "bridge/bridge-nf-call-iptables": 1}
    if any(":" in interface for interface in interfaces):
        settings |= {"ipv6/conf/all/forwarding": 1, "bridge/bridge-nf-call-ip6tables": 1}
        settings |= {"ipv6/conf/default/accept_dad": 0}  # A new address can then be used at once.
    for name, value in settings.items():
        Path("/proc/sys/net", name).write_text(str(value))
    _run("ip", "link", "set", "lo", "up")
    # Without a MAC address of its own, a bridge takes a new one when it gets a port.
    _run("ip", "link", "add", "eth0", "up", "address", f"02:{os.urandom(5).hex(':')}", "type", "bridge")
    for interface in interfaces:
        _run("ip", "address", "add", interface, "dev", "eth0")
        # Without a route, the kernel would reject a packet for a service before kube-proxy's rules can rewrite it.
        _run("ip", "-6" if ":" in interface else "-4", "route", "add", "default", "dev", "eth0")


def _spawn(command: list[str]) -> int:
    """Start a component whose output goes to `PROGRAM.log`, and return its process ID."""
    log_name = f"{Path(command[0]).name}.log"
    file_actions = [
        (os.POSIX_SPAWN_OPEN, 0, os.devnull, os.O_RDONLY, 0),
        (os.POSIX_SPAWN_OPEN, 1, log_name, os.O_WRONLY | os.O_CREAT | os.O_APPEND, 0o644),
        (os.POSIX_SPAWN_DUP2, 1, 2),
    ]
    return os.posix_spawnp(command[0], command, os.environ, file_actions=file_actions)


def _reap_children() -> list[int]:
    """Collect all children that have exited, including adopted orphans, and return their process IDs."""
    pids = []
    with contextlib.suppress(ChildProcessError):
        while pid := os.waitpid(-1, os.WNOHANG)[0]:
            pids.append(pid)
    return pids


def _supervise() -> None:
    """Start the commands on standard input and restart those that exit, until the input ends."""
    commands_by_pid: dict[int, list[str]] = {}
    with open(0, "rb", buffering=0) as requests:  # A buffer would hide lines from `select`.
        while True:
            due = [commands_by_pid.pop(pid) for pid in _reap_children() if pid in commands_by_pid]
            for command in due:
                commands_by_pid[_spawn(command)] = command
            if select.select([requests], [], [], _POLL_SECONDS)[0]:
                line = requests.readline()
                if not line:
                    return
                command = json.loads(line)
                commands_by_pid[_spawn(command)] = command


def main(name: str, *interfaces: str) -> None:
    """Prepare the node and supervise its components."""
    socket.sethostname(name)
    _isolate_files()
    _mount_cgroups()
    _run("mount", "--make-rshared", "/")  # Pods need this for `mountPropagation`.
    _create_network(interfaces)
    Path("ready").touch()
    _supervise()


if __name__ == "__main__":
    main(*sys.argv[1:])
