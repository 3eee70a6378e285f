"""The families about faults, and about the traffic that they touch."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from raftchaos.core.measures.histogram import LogHistogram
from raftchaos.core.measures.operations import REST, Operation
from raftchaos.core.measures.traffic import PROTOCOLS, Traffic
from raftchaos.model.api.faults import SeenFault
from raftchaos.telemetry.catalogue.faults import FAULT_VALUES, MISMATCHES
from raftchaos.telemetry.catalogue.metric import OTHER
from raftchaos.telemetry.counts import Counts, count
from raftchaos.telemetry.families import (
    Family,
    by_label,
    family,
    histogram,
    labelled_milliseconds,
    milliseconds,
    single,
)
from raftchaos.telemetry.source import MetricsSource

_WANTED = ("", SeenFault.MISSING, SeenFault.UNREADABLE)
_ON = ("", SeenFault.LEFT_OVER)


def fault_families(source: MetricsSource, counts: Counts) -> Iterator[Family]:
    """Faults that were injected, are active, were read back and were reverted."""
    look = source.fault_look
    yield by_label("raftchaos_fault_injections_total", counts.injections)
    yield by_label("raftchaos_fault_effect_total", counts.effects)
    yield by_label("raftchaos_revert_failures_total", counts.failed_reverts)
    yield histogram("raftchaos_revert_seconds", counts.reverts)
    yield _by_fault("raftchaos_active_faults", (one.fault for one in source.active_faults()))
    wanted = (one.fault for one in look.seen if one.journal and one.mark in _WANTED)
    yield _by_fault("raftchaos_wanted_faults", wanted)
    yield _by_fault("raftchaos_observed_faults", (one.fault for one in look.seen if one.mark in _ON))
    yield by_label("raftchaos_fault_mismatches", {kind: look.mismatches.count(kind) for kind in MISMATCHES})
    yield single("raftchaos_orphaned_faults", look.orphans)


def traffic_families(traffic: Traffic) -> Iterator[Family]:
    """The counters of the proxy process."""
    yield by_label("raftchaos_requests_total", traffic.requests)
    yield single("raftchaos_oldest_request_seconds", traffic.oldest)
    yield milliseconds("raftchaos_latency_observed_seconds", traffic.observed)
    yield milliseconds("raftchaos_latency_injected_seconds", traffic.injected)
    yield single("raftchaos_rate_limit_violations_total", traffic.rate_limited)
    yield by_label("raftchaos_endpoint_affected_total", {OTHER: 0, **traffic.affected})
    protocols = {**dict.fromkeys(PROTOCOLS, 0), OTHER: 0}
    for protocol, number in traffic.protocols.items():
        count(protocols, protocol, number)
    yield by_label("raftchaos_protocol_events_total", protocols)
    operations = {(REST, REST): Operation(REST, REST, 0, 0, LogHistogram())}
    operations |= {(one.proxy, one.name): one for one in traffic.operations}
    yield family("raftchaos_operations_total", ((key, one.requests) for key, one in operations.items()))
    yield family("raftchaos_operation_failures_total", ((key, one.failed) for key, one in operations.items()))
    yield labelled_milliseconds("raftchaos_operation_seconds", {key: one.latencies for key, one in operations.items()})


def _by_fault(name: str, found: Iterable[str]) -> Family:
    counted = dict.fromkeys(FAULT_VALUES, 0)
    for fault in found:
        count(counted, fault, 1)
    return by_label(name, counted)
