"""The records in this module are the messages that the two sides exchange."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Literal

from raftchaos.core.stats.write_audit import WriteAuditRequest, WriteAuditStatus
from raftchaos.model.probes.failures import MeasurementFailure, ProbeFailure
from raftchaos.model.state.resolved import ResolvedLoad, ResolvedProbe
from raftchaos.records.record import Finite, Record

CheckOutcome = Literal["ok", "bad", "unknown"]
"""The probe passed, the probe failed, or the probe could not determine the state of the service."""


class ProbeResult(Record, frozen=True):
    """The result of one check of a probe."""

    key: str
    """The key under which the probe was assigned."""
    failure: ProbeFailure | None
    """None if the probe passed."""
    took_ms: Finite
    measured_value: Finite | None = None
    """The number that the probe measured, if any."""

    @property
    def outcome(self) -> CheckOutcome:
        """Whether the probe passed, failed, or could not check the service."""
        if self.failure is None:
            return "ok"
        return "unknown" if isinstance(self.failure, MeasurementFailure) else "bad"


class ProbeAssignment(Record, frozen=True):
    """A message from the main process with all probes to run from now on, by key."""

    probes: Mapping[str, ResolvedProbe]


class ProbeReport(Record, frozen=True):
    """A message to the main process with new results. An empty one is sent every second as a heartbeat."""

    results: tuple[ProbeResult, ...] = ()


class LoadAssignment(Record, frozen=True):
    """A message from the main process with all loads to send from now on, by key."""

    loads: Mapping[str, ResolvedLoad]
    lease_end: Finite
    """The end of this node's lease, in seconds since boot. No request is sent after that time."""
    audits: Mapping[str, WriteAuditRequest] = {}
    """The write audits, by load key. These include the audits of paused loads."""


class LoadReport(Record, frozen=True):
    """A message to the main process, sent every second, with the results of the loads."""

    buckets: tuple[tuple[str, bytes], ...] = ()
    """The key and the encoded traffic bucket of each load."""
    audit_reports: tuple[tuple[str, WriteAuditStatus], ...] = ()
    """The key and the new report of each write audit whose state has changed."""
