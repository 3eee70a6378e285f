"""Preflight checks that show whether a peer can run here, and which faults it cannot inject.

The checks need no running peer and change nothing.
"""

import ctypes
import os
import platform
import re
import subprocess
from collections.abc import Iterator
from importlib import metadata
from pathlib import Path
from typing import Final, Literal

from msgspec.structs import replace

from raftchaos.common.errors import HostEnvironmentError
from raftchaos.common.identity.private_files import check_directory_writers
from raftchaos.common.network.address import parse_address
from raftchaos.common.records.record import Record
from raftchaos.common.subprocesses import sandbox
from raftchaos.common.system import portability
from raftchaos.faults.requirements import capabilities
from raftchaos.faults.spec.registry import FAULTS
from raftchaos.node.config import PeerSettings
from raftchaos.node.data_directory import disk_space_problems
from raftchaos.peer.local.ports import listening_programs
from raftchaos.proxy.catalog import ALL_PROXY_FAULTS

CheckState = Literal["ok", "limited", "failed"]

_TIME_ERROR: Final = 5
"""The return value of adjtimex(2) for a clock that is not synchronized."""
_TIMEX_BUFFER_BYTES: Final = 512
"""A buffer size that is larger than `struct timex` on every architecture."""


class PreflightCheck(Record, frozen=True):
    """The result of one preflight check."""

    name: str
    state: CheckState
    """The result. `limited` means that a peer can run but lacks a feature, and `failed` means that it cannot run."""
    observed: str
    """A description of what the check observed."""
    unavailable_features: tuple[str, ...] = ()
    """The features that do not work."""
    fix: str = ""
    """Advice on how to fix the problem."""


def check_machine(settings: PeerSettings, running: bool) -> Iterator[PreflightCheck]:
    """Run the checks for a peer with these settings. The data directory is checked separately, by `check_disk`.

    Args:
        running: Whether the peer is already running. If so, the ports are not checked, because the peer is using them.
    """
    yield _check_python()
    if not running:
        yield _check_ports(settings)
    if not portability.IS_LINUX:
        yield from _checks_without_linux()
        return
    yield _check_clock()
    yield _check_sandbox()
    yield from _check_capabilities()


def _checks_without_linux() -> Iterator[PreflightCheck]:
    """Report the features that only Linux has."""
    host_faults = tuple(name for name in FAULTS if name not in ALL_PROXY_FAULTS)
    features_by_check = {
        "host faults": host_faults,
        "capture": ("finding the dependencies of a command without configured proxies",),
        "sandbox": ("serving other users or machines",),
    }
    for name, features in features_by_check.items():
        yield PreflightCheck(name, "limited", "needs Linux", features, "use a Linux container or virtual machine")


def _check_python() -> PreflightCheck:
    versions = f"{platform.python_version()} on {platform.system()} {platform.release()}"
    missing_packages = []
    for requirement in metadata.requires("raftchaos") or []:
        name = re.split(r"[^A-Za-z0-9._-]", requirement)[0]
        try:
            if "extra ==" not in requirement:
                metadata.version(name)
        except metadata.PackageNotFoundError:
            missing_packages.append(name)
    if missing_packages:
        return PreflightCheck(
            "Python",
            "failed",
            f"{versions}, without {', '.join(missing_packages)}",
            ("peers",),
            "pip install raftchaos",
        )
    return PreflightCheck("Python", "ok", versions)


def check_disk(data_dir: Path) -> PreflightCheck:
    """Check that a peer can store its data in `data_dir`, or can create that directory."""
    existing_path = next(path for path in (data_dir, *data_dir.parents) if os.path.exists(path))
    fix = "choose another folder with --data-dir, or free up disk space"
    try:
        if existing_path == data_dir:
            check_directory_writers(existing_path)
        problems = disk_space_problems(existing_path)
        if not os.access(existing_path, os.W_OK | os.X_OK):
            problems.append(f"this user may not write to {existing_path}")
    except HostEnvironmentError as error:
        problems = [error.message]
        fix = str(error.hint)
    except OSError as error:
        problems = [f"cannot check {existing_path}: {error.strerror}"]
    if problems:
        return PreflightCheck("data directory", "failed", "; ".join(problems), ("peers",), fix)
    return PreflightCheck("data directory", "ok", str(data_dir))


def _check_ports(settings: PeerSettings) -> PreflightCheck:
    proxy_addresses = [listen for _name, listen, *_ in settings.proxies]
    addresses = [settings.listen, settings.raft_listen, *proxy_addresses]
    addresses += [settings.toxiproxy_listen] if settings.toxiproxy_listen else []
    program_by_port = listening_programs()
    port_by_address = {address: parse_address(address, any_port=True)[1] for address in addresses}
    conflicts = [
        f"{program_by_port[port] or 'another program'} is using {address}"
        for address, port in port_by_address.items()
        if port in program_by_port
    ]
    if conflicts:
        fix = "stop that program, or choose other ports with --listen, --raft-listen and in the config file"
        return PreflightCheck("ports", "failed", "; ".join(conflicts), ("peers",), fix)
    return PreflightCheck("ports", "ok", f"{', '.join(addresses)}: free")


def _check_clock() -> PreflightCheck:
    """Check whether the kernel considers its clock synchronized."""
    if ctypes.CDLL(None).adjtimex(ctypes.create_string_buffer(_TIMEX_BUFFER_BYTES)) != _TIME_ERROR:
        return PreflightCheck("clock", "ok", "synchronised")
    affected = ("schedules and certificates, once the clock is wrong",)
    return PreflightCheck("clock", "limited", "not synchronised", affected, "start a time service, such as chrony")


def _check_sandbox() -> PreflightCheck:
    """Check which isolation mechanisms work, by sandboxing a child process in the same way as a peer does."""
    try:
        errors_by_mechanism = sandbox.detect_protections()
    except (OSError, subprocess.TimeoutExpired, ValueError) as error:
        errors_by_mechanism = {"all": str(error)}
    missing_mechanisms = [f"{mechanism} ({reason})" for mechanism, reason in errors_by_mechanism.items() if reason]
    if not missing_mechanisms:
        return PreflightCheck("sandbox", "ok", ", ".join(errors_by_mechanism))
    affected = ("full isolation of probes, hooks, loads and notifiers",)
    return PreflightCheck(
        "sandbox",
        "limited",
        f"without {', '.join(missing_mechanisms)}",
        affected,
        "docs/guides/security.md, The sandbox",
    )


def _check_capabilities() -> Iterator[PreflightCheck]:
    """Check whether this machine provides the capabilities that faults require.

    Requirements that are unmet for the same reason share one `PreflightCheck`, which lists all affected faults. So do
    those that could not be tried for the same reason.
    """
    faults = list(FAULTS.values())
    checks_by_reason: dict[str, PreflightCheck] = {}
    for requirement in capabilities.REQUIREMENTS.values():
        problem, obstacle = capabilities.examine(requirement.name)
        if problem:
            reason = problem
            fix = requirement.remedy
        elif obstacle:
            reason = f"could not be tried, so this may or may not work: {obstacle}"
            fix = "repeat this when the machine is less busy" if os.geteuid() == 0 else "repeat this as root"
        else:
            yield PreflightCheck(requirement.name, "ok", requirement.meaning)
            continue
        check = checks_by_reason.setdefault(reason, PreflightCheck(requirement.name, "limited", reason, (), fix))
        affected_features = [
            *check.unavailable_features,
            *(fault.type for fault in faults if requirement.name in fault.needs),
            *requirement.also_needed_for,
        ]
        checks_by_reason[reason] = replace(check, unavailable_features=tuple(dict.fromkeys(affected_features)))
    yield from checks_by_reason.values()
