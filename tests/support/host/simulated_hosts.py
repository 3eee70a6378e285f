"""Hosts on one network, made of namespaces, on which a test can follow a guide for root without changing this machine.

Each host has its own name, network, processes and /run. Its changes to /etc, /opt, /usr/local, /var/lib and the
repository go to an overlay. The namespaces have no names, so they end with the shells.
"""

import contextlib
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


class Host(Shell):
    """Root's shell on a host, in a clone of the repository."""

    def __init__(self, process: subprocess.Popen[bytes], folder: Path) -> None:
        super().__init__(process, folder)
        self.pid = process.pid

    def power_off(self) -> None:
        """Kill all processes of the host at once."""
        self._process.kill()
        self._process.wait(30)


@contextlib.contextmanager
def simulated_hosts(folder: Path, names: Sequence[str]) -> Iterator[list[Host]]:
    """Start a host `NAME.example` for each name."""
    addresses = addresses_of(names)
    with contextlib.ExitStack() as cleanup:
        switch = cleanup.enter_context(network_switch(folder))
        hosts = []
        for name, address in addresses.items():
            host = cleanup.enter_context(_start_shell(folder / name))
            _set_up_files(host, name, addresses)
            connect(switch, host, host.pid, address)
            hosts.append(host)
        yield hosts


def addresses_of(names: Sequence[str]) -> dict[str, str]:
    """Return the IP address of each host."""
    return {name: f"{_SUBNET}.{number}" for number, name in enumerate(names, 1)}


@contextlib.contextmanager
def network_switch(folder: Path) -> Iterator[Host]:
    """Provide a namespace with a bridge, to which hosts can be connected."""
    with _start_shell(folder / "switch") as switch:
        switch.run("ip link add name switch up type bridge")
        yield switch


def connect(switch: Host, host: Shell, host_pid: int, address: str) -> None:
    """Connect the network namespace of a process to the switch, and give it an address through the host's shell."""
    port = f"to-{host_pid}"
    _call("ip", "link", "add", "wire", "netns", host_pid, "type", "veth", "peer", port, "netns", switch.pid)
    switch.run(f"ip link set {port} master switch up")
    host.run("ip link set lo up", f"ip address add {address}/24 dev wire", "ip link set wire up")


@contextlib.contextmanager
def _start_shell(folder: Path) -> Iterator[Host]:
    folder.mkdir()
    environment = {"HOME": str(folder), "PATH": "/usr/local/bin:/usr/sbin:/usr/bin", "LANG": "C.UTF-8"}
    with subprocess.Popen([*_UNSHARE, "bash"], env=environment, stdin=subprocess.PIPE, bufsize=0) as process:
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
        f"cd {REPOSITORY_ROOT}",
    )


def _call(*words: object) -> None:
    subprocess.run([str(word) for word in words], check=True, timeout=30)
