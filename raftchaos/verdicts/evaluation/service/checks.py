"""The evidence that a task's other probes and its audits add to the judgment of its services."""

from collections.abc import Iterable
from typing import NamedTuple
from urllib.parse import urlsplit

from raftchaos.probes.catalog.base import EvidenceSource
from raftchaos.probes.spec.resolved import ResolvedProbe
from raftchaos.verdicts.evaluation.probe_series import ProbeSeries
from raftchaos.verdicts.evaluation.service.records import CheckEvidence


class CheckedAddress(NamedTuple):
    """The host and the port that a check calls."""

    host: str | None
    port: int


def gather_check_evidence(all_series: Iterable[ProbeSeries], last_job_done_ms: int | None) -> CheckEvidence:
    """Return the evidence so far. A check with a new connection each time misses what befalls a kept one."""
    ports = set()
    has_met_fault = False
    for series in all_series:
        probe = series.probe
        port = _port_of_kept_connection(probe)
        if port is not None:
            ports.add(port)
        is_monitored = probe.traits.source is EvidenceSource.MONITORING and not probe.traits.is_safeguard
        if port is not None or is_monitored:
            usual_errors = sum(measurement.bad for measurement in series.baseline_measurements())
            has_met_fault |= series.bad - usual_errors > usual_errors
    return CheckEvidence(frozenset(ports), has_met_fault, last_job_done_ms or 0)


def _port_of_kept_connection(probe: ResolvedProbe) -> int | None:
    if not (probe.sends_requests and probe.parameters.get("keepAlive")):
        return None
    return address_of(probe).port


def address_of(probe: ResolvedProbe) -> CheckedAddress:
    """Return the server to which a probe sends its requests."""
    url = urlsplit(probe.parameters.get("url") or f"//{probe.parameters.get('address', '')}")
    return CheckedAddress(url.hostname, url.port or (443 if url.scheme == "https" else 80))
