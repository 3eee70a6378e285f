"""The functions that execute the undo steps of the network faults.

The reaper imports this module, so the module must not use third-party libraries.
"""

import contextlib
import shutil
from collections.abc import Sequence
from functools import partial
from typing import Any, Final

from raftchaos.common.errors import RevertFailed
from raftchaos.faults.machine import process_tree
from raftchaos.faults.netstack import netns, nftables, sock_diag, stray_syn, tc
from raftchaos.faults.netstack.netns import CommandError, NamespaceGoneError, NetNamespace
from raftchaos.faults.rules import ruleset

_KILL_TIMEOUT_SECONDS: Final = 0.7


def delete_rules(steps: Sequence[dict[str, Any]]) -> list[dict[str, int] | RevertFailed]:
    """Delete the nftables rules of several injections, in one batch per table.

    Each step contains the injection's `name`, its nftables `table`, and the `inode` and `path` of its network
    namespace. If it has `closes_connections`, the connections in the injection's sets are closed first.

    Returns:
        For each step, the injection's effect or the error that prevented its deletion. A missing injection counts as
        deleted.
    """
    _close_moved_connections(steps)  # The resets reach the servers only while their addresses are translated.
    results = _delete_by_table(steps)
    _close_moved_connections(steps)  # Clients may have connected again meanwhile.
    return results


def _close_moved_connections(steps: Sequence[dict[str, Any]]) -> None:
    """Close the connections to the `closed_addresses` of the steps, which lead nowhere without their rules."""
    for step in steps:
        if addresses := set(step.get("closed_addresses", ())):
            with contextlib.suppress(CommandError, NamespaceGoneError):
                netns.call_in(namespace_of_step(step), partial(close_connections_to, addresses))


def close_connections_to(addresses: set[str]) -> None:
    """Reset the connections to some IP addresses, in the network namespace of the calling thread."""
    sock_diag.close(
        connection for connection in sock_diag.list_established() if str(connection.remote.address) in addresses
    )


def _delete_by_table(steps: Sequence[dict[str, Any]]) -> list[dict[str, int] | RevertFailed]:
    by_table: dict[tuple[int, str], list[int]] = {}
    for index, step in enumerate(steps):
        by_table.setdefault((int(step["inode"]), str(step["table"])), []).append(index)
    results: list[dict[str, int] | RevertFailed] = [{} for _ in steps]
    for (_, table), indexes in by_table.items():
        names = [str(steps[index]["name"]) for index in indexes]
        closing_names = [str(steps[index]["name"]) for index in indexes if steps[index].get("closes_connections")]
        try:
            effects, failures = netns.call_in(
                namespace_of_step(steps[indexes[0]]), partial(_close_and_delete, table, names, closing_names)
            )
        except NamespaceGoneError:
            continue
        except CommandError as error:
            effects = {}
            failures = dict.fromkeys(names, str(error))
        for index, name in zip(indexes, names, strict=True):
            if reason := failures.get(name):
                results[index] = RevertFailed(
                    f"the rules {name} in the nftables table {table} cannot be deleted: {reason}"
                )
            else:
                # If several steps name the same injection, only the first one gets its effect.
                results[index] = effects.pop(name, {})
    return results


def _close_and_delete(
    table: str, names: list[str], closing_names: list[str]
) -> tuple[dict[str, dict[str, int]], dict[str, str]]:
    """Close the connections of the injections `closing_names`, and then do what `_read_and_delete` does.

    In the other order, a request that its client has long given up on could still reach the server.
    """
    unclosed = []
    for name in closing_names:
        with contextlib.suppress(CommandError):  # Delete the rules even if the connections cannot be listed.
            unclosed += _close_connections(table, name)
    result = _read_and_delete(table, names)
    # The kernel may be unable to close sockets. The server has forgotten these, and answers their ACK with a reset.
    stray_syn.send_to_local_ends(unclosed)
    return result


def _close_connections(table: str, name: str) -> list[sock_diag.Connection]:
    """Close the connections in an injection's sets, and return those that could not be closed."""
    connections = nftables.read_connections(table, name)
    sockets = [tcp_socket for tcp_socket in sock_diag.list_sending() if tcp_socket.ends in connections]
    return [tcp_socket.ends for tcp_socket in sockets if not sock_diag.close([tcp_socket])]


def _read_and_delete(table: str, names: list[str]) -> tuple[dict[str, dict[str, int]], dict[str, str]]:
    """Delete injections. Return the effects that could be read and the deletion errors, both by injection name."""
    counters = {}
    with contextlib.suppress(CommandError):  # Delete the rules even if their counters cannot be read.
        if len(names) == 1:
            counters = {names[0]: nftables.read_counters(table, names[0], ruleset.COUNTERS)}
        else:
            counters = nftables.read_table_counters(table)
    failures = nftables.delete(table, names)
    return {name: ruleset.effect_from_counters(counters[name]) for name in names if name in counters}, failures


def delete_injection(step: dict[str, Any]) -> dict[str, int]:
    """Delete the rules of one injection and return its effect. Raises `RevertFailed`."""
    (result,) = delete_rules([step])
    if isinstance(result, RevertFailed):
        raise result
    return result


def end_outbound_redirect(step: dict[str, Any]) -> dict[str, int]:
    """Delete the rules with which release 0.2.0 or earlier redirected a pod's outgoing connections to a proxy.

    The step's `port` is the original destination port of those connections. They would hang without the rules, so they
    are closed. The step's `folder`, which holds copies of the pod's TLS keys, is deleted too. Raises `RevertFailed`.
    """
    shutil.rmtree(step["folder"], ignore_errors=True)
    effect = delete_injection(step)
    with contextlib.suppress(CommandError, NamespaceGoneError):
        netns.call_in(namespace_of_step(step), lambda: sock_diag.close(sock_diag.list_proxied(int(step["port"]))))
    return effect


def kill_delay_worker(step: dict[str, Any]) -> dict[str, int]:
    """Kill the process with the step's `token`, whose TUN devices and tables end with it. Raises `RevertFailed`."""
    if survivors := process_tree.kill_stressor(str(step["token"]), _KILL_TIMEOUT_SECONDS):
        raise RevertFailed(f"the process {survivors[0]}, which delays packets, did not exit")
    return {}


def remove_qdisc(step: dict[str, Any]) -> dict[str, int]:
    """Remove the rate limit or the delay from a queueing discipline (qdisc), or the whole qdisc if neither remains.

    The step's `part` says which of the two to remove, and its `handle` identifies the qdisc. The interface is looked up
    by the step's `index`, because it may have been renamed. A missing interface or qdisc counts as reverted, and a
    qdisc that raftchaos did not install is left alone.
    """
    namespace = namespace_of_step(step)
    index = int(step["index"])
    interface: str | None = str(step["interface"])
    try:
        interface = tc.interface_name(namespace, index)
        if interface is not None:
            _remove_qdisc_part(namespace, index, interface, step)
    except NamespaceGoneError:
        return {}
    except CommandError as error:
        raise RevertFailed(f"the queueing discipline of {interface} cannot be reverted: {error}") from None
    return {}


def _remove_qdisc_part(namespace: NetNamespace, index: int, interface: str, step: dict[str, Any]) -> None:
    try:
        tc.remove_part(namespace, interface, str(step["handle"]), str(step["part"]))
    except CommandError as error:
        # Ignore a "not found" error, unless the interface has just been renamed. In that case the error is raised, so
        # that the step is retried with the new name.
        if not error.is_not_found or tc.interface_name(namespace, index) not in (None, interface):
            raise


def read_effect(namespace: NetNamespace, table: str, name: str) -> dict[str, int]:
    """Return an injection's effect so far. Raises `NamespaceGoneError` or `CommandError`."""
    return ruleset.effect_from_counters(
        netns.call_in(namespace, partial(nftables.read_counters, table, name, ruleset.COUNTERS))
    )


def namespace_of_step(step: dict[str, Any]) -> NetNamespace:
    """Return the network namespace that an undo step refers to."""
    return NetNamespace(int(step["inode"]), str(step["path"]))
