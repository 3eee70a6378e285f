"""`raftchaos halt`: the emergency stop, which reverts every fault at once.

A halt is sent directly to all reachable peers. If the cluster has a quorum, the halt is also written to the replicated
Raft log.
"""

import os
from collections.abc import Sequence
lazy import asyncio
lazy from concurrent.futures import Future, ThreadPoolExecutor

import click
lazy from msgspec.structs import replace

from raftchaos.cli.options import client_options
from raftchaos.cli.peers.connection import (
    call_peer,
    find_project_peer,
    member_fallback,
    name_kubernetes_context,
    select_cluster,
)
from raftchaos.cli.views.output import escape, print_note, show
from raftchaos.cli.views.reverts import revert_exit_code, revert_parts
from raftchaos.common.errors import START_A_PEER, RaftchaosError, RevertFailed, Unreachable
from raftchaos.common.hints import RunCommand
from raftchaos.common.network.address import AUTO_PEER, DEFAULT_API, is_peer_named
lazy from raftchaos.client.api_client import Client
lazy from raftchaos.client.contexts import (
    KUBERNETES_PEER,
    TOKEN_VARIABLE,
    Login,
    kubernetes_login_folder,
    local_address,
    usable_logins,
)
lazy from raftchaos.client.messages.cluster import HaltResponse
lazy from raftchaos.client.other_members import AbsentPeer
lazy from raftchaos.client.reverts.confirmation import with_undo_journal
lazy from raftchaos.client.reverts.wording import describe_unconfirmed
lazy from raftchaos.common.identity.local_data_dirs import is_project_data_dir
lazy from raftchaos.common.identity.unix_socket import LocalPeer, data_dir_of, find_socket, local_peers, was_killed
lazy from raftchaos.common.text import format_names
lazy from raftchaos.faults.journal.offline_revert import open_runs
lazy from raftchaos.node.data_directory import read_identity
lazy from raftchaos.scan.proxies.folder import existing_folders
lazy from raftchaos.scan.proxies.halt import halt_scan


class _NoCluster(Unreachable):
    """No peer has responded, and nothing suggests that the user has one."""


@click.command("halt")
@click.option("--reason", default="", help="The reason; shown to all users.")
@client_options
def command(reason: str, peers: str, output: str) -> int:
    """Revert every fault at once and start nothing more, until `raftchaos resume`.

    Waits up to five seconds for each node to confirm its reverts. If one does not, it is named, and the exit code is 6.
    It is 0, however, if the halt is in the log and no experiment has a fault on the silent node.

    Unless you name a peer, your scans and pytest runs on this machine are halted too. If you run only those and the
    peers of projects, so is the cluster of your latest login.

    Works without a quorum too: the contacted peer reverts its own faults and notifies all peers that it reaches. If the
    network is split, name several peers with --peer. If the peer of this machine is down or frozen, the other members
    that it knew are called.

    \b
    Example:
      raftchaos halt --reason "customers complain"
    """
    running_peers = [] if is_peer_named(peers) else local_peers()
    addresses = [peer.address for peer in running_peers]
    # The user has not chosen the addresses of test runs, and may not know them. They are halted in parallel,
    # so that no halt waits for the confirmation of another, and even if the choice of the user's peer is ambiguous.
    temporary_addresses = [peer.address for peer in running_peers if peer.is_temporary]
    logins = _other_logins() if running_peers else []
    hidden_login = logins.pop(0) if logins and _hides_login(running_peers, logins[0]) else None
    scan_folders = [] if is_peer_named(peers) else existing_folders()
    with ThreadPoolExecutor(len(temporary_addresses) + len(scan_folders) + 1) as pool:
        scan_halts = [pool.submit(halt_scan, folder) for folder in scan_folders]
        login_halt = None if hidden_login is None else pool.submit(_halt_login, hidden_login, reason)
        temporary_halts = {
            address: pool.submit(_halt_as_local_user, address, reason) for address in temporary_addresses
        }
        try:
            response = _halt_cluster(peers, reason, temporary_halts, has_local_peer=bool(running_peers))
        except _NoCluster:
            if all(halt.result() is None for halt in scan_halts):
                raise
            response = None
        finally:
            confirmations = [is_confirmed for halt in scan_halts if (is_confirmed := halt.result()) is not None]
            other_exit_codes = [
                _report_other_halt(f"the test run at {address}", halt) for address, halt in temporary_halts.items()
            ]
            other_exit_codes += map(_report_scan_halt, confirmations)
            if hidden_login is not None and login_halt is not None:
                other_exit_codes.append(_report_login_halt(hidden_login, login_halt))
    if response is None:
        show(output, {"haltedScans": len(confirmations)}, "No peer runs on this machine, so only scans were halted.")
        return max(other_exit_codes)
    show(output, response, *_halt_parts(response))
    if len(addresses) > 1:
        print_note(f"note: you run peers at {', '.join(addresses)}; halt those of other clusters with --peer")
    for login in logins:
        print_note(f"note: to halt the cluster of your login too, add --peer {','.join(login.peers)}")
    if running_peers:
        _mention_kubernetes_context()
    return max([revert_exit_code(response.reverts), *other_exit_codes])


def _mention_kubernetes_context() -> None:
    if (folder := kubernetes_login_folder()) is not None and os.path.isdir(folder):
        print_note(f"note: to halt the cluster of your Kubernetes context too, add --peer {KUBERNETES_PEER}")


def _halt_parts(response: HaltResponse) -> list[str]:
    reverts = response.reverts
    parts = revert_parts("halted", reverts, "every fault is reverted")
    if reverts is not None and reverts.confirmed_nodes:
        parts.append(f"Confirmed by {escape(format_names(reverts.confirmed_nodes))}.")
    halt_id = escape(response.id)
    if response.committed:
        return [*parts, f"{halt_id} is in the log, so nothing starts until `raftchaos resume`."]
    if response.unstored_at:
        parts.append(
            f"[yellow]The halt could not be stored at {escape(format_names(response.unstored_at))}.[/] Repeat it if "
            "that peer restarts before its disk has space."
        )
    if response.disk_full:
        full_peers = escape(format_names(response.disk_full))
        return [
            *parts,
            f"[yellow]The disk is full at {full_peers}, so {halt_id} is not known to be in the log.[/] It binds the "
            f"peers that it has reached: {escape(format_names(response.notified_peers))}.",
        ]
    return [
        *parts,
        f"[yellow]{halt_id} is not in the log yet, because no quorum has accepted it.[/] Until then, it binds only the "
        f"peers that it reaches: {escape(format_names(response.notified_peers))}.",
    ]


def _halt_cluster(
    peers: str, reason: str, temporary_halts: dict[str, Future[HaltResponse]], *, has_local_peer: bool
) -> HaltResponse:
    """Halt the user's cluster. If its peer is temporary, take over that entry of `temporary_halts`."""

    def halt_own_peer() -> HaltResponse:
        if not has_local_peer:
            name_kubernetes_context(peers)
            return call_peer(peers, lambda client: client.halt(reason))
        address = local_address(find_project_peer)
        return (
            temporary_halts.pop(address).result() if address in temporary_halts else _halt_local_peer(address, reason)
        )

    try:
        # A halt is meant for the cluster, and hints and RAFTCHAOS_PEER name the very peer that has just died.
        response, absent_peer = member_fallback().call_peer_or_members(
            peers, halt_own_peer, lambda client: client.halt(reason), even_if_named=True
        )
    except Unreachable as error:
        has_no_cluster = not has_local_peer and _suggests_no_cluster(error)
        hint_text = f"{error.hint}; to revert the faults of a machine without its peer"
        error.hint = RunCommand(hint_text, "raftchaos fault revert --all")
        if has_no_cluster:
            raise _NoCluster(error.message, hint=error.hint, details=error.details) from error
        raise
    if absent_peer is not None and not has_local_peer:
        _mention_kubernetes_context()
    if absent_peer is None or absent_peer.is_running:
        return response
    return _with_undo_journal(response, absent_peer)


def _suggests_no_cluster(error: Unreachable) -> bool:
    """Return whether only the default address was tried, and the user has neither a login nor a peer that has died."""
    advises_new_peer = isinstance(error.hint, RunCommand) and error.hint.purpose == START_A_PEER.purpose
    return advises_new_peer and error.details.get("peers") == [DEFAULT_API] and not was_killed(DEFAULT_API)


def _with_undo_journal(response: HaltResponse, peer: AbsentPeer) -> HaltResponse:
    """Add what the undo journal of this machine's peer says, since that peer is down and cannot confirm anything."""
    if response.reverts is None:
        return response
    try:
        runs = open_runs(peer.data_dir)
        identity = read_identity(peer.data_dir)
    except RaftchaosError as error:
        print_note(f"warning: the faults of {peer.book.node} are unknown: {error.message}")
        return response
    print_note(f"note: for {peer.book.node}, the undo journal in {peer.data_dir} was checked instead")
    directory_id = None if identity is None else identity.directory_id
    return replace(response, reverts=with_undo_journal(response.reverts, peer.book.node, runs, directory_id))


def _report_scan_halt(is_confirmed: bool) -> int:
    """Print the outcome of a scan's halt, and return its exit code."""
    if is_confirmed:
        print_note("note: halted a scan, whose faults are reverted")
        return 0
    print_note("warning: a scan is halted, but has not confirmed its reverts")
    return RevertFailed.spec.exit_code


def _report_other_halt(subject: str, halt: Future[HaltResponse]) -> int:
    """Print the outcome of a halt besides that of the user's own peer, and return its exit code."""
    try:
        reverts = halt.result().reverts
    except RaftchaosError as error:
        print_note(f"warning: could not halt {subject}: {error.message}")
        return RevertFailed.spec.exit_code
    if exit_code := revert_exit_code(reverts):
        problems = "its peer stopped responding" if reverts is None else "; ".join(describe_unconfirmed(reverts))
        print_note(f"warning: {subject} is halted, but not every revert is confirmed: {problems}")
    else:
        print_note(f"note: halted {subject}")
    return exit_code


def _other_logins() -> list[Login]:
    """Return the logins that are not for a peer on this machine, most recent first."""
    try:
        return [login for login in usable_logins() if not any(map(find_socket, login.peers))]
    except RaftchaosError:  # `_halt_local_peer` reports this, and a temporary peer needs no login.
        return []


def _hides_login(running_peers: Sequence[LocalPeer], login: Login) -> bool:
    """Return whether a plain `halt` would go to this login, but for peers that `run` or pytest may have started."""
    if os.environ.get(TOKEN_VARIABLE) or login != usable_logins()[0]:
        return False
    data_dirs = [data_dir_of(peer.address) for peer in running_peers if not peer.is_temporary]
    return all(data_dir is not None and is_project_data_dir(data_dir) for data_dir in data_dirs)


def _halt_login(login: Login, reason: str) -> HaltResponse:
    return call_peer(",".join(login.peers), lambda client: client.halt(reason))


def _report_login_halt(login: Login, halt: Future[HaltResponse]) -> int:
    peers = ",".join(login.peers)
    exit_code = _report_other_halt(f"the cluster of your login at {peers}", halt)
    if halt.exception() is None:
        print_note(f"note: nothing starts there until `raftchaos resume --peer {peers}`")
    return exit_code


def _halt_local_peer(address: str, reason: str) -> HaltResponse:
    """Halt the cluster of the user's running peer, even if a login or a token is unusable: its socket needs neither."""

    try:
        _, credentials = select_cluster(AUTO_PEER)
        if credentials is not None:  # A login names the user in the log, and may reach further peers.
            return call_peer(AUTO_PEER, lambda client: client.halt(reason))
    except RaftchaosError as error:
        print_note(f"note: {error.message}; halting as the local user instead")
    return _halt_as_local_user(address, reason)


def _halt_as_local_user(address: str, reason: str) -> HaltResponse:
    async def halt() -> HaltResponse:
        async with Client(address) as client:
            return await client.halt(reason)

    return asyncio.run(halt())
