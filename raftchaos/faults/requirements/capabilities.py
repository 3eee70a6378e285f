"""The features and permissions that faults require of a machine, with a check and a remedy for each.

A check returns a description of what is missing, or None. It attempts the real operation where it can (see `trials`),
because an installed package proves nothing about the kernel or the permissions.

A requirement is checked when it is first asked for. Those that a fault always has, its `needs`, decide at the peer's
start whether the node offers it. Those that depend on the target are asked for when that is resolved, and thus in a dry
run too. A check without a result refuses nothing.
"""

import functools
import os
import time
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Final, NamedTuple

from raftchaos.common.errors import Refused
from raftchaos.common.network.kubernetes import SERVICE_ACCOUNT
from raftchaos.common.subprocesses import spawn
from raftchaos.faults.netstack import tun
from raftchaos.faults.requirements import sample_rules, trials
from raftchaos.faults.requirements.trials import InconclusiveTrialError, has_capability

OBSERVATION_FEATURES: Final = ("ownedTables", "packetLog")
"""The requirements of the `service` probe, besides its permissions."""
_RECHECK_SECONDS: Final = 10.0
"""The time for which an unmet or undecided requirement is remembered. One that is met is never checked again."""


@dataclass(frozen=True, slots=True)
class Requirement:
    """A feature or permission that a fault requires of a machine."""

    name: str
    meaning: str
    """A short description of the requirement for users."""
    remedy: str
    """The action by which an administrator meets the requirement."""
    check: Callable[[], str | None]
    """Returns a description of what is missing, or None. It may raise `InconclusiveTrialError`."""
    also_needed_for: tuple[str, ...] = ()
    """Optional features that also need this requirement, beyond the faults that always need it. Shown to users."""


class Finding(NamedTuple):
    """The result of checking a requirement. The requirement is known to be met if both fields are None."""

    problem: str | None = None
    """A description of what is missing."""
    obstacle: str | None = None
    """The reason why the check had no result."""


_findings: Final[dict[Requirement, tuple[Finding, float]]] = {}
"""The latest finding for each requirement, with its time in `time.monotonic` seconds."""


def examine(name: str) -> Finding:
    """Check a requirement, unless an earlier result still holds. The call may block for some tenths of a second."""
    requirement = REQUIREMENTS[name]
    if requirement in _findings:
        finding, checked_at = _findings[requirement]
        if finding == Finding() or time.monotonic() - checked_at < _RECHECK_SECONDS:
            return finding
    try:
        finding = Finding(problem=requirement.check())
    except InconclusiveTrialError as error:
        finding = Finding(obstacle=str(error))
    _findings[requirement] = (finding, time.monotonic())
    return finding


def check_requirement(name: str) -> str | None:
    """Describe what is missing for a requirement, or return None if nothing is known to be."""
    return examine(name).problem


def unsupported_reason(names: Iterable[str]) -> str | None:
    """Describe the named requirements that are not met, with their remedies. Return None if there are none.

    Raises:
        KeyError: If a name is not in `REQUIREMENTS`.
    """
    return "; ".join(f"{problem} ({remedy})" for problem, remedy in _find_remedies(names).items()) or None


def require(names: Iterable[str], purpose: str) -> None:
    """Raise `Refused` if any of the named requirements is not met. `purpose` completes "this node cannot"."""
    if remedies := _find_remedies(names):
        hint = "; ".join(dict.fromkeys(remedies.values()))
        raise Refused(f"this node cannot {purpose}: {'; '.join(remedies)}", hint=hint)


def _find_remedies(names: Iterable[str]) -> dict[str, str]:
    """Return a remedy for each distinct problem."""
    remedies: dict[str, str] = {}
    for name in names:
        if problem := check_requirement(name):
            remedies.setdefault(problem, REQUIREMENTS[name].remedy)
    return remedies


def _always_met() -> None:
    return None


def _capability_check(*names: str) -> Callable[[], str | None]:
    def check() -> str | None:
        missing = [name for name in names if not has_capability(name)]
        return f"the peer lacks the capability {missing[0]}" if missing else None

    return check


def _program_check(*names: str) -> Callable[[], str | None]:
    """Return a check that at least one of the programs is installed."""
    return lambda: None if any(spawn.find_program(name) for name in names) else f"{' or '.join(names)} is not installed"


def _rules_check(render: Callable[[], sample_rules.Sample]) -> Callable[[], str | None]:
    return functools.partial(trials.try_rules, render)


@functools.cache
def has_netem() -> bool:
    """Return whether to delay packets with netem, the kernel's network emulator, rather than through a TUN device."""
    try:
        return trials.try_netem() is None
    except InconclusiveTrialError:  # Use netem if it is loaded, or is the only chance.
        return Path("/sys/module/sch_netem").exists() or _check_tun_access() is not None


def _check_packet_delay() -> str | None:
    if problem := _program_check("ip")():
        return problem
    if has_netem():
        return trials.try_netem()
    if problem := _check_tun_access() or trials.try_tun_delay():
        return f"netem is not available, and a TUN device cannot replace it: {problem}"
    return None


def _check_tun_access() -> str | None:
    if not has_capability("CAP_NET_RAW"):
        return "the peer lacks the capability CAP_NET_RAW"
    try:
        os.close(os.open(tun.CONTROL_DEVICE, os.O_RDWR | os.O_CLOEXEC))
    except OSError as error:
        return f"the peer cannot open {tun.CONTROL_DEVICE}: {error.strerror}"
    return None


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
_REDIRECTS: Final = "proxy faults with `dependency` or `externalHost`"
_NFT_REMEDY: Final = "install nftables 1.0.2 or later"

REQUIREMENTS: Final[dict[str, Requirement]] = {
    requirement.name: requirement
    for requirement in (
        Requirement(
            "proxy",
            "a proxy that relays the traffic",
            "add one with `raftchaos proxy add`, or intercept calls with `dependency`",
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
            ("faults in the network of a container",),
        ),
        Requirement(
            "kill",
            "the permission to signal processes of other users (CAP_KILL)",
            _CAPABILITY_REMEDY,
            _capability_check("CAP_KILL"),
            ("faults on other users' processes",),
        ),
        Requirement(
            "switchUser",
            "the permission to act as other users (CAP_SETUID and CAP_SETGID)",
            _CAPABILITY_REMEDY,
            _capability_check("CAP_SETUID", "CAP_SETGID"),
            (_REDIRECTS,),
        ),
        Requirement(
            "nftables", "nftables in the kernel, and nft", _NFT_REMEDY, _rules_check(sample_rules.packet_faults)
        ),
        Requirement(
            "socketMatch",
            "rules that select the sockets of a user",
            f"{_NFT_REMEDY}, and the kernel module nft_socket",
            _rules_check(sample_rules.selection_by_user),
            ("faults that select a service by its user",),
        ),
        Requirement(
            "cgroupMatch",
            "rules that select the sockets of a cgroup",
            f"{_NFT_REMEDY}, and Linux 5.13 or later with the module nft_socket",
            _rules_check(sample_rules.selection_by_cgroup),
            ("faults and probes that select a service by its cgroup",),
        ),
        Requirement(
            "ownedTables",
            "nftables tables that end with their process",
            "upgrade to Linux 5.13 or later",
            trials.try_owned_table,
            (_REDIRECTS, "the `service` probe"),
        ),
        Requirement(
            "redirectRules",
            "rules that intercept calls for a proxy",
            f"{_NFT_REMEDY}, and the kernel modules nft_redir, nft_nat, nft_ct and nft_socket",
            _rules_check(sample_rules.redirect),
            (_REDIRECTS,),
        ),
        Requirement(
            "transparentProxy",
            "rules that deliver a pod's connections to a proxy (TPROXY)",
            f"{_NFT_REMEDY}, and the kernel module nft_tproxy",
            _rules_check(sample_rules.inbound_redirect),
            ("proxy faults in front of a pod",),
        ),
        Requirement(
            "packetLog",
            "rules that copy packets to the peer",
            f"{_NFT_REMEDY}, and the kernel modules nft_log, nfnetlink_log and nft_socket",
            _rules_check(sample_rules.observation),
            ("the `service` probe",),
        ),
        Requirement(
            "addressRules",
            "rules that change DNS responses and translate addresses",
            f"{_NFT_REMEDY}, and the kernel module nft_nat",
            _rules_check(sample_rules.address_change),
            ("giving a dependency a new address",),
        ),
        Requirement(
            "socketDestroy",
            "a kernel that can close the connections of other programs",
            "boot a kernel that has CONFIG_INET_DIAG_DESTROY and the module tcp_diag",
            trials.try_closing_connection,
            ("interception of connections that are already open",),
        ),
        Requirement(
            "trafficControl",
            "htb and tbf in the kernel, and tc",
            "install the package iproute2 (on RHEL, iproute-tc), and the kernel modules sch_htb and sch_tbf",
            trials.try_bandwidth_limit,
        ),
        Requirement(
            "packetDelay",
            "iproute2, and netem in the kernel or else Linux 5.17 with /dev/net/tun and CAP_NET_RAW",
            "install the package iproute2 (on RHEL, iproute-tc and kernel-modules-extra), and load sch_netem or tun",
            _check_packet_delay,
        ),
        Requirement(
            "cgroup2",
            "cgroup v2 with the permission to create cgroups",
            "boot with systemd.unified_cgroup_hierarchy=1, and start the peer as root",
            _check_cgroup2,
            ("running each stressor in its own cgroup",),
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
            ("process_restart of a unit",),
        ),
        Requirement("kubernetes", "a Kubernetes node", "apply deploy/kubernetes/nodes", _check_kubernetes),
        Requirement("faketime", "libfaketime", "install the package libfaketime", _check_faketime),
    )
}
"""All requirements, by the names that the faults in `raftchaos.faults.spec.registry` use."""
