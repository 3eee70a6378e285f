"""Execution of a command with overridden host addresses, for machines on which its connections cannot be captured.

The command gets its own mount namespace, in which modified copies are bind-mounted over `/etc/hosts` and the trust
stores. Other processes are unaffected, and nothing remains after the command exits. The command is killed if the
host's `/etc/hosts` is replaced, since that removes the mount.
"""

import contextlib
import os
import signal
import socket
from collections.abc import Iterable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Final, NoReturn

from raftchaos.common.errors import HostEnvironmentError, UsageError
from raftchaos.common.subprocesses.mount_watch import kill_namespace_if_unmounted
from raftchaos.common.subprocesses.trust_stores import TrustStores, mount_copies

_HOSTS_FILE: Final = Path("/etc/hosts")
_REPLACED: Final = (
    "error: the command was killed, as it would reach the real hosts: /etc/hosts has been replaced\n"
    "hint: start it again"
)


def exec_with_overrides(
    command: Sequence[str], hosts: Mapping[str, str], trusted: Sequence[str], extra_stores: Iterable[Path]
) -> NoReturn:
    """Replace this process with a command that sees the overridden host addresses and the additional certificates.

    Args:
        hosts: The address to which each overridden host name resolves.
        trusted: Additional certificates (PEM) for the command to trust.
        extra_stores: CA files that the command reads in addition to the system's. They also get the certificates.

    Raises:
        HostEnvironmentError: The overrides cannot be applied, so the command would reach the real hosts.
        UsageError: A CA file cannot be read, or the command cannot be started.
    """
    stores = TrustStores.find(command, os.environ, Path.cwd(), extra_stores)
    hosts_file = "\n".join(_override_hosts(_HOSTS_FILE.read_text(), hosts)).encode()
    mount_copies({_HOSTS_FILE: hosts_file, **stores.extended_copies("\n".join(trusted))})
    kill_namespace_if_unmounted(_HOSTS_FILE, _REPLACED)
    for host, address in hosts.items():
        _check_resolution(host, address)
    no_proxy = ",".join(filter(None, [os.environ.get("no_proxy") or os.environ.get("NO_PROXY"), *hosts]))
    exec_command(command, {**stores.environment_for_mounts(), "no_proxy": no_proxy, "NO_PROXY": no_proxy})


def exec_command(command: Sequence[str], environment: Mapping[str, str]) -> NoReturn:
    """Replace this process with a command. Raises UsageError if it cannot be started."""
    # Python ignores these signals. Restore their default actions, or the command would ignore them too.
    for signal_number in (signal.SIGPIPE, signal.SIGXFSZ):
        signal.signal(signal_number, signal.SIG_DFL)
    try:
        os.execvpe(command[0], list(command), environment)
    except OSError as error:
        raise UsageError(f"cannot start {command[0]}: {error.strerror}") from None


def _override_hosts(text: str, hosts: Mapping[str, str]) -> Iterator[str]:
    """Yield the lines of a hosts file, changed so that the given hosts resolve only to the given addresses."""
    for line in text.splitlines():
        address, *names = line.partition("#")[0].split() or [""]
        if other_names := [name for name in names if name.lower() not in hosts]:
            yield " ".join([address, *other_names])
    for host, address in hosts.items():
        yield f"{address} {host}"
        if ":" not in address:  # Without an IPv6 entry, the resolver would ask DNS for one.
            yield f"::ffff:{address} {host}"
    yield ""


def _check_resolution(host: str, address: str) -> None:
    """Raise HostEnvironmentError unless the host resolves to exactly this address."""
    resolved = set()
    with contextlib.suppress(OSError):
        resolved = {str(ip).removeprefix("::ffff:") for *_, (ip, *_) in socket.getaddrinfo(host, None)}
    if resolved != {address}:
        actual = ", ".join(resolved) or "no address"
        raise HostEnvironmentError(
            f"the command was not started: {host} would resolve to {actual} instead of {address}",
            hint="put `files` first in the `hosts:` line of /etc/nsswitch.conf, and stop nscd",
        )
