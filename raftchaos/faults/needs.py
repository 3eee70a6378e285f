"""The requirements that faults have of a machine, with a check and a remedy for each.

A check returns a description of what is missing, or None. Where that has no side effects, it attempts the real
operation, because an installed package proves nothing about the kernel or the permissions. Results are cached for the
life of the process.
"""

from __future__ import annotations

import functools
import os
import subprocess
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from raftchaos.kubernetes import SERVICE_ACCOUNT
from raftchaos.subprocesses import starting

PROBE_TIMEOUT: Final = 5.0
_CAPABILITIES: Final = {"CAP_KILL": 5, "CAP_NET_ADMIN": 12, "CAP_SYS_ADMIN": 21}
"""The capability numbers from linux/capability.h."""


@dataclass(frozen=True, slots=True)
class Need:
    """A feature or permission that a fault requires of a machine."""

    name: str
    meaning: str
    how: str
    """The action by which an administrator meets the requirement."""
    probe: Callable[[], str | None]
    """Returns a description of what is missing, or None if this machine meets the requirement."""
    serves: str = ""
    """The features that depend on the requirement, apart from the faults that declare it."""


def why_not(names: Sequence[str]) -> str | None:
    """Describe the named requirements that are not met, with their remedies, or return None.

    Raises:
        KeyError: If a name is not in `REQUIREMENTS`.
    """
    unmet = [(NEEDS[name], problem) for name in names if (problem := lacks(name))]
    return "; ".join(f"{problem} ({requirement.how})" for requirement, problem in unmet) or None


@functools.cache
def lacks(name: str) -> str | None:
    """Describe what is missing for a requirement, or return None if it is met."""
    return NEEDS[name].probe()


def has_capability(name: str) -> bool:
    """Return whether this process currently has an effective capability. See capabilities(7)."""
    for line in Path("/proc/self/status").read_text().splitlines():
        if line.startswith("CapEff:"):
            return bool(int(line.split()[1], 16) >> _CAPABILITIES[name] & 1)
    return False


def tried(*command: str) -> str | None:
    """Run a command, and return None if it succeeds, or else a message with its last line of output."""
    try:
        completed = starting.run(command, timeout=PROBE_TIMEOUT)
    except FileNotFoundError:
        return f"{command[0]} is not installed"
    except (OSError, subprocess.TimeoutExpired) as error:
        return f"{command[0]} does not run: {error}"
    output_lines = (
        completed.stderr.strip() or completed.stdout.strip() or f"it ended with exit code {completed.returncode}"
    ).splitlines()
    return None if completed.returncode == 0 else f"{' '.join(command)}: {output_lines[-1]}"


def _nothing() -> None:
    return None


def _capability(name: str) -> Callable[[], str | None]:
    return lambda: None if has_capability(name) else f"the peer lacks the capability {name}"


def _program(*names: str) -> Callable[[], str | None]:
    """Return a check that at least one of the programs is installed."""
    return lambda: None if any(starting.find(name) for name in names) else f"{' or '.join(names)} is not installed"


def _nftables() -> str | None:
    if not has_capability("CAP_NET_ADMIN"):  # The requirement `netAdmin` reports this.
        return _program("nft")()
    return tried("nft", "--check", "add", "table", "inet", "raftchaos")


def _in_own_network(*command: str) -> str | None:
    """Try a command in a new network namespace, so that it does not affect the host.

    Without the permission to create one, this only checks that the program is installed. Other problems then appear at
    injection.
    """
    if not (has_capability("CAP_SYS_ADMIN") and has_capability("CAP_NET_ADMIN")):
        return _program(command[0])()
    return tried("unshare", "--net", *command)


def _netem() -> str | None:
    missing = _traffic_control()
    if missing:
        return missing
    failure = _in_own_network("tc", "qdisc", "add", "dev", "lo", "root", "netem", "delay", "1ms")
    return "this kernel cannot delay packets; use the proxy" if failure else None


def _traffic_control() -> str | None:
    return _in_own_network("tc", "qdisc", "add", "dev", "lo", "root", "tbf", "rate", "1mbit", "burst", "32k", "latency", "1s")  # fmt: skip # noqa: E501


def _cgroup2() -> str | None:
    if not Path("/sys/fs/cgroup/cgroup.controllers").exists():
        return "cgroup v2 is not mounted at /sys/fs/cgroup"
    return None if os.access("/sys/fs/cgroup/cgroup.procs", os.W_OK) else "the peer may not write to /sys/fs/cgroup"


def _io_controller() -> str | None:
    missing = _cgroup2()
    if missing:
        return missing
    controllers = Path("/sys/fs/cgroup/cgroup.controllers").read_text().split()
    return None if "io" in controllers else "the io controller of cgroup v2 is not available"


def _systemd() -> str | None:
    if not Path("/run/systemd/system").is_dir():
        return "this machine does not run systemd"
    return _program("systemctl")()


def _kubernetes() -> str | None:
    return None if (SERVICE_ACCOUNT / "token").exists() else "this is not a pod with a service account"


def faketime_library(directories: Sequence[str] = ("/usr/lib", "/usr/lib64", "/usr/local/lib")) -> str | None:
    """Return the path of libfaketime, or None. Only the usual directories are searched, since the caller blocks."""
    for directory in directories:
        for subdirectory in ("faketime", "*/faketime"):  # Debian inserts the name of the architecture.
            for library in Path(directory).glob(f"{subdirectory}/libfaketime.so.1"):
                return str(library)
    return None


def _faketime() -> str | None:
    return None if faketime_library() else "libfaketime is not installed"


_ROOT: Final = (
    "start the peer as root, or give it the capability: AmbientCapabilities= of its systemd unit, --cap-add of its "
    "container"
)

NEEDS: Final[dict[str, Need]] = {
    need.name: need
    for need in (
        Need("proxy", "a proxy of the node that relays the traffic", "add one with `raftchaos proxy add`", _nothing),
        Need("plugins", "a folder of plug-ins that the peer allows", "start the peer with --plugins DIR", _nothing),
        Need("netAdmin", "the permission to change the network (CAP_NET_ADMIN)", _ROOT, _capability("CAP_NET_ADMIN")),
        Need(
            "sysAdmin",
            "the permission to enter namespaces (CAP_SYS_ADMIN)",
            _ROOT,
            _capability("CAP_SYS_ADMIN"),
            "faults in the network of a container",
        ),
        Need(
            "kill",
            "the permission to signal processes of other users (CAP_KILL)",
            _ROOT,
            _capability("CAP_KILL"),
            "faults of processes of other users",
        ),
        Need("nftables", "nftables in the kernel, and its tool", "install the package nftables", _nftables),
        Need("trafficControl", "tbf in the kernel, and tc", "install the package iproute2", _traffic_control),
        Need(
            "netem",
            "netem in the kernel, and tc",
            "load sch_netem, e.g. from linux-modules-extra",
            _netem,
        ),
        Need(
            "cgroup2",
            "cgroup v2 with the permission to make groups",
            "boot with systemd.unified_cgroup_hierarchy=1, and start the peer as root",
            _cgroup2,
            "control groups of the loads that faults start",
        ),
        Need("ioController", "the io controller of cgroup v2", "enable it in the root's subtree", _io_controller),
        Need(
            "systemd",
            "systemd as the first process",
            "use a command in place of a unit",
            _systemd,
            "process_restart of a unit",
        ),
        Need("kubernetes", "a node of Kubernetes", "apply deploy/kubernetes/nodes", _kubernetes),
        Need("faketime", "libfaketime", "install the package libfaketime", _faketime),
    )
}
"""All requirements, by the names that the faults in `raftchaos.model.faults` use."""
