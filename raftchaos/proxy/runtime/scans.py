"""Carries out a command of a scan on all `scan` faults of its run, so that it succeeds on all of them or on none."""

from __future__ import annotations

from collections.abc import Callable, Collection, Sequence
from typing import Final, NamedTuple

from raftchaos.common.errors import FaultRefused, UsageError
from raftchaos.proxy.calls.recorder import call_weight
from raftchaos.proxy.control.scan_messages import ScanCommand, ScanReply
from raftchaos.proxy.faults.scan import Scan
from raftchaos.proxy.spec.trials import merge_traces

MAX_SCAN_CALLS_PER_EXCHANGE: Final = 1_000
"""The maximum number of calls in one response. A call takes about 300 bytes, so they fit into a control frame."""


class ScanTarget(NamedTuple):
    """A `scan` fault, and the names of the proxies that it covers now."""

    scan: Scan
    proxies: Collection[str]


def execute_scan_command(
    targets: Sequence[ScanTarget], command: ScanCommand, now: float, update_proxies: Callable[[], None]
) -> ScanReply:
    """Renew a scan. If the command is a new exchange, also replace the trial faults and collect the trace.

    Args:
        update_proxies: Applies the current parts of the faults to the connections of their proxies.

    Raises:
        FaultRefused: A trial fault cannot be injected.
        UsageError: The exchange is older than the latest one.
    """
    if not targets:
        return ScanReply(is_active=False)
    scans = [target.scan for target in targets]
    for scan in scans:
        scan.renew(command, now)
    obstacle = next((scan.obstacle for scan in scans if scan.obstacle is not None), None)
    if obstacle is not None:
        for scan in scans:
            scan.obstacle = obstacle
        update_proxies()
        return ScanReply(is_active=False, obstacle=obstacle)
    latest_sequence = scans[0].sequence
    if command.sequence is None:
        update_proxies()
        return ScanReply()
    if command.sequence < latest_sequence:
        raise UsageError(f"found the exchange {command.sequence}, expected {latest_sequence} or a later one")
    if command.sequence > latest_sequence:
        _replace_faults(targets, command)
        update_proxies()  # This comes first, so that the trace shows the calls that reverted faults have released.
        remaining_calls = MAX_SCAN_CALLS_PER_EXCHANGE
        for scan, proxies in targets:
            scan.complete_exchange(command.sequence, remaining_calls, proxies)
            remaining_calls -= sum(map(call_weight, scan.reply.trace.calls))
    return ScanReply(
        trace=merge_traces([scan.reply.trace for scan in scans]), has_more=any(scan.reply.has_more for scan in scans)
    )


def _replace_faults(targets: Sequence[ScanTarget], command: ScanCommand) -> None:
    prepared_faults = [scan.prepare(command.faults, proxies) for scan, proxies in targets]
    for fault in command.faults:
        if not any(fault.id in prepared for prepared in prepared_faults):
            raise FaultRefused(
                f"the fault {fault.id!r} is for the proxy {fault.proxy!r}, which is not part of the scan"
            )
    for target, prepared in zip(targets, prepared_faults, strict=True):
        target.scan.host(prepared)
        target.scan.look_for(command.sought_values)
