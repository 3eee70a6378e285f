"""Two network namespaces that are joined by a veth pair, and measurements inside them."""

import json
import os
import select
import subprocess
import sys
import uuid
from pathlib import Path
from typing import Any

from raftchaos.common.subprocesses import spawn

METER_SCRIPT = Path(__file__).with_name("network_meter.py")
PORT = 5000


class TwoHosts:
    """A client and a server namespace with unique names, joined by an interface named `wire`.

    The client, `here`, has the addresses 10.77.0.1 and fd77::1. The server, `there`, has 10.77.0.2 and fd77::2, and
    runs `network_meter.serve`.
    """

    HERE = ("10.77.0.1", "fd77::1")
    THERE = ("10.77.0.2", "fd77::2")

    def __init__(self) -> None:
        suffix = uuid.uuid4().hex[:8]
        self.here = f"rc-{suffix}-a"
        self.there = f"rc-{suffix}-b"
        self._processes: list[subprocess.Popen[bytes]] = []
        self._idle: dict[str, list[subprocess.Popen[bytes]]] = {}
        for name in (self.here, self.there):
            self._call("ip", "netns", "add", name)
        self._call(
            "ip", "link", "add", "wire", "netns", self.here, "type", "veth", "peer", "name", "wire", "netns", self.there
        )
        for name, addresses in ((self.here, self.HERE), (self.there, self.THERE)):
            self._call("ip", "-n", name, "link", "set", "lo", "up")
            self._call("ip", "-n", name, "addr", "add", f"{addresses[0]}/24", "dev", "wire")
            self._call("ip", "-n", name, "addr", "add", f"{addresses[1]}/64", "dev", "wire", "nodad")
            self._call("ip", "-n", name, "link", "set", "wire", "up")
        self.serve(self.there, list(self.THERE))
        for host in self.THERE:  # Neighbor discovery takes a moment after the link is up.
            attempts = 0
            while self.measure("connect", host=host, port=PORT)["outcome"] != "hello":
                attempts += 1
                assert attempts < 20, f"{host} does not answer"

    def serve(self, name: str, hosts: list[str]) -> None:
        """Start a server in a namespace."""
        server = self.start("ip", "netns", "exec", name, sys.executable, str(METER_SCRIPT))
        assert server.stdin is not None
        server.stdin.write(f"{json.dumps(['serve', {'hosts': hosts, 'port': PORT}])}\n".encode())
        server.stdin.flush()
        assert self.line(server) == "ready"

    def start(self, *words: str) -> subprocess.Popen[bytes]:
        """Start a process with piped input and output, which `close` kills."""
        process = subprocess.Popen(words, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        self._processes.append(process)
        return process

    @staticmethod
    def line(process: subprocess.Popen[bytes]) -> str:
        """Read the next line of a process's output."""
        assert process.stdout is not None
        return process.stdout.readline().decode().strip()

    def inside(self, where: str | None = None) -> subprocess.Popen[bytes]:
        """Start an idle process in the client's namespace, or in `where`."""
        process = self.start("ip", "netns", "exec", where or self.here, "sh", "-c", "echo here; exec sleep 300")
        assert self.line(process) == "here"
        return process

    def measure(self, command: str, where: str | None = None, **arguments: Any) -> Any:
        """Run a `network_meter` command in the client's namespace, or in `where`, and return its result.

        The meter process is kept for the next command.
        """
        idle_meters = self._idle.setdefault(where or self.here, [])
        try:
            process = idle_meters.pop()
        except IndexError:  # All meters are busy, or none has been started yet.
            process = self.start("ip", "netns", "exec", where or self.here, sys.executable, str(METER_SCRIPT))
        assert process.stdin is not None
        assert process.stdout is not None
        process.stdin.write(f"{json.dumps([command, arguments])}\n".encode())
        process.stdin.flush()
        assert select.select([process.stdout], [], [], 60)[0], f"{command} does not end"
        result_line = self.line(process)
        assert result_line, f"{command} failed: see the output of the test"
        idle_meters.append(process)
        return json.loads(result_line)

    def look(self, name: str | None = None) -> str:
        """Return a namespace's nftables rules, queuing disciplines, devices, routing rules and routes."""
        namespace = name or self.here
        # The kernel's own routes come and go with a link's addresses.
        script = "tc qdisc show; ls /sys/class/net; ip rule; ip -6 rule; ip route list table all | sed /kernel/d"
        return self.nft(namespace) + self._call("ip", "netns", "exec", namespace, "sh", "-ec", script)

    @property
    def inode(self) -> int:
        """The inode number that identifies the client's namespace."""
        return Path(f"/run/netns/{self.here}").stat().st_ino

    def nft(self, name: str | None = None) -> str:
        """Return the output of `nft list ruleset` in a namespace."""
        return self._call("ip", "netns", "exec", name or self.here, "nft", "list", "ruleset")

    def run(self, *words: str, text: str = "") -> str:
        """Run a command in the client's namespace and return its output."""
        return self._call("ip", "netns", "exec", self.here, *words, text=text)

    def close(self) -> None:
        """Kill all processes and delete both namespaces."""
        for process in self._processes:
            process.kill()
            process.wait()
            for pipe in (process.stdin, process.stdout):
                if pipe is not None:
                    pipe.close()
        self._processes.clear()
        for name in (self.here, self.there):
            subprocess.run(["ip", "netns", "del", name], check=False, capture_output=True)

    @staticmethod
    def _call(*words: str, text: str = "") -> str:
        completed = subprocess.run(words, capture_output=True, text=True, timeout=10, check=False, input=text)
        assert completed.returncode == 0, (words, completed.stderr)
        return completed.stdout


def missing_namespace_requirement() -> str:
    """Return what this machine lacks to create the namespaces, or "" if it lacks nothing."""
    if os.geteuid() != 0:
        return "root, to make network namespaces"
    for name in ("ip", "nft", "tc"):
        if spawn.find_program(name) is None:
            return f"the program {name} (packages iproute2, nftables)"
    return ""
