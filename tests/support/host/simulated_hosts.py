"""Hosts on one network, made of namespaces, on which a test can follow a guide for root without changing this machine.

Each host has its own name, network, processes and /run. Its changes to /etc, /opt, /usr/local, /var/lib and the
repository go to an overlay. The namespaces have no names, so they end with the shells.
"""

from __future__ import annotations

import contextlib
import os
import re
import shlex
import subprocess
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Final

from tests.support.paths import REPOSITORY_ROOT
from tests.support.processes.shell import Shell

DOMAIN: Final = "example"
_SUBNET: Final = "10.78.0"
_OVERLAID_FOLDERS: Final = ("/etc", "/opt", "/usr/local", "/var/lib", str(REPOSITORY_ROOT))
_UNSHARE: Final = ("unshare", "--net", "--ipc", "--uts", "--mount", "--pid", "--mount-proc", "--kill-child")
_SYSTEMCTL: Final = Path(__file__).with_name("systemctl.sh")


class Host(Shell):
    """Root's shell on a host, in a clone of the repository."""

    def __init__(self, process: subprocess.Popen[bytes], folder: Path) -> None:
        super().__init__(process, folder)
        self.pid = process.pid

    def run_online(self, command: str) -> None:
        """Run a command in the network of this machine, so that it can download packages."""
        self.run(f"nsenter --net=/proc/self/fd/$MACHINE_NETWORK bash -c {shlex.quote(command)}")

    def power_off(self) -> None:
        """Kill all processes of the host at once."""
        self._process.kill()
        self._process.wait(30)


@contextlib.contextmanager
def simulated_hosts(folder: Path, names: Sequence[str]) -> Iterator[list[Host]]:
    """Start a host `NAME.example` for each name. Its `systemctl` only runs the commands of a unit."""
    addresses = {name: f"{_SUBNET}.{number}" for number, name in enumerate(names, 1)}
    with contextlib.ExitStack() as cleanup:
        switch = cleanup.enter_context(_start_shell(folder / "switch"))
        switch.run("ip link add name switch up type bridge")
        hosts = []
        for name, address in addresses.items():
            host = cleanup.enter_context(_start_shell(folder / name))
            _set_up_files(host, name, addresses)
            _call(
                "ip",
                "link",
                "add",
                "wire",
                "netns",
                host.pid,
                "type",
                "veth",
                "peer",
                f"to-{name}",
                "netns",
                switch.pid,
            )
            switch.run(f"ip link set to-{name} master switch up")
            host.run("ip link set lo up", f"ip address add {address}/24 dev wire", "ip link set wire up")
            hosts.append(host)
        yield hosts


@contextlib.contextmanager
def _start_shell(folder: Path) -> Iterator[Host]:
    folder.mkdir()
    environment = {name: value for name, value in os.environ.items() if re.match(r"(?i)PIP_", name)}
    environment |= {"HOME": str(folder), "PATH": "/usr/local/bin:/usr/sbin:/usr/bin", "LANG": "C.UTF-8"}
    with open("/proc/self/ns/net", "rb") as network:
        environment["MACHINE_NETWORK"] = str(network.fileno())
        process = subprocess.Popen(
            [*_UNSHARE, "bash"], env=environment, stdin=subprocess.PIPE, bufsize=0, pass_fds=[network.fileno()]
        )
    with process:
        try:
            yield Host(process, folder)
        finally:
            process.kill()


def _set_up_files(host: Host, name: str, addresses: dict[str, str]) -> None:
    for number, path in enumerate(_OVERLAID_FOLDERS):
        upper = host.folder / f"upper-{number}"
        work = host.folder / f"work-{number}"
        upper.mkdir()
        work.mkdir()
        host.run(f"mount -t overlay overlay -o lowerdir={path},upperdir={upper},workdir={work} {path}")
    # As on Debian, a host's own name resolves to a loopback address.
    entries = [f"{address} {other}.{DOMAIN} {other}" for other, address in (addresses | {name: "127.0.1.1"}).items()]
    host.run(
        "mount -t tmpfs -o mode=755 run /run",
        f"printf '%s\\n' {shlex.join(entries)} >> /etc/hosts",
        f"hostname {name}",
        f"install {_SYSTEMCTL} /usr/local/bin/systemctl",
        f"cd {REPOSITORY_ROOT}",
    )


def _call(*words: object) -> None:
    subprocess.run([str(word) for word in words], check=True, timeout=30)
