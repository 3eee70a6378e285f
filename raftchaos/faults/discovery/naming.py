"""Decide to which service a process belongs: that of its container, or else its systemd unit, or else its program."""

import itertools
import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from functools import lru_cache
from typing import Final

from raftchaos.faults.machine.containers import container_ids
from raftchaos.faults.machine.pods import parse_pod_uid
from raftchaos.faults.results.inventory import (
    OWN_SERVICE,
    AddressTranslation,
    DiscoveryGap,
    PodController,
    ServiceKind,
    service_of_unit,
)

_LAUNCHER_UNITS: Final = frozenset(
    {"cron", "crond", "getty", "rc-local", "runit", "ssh", "sshd", "supervisor", "supervisord", "user"}
)
"""Units that run unrelated programs, so that their name says nothing about a process."""
_UNIT_NAME: Final = re.compile(r"[\w:.\\-]+(@[\w:.@\\-]*)?", re.ASCII)
"""The names that systemd allows for units. A user with a delegated cgroup can give its subgroups any other name."""
_USER_MANAGER: Final = re.compile(r"/user@([0-9]+)\.service/")
_MAX_NAME_LENGTH: Final = 128
"""The length to which names are cut that any user can choose. It is well below the limit of a fault's parameters."""
_INTERPRETER: Final = re.compile(r"(python|pypy|node|nodejs|bun|ruby|php|perl|java)[\d.]*")
_SCRIPT: Final = re.compile(r"([\w.-]+)\.(py|js|mjs|cjs|ts|rb|php|pl|jar)")
_PLAIN_PATH: Final = re.compile(r"[\w./@+-]+")
"""A path that is neither a URL nor a line of code, either of which may end in a secret."""
_MODULE_OR_CLASS: Final = re.compile(r"[A-Za-z_][\w.]*")
_OPTIONS_WITH_VALUE: Final = frozenset(
    {"-W", "-X", "-r", "--require", "--import", "-cp", "-classpath", "--class-path", "--add-opens", "--add-modules"}
)
"""Options of interpreters whose value is a separate argument."""
_OPTIONS_WITH_CODE: Final = frozenset({"-", "-c", "-e", "--eval"})
_MAX_PROCESS_NAME_LENGTH: Final = 15
"""The kernel truncates the name of a process to this length."""
_SHORT_ID_LENGTH: Final = 12
_MAX_CACHED_CGROUPS: Final = 64
"""All processes of a unit or container have the same cgroups, and mostly have neighboring PIDs."""


@dataclass(frozen=True, slots=True)
class ServiceName:
    """The name of a service, its source, and the other names that select the service."""

    name: str
    kind: ServiceKind
    aliases: tuple[str, ...] = ()
    container: str | None = None
    """The alias that selects only this container of a Compose service."""
    controller: PodController | None = None
    has_volumes: bool = False
    """Whether the service is a pod that can write to a volume which outlasts it."""


@dataclass(frozen=True, slots=True)
class ContainerCatalog:
    """What the container engine and Kubernetes say about a node."""

    names: Mapping[str, ServiceName] = field(default_factory=dict)
    """The service of each full container ID and of each pod UID."""
    translations: tuple[AddressTranslation, ...] = ()
    networks: tuple[str, ...] = ()
    """The IP addresses and ranges that only this node's containers use."""
    gaps: tuple[DiscoveryGap, ...] = ()
    pod_images: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    """The digests of the images of each pod, by its UID."""


NO_CONTAINERS: Final = ContainerCatalog()


@dataclass(frozen=True, slots=True)
class CgroupMembership:
    """What the cgroups of a process say about it."""

    path: str | None = None
    """The path in the cgroup v2 hierarchy."""
    unit: str | None = None
    """The systemd service, without `.service`."""
    container_id: str | None = None
    pod_uid: str | None = None
    manager: int | None = None
    """The user whose own instance of systemd manages the cgroup, and who can therefore name it."""


@lru_cache(_MAX_CACHED_CGROUPS)
def parse_cgroups(cgroup_text: str) -> CgroupMembership:
    """Parse the contents of /proc/PID/cgroup."""
    paths = {}
    # The name of a cgroup cannot contain a line feed, but every other character at which `splitlines` would split.
    for line in filter(None, cgroup_text.split("\n")):
        _, _, controllers_and_path = line.partition(":")
        controllers, _, path = controllers_and_path.partition(":")
        paths[controllers] = path
    user_manager = _USER_MANAGER.search(cgroup_text)
    return CgroupMembership(
        path=paths.get(""),
        unit=_innermost_service(paths.get("", "")) or _innermost_service(paths.get("name=systemd", "")),
        container_id=max(container_ids(cgroup_text), key=cgroup_text.rfind, default=None),
        pod_uid=parse_pod_uid(cgroup_text),
        manager=int(user_manager[1]) if user_manager else None,
    )


def _innermost_service(path: str) -> str | None:
    for component in reversed(path.split("/")):
        if component.endswith(".scope"):
            return None
        if component.endswith(".service"):
            unit = component.removesuffix(".service")
            return unit[:_MAX_NAME_LENGTH] if _UNIT_NAME.fullmatch(unit) else None
    return None


def name_service(
    program: str, cgroups: CgroupMembership, own_cgroups: CgroupMembership, containers: ContainerCatalog
) -> ServiceName:
    """Return the service of a process.

    Args:
        program: The result of `program_name`.
        own_cgroups: Those of raftchaos. A unit or container that it shares, such as that of a terminal or a CI job,
            is an environment for several programs, and does not name them.
    """
    if program == OWN_SERVICE:
        return ServiceName(program, ServiceKind.PROGRAM)
    if cgroups.container_id is not None and cgroups.container_id != own_cgroups.container_id:
        for key in (cgroups.pod_uid, cgroups.container_id):
            if key is not None and key in containers.names:
                return containers.names[key]
        return ServiceName(cgroups.container_id[:_SHORT_ID_LENGTH], ServiceKind.CONTAINER)
    if cgroups.unit is None or cgroups.unit == own_cgroups.unit:
        return ServiceName(program, ServiceKind.PROGRAM)
    template, _, _ = cgroups.unit.partition("@")
    if template in _LAUNCHER_UNITS:
        return ServiceName(program, ServiceKind.PROGRAM)
    name = service_of_unit(f"{cgroups.unit}.service")
    aliases = set() if name.endswith(".service") else {template, f"{name}.service"} - {name}
    return ServiceName(name, ServiceKind.UNIT, tuple(sorted(aliases)))


def program_name(process_name: str, argv: Sequence[str] = ()) -> str:
    """Return the name of a process's program or, for an interpreter, that of its script, module, archive or class.

    No other part of the command line is ever returned, because it may contain secrets.
    """
    executable = _base_name(argv[0]) if argv else process_name
    name = process_name
    if _INTERPRETER.fullmatch(executable):
        # The kernel names a process after its script only if the script itself was executed.
        is_named_after_script = any(_base_name(argument).startswith(process_name) for argument in argv[1:3])
        name = _entry_point_name(executable, argv[1:]) or (process_name if is_named_after_script else executable)
    elif len(process_name) == _MAX_PROCESS_NAME_LENGTH and executable.startswith(process_name):
        name = executable
    if name.partition(".")[0] == OWN_SERVICE:
        return OWN_SERVICE
    # A process may append its state or its arguments to its name, as in "gunicorn: worker".
    first_word = re.search(r"[\w.+-]+", name)
    return first_word[0][:_MAX_NAME_LENGTH] if first_word else "unnamed"


def interpreter_of(executable: str) -> str | None:
    """Return the interpreter that a path leads to, such as `python` for /usr/bin/python3.15, or None."""
    match = _INTERPRETER.fullmatch(_base_name(executable))
    return match[1] if match else None


def find_entry_point(arguments: Sequence[str]) -> str | None:
    """Return what an interpreter runs, which is its first argument that is not an option. It may be a secret."""
    for previous, argument in zip((None, *arguments), arguments, strict=False):
        if argument in _OPTIONS_WITH_CODE:
            return None
        if not argument.startswith("-") and previous not in _OPTIONS_WITH_VALUE:
            return argument
    return None


def _entry_point_name(interpreter: str, arguments: Sequence[str]) -> str | None:
    """Return the name of what an interpreter runs, if that is clearly a script, a module or a class."""
    argument = find_entry_point(arguments)
    if argument is None:
        return None
    if script := _SCRIPT.fullmatch(_base_name(argument)):
        return script[1]
    if _PLAIN_PATH.fullmatch(argument) and "/bin/" in argument:
        return _base_name(argument)
    is_module = ("-m", argument) in itertools.pairwise(arguments)
    return argument if (is_module or interpreter == "java") and _MODULE_OR_CLASS.fullmatch(argument) else None


def _base_name(path: str) -> str:
    return path.rpartition("/")[2]
