"""The metric families for this peer's faults, and for the traffic through its proxies."""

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

# The drift check marks each fault on which the undo journal and the machine disagree. No mark means that they agree.
_WANTED = ("", SeenFault.MISSING, SeenFault.UNREADABLE)
_ON = ("", SeenFault.LEFT_OVER)


def fault_families(source: MetricsSource, counts: Counts) -> Iterator[Family]:
    """Yield the families for injected, active and reverted faults, and for the latest drift check."""
    drift_check = source.fault_look
    yield by_label("raftchaos_fault_injections_total", counts.injections)
    yield by_label("raftchaos_fault_effect_total", counts.effects)
    yield by_label("raftchaos_revert_failures_total", counts.failed_reverts)
    yield histogram("raftchaos_revert_seconds", counts.reverts)
    yield _by_fault("raftchaos_active_faults", (entry.fault for entry in source.active_faults()))
    journaled = (entry.fault for entry in drift_check.seen if entry.journal and entry.mark in _WANTED)
    yield _by_fault("raftchaos_wanted_faults", journaled)
    yield _by_fault("raftchaos_observed_faults", (entry.fault for entry in drift_check.seen if entry.mark in _ON))
    yield by_label("raftchaos_fault_mismatches", {kind: drift_check.mismatches.count(kind) for kind in MISMATCHES})
    yield single("raftchaos_orphaned_faults", drift_check.orphans)


def traffic_families(traffic: Traffic) -> Iterator[Family]:
    """Yield the families for the data plane's traffic counters."""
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
    operations |= {(operation.proxy, operation.name): operation for operation in traffic.operations}
    yield family(
        "raftchaos_operations_total", ((labels, operation.requests) for labels, operation in operations.items())
    )
    yield family(
        "raftchaos_operation_failures_total", ((labels, operation.failed) for labels, operation in operations.items())
    )
    yield labelled_milliseconds(
        "raftchaos_operation_seconds", {labels: operation.latencies for labels, operation in operations.items()}
    )


def _by_fault(name: str, fault_types: Iterable[str]) -> Family:
    counts = dict.fromkeys(FAULT_VALUES, 0)
    for fault in fault_types:
        count(counts, fault, 1)
    return by_label(name, counts)
