"""The faults and the recorders of a scan within its proxy process.

The faults have a lease, which every command of the scan renews. If it ends while a fault is active, all faults are
reverted and no further one is accepted. The scan would otherwise attribute to its faults what has happened without
them. Nothing here reads a clock: the caller passes the time in seconds since boot.
"""

import os
from collections.abc import Collection, Sequence
from typing import Final, NamedTuple

from raftchaos.common import limits
from raftchaos.common.errors import FaultRefused
from raftchaos.proxy.calls.destinations import destination_key
from raftchaos.proxy.calls.value_search import spellings
from raftchaos.proxy.faults import FAULTS
from raftchaos.proxy.results.effects import AFFECTED_COUNTER
from raftchaos.proxy.toxics.toxic import TrafficFault
from raftchaos.scan.model.trace import Trace, TrialFault, merge_traces
from raftchaos.scan.proxies.messages import TrialCommand, TrialReply
from raftchaos.scan.proxies.recorder import CallRecorder, call_weight

MAX_CALLS_PER_REPLY: Final = 1_000
"""The limit on the calls in one reply. A call takes about 300 bytes, so this many fit into a control frame."""
_DIGEST_KEY_BYTES: Final = 16
_SEED: Final = 0
"""The seed of all faults, so that a replay makes the same random choices as the scan before it."""


class _HostedFault(NamedTuple):
    definition: TrialFault
    fault: TrafficFault


class TrialHost:
    """Gives each proxy a recorder, and the faults that the scan has chosen for it."""

    def __init__(self) -> None:
        self.has_expired = False
        """Whether the lease has ever ended while a fault was active."""
        self._lease_end = 0.0
        # The key never leaves this process, so a digest cannot be used to guess the content of a request.
        self._digest_key = os.urandom(_DIGEST_KEY_BYTES)
        self._sought_patterns: frozenset[bytes] = frozenset()
        self._recorders: dict[str, CallRecorder] = {}  # By proxy.
        self._active: dict[str, _HostedFault] = {}  # By ID, in the order of their injection.
        self._reverted: list[_HostedFault] = []  # The faults whose final counts have not been reported.

    @property
    def expires_at(self) -> float | None:
        """The time at which `expire` will revert the active faults, or None if there are none."""
        return self._lease_end if self._active else None

    def faults_on(self, proxy: str) -> list[TrafficFault]:
        """Return the recorder of a proxy, followed by its faults."""
        if proxy not in self._recorders:
            self._recorders[proxy] = CallRecorder(proxy, self._digest_key)
            self._recorders[proxy].sought_patterns = self._sought_patterns
        faults = (hosted.fault for hosted in self._active.values() if hosted.definition.proxy == proxy)
        return [self._recorders[proxy], *faults]

    def expire(self, now: float) -> None:
        """Revert the faults if their lease has ended. The caller must then update the proxies."""
        if self._active and now >= self._lease_end:
            self.has_expired = True
            self._active = {}

    def execute(self, command: TrialCommand, proxies: Collection[str], now: float) -> None:
        """Renew the lease, and replace the faults if the command has any. The caller must then update the proxies.

        Args:
            proxies: The names of the running proxies.

        Raises:
            FaultRefused: One of the faults cannot be injected. The active ones are unchanged.
        """
        self.expire(now)
        if self.has_expired:
            return
        self._lease_end = command.sent_at + limits.SCAN_LEASE
        if command.faults is not None:
            next_faults = self._prepare(command.faults, proxies)
            self._reverted += [hosted for fault_id, hosted in self._active.items() if fault_id not in next_faults]
            self._active = next_faults
            self._sought_patterns = spellings(command.sought_values)
            for recorder in self._recorders.values():
                recorder.sought_patterns = self._sought_patterns
        self.expire(now)  # The command may have been on its way for longer than a lease.

    def take_trace(self) -> TrialReply:
        """Remove and return up to `MAX_CALLS_PER_REPLY` of the recorded calls, with the effects of the faults."""
        traces = [self._take_effects(), Trace(destination_keys=(destination_key(self._digest_key).hex(),))]
        remaining_calls = MAX_CALLS_PER_REPLY
        for proxy, recorder in self._recorders.items():
            recorded = recorder.take(remaining_calls)
            remaining_calls -= sum(map(call_weight, recorded.calls))
            trace = Trace(
                calls=recorded.calls,
                clients=() if recorded.client is None else (recorded.client,),
                dropped_calls=recorded.dropped_calls,
                open_connection_ids={proxy: tuple(recorder.open_connections)},
            )
            traces.append(trace)
        has_more = any(recorder.has_more for recorder in self._recorders.values())
        return TrialReply(trace=merge_traces(traces), has_more=has_more)

    def _prepare(self, definitions: Sequence[TrialFault], proxies: Collection[str]) -> dict[str, _HostedFault]:
        """Return the faults for some definitions by their IDs, without making them active.

        A fault that is already active keeps its state and the calls that it holds.
        """
        wanted_ids = {definition.id for definition in definitions}
        prepared = {fault_id: hosted for fault_id, hosted in self._active.items() if fault_id in wanted_ids}
        for definition in definitions:
            if definition.proxy not in proxies:
                raise FaultRefused(f"the fault {definition.id!r} is for {definition.proxy!r}, which is not a proxy")
            if definition.id not in prepared:
                prepared[definition.id] = _HostedFault(definition, _build_fault(definition))
            elif prepared[definition.id].definition != definition:
                raise FaultRefused(f"the id {definition.id!r} belongs to a different fault, which is still active")
        return prepared

    def _take_effects(self) -> Trace:
        counts = {}
        effective_faults = []
        for definition, fault in (*self._reverted, *self._active.values()):
            counts[definition.id] = fault.affected_call_count
            if fault.affected_call_count or fault.effect.report()[AFFECTED_COUNTER]:
                effective_faults.append(definition.id)
        self._reverted.clear()
        return Trace(affected=counts, effective_faults=tuple(effective_faults))


def _build_fault(definition: TrialFault) -> TrafficFault:
    try:
        fault = FAULTS[definition.type].from_parameters(definition.parameters, _SEED)
    except ValueError as error:
        raise FaultRefused(f"the fault {definition.id!r} cannot be injected: {error}") from None
    fault.trial_id = definition.id
    fault.spares_new_connections = definition.spares_new_connections
    if fault.call_selector is not None:
        fault.call_selector.is_literal = True
    return fault
