"""The `scan` fault, with which proxies take part in a scan.

It is a composite fault. On each of its proxies, its parts are a `CallRecorder` and the *trial faults*: ordinary faults
that the scan's client has chosen, each with its own state and counters. One `Scan` covers either a single proxy, or all
temporary proxies of one owner, including those that are added later.

A `Scan` has a lease of its own, which every message of the client renews. Once that lease has expired, or the scan has
met another *obstacle*, the fault has no parts and never gets any again. A client that comes back would otherwise
attribute to its faults what has happened without them.
"""

from __future__ import annotations

import os
from collections.abc import Collection, Sequence
from dataclasses import dataclass
from typing import ClassVar, Final

from raftchaos.common import limits
from raftchaos.common.errors import FaultRefused
from raftchaos.proxy.calls.destinations import destination_key
from raftchaos.proxy.calls.recorder import CallRecorder, call_weight
from raftchaos.proxy.calls.value_search import spellings
from raftchaos.proxy.catalog.scan import ScanParameters
from raftchaos.proxy.control.scan_messages import ScanCommand, ScanReply
from raftchaos.proxy.engine.delay_queue import NEVER
from raftchaos.proxy.engine.toxic import FAULTS, ClientInfo, Toxic, TrafficFault
from raftchaos.proxy.results.effects import AFFECTED_COUNTER, TRIAL_FAULTS_COUNTER
from raftchaos.proxy.results.scan_obstacles import ScanClientLost, ScanDisturbed, ScanObstacle, ScanTraceLost
from raftchaos.proxy.spec.trials import Trace, TrialFault, merge_traces

_DIGEST_KEY_BYTES: Final = 16


@dataclass(slots=True)
class HostedFault:
    """A trial fault and its implementation."""

    definition: TrialFault
    fault: TrafficFault
    reported_calls: int = 0
    """The number of affected calls that the scan's own effect already includes."""


class Scan(TrafficFault):
    """A composite fault that records calls and hosts trial faults. Its effect counts the calls that they affected."""

    type: ClassVar[str] = "scan"

    def __init__(self, parameters: ScanParameters, seed: int) -> None:
        super().__init__(parameters, seed)
        self.obstacle: ScanObstacle | None = None
        """The reason why the scan cannot continue, or None."""
        self.sequence = 0
        """The number of the latest exchange."""
        self.reply = ScanReply()
        """The reply to the latest exchange. It is kept in case it gets lost and the exchange is repeated."""
        self._expires_at = NEVER  # The lease begins with the first command.
        # The key never leaves this process, so a digest cannot be used to guess the content of a request.
        self._digest_key = os.urandom(_DIGEST_KEY_BYTES)
        self._sought_patterns: frozenset[bytes] = frozenset()
        self._recorders: dict[str, CallRecorder] = {}  # By proxy.
        self._hosted: dict[str, HostedFault] = {}  # By ID, in the order of their injection.
        self._reverted: list[HostedFault] = []  # The faults whose final counts have not been reported.

    def parts_on(self, proxy: str, now: float) -> Sequence[TrafficFault]:
        if self.obstacle is not None or now >= self._expires_at:
            return ()
        if proxy not in self._recorders:
            self._recorders[proxy] = CallRecorder(proxy, self._digest_key)
            self._recorders[proxy].sought_patterns = self._sought_patterns
        trial_faults = (hosted.fault for hosted in self._hosted.values() if hosted.definition.proxy == proxy)
        return [self._recorders[proxy], *trial_faults]

    def next_switch_at(self, now: float) -> float:
        return self._expires_at if now < self._expires_at else NEVER

    def create_toxic(self, connection_number: int, client: ClientInfo, now: float) -> Toxic | None:
        """Return None, because only the parts are attached to connections."""
        return None

    def on_other_fault(self, proxy: str) -> None:
        """Give up, because a fault that does not belong to the scan is active on one of its proxies."""
        self.obstacle = self.obstacle or ScanDisturbed(proxy)

    def renew(self, command: ScanCommand, now: float) -> None:
        """Renew the lease, or set `obstacle` if the lease has expired or this fault has missed the first command."""
        if self._expires_at == NEVER and not command.is_first:
            self.obstacle = self.obstacle or ScanTraceLost()
        elif now >= self._expires_at:
            self.obstacle = self.obstacle or ScanClientLost()
        else:
            self._expires_at = command.sent_at + limits.SCAN_LEASE

    def prepare(self, definitions: Sequence[TrialFault], proxies: Collection[str]) -> dict[str, HostedFault]:
        """Return the argument for `host` that makes exactly these faults active, without changing anything yet.

        Args:
            proxies: The proxies that this fault covers now. The faults of other proxies are left out.

        Raises:
            FaultRefused: A fault has invalid parameters, or has the ID of a different active fault.
        """
        wanted_ids = {definition.id for definition in definitions}
        prepared = {fault_id: hosted for fault_id, hosted in self._hosted.items() if fault_id in wanted_ids}
        for definition in definitions:
            if definition.id in prepared:
                if prepared[definition.id].definition != definition:
                    raise FaultRefused(f"the id {definition.id!r} belongs to a different fault, which is still active")
            elif definition.proxy in proxies:
                prepared[definition.id] = self._build(definition)
        return prepared

    def _build(self, definition: TrialFault) -> HostedFault:
        try:
            fault = FAULTS[definition.type].from_parameters(definition.parameters, self.seed)
        except ValueError as error:
            raise FaultRefused(f"the fault {definition.id!r} cannot be injected: {error}") from None
        fault.trial_id = definition.id
        fault.spares_new_connections = definition.spares_new_connections
        if fault.call_selector is not None:
            fault.call_selector.is_literal = True
        fault.effect.delays = self.effect.delays
        return HostedFault(definition, fault)

    def host(self, prepared: dict[str, HostedFault]) -> None:
        """Replace the trial faults with the result of `prepare`. The caller must then update the proxies."""
        self._reverted += [hosted for fault_id, hosted in self._hosted.items() if fault_id not in prepared]
        if new_ids := prepared.keys() - self._hosted.keys():
            self.effect.add(TRIAL_FAULTS_COUNTER, len(new_ids))
        self._hosted = prepared

    def look_for(self, values: Collection[str]) -> None:
        """Replace the values for which new calls are searched."""
        self._sought_patterns = spellings(values)
        for recorder in self._recorders.values():
            recorder.sought_patterns = self._sought_patterns

    def complete_exchange(self, sequence: int, max_calls: int, proxies: Collection[str]) -> None:
        """Move up to `max_calls` of the recorded calls into `reply`. `proxies` is the same as for `prepare`."""
        traces = [self._take_effects(), Trace(destination_keys=(destination_key(self._digest_key).hex(),))]
        has_more = False
        for proxy, recorder in list(self._recorders.items()):
            recorded = recorder.take(max_calls)
            max_calls -= sum(map(call_weight, recorded.calls))
            clients = () if recorded.client is None else (recorded.client,)
            traces.append(Trace(recorded.calls, clients, dropped_calls=recorded.dropped_calls))
            traces.append(Trace(open_connection_ids={proxy: tuple(recorder.open_connections)}))
            if recorder.has_more:
                has_more = True
            elif proxy not in proxies:
                del self._recorders[proxy]
        self.sequence = sequence
        self.reply = ScanReply(trace=merge_traces(traces), has_more=has_more)

    def _take_effects(self) -> Trace:
        counts = {}
        effective_faults = []
        for hosted in (*self._reverted, *self._hosted.values()):
            count = hosted.fault.affected_call_count
            self.effect.add(AFFECTED_COUNTER, count - hosted.reported_calls)
            hosted.reported_calls = count
            counts[hosted.definition.id] = count
            if count or hosted.fault.effect.report()[AFFECTED_COUNTER]:
                effective_faults.append(hosted.definition.id)
        self._reverted.clear()
        return Trace(affected=counts, effective_faults=tuple(effective_faults))
