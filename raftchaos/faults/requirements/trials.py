"""Try the kernel's network features, and the programs that use them, in a network namespace that is then discarded.

Versions decide nothing, because distributions backport features and leave out modules. A *trial* returns a description
of what is missing, or None. If it could not be carried out, which says nothing about the feature, it raises
`InconclusiveTrialError`. All functions block.
"""

import contextlib
import socket
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Final

from raftchaos.common.subprocesses import spawn
from raftchaos.faults.netstack import netlink, netns, nftables, sock_diag, tc, tun
from raftchaos.faults.netstack.devices import LOOPBACK
from raftchaos.faults.netstack.netns import CommandError
from raftchaos.faults.requirements.sample_rules import TABLE, Sample

_CAPABILITY_BITS: Final = {
    "CAP_KILL": 5,
    "CAP_SETGID": 6,
    "CAP_SETUID": 7,
    "CAP_NET_ADMIN": 12,
    "CAP_NET_RAW": 13,
    "CAP_SYS_ADMIN": 21,
}
"""The capability numbers from linux/capability.h."""
_ATTEMPTS: Final = 3
"""A command may time out while the kernel loads its modules for the first time."""
_QDISC_HANDLE: Final = "8000:"
_KERNEL_REFUSAL: Final = "Could not process rule: "
"""The words with which `nft` passes on an error of the kernel."""


class InconclusiveTrialError(Exception):
    """A trial could not be carried out, for lack of a permission, time or memory. The message gives the reason."""


def has_capability(name: str) -> bool:
    """Return whether a Linux capability is in this process's effective set. See capabilities(7)."""
    for line in Path("/proc/self/status").read_text().splitlines():
        if line.startswith("CapEff:"):
            effective_mask = int(line.split()[1], 16)
            return bool(effective_mask & (1 << _CAPABILITY_BITS[name]))
    return False


def try_rules(render: Callable[[], Sample]) -> str | None:
    """Try to install a sample of rules."""
    if spawn.find_program("nft") is None:
        return "nft is not installed"
    if has_capability("CAP_NET_ADMIN") and not has_capability("CAP_SYS_ADMIN"):
        # Such a peer can inject faults into its own network. With `--check`, the kernel discards the transaction.
        return _attempt(lambda: _load(render().script, "--check"))
    return _attempt_in_new_namespace(lambda: _install(render()))


def try_owned_table() -> str | None:
    """Try to create a table that ends with its process."""
    return _attempt_in_new_namespace(_create_owned_table)


def try_closing_connection() -> str | None:
    """Try to close a TCP connection from outside its program."""
    return _attempt_in_new_namespace(_close_connection)


def try_bandwidth_limit() -> str | None:
    """Try the queueing disciplines that limit the bandwidth."""
    return _try_qdisc(partial(tc.add_limit, netns.own_namespace(), LOOPBACK, _QDISC_HANDLE, 1000))


def try_netem() -> str | None:
    """Try the queueing disciplines that delay packets."""
    return _try_qdisc(partial(tc.add_delay, netns.own_namespace(), LOOPBACK, _QDISC_HANDLE, ["delay", "1ms"]))


def try_tun_delay() -> str | None:
    """Try to pass an interface's packets to a TUN device."""
    return _attempt_in_new_namespace(_attach_tun_device)


def _attempt_in_new_namespace(operation: Callable[[], str | None]) -> str | None:
    """Run an operation in an empty namespace, in which the programs for `netns.own_namespace()` then run too."""
    if not (has_capability("CAP_NET_ADMIN") and has_capability("CAP_SYS_ADMIN")):
        raise InconclusiveTrialError("a trial needs the capabilities CAP_NET_ADMIN and CAP_SYS_ADMIN")
    return _attempt(partial(netns.call_in_empty_namespace, operation))


def _attempt(operation: Callable[[], str | None]) -> str | None:
    for _ in range(_ATTEMPTS):
        try:
            return operation()
        except CommandError as error:
            if error.is_refusal:
                return str(error)
            reason = str(error)
        except (OSError, RuntimeError) as error:  # The latter is raised if no thread can be started.
            reason = str(error)
    raise InconclusiveTrialError(reason)


def _install(sample: Sample) -> str | None:
    if problem := _load(sample.script):
        return problem
    if sample.is_owned:
        nftables.import_ruleset([*nftables.export_ruleset(), *sample.encoded_rules])
    return None


def _load(script: str, *options: str) -> str | None:
    """Pass a script to `nft`. If it is refused, say whether by that program or by the kernel."""
    try:
        netns.run(netns.own_namespace(), ["nft", *options, "-f", "-"], script)
    except CommandError as error:
        if not error.is_refusal:
            raise
        reason = str(error).rpartition("Error: ")[2]
        if reason.startswith(_KERNEL_REFUSAL):
            return f"the kernel refuses the rules: {reason.removeprefix(_KERNEL_REFUSAL)}"
        version = netns.run(netns.own_namespace(), ["nft", "--version"]).partition("(")[0].strip()
        return f"{version} refuses the rules: {reason}"
    return None


def _create_owned_table() -> str | None:
    try:
        with netlink.open_socket() as owner:
            nftables.untrack_mark(owner, TABLE, mark=1)
    except CommandError as error:
        if not error.is_refusal:
            raise
        return "the kernel cannot tie an nftables table to a process"
    return None


def _close_connection() -> str | None:
    tun.bring_up(LOOPBACK)
    with socket.create_server(("127.0.0.1", 0)) as server, socket.socket() as client:
        client.settimeout(netns.COMMAND_TIMEOUT_SECONDS)
        client.connect(server.getsockname())
        closed_count = sock_diag.close(sock_diag.list_established())
    return None if closed_count else "the kernel cannot close the connections of other programs"


def _try_qdisc(add_qdisc: Callable[[], None]) -> str | None:
    if spawn.find_program("tc") is None:
        return "tc is not installed"
    return _attempt_in_new_namespace(add_qdisc)


def _attach_tun_device() -> None:
    with contextlib.ExitStack() as stack:
        tun.attach(stack, TABLE, LOOPBACK, {1: 0})
