"""The rule and the words that all checks share for a service which has not returned to normal after a fault."""

from typing import Final

from msgspec.structs import replace

from raftchaos.common.records.record import Text
from raftchaos.reports.text import format_duration
from raftchaos.scan.checks.framework.check import Evidence, Judgment, Weakness
from raftchaos.scan.history.deviations import CallOrigin, Deviations, WrongResponse
from raftchaos.scan.history.requests import History
from raftchaos.scan.model import harms
from raftchaos.scan.model.cases import GapKind, NotTested, Site
from raftchaos.scan.model.harms import Severity
from raftchaos.scan.model.outcomes import OutcomeKind
from raftchaos.scan.model.settings import CIRCUIT_BREAKER_FACTOR, ScanSettings
from raftchaos.scan.model.sqlite import COMMIT
from raftchaos.scan.results.scan_result import Finding
from raftchaos.scan.wording.sentences import describe_deviations, request_label

WORK_STOPPED: Final = NotTested(
    "later_work_stopped",
    "after a fault, background work did not resume in time, but the fault was not shown to be the cause",
    GapKind.UNTESTED,
    remedy="Check whether a worker has exited, or a flag is still set",
)
_PAST_FAULTS: Final = {
    "reset_peer": "a connection to {} was reset",
    "lose_reply": "a reply from {} was lost",
    "http_modify": "a reply from {} was cut short",
    "half_open": "the open connections to {} went silent",
    "latency": "a call to {} was delayed",
    "blackhole": "{} hung for a while",
    "failover": "a failover of {} left the open connections read-only",
}
_RESTARTS: Final = {True: " It took a restart to end that.", False: " A restart of the service did not help.", None: ""}


class LastingChange(Evidence, frozen=True, tag="lasting_change"):
    """The service kept running, but differed from a normal run until the scan stopped waiting."""

    deviations: Deviations
    fault_type: Text
    waits_in_process: bool = False
    """Whether a request got no response, although it neither called the dependency nor connected to it."""

    @classmethod
    def of(cls, history: History) -> LastingChange:
        """Return how the service differs after a trial. A request that has kept failing counts as a wrong response."""
        recovery = history.recovery
        deviations = recovery.deviations
        is_waiting = False
        if not recovery.succeeds and recovery.last_failure is not None:
            response = WrongResponse(recovery.damaged_request or history.trial.request, recovery.last_failure)
            deviations = Deviations(recovery.seconds, wrong_responses=(response,))
            is_waiting = recovery.last_failure.kind is OutcomeKind.NO_RESPONSE
        if recovery.survives_restart:
            deviations = replace(deviations, is_cured_by_restart=False)
        waits_in_process = is_waiting and history.trial.dependency not in recovery.called_dependencies
        return cls(deviations, past_fault_type(history), waits_in_process)


def harm_of(deviations: Deviations) -> Severity:
    """Rate what has outlasted a fault. A request that still succeeds is not down, whatever it leaves out."""
    if deviations.lacks(CallOrigin.REQUEST, CallOrigin.CONNECTION):
        return harms.STAYS_DEGRADED
    is_down = deviations.missing_calls or not all(each.outcome.is_good for each in deviations.wrong_responses)
    return harms.STAYS_DOWN if is_down else harms.MISLEADING_RESPONSE


def judge_deviations(history: History, settings: ScanSettings, cause: str) -> Judgment:
    """Judge a trial after which the service has not returned to normal.

    Missing background work is a weakness only if a restart brings it back. Otherwise it may simply have finished.
    """
    deviations = history.recovery.deviations
    if not (deviations.is_cured_by_restart or deviations.wrong_responses):
        return WORK_STOPPED
    longest_backoff = CIRCUIT_BREAKER_FACTOR * settings.recovery_seconds if deviations.missing_calls else 0.0
    grace_seconds = max(0.0, longest_backoff - deviations.waited_seconds)
    return Weakness(harm_of(deviations), LastingChange.of(history), cause, grace_seconds)


def past_fault_type(history: History) -> str:
    """Return the type of a trial's fault, or "failover" for the errors that only the open connections get."""
    fault = history.trial.faults[0]
    return "failover" if fault.spares_new_connections else fault.type


def describe_past_fault(fault_type: str, site: Site) -> str:
    """Return a phrase such as "a short outage of redis during GET /cart"."""
    fault = _PAST_FAULTS.get(fault_type, "{} failed for a while")
    if fault_type == "reset_peer" and not site.call:
        fault = "a short outage of {}"
    elif fault_type == "reset_peer" and site.call == COMMIT:  # In SQLite, this fault appears as a full disk.
        fault = "a commit to {} failed"
    occasion = request_label(site.request) if site.request else "a pause between requests"
    return f"{fault.format(site.dependency)} during {occasion}"


def describe_lasting_change(finding: Finding) -> str:
    """Return the text of a finding whose evidence is a `LastingChange`."""
    evidence: LastingChange = finding.evidence
    waited = format_duration(evidence.deviations.waited_seconds)
    return (
        f"After {describe_past_fault(evidence.fault_type, finding.site)}, the service did not return to normal within "
        f"{waited}: {describe_deviations(evidence.deviations)}.{_RESTARTS[evidence.deviations.is_cured_by_restart]}"
    )
