"""Metrics about the faults that this peer injects and reverts, and about the results of its drift checks.

A periodic *drift check* compares the undo journal with the faults that are actually active on the machine.
"""

from typing import Final

from raftchaos.cluster.state.unconfirmed import UnconfirmedStatus
from raftchaos.common import limits
from raftchaos.faults.spec.registry import FAULTS
from raftchaos.monitoring.metrics.catalog.metric import OTHER, Metric

FAULT_VALUES: Final = (*FAULTS, OTHER)
"""The values of the `fault` label: the name of every fault type, and `OTHER` for unknown types."""
UNCONFIRMED_STATUSES: Final = tuple(str(status) for status in UnconfirmedStatus if status is not UnconfirmedStatus.LIVE)
MISMATCH_KINDS: Final = ("missing", "leftOver", "unreadable")
"""The ways in which the undo journal and the machine can disagree. See `raftchaos_fault_mismatches` below."""
REVERT_BUCKETS: Final = (0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.0, 5.0, 15.0, 60.0)

_IN_TWO_CHECKS: Final = (
    f"in two consecutive drift checks ({limits.DRIFT_CHECK_INTERVAL:g} s apart for active fault types)"
)
"""A phrase that two descriptions below share."""

METRICS: Final = (
    Metric(
        name="raftchaos_fault_injections_total",
        type="counter",
        unit="injections",
        description="Faults that this peer has injected, counted once each time a run is allowed to start",
        labels={"fault": FAULT_VALUES},
    ),
    Metric(
        name="raftchaos_fault_effect_total",
        type="counter",
        unit="requests, connections, packets, processes or bytes",
        description="Requests, connections, packets, processes or bytes that this peer's finished faults have affected",
        labels={"fault": FAULT_VALUES},
    ),
    Metric(
        name="raftchaos_revert_failures_total",
        type="counter",
        unit="attempts",
        description="Failed attempts by this peer to revert a fault; the peer retries until the fault is reverted",
        labels={"fault": FAULT_VALUES},
    ),
    Metric(
        "raftchaos_revert_seconds",
        "histogram",
        "seconds",
        "Time from the decision to end a run of this peer until all its faults were reverted and recorded",
        buckets=REVERT_BUCKETS,
    ),
    Metric(
        name="raftchaos_active_faults",
        type="gauge",
        unit="faults",
        description="Active faults on this peer",
        labels={"fault": FAULT_VALUES},
    ),
    Metric(
        name="raftchaos_unconfirmed_reverts",
        type="gauge",
        unit="runs",
        description="Runs in the cluster that have ended without a confirmed revert, including those of removed nodes",
        labels={"status": UNCONFIRMED_STATUSES},
    ),
    Metric(
        name="raftchaos_desired_faults",
        type="gauge",
        unit="faults",
        description="Active faults in this peer's undo journal, at the last drift check",
        labels={"fault": FAULT_VALUES},
    ),
    Metric(
        name="raftchaos_observed_faults",
        type="gauge",
        unit="faults",
        description="Faults that this peer found to be active in its processes and kernel, at the last drift check",
        labels={"fault": FAULT_VALUES},
    ),
    Metric(
        name="raftchaos_fault_mismatches",
        type="gauge",
        unit="faults",
        description=f"Faults for which the undo journal and the machine disagreed {_IN_TWO_CHECKS}: `missing` is not "
        "active, `leftOver` is active without an undo record, `unreadable` could not be read",
        labels={"kind": MISMATCH_KINDS},
    ),
    Metric(
        "raftchaos_orphaned_faults",
        "gauge",
        "faults",
        f"Faults of tasks that were found active without a lease or without an undo record {_IN_TWO_CHECKS}",
    ),
)
