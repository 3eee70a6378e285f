"""The network of the simulated machines: namespaces on one bridge, which has a namespace of its own.

Nothing is visible from outside, because the veth pairs are created inside the namespaces. Their names contain the
test's process ID. The creator of a `Network` must close it.
"""

import contextlib
import ctypes
import os
import subprocess
from collections.abc import Iterable, Iterator

import psutil

SUBNET = "10.99.0."
CLONE_NEWNET = 0x40000000
BLOCKADE = "nemesis"
_libc = ctypes.CDLL(None, use_errno=True)


def run(*arguments: str, text: str | None = None) -> str:
    """Run a command and return its output. Raise AssertionError with its message if it fails."""
    process = subprocess.run(arguments, input=text, capture_output=True, text=True, timeout=20)
    if process.returncode:
        raise AssertionError(f"{' '.join(arguments)} failed: {process.stderr.strip() or process.stdout.strip()}")
    return process.stdout


def enter(namespace: str) -> None:
    """Move this thread into a namespace, with every socket and process that it creates from now on."""
    fd = os.open(f"/run/netns/{namespace}", os.O_RDONLY | os.O_CLOEXEC)
    try:
        if _libc.setns(fd, CLONE_NEWNET):
            raise OSError(ctypes.get_errno(), f"cannot enter the namespace {namespace}")
    finally:
        os.close(fd)


@contextlib.contextmanager
def inside(namespace: str) -> Iterator[None]:
    """Run the block with this thread in a namespace, and return to the previous one afterwards."""
    previous_fd = os.open("/proc/thread-self/ns/net", os.O_RDONLY | os.O_CLOEXEC)
    try:
        enter(namespace)
        yield
    finally:
        if _libc.setns(previous_fd, CLONE_NEWNET):
            raise OSError(ctypes.get_errno(), f"cannot leave the namespace {namespace}")
        os.close(previous_fd)


def pids_in(namespace: str) -> list[int]:
    """Return the processes in a namespace, except this one."""
    return [pid for pid in map(int, run("ip", "netns", "pids", namespace).split()) if pid != os.getpid()]


class Network:
    """`count` namespaces, numbered from 1, with the addresses 10.99.0.1, 10.99.0.2, … and a bridge between them."""

    def __init__(self, count: int) -> None:
        self.prefix = f"raftchaos-{os.getpid()}"
        self.bridge = f"{self.prefix}-bridge"
        self.numbers = range(1, count + 1)
        self._namespaces: list[str] = []
        try:
            self._make(self.bridge)
            run("ip", "-n", self.bridge, "link", "add", "br0", "type", "bridge")
            run("ip", "-n", self.bridge, "link", "set", "br0", "up")
            for number in self.numbers:
                self._join(number)
        except BaseException:
            self.close()
            raise

    def _make(self, name: str) -> None:
        run("ip", "netns", "add", name)
        self._namespaces.append(name)
        run("ip", "-n", name, "link", "set", "lo", "up")

    def _join(self, number: int) -> None:
        name = self.namespace(number)
        port = f"port{number}"
        self._make(name)
        run("ip", "-n", self.bridge, "link", "add", port, "type", "veth", "peer", "name", "eth0", "netns", name)
        run("ip", "-n", self.bridge, "link", "set", port, "master", "br0", "up")
        run("ip", "-n", name, "address", "add", f"{self.address(number)}/24", "dev", "eth0")
        run("ip", "-n", name, "link", "set", "eth0", "up")

    def namespace(self, number: int) -> str:
        """Return the name of a machine's namespace."""
        return f"{self.prefix}-{number}"

    @staticmethod
    def address(number: int) -> str:
        """Return a machine's IP address."""
        return f"{SUBNET}{number}"

    # ---- partitions

    def block(self, receiver: int, senders: Iterable[int]) -> None:
        """Make a machine drop all incoming packets from these senders."""
        addresses = ", ".join(self.address(sender) for sender in sorted(senders))
        self._nft(
            receiver,
            f"table inet {BLOCKADE} {{\n"
            f"  chain arriving {{ type filter hook input priority 0; ip saddr {{ {addresses} }} drop; }}\n}}\n",
        )

    def unblock(self, receiver: int) -> None:
        """Make a machine accept packets from all senders again."""
        self._nft(receiver, f"table inet {BLOCKADE}\ndelete table inet {BLOCKADE}\n")

    def _nft(self, number: int, rules: str) -> None:
        run("ip", "netns", "exec", self.namespace(number), "nft", "-f", "-", text=rules)

    # ---- leftovers

    def left_behind(self, number: int) -> list[str]:
        """Return the nftables rules and queueing disciplines that a machine did not have at its creation."""
        rules = run("ip", "netns", "exec", self.namespace(number), "nft", "list", "ruleset").strip()
        disciplines = run("tc", "-n", self.namespace(number), "qdisc", "show").splitlines()
        return [*([rules] if rules else []), *(line for line in disciplines if " noqueue " not in f"{line} ")]

    def close(self) -> None:
        """End every process in the namespaces, and remove them."""
        for name in reversed(self._namespaces):
            with contextlib.suppress(AssertionError):
                for process in _processes(pids_in(name)):
                    with contextlib.suppress(psutil.NoSuchProcess):
                        process.kill()
                        process.wait(5)
            with contextlib.suppress(AssertionError):
                run("ip", "netns", "delete", name)
        self._namespaces = []


def _processes(pids: Iterable[int]) -> Iterator[psutil.Process]:
    for pid in pids:
        with contextlib.suppress(psutil.NoSuchProcess):
            yield psutil.Process(pid)
