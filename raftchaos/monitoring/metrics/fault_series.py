"""The metric families for this node's faults, and for the traffic through its proxies.

The `catalog` package declares and describes each family.

The *wanted* faults are those that should be active according to the undo journal. The *observed* faults are those that
are actually active on the machine. A periodic *drift check* compares the two sets.
"""

from collections.abc import Iterable, Iterator

from raftchaos.cluster.state_machine.unconfirmed_faults import unconfirmed_faults
from raftchaos.common.counters.histogram import LogHistogram
from raftchaos.faults.results.observed_faults import ObservedFault
from raftchaos.measurements.operations import OTHER_OPERATIONS, Operation
from raftchaos.measurements.traffic_totals import PROTOCOLS, TrafficTotals
from raftchaos.monitoring.metrics.catalog.faults import FAULT_VALUES, MISMATCH_KINDS, UNCONFIRMED_STATUSES
from raftchaos.monitoring.metrics.catalog.metric import OTHER
from raftchaos.monitoring.metrics.counts import PeerCounters, increment
from raftchaos.monitoring.metrics.families import (
    Family,
    by_label,
    family,
    histogram,
    histogram_from_ms,
    histograms_from_ms,
    unlabeled,
)
from raftchaos.monitoring.metrics.source import MetricsSource

# The drift check gives each fault a `drift_state`, which is empty if the fault is both wanted and observed. MISSING
# means wanted but not observed, and LEFT_OVER means observed but not wanted. UNREADABLE means that the check could not
# tell whether the fault is active.
_MARKS_OF_WANTED_FAULTS = ("", ObservedFault.MISSING, ObservedFault.UNREADABLE)
_MARKS_OF_OBSERVED_FAULTS = ("", ObservedFault.LEFT_OVER)


def fault_families(source: MetricsSource, counts: PeerCounters) -> Iterator[Family]:
    """Yield the families for injected, active and reverted faults, and for the latest drift check."""
    drift_check = source.drift_report
    yield by_label("raftchaos_fault_injections_total", counts.injections)
    yield by_label("raftchaos_fault_effect_total", counts.effects)
    yield by_label("raftchaos_revert_failures_total", counts.failed_reverts)
    yield histogram("raftchaos_revert_seconds", counts.revert_durations)
    yield _count_by_fault_type("raftchaos_active_faults", (active.fault for active in source.active_faults()))
    statuses = [str(fault.status) for fault in unconfirmed_faults(source.state)]
    yield by_label("raftchaos_unconfirmed_reverts", {status: statuses.count(status) for status in UNCONFIRMED_STATUSES})
    # Despite its name, `drift_check.observed` lists every fault that was checked, including the missing ones. `journal`
    # is true if the undo journal lists the fault.
    wanted_types = (
        checked.fault
        for checked in drift_check.observed
        if checked.in_journal and checked.drift_state in _MARKS_OF_WANTED_FAULTS
    )
    yield _count_by_fault_type("raftchaos_desired_faults", wanted_types)
    observed_types = (
        checked.fault for checked in drift_check.observed if checked.drift_state in _MARKS_OF_OBSERVED_FAULTS
    )
    yield _count_by_fault_type("raftchaos_observed_faults", observed_types)
    yield by_label("raftchaos_fault_mismatches", {kind: drift_check.mismatches.count(kind) for kind in MISMATCH_KINDS})
    yield unlabeled("raftchaos_orphaned_faults", drift_check.orphans)


def traffic_families(traffic: TrafficTotals) -> Iterator[Family]:
    """Yield the families for the proxies' traffic counters.

    An *operation* is a kind of database or broker request, such as `GET` or `update orders`.
    """
    yield by_label("raftchaos_requests_total", traffic.requests)
    yield unlabeled("raftchaos_oldest_request_age_seconds", traffic.oldest_pending_seconds)
    yield histograms_from_ms(
        "raftchaos_latency_observed_seconds",
        {(proxy,): latencies for proxy, latencies in traffic.request_latencies.items()},
    )
    yield histogram_from_ms("raftchaos_latency_injected_seconds", traffic.injected_delays)
    yield unlabeled("raftchaos_rate_limit_violations_total", traffic.rate_limited)
    yield by_label("raftchaos_endpoint_affected_total", {OTHER: 0, **traffic.affected_by_endpoint})
    counts_by_protocol = {**dict.fromkeys(PROTOCOLS, 0), OTHER: 0}
    for protocol, count in traffic.protocols.items():
        increment(counts_by_protocol, protocol, count)
    yield by_label("raftchaos_protocol_events_total", counts_by_protocol)
    # Always export the catch-all series, which counts operations once there are too many distinct names.
    operations = {
        (OTHER_OPERATIONS, OTHER_OPERATIONS): Operation(OTHER_OPERATIONS, OTHER_OPERATIONS, 0, 0, LogHistogram())
    }
    operations |= {(operation.proxy, operation.name): operation for operation in traffic.operations}
    yield family(
        "raftchaos_operations_total", ((labels, operation.requests) for labels, operation in operations.items())
    )
    yield family(
        "raftchaos_operation_failures_total", ((labels, operation.failed) for labels, operation in operations.items())
    )
    yield histograms_from_ms(
        "raftchaos_operation_seconds", {labels: operation.latencies for labels, operation in operations.items()}
    )


def _count_by_fault_type(name: str, fault_types: Iterable[str]) -> Family:
    counts = dict.fromkeys(FAULT_VALUES, 0)
    for fault in fault_types:
        increment(counts, fault, 1)
    return by_label(name, counts)
