"""The features and permissions that faults require of a machine, with a check and a remedy for each.

A check returns a description of what is missing, or None. A check attempts the real operation whenever it can do so
without side effects, because an installed package proves nothing about the kernel or the permissions. Results are
cached for the life of the process.
"""

from __future__ import annotations

import contextlib
import functools
import os
import subprocess
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from raftchaos.common.network.kubernetes import SERVICE_ACCOUNT
from raftchaos.common.subprocesses import spawn
from raftchaos.faults.network import netns, tun

CHECK_TIMEOUT_SECONDS: Final = 5.0
_CAPABILITY_BITS: Final = {
    "CAP_KILL": 5,
    "CAP_SETGID": 6,
    "CAP_SETUID": 7,
    "CAP_NET_ADMIN": 12,
    "CAP_NET_RAW": 13,
    "CAP_SYS_ADMIN": 21,
}
"""The capability numbers from linux/capability.h."""


@dataclass(frozen=True, slots=True)
class Requirement:
    """A feature or permission that a fault requires of a machine."""

    name: str
    meaning: str
    """A short description of the requirement for users."""
    remedy: str
    """The action by which an administrator meets the requirement."""
    check: Callable[[], str | None]
    """Returns a description of what is missing, or None if this machine meets the requirement."""
    also_needed_for: str | None = None
    """Optional features that also need this requirement, beyond the faults that always need it. Shown to users."""


def unsupported_reason(names: Sequence[str]) -> str | None:
    """Describe the named requirements that are not met, with their remedies. Return None if all are met.

    Raises:
        KeyError: If a name is not in `REQUIREMENTS`.
    """
    unmet = [(REQUIREMENTS[name], problem) for name in names if (problem := check_requirement(name))]
    return "; ".join(f"{problem} ({requirement.remedy})" for requirement, problem in unmet) or None


@functools.cache
def check_requirement(name: str) -> str | None:
    """Describe what is missing for a requirement, or return None if it is met."""
    return REQUIREMENTS[name].check()


def has_capability(name: str) -> bool:
    """Return whether a Linux capability is in this process's effective set. See capabilities(7)."""
    for line in Path("/proc/self/status").read_text().splitlines():
        if line.startswith("CapEff:"):
            effective_mask = int(line.split()[1], 16)
            return bool(effective_mask & (1 << _CAPABILITY_BITS[name]))
    return False


def try_command(*command: str) -> str | None:
    """Run a command. Return None if it succeeds, or else an error message with the command's last line of output."""
    try:
        completed = spawn.run(command, timeout=CHECK_TIMEOUT_SECONDS)
    except FileNotFoundError:
        return f"{command[0]} is not installed"
    except (OSError, subprocess.TimeoutExpired) as error:
        return f"cannot run {command[0]}: {error}"
    if completed.returncode == 0:
        return None
    output = completed.stderr.strip() or completed.stdout.strip() or f"exit code {completed.returncode}"
    return f"{' '.join(command)}: {output.splitlines()[-1]}"


def _always_met() -> None:
    return None


def _capability_check(name: str) -> Callable[[], str | None]:
    return lambda: None if has_capability(name) else f"the peer lacks the capability {name}"


def _program_check(*names: str) -> Callable[[], str | None]:
    """Return a check that at least one of the programs is installed."""
    return lambda: None if any(spawn.find_program(name) for name in names) else f"{' or '.join(names)} is not installed"


def _check_nftables() -> str | None:
    # `nft --check` needs CAP_NET_ADMIN. If that is missing, the separate requirement `netAdmin` reports it.
    if not has_capability("CAP_NET_ADMIN"):
        return _program_check("nft")()
    return try_command("nft", "--check", "add", "table", "inet", "raftchaos")


def _try_in_new_netns(*command: str) -> str | None:
    """Try a command in a new network namespace, so that it does not affect the host.

    If this process lacks the permission to create a namespace, the function only checks that the program is installed.
    Any other problem is then detected only when a fault is injected.
    """
    if not (has_capability("CAP_SYS_ADMIN") and has_capability("CAP_NET_ADMIN")):
        return _program_check(command[0])()
    try:
        return netns.call_in_empty_namespace(lambda: try_command(*command))
    except netns.CommandError as error:
        return str(error)


@functools.cache
def has_netem() -> bool:
    """Return whether to delay packets with netem, the kernel's network emulator, rather than through a TUN device."""
    if _try_in_new_netns("tc", "qdisc", "add", "dev", "lo", "root", "netem", "delay", "1ms"):
        return False
    # Without CAP_SYS_ADMIN, netem was not really tried. It is then used if it is loaded or is the only chance.
    return has_capability("CAP_SYS_ADMIN") or Path("/sys/module/sch_netem").exists() or _check_tun() is not None


def _check_packet_delay() -> str | None:
    problem = None if has_netem() else _check_tun()
    if problem:
        return f"netem is not available, and a TUN device cannot replace it: {problem}"
    return _program_check("ip")()


def _check_tun() -> str | None:
    if not has_capability("CAP_NET_RAW"):
        return "the peer lacks the capability CAP_NET_RAW"
    if not os.access(tun.CONTROL_DEVICE, os.R_OK | os.W_OK):
        return f"the peer cannot open {tun.CONTROL_DEVICE}"
    if not has_capability("CAP_SYS_ADMIN"):
        return None
    try:
        with contextlib.ExitStack() as stack:
            netns.call_in_empty_namespace(lambda: tun.attach(stack, "raftchaos", "lo", {1: 0}))
    except (OSError, netns.CommandError) as error:
        return str(error)
    return None


def _check_traffic_control() -> str | None:
    return _try_in_new_netns("tc", "qdisc", "add", "dev", "lo", "root", "tbf", "rate", "1mbit", "burst", "32k", "latency", "1s")  # fmt: skip # noqa: E501


def _check_cgroup2() -> str | None:
    if not Path("/sys/fs/cgroup/cgroup.controllers").exists():
        return "cgroup v2 is not mounted at /sys/fs/cgroup"
    return None if os.access("/sys/fs/cgroup/cgroup.procs", os.W_OK) else "the peer may not write to /sys/fs/cgroup"


def _check_io_controller() -> str | None:
    problem = _check_cgroup2()
    if problem:
        return problem
    controllers = Path("/sys/fs/cgroup/cgroup.controllers").read_text().split()
    return None if "io" in controllers else "the io controller of cgroup v2 is not available"


def _check_systemd() -> str | None:
    if not Path("/run/systemd/system").is_dir():
        return "this machine does not run systemd"
    return _program_check("systemctl")()


def _check_kubernetes() -> str | None:
    return None if (SERVICE_ACCOUNT / "token").exists() else "this is not a pod with a service account"


def faketime_library(directories: Sequence[str] = ("/usr/lib", "/usr/lib64", "/usr/local/lib")) -> str | None:
    """Return the path of libfaketime, or None. To keep this fast, only the usual directories are searched."""
    for directory in directories:
        # Debian adds a directory level, such as x86_64-linux-gnu.
        for subdirectory in ("faketime", "*/faketime"):
            for library in Path(directory).glob(f"{subdirectory}/libfaketime.so.1"):
                return str(library)
    return None


def _check_faketime() -> str | None:
    return None if faketime_library() else "libfaketime is not installed"


_CAPABILITY_REMEDY: Final = (
    "start the peer as root, or give it the capability with AmbientCapabilities= in its systemd unit or --cap-add for "
    "its container"
)

REQUIREMENTS: Final[dict[str, Requirement]] = {
    requirement.name: requirement
    for requirement in (
        Requirement(
            "proxy",
            "a proxy that relays the traffic",
            "add one with `raftchaos proxy add`, or redirect calls with `dependency`",
            _always_met,
        ),
        Requirement(
            "plugins", "a plug-in folder configured on the peer", "start the peer with --plugins DIR", _always_met
        ),
        Requirement(
            "netAdmin",
            "the permission to change the network (CAP_NET_ADMIN)",
            _CAPABILITY_REMEDY,
            _capability_check("CAP_NET_ADMIN"),
        ),
        Requirement(
            "sysAdmin",
            "the permission to enter namespaces (CAP_SYS_ADMIN)",
            _CAPABILITY_REMEDY,
            _capability_check("CAP_SYS_ADMIN"),
            "faults in the network of a container",
        ),
        Requirement(
            "kill",
            "the permission to signal processes of other users (CAP_KILL)",
            _CAPABILITY_REMEDY,
            _capability_check("CAP_KILL"),
            "faults on other users' processes",
        ),
        Requirement("nftables", "nftables in the kernel, and nft", "install the package nftables", _check_nftables),
        Requirement(
            "trafficControl", "tbf in the kernel, and tc", "install the package iproute2", _check_traffic_control
        ),
        Requirement(
            "packetDelay",
            "iproute2, and netem in the kernel or else Linux 5.17 with /dev/net/tun and CAP_NET_RAW",
            "install the package iproute2, and load sch_netem or tun",
            _check_packet_delay,
        ),
        Requirement(
            "cgroup2",
            "cgroup v2 with the permission to create cgroups",
            "boot with systemd.unified_cgroup_hierarchy=1, and start the peer as root",
            _check_cgroup2,
            "running each stressor in its own cgroup",
        ),
        Requirement(
            "ioController",
            "the io controller of cgroup v2",
            "enable it in the root cgroup.subtree_control",
            _check_io_controller,
        ),
        Requirement(
            "systemd",
            "systemd as the first process",
            "use a command in place of a unit",
            _check_systemd,
            "process_restart of a unit",
        ),
        Requirement("kubernetes", "a Kubernetes node", "apply deploy/kubernetes/nodes", _check_kubernetes),
        Requirement("faketime", "libfaketime", "install the package libfaketime", _check_faketime),
    )
}
"""All requirements, by the names that the faults in `raftchaos.faults.spec.registry` use."""
